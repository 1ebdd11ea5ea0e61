//! `kv-server run`: one node on a real machine, from its configuration to its exit code.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_client::shell;
use kv_server::memory::MEMORY_FULL;
use kv_server::server::{Refused, Server};
use raft_node::disk::real::OpenError;
use raft_node::disk::{self, Disk};
use raft_node::resolver::NameCache;
use raft_node::status::Phase;
use rpc_core::driver::system;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Runtime;
use tokio::sync::oneshot;

use crate::allocator::return_memory_soon;
use crate::audit_file::AuditFile;
use crate::backups;
use crate::config::{RunArgs, RunConfig};
use crate::etcd_folder;
use crate::etcd_member::EtcdMember;
use crate::exit::Exit;
use crate::http::HttpPort;
use crate::larger_cluster;
use crate::notify;
use crate::output;
use crate::rebuild::Rebuilder;
use crate::removal::explain_removal;
use crate::runtime;
use crate::signals::Signals;
use crate::sources::Machine;
use crate::temporary::Temporary;

/// Time limit of a graceful stop, in which the node transfers leadership and answers open requests. Container
/// systems allow ten seconds.
const GRACE: Duration = Duration::from_secs(5);

/// Runs one node until a signal stops it.
pub(crate) fn run(args: RunArgs) -> Result<(), Exit> {
    let temporary = args.temporary.as_deref().map(|folder| {
        Temporary::join(folder).map_err(|error| Exit::Folder { folder: folder.to_owned(), error })
    });
    let _removed_at_the_end = temporary.transpose()?;
    let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
    let config = RunConfig::load(args, variable)?;
    prepare(&config);
    serve(config, Launch::default())
}

/// Differences of a start from that of `kv-server run`.
#[derive(Default)]
pub(crate) struct Launch {
    /// Set if the node runs as `etcd`.
    pub(crate) etcd: Option<EtcdMember>,
    /// Socket that keeps the node's port free until the node takes it.
    pub(crate) reserved: Option<std::net::UdpSocket>,
}

/// Sets up the allocator and the log. The process may start again for that.
pub(crate) fn prepare(config: &RunConfig) {
    if config.memory.is_some_and(|memory| memory < MEMORY_FULL) {
        return_memory_soon();
    }
    output::start_log(&config.log);
}

/// Runs a node, after [`prepare`], until a signal stops it.
pub(crate) fn serve(mut config: RunConfig, launch: Launch) -> Result<(), Exit> {
    etcd_folder::refuse(&config.data)?;
    let open = |http| {
        HttpPort::open(
            http,
            config.data.clone(),
            config.listen,
            config.server.security.clone(),
            config.memory,
        )
    };
    let http = config.http.take().map(open).transpose()?;
    let tokio =
        runtime::single_thread().map_err(|error| Exit::Fatal(format!("no tokio runtime: {error}")))?;
    let runtime = system::runtime(tokio.handle().clone());
    let ended = tokio.block_on(runtime.enter(run_node(runtime.clone(), config, http, launch)));
    // A name lookup may still block one of the threads; its result is no longer needed.
    tokio.shutdown_background();
    ended
}

async fn run_node(
    runtime: Runtime,
    config: RunConfig,
    http: Option<HttpPort>,
    launch: Launch,
) -> Result<(), Exit> {
    let mut signals = Signals::new().map_err(|error| Exit::Fatal(format!("no signal handlers: {error}")))?;
    let orphaned = orphaned(&runtime, config.supervised);
    let RunConfig {
        server: mut config,
        mut profile,
        memory,
        history,
        backup,
        size,
        format_level_max,
        listen,
        data,
        key_file,
        keys,
        members_only,
        rebuild,
        replace_lost,
        audit_file,
        ..
    } = config;
    if let Some(keys) = keys {
        keys.follow(&runtime).map_err(|error| Exit::Fatal(format!("no signal handlers: {error}")))?;
    }
    let audit_file = audit_file.map(AuditFile::open).transpose()?;
    // Read every row: the damage may be in one that a start does not need.
    config.node.host.verify = rebuild;
    if let Some(size) = &size {
        larger_cluster::join_if_found(&runtime, size, &mut config).await?;
    }
    let id = config.node.id;
    let (own, others): (Vec<_>, Vec<_>) =
        config.node.members.iter().cloned().partition(|(member, _)| *member == id);
    let others: Vec<String> = others.into_iter().map(|(_, address)| address).collect();
    let own = own.into_iter().next().map_or_else(|| listen.to_string(), |(_, address)| address);
    let client = shell::command_line("kv-client", &others.join(","), key_file.as_deref());
    let adding = match &launch.etcd {
        Some(member) => member.adding.clone(),
        None => format!("{client} member add {}", shell::quote(&own)),
    };
    let rebuilder = if rebuild || replace_lost && !others.is_empty() {
        let security = config.security.clone();
        Some(Rebuilder::new(&runtime, security, (id, own), &others, client.clone(), rebuild)?)
    } else {
        None
    };
    drop(launch.reserved);
    let names = Arc::new(NameCache::new(runtime.clone(), listen));
    let server = loop {
        // Bind the socket first: if the port is in use, no folder must be left behind. Nothing is sent before
        // the identity is durable.
        let socket = UdpSocket::bind(listen).map_err(|error| Exit::Listen { address: listen, error })?;
        let disk = tokio::select! {
            biased;
            disk = open_disk(&runtime, &data) => disk,
            signal = signals.next() => {
                tracing::info!(%signal, "stopped while waiting for space");
                return Ok(());
            }
        };
        let names = Arc::clone(&names);
        let started = match disk {
            Ok(disk) => {
                Server::start_holding(runtime.clone(), disk, socket, config.clone(), names, format_level_max)
                    .await
                    .map_err(|error| Exit::Start { folder: data.clone(), error })
            }
            Err(exit) => Err(exit),
        };
        let damage = started.as_ref().err().and_then(Exit::damage);
        match (damage, rebuilder.as_ref().filter(|_| rebuild)) {
            (Some(damage), Some(rebuilder)) => rebuilder.set_aside(&data, &damage).await?,
            _ => break started?,
        }
    };
    if members_only {
        server.serve_members_only();
    }
    server.reach_sources(Arc::new(Machine { runtime: runtime.clone(), folder: data.clone() }));
    server.tell_usage(Usage::of_this_process);
    if let Some(memory) = memory {
        server.limit_index(kv_server::memory::index_share(memory));
        server.node().limit_history_memory(kv_server::memory::history_share(memory));
    }
    history.apply(&server);
    if let Some(backup) = backup {
        backups::start(&runtime, &server, backup)?;
    }
    if let Some(file) = &audit_file {
        server.audit(Arc::clone(file) as _);
        file.fold_denials(&runtime);
    }
    if let Some(http) = &http {
        http.started(&server);
        if profile.client_urls.is_empty() {
            profile.client_urls.extend(http.url());
        }
    }
    server.node().publish(profile);
    tracing::info!(node_id = id, %listen, data = %data.display(), "listening");
    if let Some(member) = &launch.etcd {
        member.report(&runtime, &server);
    } else {
        // The node does not wait for a quorum, so that members can be started one after the other.
        notify::ready();
    }
    explain_removal(
        &runtime,
        server.clone(),
        config.security.clone(),
        size.is_none().then(|| adding.clone()),
    );
    let must_be_replaced_by_hand = size.is_none() && rebuilder.is_none();
    let lost = async {
        match launch.etcd.as_ref().filter(|_| must_be_replaced_by_hand) {
            Some(member) => member.lost(&runtime, &server).await,
            None => std::future::pending().await,
        }
    };
    if let Some(size) = size {
        server.keep_size(size, others, names);
    } else {
        if launch.etcd.is_none() || rebuilder.is_some() {
            explain_refusal(&runtime, server.clone(), client, rebuilder);
        }
        explain_joining(&runtime, server.clone(), adding);
    }

    tokio::select! {
        biased;
        reason = server.fatal() => {
            let exit = if server.is_foreign() {
                Exit::Foreign
            } else if server.is_damaged() {
                Exit::Damaged
            } else {
                Exit::Fatal
            };
            return Err(exit(reason));
        }
        exit = lost => return Err(exit),
        signal = signals.next() => tracing::info!(node_id = id, %signal, "stopping"),
        () = orphaned => tracing::info!(node_id = id, "stopping: the process that started this node has ended"),
    }
    notify::stopping();
    let stopping = runtime.now();
    let stopped = async {
        // While the port closes, the node still serves its open requests.
        if let Some(http) = http {
            http.close(&runtime).await;
        }
        server.shutdown(GRACE.saturating_sub(runtime.now() - stopping)).await
    };
    tokio::select! {
        biased;
        stopped = stopped => stopped.map_err(Exit::Fatal)?,
        signal = signals.second(&runtime) => return Err(Exit::Interrupted(signal)),
    }
    if let Some(file) = audit_file {
        file.flush(&runtime).await;
    }
    tracing::info!(node_id = id, "stopped");
    Ok(())
}

/// Opens the data folder. Waits while there is too little space to open it safely.
async fn open_disk(runtime: &Runtime, folder: &Path) -> Result<Disk, Exit> {
    let mut is_logged = false;
    loop {
        match disk::real::open(folder) {
            Err(error @ OpenError::NoSpace { .. }) => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::error!(%error, "waiting for space");
                }
            }
            opened => return opened.map_err(Exit::Disk),
        }
        runtime.sleep(SPACE_PAUSE).await;
    }
}

/// Pause between two attempts to open a folder on a full disk.
const SPACE_PAUSE: Duration = Duration::from_secs(2);

/// Completes when stdin closes, if this node is supervised; otherwise never.
async fn orphaned(runtime: &Runtime, supervised: bool) {
    if !supervised {
        return std::future::pending().await;
    }
    let (sender, closed) = oneshot::channel::<()>();
    runtime.spawn_thread("supervisor pipe", async move {
        let mut sink = [0; 64];
        while std::io::stdin().read(&mut sink).is_ok_and(|count| count > 0) {}
        drop(sender);
    });
    let _ = closed.await;
}

/// Prints to standard error, regardless of the log filter, that the cluster refuses this node, and the
/// command that replaces the old member. With a `rebuilder`, replaces the old member instead.
fn explain_refusal(runtime: &Runtime, server: Server, client: String, rebuilder: Option<Rebuilder>) {
    runtime.spawn("refusal", async move {
        if let Some(rebuilder) = rebuilder {
            return rebuilder.rebuild(&server).await;
        }
        let Refused { id } = server.refused().await;
        output::tell(&format!(
            "this node's data is lost: its folder is empty, and the cluster knows node {id}. It takes no part \
             until it is replaced. Leave it running and type this, or start it with --replace-lost:\n  \
             {client} member replace {id}"
        ));
    });
}

/// Prints `command`, which adds this node to its cluster, if the node is empty and waits for that.
fn explain_joining(runtime: &Runtime, server: Server, command: String) {
    let clock = runtime.clone();
    runtime.spawn("joining", async move {
        let mut before = None;
        loop {
            clock.sleep(JOINING_CHECK).await;
            match server.node().status().phase {
                // The members of a new cluster are in this phase, too, but only for a moment.
                Phase::Joining if before == Some(Phase::Joining) => break,
                phase @ (Phase::Forming { .. } | Phase::Joining) => before = Some(phase),
                _ => return,
            }
        }
        output::tell(&format!("this node is empty and waits to be added. Type this:\n  {command}"));
    });
}

/// Time between two checks whether an empty node waits to be added.
const JOINING_CHECK: Duration = Duration::from_secs(1);
