//! `kv-server run`: one node on a real machine, from its configuration to its exit code.

use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_server::life::{End, Life};
use kv_server::memory::MEMORY_FULL;
use kv_server::server::{Server, TokenLife};
use raft_node::disk::real::OpenError;
use raft_node::disk::{self, Disk};
use raft_node::life::LifeSettings;
use rpc_core::driver::system;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Runtime;
use tokio::sync::oneshot;

use crate::advice::Console;
use crate::allocator::return_memory_soon;
use crate::audit_file::AuditFile;
use crate::config::{RunArgs, RunConfig};
use crate::etcd_member::EtcdMember;
use crate::exit::Exit;
use crate::http::HttpPort;
use crate::peer_port::{PeerPort, PeerSettings, Peers};
use crate::serving::Serving;
use crate::signals::Signals;
use crate::sources::Machine;
use crate::temporary::Temporary;
use crate::{aside, backups, data_folder, force, notify, output, runtime, workers};

/// Time limit of a graceful stop, in which the node transfers leadership and answers open requests. Container
/// systems allow ten seconds.
const GRACE: Duration = Duration::from_secs(5);
/// Time from which on a start is long.
const LONG_START_TIME: Duration = Duration::from_secs(2);
/// Time limit for the workers to end, after the node has stopped.
const WORKERS_END_TIME_MAX: Duration = Duration::from_millis(200);

/// Runs one node until a signal stops it.
pub(crate) fn run(args: RunArgs) -> Result<(), Exit> {
    let temporary = args.temporary.as_deref().map(|folder| {
        Temporary::join(folder).map_err(|error| Exit::Folder { folder: folder.to_owned(), error })
    });
    let _removed_at_the_end = temporary.transpose()?;
    let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
    let config = RunConfig::load(args, variable)?;
    prepare(&config);
    data_folder::prepare(&config.data, &data_folder::check_own(&config)?)?;
    let is_forced = force::prepare(&config, false)?;
    serve(config, Launch { is_forced, ..Launch::default() })
}

/// Differences of a start from that of `kv-server run`.
#[derive(Default)]
pub(crate) struct Launch {
    /// Set if the node runs as `etcd`.
    pub(crate) etcd: Option<EtcdMember>,
    /// Socket that keeps the node's port free until the node takes it.
    pub(crate) reserved: Option<std::net::UdpSocket>,
    /// TCP side of the peer port.
    pub(crate) peer_port: Option<PeerSettings>,
    /// The node may go on without members that do not answer.
    pub(crate) is_forced: bool,
    pub(crate) token_life: Option<TokenLife>,
    /// Size in bytes of all keys and values above which the alarm NOSPACE is raised.
    pub(crate) quota: Option<u64>,
    /// Called once the node has opened its folder.
    pub(crate) after_start: Option<Box<dyn FnOnce()>>,
}

/// Sets up the allocator and the log. The process may start again for that.
pub(crate) fn prepare(config: &RunConfig) {
    if config.memory.is_some_and(|memory| memory < MEMORY_FULL) {
        return_memory_soon();
    }
    output::start_log(&config.log, config.log_format);
}

/// Runs a node whose process and folder are prepared, until a signal stops it.
pub(crate) fn serve(mut config: RunConfig, mut launch: Launch) -> Result<(), Exit> {
    let no_runtime = |error| Exit::Fatal(format!("no tokio runtime: {error}"));
    let (worker_threads, workers) = workers::start(config.threads).map_err(no_runtime)?;
    let peer_port = launch.peer_port.take().map(|settings| {
        let _entered = worker_threads.enter();
        PeerPort::open(workers.clone(), settings, &mut config.server.security)
    });
    let peer_port = peer_port.transpose()?;
    let open = |http| {
        let _entered = worker_threads.enter();
        let security = config.server.security.clone();
        HttpPort::open(workers.clone(), http, config.data.clone(), config.listen, security, config.memory)
    };
    let http = config.http.take().map(open).transpose()?;

    let tokio = runtime::single_thread().map_err(no_runtime)?;
    let runtime = system::runtime(tokio.handle().clone());
    let ended =
        tokio.block_on(runtime.enter(run_node(runtime.clone(), workers, config, http, peer_port, launch)));

    // The workers end first, because their requests use the node's timers.
    worker_threads.shutdown_timeout(WORKERS_END_TIME_MAX);
    // A name lookup may still block one of the threads; its result is no longer needed.
    tokio.shutdown_background();
    ended
}

async fn run_node(
    runtime: Runtime,
    workers: Runtime,
    config: RunConfig,
    http: Option<HttpPort>,
    peer_port: Option<PeerPort>,
    launch: Launch,
) -> Result<(), Exit> {
    let mut signals = Signals::new().map_err(|error| Exit::Fatal(format!("no signal handlers: {error}")))?;
    let orphaned = orphaned(&runtime, config.supervised);
    let console = Arc::new(Console {
        address: config.server.node.address().to_owned(),
        data: config.data.clone(),
        key_file: config.key_file.clone(),
        etcd: launch.etcd.clone(),
        peers: peer_port.as_ref().map(PeerPort::peers),
    });
    let life = life_of(&runtime, &config, &console, launch.is_forced);
    let id = config.server.node.id;
    let RunConfig {
        mut profile, memory, history, backup, listen, data, keys, members_only, audit_file, ..
    } = config;
    if let Some(keys) = keys {
        keys.follow(&runtime).map_err(|error| Exit::Fatal(format!("no signal handlers: {error}")))?;
    }
    let audit_file = audit_file.map(AuditFile::open).transpose()?;
    drop(launch.reserved);
    let Some(server) = start(&life, listen, &data, &mut signals).await? else { return Ok(()) };

    server.use_workers(workers);
    if let Some(token_life) = launch.token_life {
        server.limit_tokens(token_life);
    }
    if let Some(quota) = launch.quota {
        server.set_quota(quota);
    }
    if let Some(port) = peer_port {
        port.started(&server);
    }
    if members_only {
        server.serve_members_only();
    }
    server.reach_sources(Arc::new(Machine { runtime: runtime.clone(), folder: data.clone() }));
    server.tell_usage(Usage::of_this_process);
    if let Some(memory) = memory {
        server.limit_index(kv_server::memory::index_share(memory));
        server.node().limit_history_memory(kv_server::memory::history_share(memory));
        server.node().limit_cache(kv_server::memory::cache_share(memory));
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
    if let Some(after_start) = launch.after_start {
        after_start();
    }
    let serving = Serving { data: data.clone(), is_etcd: launch.etcd.is_some(), life: life.clone() };
    serving.attend(&server);
    if launch.etcd.is_some() {
        data_folder::mark(&runtime, &data);
    } else {
        // The node does not wait for a quorum, so that members can be started one after the other.
        notify::ready();
    }

    tokio::select! {
        biased;
        end = life.attend(&server) => return Err(exit_of(end, &console)),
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
    if launch.etcd.is_some() {
        data_folder::mark(&runtime, &data);
    }
    tracing::info!(node_id = id, "stopped");
    Ok(())
}

fn life_of(runtime: &Runtime, config: &RunConfig, console: &Arc<Console>, is_forced: bool) -> Life {
    Life {
        runtime: runtime.clone(),
        surroundings: console.clone(),
        server: config.server.clone(),
        settings: LifeSettings {
            // etcd's default means the same as no token.
            token: config.cluster_token.clone().filter(|token| token != "etcd-cluster"),
            is_address_guessed: config.is_address_guessed,
            name: config.profile.name.clone(),
            awaits_restore: data_folder::awaits_restore(&config.data),
            home: data_folder::home(&config.data),
            listen_time: console.peers.as_ref().map(Peers::listen_time).unwrap_or_default(),
            is_forced,
            needs_majority: data_folder::has_taken_over(&config.data),
            ..LifeSettings::default()
        },
        size: config.size.clone(),
        level_max: config.format_level_max,
        replace_lost: config.replace_lost,
        rebuild: config.rebuild,
        ends_if_lost: console.etcd.is_some() && config.size.is_none(),
        is_cleared: data_folder::is_cleared(&config.data),
    }
}

/// Opens the socket and the folder, and starts the node. Returns `None` if a signal comes first.
async fn start(
    life: &Life,
    listen: SocketAddr,
    data: &Path,
    signals: &mut Signals,
) -> Result<Option<Server>, Exit> {
    loop {
        // Bind the socket first: if the port is in use, no folder must be left behind. Nothing is sent before
        // the identity is durable.
        let socket = UdpSocket::bind(listen).map_err(|error| Exit::Listen { address: listen, error })?;
        let disk = tokio::select! {
            biased;
            disk = open_disk(&life.runtime, data) => disk,
            signal = signals.next() => {
                tracing::info!(%signal, "stopped while waiting for space");
                return Ok(None);
            }
        };
        let failed = |error| Exit::Start { folder: data.to_owned(), error };
        let started = match disk {
            Ok(disk) => tokio::select! {
                biased;
                started = life.start(disk, Box::new(socket)) => started.map_err(failed),
                () = attend_long_start(&life.runtime, signals) => return Ok(None),
            },
            Err(exit) => Err(exit),
        };
        match started.as_ref().err().and_then(Exit::damage) {
            Some(damage) if life.rebuild => set_damaged_aside(life, data, &damage).await?,
            _ => return started.map(Some),
        }
    }
}

/// Says why a start takes long, and completes if a signal ends it. A short start goes on to a clean stop instead.
async fn attend_long_start(runtime: &Runtime, signals: &mut Signals) {
    runtime.sleep(LONG_START_TIME).await;
    tracing::info!("reading the data folder; after a crash, that takes a few seconds per million keys");
    let signal = signals.next().await;
    tracing::info!(%signal, "stopped while reading the data folder");
}

/// Moves damaged data aside if the other members are a quorum without this node; fails otherwise.
async fn set_damaged_aside(life: &Life, folder: &Path, damage: &str) -> Result<(), Exit> {
    output::tell(damage);
    if let Err(refusal) = life.check_quorum_of_others().await {
        return Err(Exit::Fatal(format!(
            "not rebuilt: the other members do not serve without this node ({refusal}). Its data may be needed, and is \
             left as it is in {} (see kv-server recover)",
            folder.display()
        )));
    }
    let aside =
        aside::set_aside(folder).map_err(|error| Exit::Folder { folder: folder.to_owned(), error })?;
    output::tell(&format!(
        "the damaged data is now in {}; delete it when you do not need it",
        aside.display()
    ));
    Ok(())
}

fn exit_of(end: End, console: &Console) -> Exit {
    let restart_after = |ordered: std::io::Result<()>| match ordered {
        Ok(()) => restart(),
        Err(error) => Exit::Folder { folder: console.data.clone(), error },
    };
    match end {
        End::Restart => restart(),
        End::Wipe => restart_after(data_folder::order_wipe(&console.data)),
        End::Recover => restart_after(force::order(&console.data)),
        End::Refused(notice) => Exit::Foreign(console.text(&notice)),
        End::Lost(notice) => Exit::Fatal(console.text(&notice)),
        End::Damaged(reason) => Exit::Damaged(reason),
        End::Failed(reason) => Exit::Fatal(reason),
    }
}

/// Starts this process again, with the same id. That ends every connection and every thread that has seen the old data.
/// Returns only if it fails.
fn restart() -> Exit {
    drop(output::Finish);
    let error = runtime::this_command().map_or_else(|error| error, |mut command| command.exec());
    Exit::Fatal(format!(
        "start this node again, so that it rejoins its cluster; it cannot do so itself: {error}"
    ))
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
