//! `kv-server run`: one node on a real machine, from its configuration to its exit code.

use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_server::memory::Shares;
use kv_server::server::{Server, ServerConfig, ServiceConfig, TokenTtl};
use kv_server_cluster::data_dir::{Force, Plan, Standing};
use kv_server_cluster::startup::{AfterDamage, End, Evidence, StartupConfig};
use raft_node::disk::real::OpenError;
use raft_node::disk::{self, Disk};
use raft_node::offline::Founder;
use raft_node::startup::StartupSettings;
use rpc_core::driver::system;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Runtime;
use tokio::sync::oneshot;

use super::advice::Console;
use super::audit_file::AuditFile;
use super::descriptors;
use super::etcd_member::EtcdMember;
use super::http::HttpPort;
use super::peer_port::{PeerPort, PeerSettings, Peers};
use super::sources::Machine;
use super::{backups, data_folder};
use crate::config::{RunArgs, RunConfig};
use crate::process::exit::Exit;
use crate::process::signals::Signals;
use crate::process::temporary::Temporary;
use crate::process::workers::Workers;
use crate::process::{allocator, notify, output, owner, runtime};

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
    owner::act_for_with_all_rights(&config.data)?;
    prepare(&config);
    let plan = data_folder::at(&config.data).plan(data_folder::orders(&config), &output::tell);
    let plan = plan.map_err(|error| data_folder::start_failed(&config, error))?;
    serve(config, plan, Launch::default())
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
    pub(crate) token_ttl: Option<TokenTtl>,
    /// Size in bytes of all keys and values above which the alarm NOSPACE is raised.
    pub(crate) quota: Option<u64>,
    /// Called once the node has opened its folder.
    pub(crate) after_start: Option<Box<dyn FnOnce()>>,
}

/// Sets up the allocator and the log.
pub(crate) fn prepare(config: &RunConfig) {
    output::start_log(&config.log, config.log_format);
    allocator::configure(config.memory);
    crate::config::memory::warn_if_scarce();
}

/// Takes the planned step in the data folder. It has a runtime of its own, with whose end the storage is closed.
fn prepare_folder(config: &RunConfig, plan: Plan) -> Result<Standing, Exit> {
    let folder = data_folder::at(&config.data);
    let node = &config.server.node;
    let founder = Founder { id: node.id, address: node.address().to_owned() };
    let prepared =
        runtime::run(async |runtime| Ok(folder.prepare(&runtime, plan, &founder, &output::tell).await))?;
    prepared.map_err(|error| {
        // This frees the space, and lets other commands read the data. If it fails too, the next start does it.
        let _ = folder.repair(&output::tell);
        data_folder::start_failed(config, error)
    })
}

/// Runs a node whose process is prepared, until a signal stops it.
pub(crate) fn serve(mut config: RunConfig, plan: Plan, mut launch: Launch) -> Result<(), Exit> {
    let standing = prepare_folder(&config, plan)?;
    let no_runtime = |error| Exit::Fatal(format!("no tokio runtime: {error}"));
    let worker_count = descriptors::affordable_workers(config.threads);
    let worker_threads = Workers::start(worker_count, WORKERS_END_TIME_MAX).map_err(no_runtime)?;
    let workers = worker_threads.nearby();
    let peer_port = launch.peer_port.take().map(|settings| {
        let _entered = worker_threads.enter();
        PeerPort::open(workers.clone(), settings, &mut config.server.security)
    });
    let peer_port = peer_port.transpose()?;
    let open = |http| {
        let security = config.server.security.clone();
        HttpPort::open(
            &worker_threads,
            http,
            config.data.clone(),
            config.listen,
            security,
            config.memory,
            peer_port.is_some(),
        )
    };
    let http = config.http.take().map(open).transpose()?;

    let tokio = runtime::single_thread().map_err(no_runtime)?;
    let runtime = system::runtime(tokio.handle().clone());
    let ended = tokio.block_on(runtime.enter(run_node(
        runtime.clone(),
        workers,
        config,
        standing,
        http,
        peer_port,
        launch,
    )));

    // The workers end first, because their requests use the node's timers.
    drop(worker_threads);
    // A name lookup may still block one of the threads; its result is no longer needed.
    tokio.shutdown_background();
    ended
}

async fn run_node(
    runtime: Runtime,
    workers: Runtime,
    mut config: RunConfig,
    standing: Standing,
    http: Option<HttpPort>,
    mut peer_port: Option<PeerPort>,
    launch: Launch,
) -> Result<(), Exit> {
    let mut signals = Signals::new().map_err(|error| Exit::Fatal(format!("no signal handlers: {error}")))?;
    let orphaned = orphaned(&runtime, config.supervised);
    let console = Arc::new(Console {
        id: config.server.node.id,
        address: config.server.node.address().to_owned(),
        data: config.data.clone(),
        key_file: config.key_file.clone(),
        etcd: launch.etcd.clone(),
        peers: peer_port.as_ref().map(PeerPort::peers),
    });
    if let Some(keys) = config.keys.take() {
        keys.follow(&runtime).map_err(|error| Exit::Fatal(format!("no signal handlers: {error}")))?;
    }
    let audit_file = config.audit_file.take().map(|path| AuditFile::open(&runtime, path)).transpose()?;
    let service = ServiceConfig {
        token_ttl: launch.token_ttl.unwrap_or_default(),
        quota: launch.quota,
        audit: audit_file.clone().map(|file| file as _),
        workers: Some(workers),
        ..service_config(&config, http.as_ref())
    };
    let server = ServerConfig {
        backups: config.backup.take().map(|backup| backups::options(&runtime, backup)),
        ..server_config(&runtime, &config, service, &console)
    };
    let RunConfig {
        listen,
        no_udp_batching,
        data,
        evidence_dir,
        replace_lost,
        rebuild,
        allow_etcd_rollback,
        quota_file,
        ..
    } = config;
    let id = server.node.id;
    let startup = StartupConfig {
        runtime: runtime.clone(),
        surroundings: console.clone(),
        server,
        data_dir: data_folder::at(&data),
        evidence: evidence_dir.map(|directory| Evidence::new(&directory, id, &data)),
        standing,
        replace_lost,
        rebuild,
        is_etcd: launch.etcd.is_some(),
        allows_etcd_rollback: allow_etcd_rollback,
    };
    if let Some(reason) = startup.outdated_data() {
        return Err(Exit::Foreign(reason));
    }
    drop(launch.reserved);
    let answer_during_repair = async {
        startup.server.repairing.notified().await;
        if let Some(port) = &mut peer_port {
            port.answer();
        }
        std::future::pending().await
    };
    let started = tokio::select! {
        biased;
        started = start(&startup, listen, no_udp_batching, &console, &mut signals) => started,
        never = answer_during_repair => never,
    };
    let Some(server) = started? else { return Ok(()) };

    if let Some(port) = peer_port {
        port.started(&server);
    }
    backups::start(&runtime, &server)?;
    if let Some(file) = quota_file {
        file.follow(&runtime, server.clone())
            .map_err(|error| Exit::Fatal(format!("no signal handlers: {error}")))?;
    }
    if let Some(file) = &audit_file {
        file.fold_denials();
    }
    if let Some(http) = &http {
        http.started(&server);
    }
    tracing::info!(node_id = id, %listen, data = %data.display(), "listening");
    if let Some(after_start) = launch.after_start {
        after_start();
    }
    if !startup.is_etcd {
        // The node does not wait for a quorum, so that members can be started one after the other.
        notify::ready();
    }

    tokio::select! {
        biased;
        end = startup.attend(&server) => return Err(exit_of(end, &console)),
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
        file.flush().await;
    }
    startup.mark_data_dir();
    tracing::info!(node_id = id, "stopped");
    Ok(())
}

fn service_config(config: &RunConfig, http: Option<&HttpPort>) -> ServiceConfig {
    let defaults = ServiceConfig::default();
    ServiceConfig {
        members_only: config.members_only,
        is_http_guarded: http.is_some_and(HttpPort::is_guarded),
        http_url: http.and_then(HttpPort::url),
        slow_request: config.slow_request.unwrap_or(defaults.slow_request),
        prefix_quotas: config.quota_file.as_ref().map(|file| file.quotas.clone()).unwrap_or_default(),
        memory: config.memory.map(Shares::of),
        usage: Some(Usage::of_this_process),
        ..defaults
    }
}

fn server_config(
    runtime: &Runtime,
    config: &RunConfig,
    service: ServiceConfig,
    console: &Console,
) -> ServerConfig {
    let mut profile = config.profile.clone();
    if profile.client_urls.is_empty() {
        profile.client_urls.extend(service.http_url.clone());
    }
    ServerConfig {
        service,
        startup: StartupSettings {
            // etcd's default means the same as no token.
            token: config.cluster_token.clone().filter(|token| token != "etcd-cluster"),
            is_address_guessed: config.is_address_guessed,
            name: profile.name.clone(),
            listen_time: console.peers.as_ref().map(Peers::listen_time).unwrap_or_default(),
            ..StartupSettings::default()
        },
        level_max: config.format_level_max,
        size: config.size.clone(),
        profile: Some(profile),
        system_memory: kv_client::memory::available(),
        scrub_interval: config.scrub_interval,
        history_size_max: config.history.size_max,
        history_age_ms_max: config.history.age_ms_max,
        sources: Some(Arc::new(Machine { runtime: runtime.clone(), folder: config.data.clone() })),
        ..config.server.clone()
    }
}

/// Opens the socket and the folder, and starts the node. Returns `None` if a signal comes first.
async fn start(
    startup: &StartupConfig,
    listen: SocketAddr,
    no_udp_batching: bool,
    console: &Console,
    signals: &mut Signals,
) -> Result<Option<Server>, Exit> {
    let data = console.data.as_path();
    // Bind the socket first: if the port is in use, no folder must be left behind. Nothing is sent before
    // the identity is durable.
    let socket = UdpSocket::bind(listen).map_err(|error| Exit::Listen { address: listen, error })?;
    let socket = if no_udp_batching { socket.without_batching() } else { socket };
    let disk = tokio::select! {
        biased;
        disk = open_disk(startup, data) => disk,
        signal = signals.next() => {
            tracing::info!(%signal, "stopped while waiting for space");
            return Ok(None);
        }
    };
    let failed = |error| Exit::Start { folder: data.to_owned(), error };
    let opened = disk.as_ref().ok().cloned();
    let started = match disk {
        Ok(disk) => tokio::select! {
            biased;
            started = startup.start(disk, Box::new(socket)) => started.map_err(failed),
            () = attend_long_start(&startup.runtime, signals) => return Ok(None),
        },
        Err(exit) => Err(exit),
    };
    let Some(damage) = started.as_ref().err().and_then(Exit::damage) else { return started.map(Some) };
    let next = tokio::select! {
        biased;
        next = startup.after_damage(opened.as_ref(), &damage) => next,
        _ = signals.next() => AfterDamage::Keep,
    };
    let exit = match next {
        AfterDamage::Keep => return started.map(Some),
        AfterDamage::Needed(refusal) => {
            output::tell(&damage);
            not_rebuilt(data, &refusal)
        }
        AfterDamage::End(end) => exit_of(end, console),
    };
    Err(exit)
}

/// Says why a start takes long, and completes if a signal ends it. A short start goes on to a clean stop instead.
async fn attend_long_start(runtime: &Runtime, signals: &mut Signals) {
    runtime.sleep(LONG_START_TIME).await;
    tracing::info!("reading the data directory; after a crash, that takes a few seconds per million keys");
    let signal = signals.next().await;
    tracing::info!(%signal, "stopped while reading the data directory");
}

fn not_rebuilt(folder: &Path, refusal: &str) -> Exit {
    Exit::Fatal(format!(
        "not rebuilt: the other members do not serve without this node ({refusal}). Its data may be needed, and is \
         left as it is in {} (see kv-server recover)",
        folder.display()
    ))
}

fn exit_of(end: End, console: &Console) -> Exit {
    match end {
        End::Restart => restart(Force::Off),
        End::Recover => restart(Force::Confirmed),
        End::Refused(notice) => Exit::Foreign(console.text(&notice)),
        End::Lost(notice) => Exit::Fatal(console.text(&notice)),
        End::Damaged(reason) => Exit::Damaged(reason),
        End::Failed(reason) => Exit::Fatal(reason),
    }
}

/// Starts this process again, with the same id. That ends every connection and every thread that has seen the old data.
/// Returns only if it fails.
fn restart(force: Force) -> Exit {
    drop(output::Finish);
    let confirmed = if force == Force::Confirmed { std::process::id().to_string() } else { String::new() };
    let error = match runtime::this_command() {
        Ok(mut command) => command.env(FORCE_CONFIRMED, confirmed).exec(),
        Err(error) => error,
    };
    Exit::Fatal(format!(
        "start this node again, so that it rejoins its cluster; it cannot do so itself: {error}"
    ))
}

/// Returns how far `--force-new-cluster` has got in this start.
#[cfg(feature = "http")]
pub(crate) fn force(has_flag: bool) -> Force {
    let is_confirmed = std::env::var(FORCE_CONFIRMED).is_ok_and(|id| id == std::process::id().to_string());
    match (has_flag, is_confirmed) {
        (false, _) => Force::Off,
        (true, false) => Force::Asked,
        (true, true) => Force::Confirmed,
    }
}

/// Variable that carries [`Force::Confirmed`] over a [`restart`], as the id of the process. A file would reach later starts too.
const FORCE_CONFIRMED: &str = "_KV_FORCE_CONFIRMED";

/// Opens the data folder. Waits while there is too little space to open it safely.
async fn open_disk(startup: &StartupConfig, folder: &Path) -> Result<Disk, Exit> {
    let journal_size_max = startup
        .server
        .service
        .memory
        .map_or(u64::MAX, |shares| kv_server::memory::journal_file_size(shares.whole));
    let mut is_logged = false;
    loop {
        match disk::real::open_within(folder, journal_size_max) {
            Err(error @ OpenError::NoSpace { .. }) => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::error!(%error, "waiting for space");
                    startup.advise_on_space();
                }
            }
            opened => return opened.map_err(Exit::Disk),
        }
        startup.runtime.sleep(SPACE_PAUSE).await;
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
