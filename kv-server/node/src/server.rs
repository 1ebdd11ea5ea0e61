//! One node of the store on a given runtime, disk and socket. The binary provides those of a real machine,
//! and tests provide those of a simulation. This module therefore never uses the system's clock, files,
//! sockets or tasks directly.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_server_machine::KvMachine;
use raft_node::command::{BODY_SIZE_MAX, HUGE_BODY_SIZE_MAX};
use raft_node::disk::Disk;
use raft_node::machine::HistoryLimits;
use raft_node::resolver::KnownAddresses;
use raft_node::status::{Phase, StopReason};
use raft_node::{Node, NodeConfig};
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::fault::{FaultySocket, LinkFaults};
use rpc_core::endpoint::Config;
use rpc_core::peer::{PathError, Peer};
use rpc_core::rpc::Services;
use rpc_core::runtime::{BoxFuture, Runtime};
use rpc_core::security::Security;
use tokio::sync::SetOnce;

use self::opening::Opening;
use crate::audit::AuditLog;
use crate::follow::Follow;
use crate::follow::cluster::MEMBER_LABEL;
use crate::measure::Measures;
use crate::memory::{Buffers, MEMORY_DEFAULT, MESSAGE_SIZE_MAX, Shares};
use crate::service::admit::access::tell_changes;
use crate::service::cluster::silence::Silence;
use crate::service::{Running, Service, ServiceConfig, services};

mod backup;
mod budget;
mod follow;
#[doc(hidden)]
pub mod method_class;
mod opening;
mod options;
mod quotas;
mod removals;
mod size;

pub use raft_node::StartError;

#[doc(hidden)]
pub use self::options::{BackupOptions, Options};
#[doc(hidden)]
pub use crate::replica::quotas::{PrefixQuota, QuotaUse};
#[doc(hidden)]
pub use crate::service::admit::members_only::MembersOnly;
#[doc(hidden)]
pub use crate::service::users::tokens::TokenTtl;

/// Maximum delay of an acknowledgement. A write is answered when a majority has synced it. With this delay,
/// the acknowledgement can be sent together with that answer instead of before it. As a cost, a lost request
/// is repeated that much later.
const ACK_DELAY_MAX: Duration = Duration::from_millis(25);

/// Maximum number of open calls per client. A program may have thousands of watches.
const CALLS_MAX: u32 = 8_192;

/// Configuration of a node of the store.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// Configuration of the Raft node: its id, its members, timers and limits.
    pub node: NodeConfig,
    /// Allows clients to set link faults on this node, for tests.
    pub enable_faults: bool,
    /// Maximum number of client requests that are served at the same time. Further ones are refused as busy
    /// before any work. Default: 16,384.
    pub requests_max: usize,
    /// Protection of packets to and from clients and other nodes.
    pub security: Security,
    /// Limits and timers of the transport.
    pub transport: Config,
}

impl ServerConfig {
    /// Creates a configuration with default limits and timers.
    pub fn new(mut node: NodeConfig, security: Security) -> Self {
        // A lower limit is the caller's own.
        if node.limits.body_size_max == BODY_SIZE_MAX {
            node.limits.body_size_max = HUGE_BODY_SIZE_MAX;
        }
        let transport = Config { ack_delay_max: ACK_DELAY_MAX, calls_max: CALLS_MAX, ..Config::default() };
        // Also for the other sockets of the node, which are created from this field.
        let security = security.labelled(MEMBER_LABEL);
        let mut config = Self { node, security, enable_faults: false, requests_max: 16_384, transport };
        config.set_memory(MEMORY_DEFAULT);
        config
    }

    /// Sets the limits for a node that may use `memory` bytes. Default: those for 4 GiB.
    pub fn set_memory(&mut self, memory: u64) {
        let Buffers { writes, incoming, answers, snapshot_undo, .. } = Shares::of(memory).buffers;
        self.node.limits.proposal_bytes_max = writes as usize;
        self.node.host.snapshot_undo_bytes_max = snapshot_undo as usize;
        self.transport.reassembly_bytes_max = incoming;
        self.transport.answers_bytes_max = answers;
        self.transport.message_size_max = MESSAGE_SIZE_MAX;
    }
}

/// Running node of the store. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    pub(crate) runtime: Runtime,
    pub(crate) node: Node<KvMachine>,
    pub(crate) peer: Peer,
    pub(crate) service: Arc<Service>,
    pub(crate) follow: Arc<Follow>,
    /// Set once the node has stopped, and its audit log has the last removed keys.
    pub(crate) removals_reported: Arc<SetOnce<()>>,
}

impl Server {
    /// Starts a node with its data on `disk` and its traffic through `socket`. It serves requests as soon as
    /// its cluster does.
    ///
    /// Its identity is durable before it sends the first datagram.
    ///
    /// # Errors
    /// Fails if the configuration is inconsistent, or if the disk fails, is damaged or belongs to another
    /// node.
    pub async fn start(
        runtime: Runtime,
        disk: Disk,
        socket: impl DatagramSocket,
        config: ServerConfig,
        resolver: Arc<dyn KnownAddresses>,
    ) -> Result<Self, StartError> {
        Self::start_holding(runtime, disk, socket, config, resolver, None).await
    }

    /// As [`Server::start`]. With `level_max`, the node keeps its cluster from going above that format level, as
    /// [`raft_node::Boot::hold_level`] does.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub async fn start_holding(
        runtime: Runtime,
        disk: Disk,
        socket: impl DatagramSocket,
        config: ServerConfig,
        resolver: Arc<dyn KnownAddresses>,
        level_max: Option<u8>,
    ) -> Result<Self, StartError> {
        let options = Options { level_max, ..Options::default() };
        Self::start_on(runtime, disk, Box::new(socket), config, resolver, options).await
    }

    /// As [`Server::start`]. The longer futures of this type are trait objects, so that they are compiled
    /// with this crate and not again with each program.
    pub(crate) fn start_on(
        runtime: Runtime,
        disk: Disk,
        socket: Box<dyn DatagramSocket>,
        config: ServerConfig,
        resolver: Arc<dyn KnownAddresses>,
        options: Options,
    ) -> BoxFuture<Result<Self, StartError>> {
        Box::pin(async move {
            let ServerConfig { node, enable_faults, requests_max, security, transport } = config;
            // The same limit as that of the endpoint.
            let answers_size_max = transport.answers_bytes_max.max(transport.message_size_max as u64);
            let writes_size_max = node.limits.proposal_bytes_max;
            let service = ServiceConfig { node_id: node.id, requests_max, answers_size_max, writes_size_max };
            let faults = enable_faults.then(|| LinkFaults::new(runtime.random_u64()));
            let service = Arc::new(Service::new(service, runtime.clone(), faults.clone()));
            options.apply_to_service(&service);

            let others = node.members.iter().filter(|(id, _)| *id != node.id);
            let others = others.map(|(_, address)| address.clone()).collect();
            let files = Arc::clone(&disk.files);
            let users = Arc::clone(&service);
            let security = security
                .labelled(MEMBER_LABEL)
                .accept_clients(move |key| users.running().is_none_or(|running| running.knows_key(key)));
            let start_peer = |of_raft: Services, socket: Box<dyn DatagramSocket>| {
                let shown_keys = Arc::clone(&service.cluster.shown_keys);
                let builder = Peer::builder(runtime.clone())
                    .on_connect(move |connection| {
                        shown_keys.record(connection);
                        Ok(())
                    })
                    .services(of_raft.merge(services(&service)))
                    .security(security.clone())
                    .open_to_node_keys(|method| method.starts_with("kv."))
                    .vital(method_class::is_vital)
                    .config(transport.clone());
                let started = match faults.clone() {
                    Some(faults) => {
                        let socket = FaultySocket::new(socket, faults.clone(), runtime.clone());
                        builder
                            .on_return_path(move |address, other| faults.alias(address, other))
                            .start(socket)
                    }
                    None => builder.start(socket),
                };
                started.map_err(|error| StartError::Config(error.to_string()))
            };
            let opening =
                Opening { runtime: &runtime, disk, config: node, options: &options, resolver: &resolver };
            let (boot, socket) = opening.open(socket, &start_peer).await.map_err(budget::explain_shortage)?;
            boot.count_repairs(options.repair_count);
            if let Some(level) = options.level_max {
                boot.hold_level(level)?;
            }
            let peer = start_peer(boot.services(), socket)?;
            let node = boot.start(peer.clone(), Arc::clone(&resolver));
            options.apply_to_node(&node);
            let memory = Arc::clone(&service.memory);
            let follow = Arc::new(Follow::new(
                runtime.clone(),
                node.clone(),
                peer.clone(),
                Arc::clone(&resolver),
                memory,
                files,
            ));
            let server = Self { runtime, node, peer, service, follow, removals_reported: Arc::default() };

            if let Some(memory) = options.memory {
                server.keep_budget(Shares::of(memory), options.usage);
            }
            server.set_prefix_quotas(options.prefix_quotas);
            if let Some(log) = options.audit {
                server.report_removals(log);
            }
            if let Some(sources) = options.sources {
                server.reach_sources(sources);
            }
            if let Some(BackupOptions { target, keys, schedule, keep }) = options.backups {
                server.back_up(target, keys, schedule, keep);
            }
            if let Some(size) = options.size {
                server.keep_size(size, others, resolver);
            }

            // Until here, the service refuses every request.
            let Self { runtime, node, peer, service, .. } = server.clone();
            service.start(server.running());
            runtime.spawn("changed users", tell_changes(service, node, peer));
            Ok(server)
        })
    }

    /// Returns the Raft node, for information that only tests and operators on this machine need.
    pub fn node(&self) -> &Node<KvMachine> {
        &self.node
    }

    /// Returns what operators watch.
    pub fn measure(&self) -> Measures {
        Measures::of(
            &self.node,
            &self.peer,
            self.service.watches.awaited_count(),
            self.service.admission.requests(),
            self.service.admission.failed_writes(),
            self.service.cluster.quota.size_max(),
        )
    }

    /// Adds changes of keys and rights that clients make through this node, and denied requests, to `log` from now on.
    /// Only the first call has an effect.
    pub fn audit(&self, log: Arc<dyn AuditLog>) {
        if self.service.admission.audit(Arc::clone(&log)) {
            self.report_removals(log);
        }
    }

    /// Limits the memory for the index of the keys, which grows with their number and size. While it is
    /// larger than `size_max` bytes, new keys are refused except for a few locks, and a standby pauses. Default:
    /// unlimited.
    pub fn limit_index(&self, size_max: usize) {
        self.service.memory.limit_keys(size_max as u64);
    }

    /// Raises the alarm NOSPACE when a write at this node would bring the keys and values above `size_max` bytes. Only the
    /// first call has an effect.
    #[doc(hidden)]
    pub fn set_quota(&self, size_max: u64) {
        self.service.cluster.quota.set(size_max);
    }

    /// Sets the URL at which clients reach the HTTP port of this node. Other nodes ask for it. Call this
    /// before anything is awaited after the start: until then, the answer is that the node has no HTTP port.
    pub fn tell_http_url(&self, url: String) {
        self.service.cluster.tell_http_url(url);
    }

    /// Refuses the requests of clients over UDP, except those for the state of the node. Call this before anything is
    /// awaited after the start. Without a key, it does not keep out a program that poses as a member.
    pub fn serve_members_only(&self) {
        self.service.admission.set_members_only(MembersOnly::Always);
    }

    /// Returns the service, for the port in this process.
    pub(crate) fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// Returns the Raft node and its peer.
    pub(crate) fn running(&self) -> Running {
        Running { node: self.node.clone(), peer: self.peer.clone(), follow: Arc::clone(&self.follow) }
    }

    /// Sets the limits of the cluster's history while this node is the leader. Only the first call has an
    /// effect. Default: the limits that the cluster has.
    pub fn limit_history(&self, limits: HistoryLimits) {
        self.node.limit_history(limits);
    }

    /// Tells the HTTP port whether the cluster has removed this node, which the node cannot learn from its log.
    #[doc(hidden)]
    pub fn tell_removed(&self, is_removed: bool) {
        self.service.cluster.removal.set(is_removed);
    }

    /// Sets the members that do not answer, for the status.
    pub(crate) fn tell_silences(&self, silences: Vec<Silence>) {
        self.service.cluster.silences.set(silences);
    }

    /// Returns why this node's calls to `address` get no answer, if its socket knows.
    pub(crate) fn path_error(&self, address: SocketAddr) -> Option<PathError> {
        self.peer.path_error(address)
    }

    /// Returns whether this node's calls to `address` get no answer on any path.
    pub(crate) fn is_cut_off_from(&self, address: SocketAddr) -> bool {
        self.peer.silent_addresses().contains(&address)
    }

    /// Returns the address of the socket.
    pub fn local_addr(&self) -> SocketAddr {
        self.peer.local_addr()
    }

    /// Waits until the node fails, and returns the reason in one sentence. The process must then end. Never
    /// completes after a shutdown.
    pub fn fatal(&self) -> BoxFuture<String> {
        let Self { node, peer, .. } = self.clone();
        Box::pin(async move {
            let stopped = async {
                match node.stopped().await.failure() {
                    Some(reason) => reason.to_owned(),
                    None => std::future::pending().await,
                }
            };
            let closed = async {
                peer.closed().await;
                match node.status().phase {
                    Phase::Draining => std::future::pending().await,
                    Phase::Stopped(reason) => match reason.failure() {
                        Some(reason) => reason.to_owned(),
                        None => std::future::pending().await,
                    },
                    _ => peer.failure().unwrap_or_else(|| "the socket is closed".to_owned()),
                }
            };
            tokio::select! {
                biased;
                reason = stopped => reason,
                reason = closed => reason,
            }
        })
    }

    /// Returns whether the node stopped because its data belongs to another cluster.
    pub fn is_foreign(&self) -> bool {
        matches!(self.node.status().phase, Phase::Stopped(StopReason::Foreign(_)))
    }

    /// Returns whether the node stopped because its data is damaged.
    pub fn is_damaged(&self) -> bool {
        matches!(self.node.status().phase, Phase::Stopped(StopReason::Damaged(_)))
    }

    /// Waits until the cluster refuses this node, because it knows this id with different data than this
    /// (empty) disk. The node takes no part until it is replaced. Never completes on a node that its cluster
    /// accepts.
    pub async fn refused(&self) -> Refused {
        let is_decided = |status: &raft_node::status::Status| {
            !matches!(status.phase, Phase::Forming { .. } | Phase::Joining)
        };
        loop {
            let deadline = self.runtime.now() + DECISION_CHECK;
            match self.node.wait_for(is_decided, deadline).await.map(|status| status.phase) {
                Ok(Phase::Replaced { id }) => return Refused { id },
                Ok(_) => std::future::pending().await,
                Err(_) => {}
            }
        }
    }

    /// Stops the node: refuses new requests, transfers leadership, waits for open requests for at most
    /// `grace`, and makes all data durable.
    ///
    /// # Errors
    /// Fails with the reason if the node had already failed.
    pub fn shutdown(&self, grace: Duration) -> BoxFuture<Result<(), String>> {
        let Self { runtime, node, peer, service, .. } = self.clone();
        let server = self.clone();
        Box::pin(async move {
            let deadline = runtime.now() + grace;
            service.drain();
            if let Some(backups) = service.backups.get() {
                backups.flush(grace / 3).await;
            }
            node.shutdown(deadline - runtime.now()).await;
            let remaining = deadline - runtime.now();
            peer.drain(remaining.max(ANSWERS)).await;
            server.finish_removals().await;
            match node.status().phase {
                Phase::Stopped(reason) => reason.failure().map_or(Ok(()), |reason| Err(reason.to_owned())),
                _ => Ok(()),
            }
        })
    }
}

/// Node that the cluster refuses under its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Id that must be replaced.
    pub id: u64,
}

/// Timeout of one wait. The wait is repeated without limit.
const DECISION_CHECK: Duration = Duration::from_secs(3_600);
/// Minimum time for sending the last answers, even if `grace` is over.
const ANSWERS: Duration = Duration::from_millis(100);

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Server({:?} on {})", self.node, self.peer.local_addr())
    }
}
