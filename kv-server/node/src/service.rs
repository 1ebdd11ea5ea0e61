//! Service for clients. Each method decodes a request, admits it, performs it, and converts the outcome to an
//! answer.
//!
//! Modules, each of which uses only earlier ones:
//! - `admit`: limits, rights and the turn of a request, for all methods
//! - `hook`: the questions of requests to the layer above
//! - `keys`, `leases`, `watches`, `users`, `cluster`: the work of the methods
//! - `methods`: entry points, which admit a request and dispatch it
//! - `config`, `background`: the settings, and the tasks that run beside the requests
//!
//! A draining or busy node refuses before any work. This module knows neither packets nor sockets.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api;
use kv_client_protocol::api::{Hint, KvError, Status};
use kv_server_machine::KvMachine;
use raft_node::{Node, NodeConfig};
use rpc_core::driver::fault::LinkFaults;
use rpc_core::endpoint;
use rpc_core::peer::Peer;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::SetOnce;

use self::admit::AdmissionState;
use self::admit::access::tell_changes;
use self::admit::admission::Load;
use self::cluster::{ClusterState, admin};
pub use self::config::ServiceConfig;
use self::hook::ClusterHook;
use self::keys::KeysState;
use self::keys::limits::Space;
use self::leases::LeasesState;
use self::users::{Logins, UsersState};
use self::watches::{Watches, WatchesState};
use crate::measure::Measures;
use crate::replica::memory_budget::MemoryBudget;
use crate::replica::while_awaited::WhileAwaited;
use crate::replica::{readiness, refusal};
use crate::types::Error;

pub mod admit;
mod background;
pub mod cluster;
mod config;
pub mod hook;
pub(crate) mod keys;
mod leases;
mod methods;
pub mod users;
pub(crate) mod watches;

/// Service of one node. Each module has a struct for its state, whose fields are private unless other modules need them.
pub struct Service {
    pub(crate) runtime: Runtime,
    /// Threads that serve requests, so that the thread of consensus need not. Their instants are not those of the node.
    pub(crate) workers: Runtime,
    /// Set when the node is running. Earlier requests wait for it.
    running: SetOnce<Running>,
    /// Set when the node starts to stop.
    pub(crate) draining: SetOnce<()>,
    /// Set once the node has stopped, and its audit log has the last removed keys.
    removals_reported: Arc<SetOnce<()>>,
    /// Limits, queues and counts of all requests.
    pub admission: AdmissionState,
    /// Memory budget of the node.
    pub memory: Arc<MemoryBudget>,
    pub(crate) keys: KeysState,
    leases: LeasesState,
    pub(crate) watches: WatchesState,
    pub(crate) users: UsersState,
    /// Facts about this node for operators.
    pub cluster: ClusterState,
}

/// Node and peer of a running service.
#[derive(Clone)]
pub struct Running {
    /// Raft node.
    pub node: Node<KvMachine>,
    /// Its socket.
    pub peer: Peer,
    /// Layer above the service.
    pub hook: Arc<dyn ClusterHook>,
}

impl Service {
    /// Creates the service of a Raft node with these settings, on a socket with those.
    pub fn new(
        config: &ServiceConfig,
        node: &NodeConfig,
        transport: &endpoint::Config,
        runtime: Runtime,
        faults: Option<LinkFaults>,
    ) -> Self {
        let memory = Arc::new(MemoryBudget::new(config.memory));
        Self {
            workers: config.workers.as_ref().unwrap_or(&runtime).clone(),
            running: SetOnce::new(),
            draining: SetOnce::new(),
            removals_reported: Arc::default(),
            admission: AdmissionState::new(&runtime, config, node, transport),
            memory: Arc::clone(&memory),
            keys: KeysState::new(),
            leases: LeasesState::default(),
            watches: WatchesState::new(&memory),
            users: UsersState::new(config.token_ttl),
            cluster: ClusterState::new(runtime.now(), config, faults),
            runtime,
        }
    }

    /// Starts to serve requests. Until then, they wait.
    pub fn start(self: &Arc<Self>, running: Running) {
        let node = running.node.clone();
        self.admission.queues.on_backlog(move |is_full| node.hold_clients(is_full));
        assert!(self.running.set(running.clone()).is_ok(), "a service starts once");
        self.runtime.spawn("changed users", tell_changes(Arc::clone(self), running.node, running.peer));
    }

    /// Returns the node and its peer, once the service has started.
    pub fn running(&self) -> Option<&Running> {
        self.running.get()
    }

    /// Waits until the service has started.
    pub async fn wait_for_start(&self) -> &Running {
        self.running.wait().await
    }

    /// Returns the runtime of the node.
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Returns the state that decides whether a write has space.
    fn space<'a>(&'a self, running: &'a Running) -> Space<'a> {
        Space {
            running,
            runtime: &self.runtime,
            workers: &self.workers,
            memory: &self.memory,
            store_quota: &self.cluster.quota,
            prefix_quotas: &self.keys.prefix_quotas,
            lock_reserve: &self.keys.lock_reserve,
        }
    }

    /// Returns the state that identifies clients.
    pub(crate) fn logins(&self) -> Logins<'_> {
        Logins {
            users: &self.users,
            running: &self.running,
            runtime: &self.runtime,
            auth_changed: &self.admission.auth_changed,
        }
    }

    /// Returns the state that serves watches.
    pub(crate) fn watches<'a>(&'a self, running: &'a Running) -> Watches<'a> {
        Watches {
            state: &self.watches,
            running,
            runtime: &self.runtime,
            workers: &self.workers,
            admission: &self.admission,
            draining: &self.draining,
        }
    }

    /// Returns the status with the counters of all modules.
    pub(crate) fn full_status(&self, running: &Running) -> Status {
        admin::status(&self.cluster, &self.admission, &self.memory, &self.runtime, running)
    }

    /// Returns what operators watch.
    pub fn measure(&self, node: &Node<KvMachine>, peer: &Peer) -> Measures {
        Measures::of(
            node,
            peer,
            self.watches.awaited_count(),
            self.admission.requests(),
            self.admission.failed_writes(),
            self.cluster.quota.size_max(),
        )
    }

    /// Refuses new requests from now on.
    pub fn drain(&self) {
        // This may be called twice.
        let _ = self.draining.set(());
    }
}

/// Performs a read for a call over UDP. Unless it is small, a worker does that, because the call has arrived on the thread
/// of consensus.
async fn read_aside<T: Send + 'static>(
    workers: &Runtime,
    load: Load,
    read: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    if load == Load::Key {
        return read.await;
    }
    aside(workers, read).await
}

/// Has a worker do a part of a call over UDP.
async fn aside<T: Send + 'static, E: From<KvError> + Send + 'static>(
    workers: &Runtime,
    work: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E> {
    let done = WhileAwaited::new(workers.spawn("read", work)).await;
    done.unwrap_or_else(|_| Err(KvError::Draining.into()))
}

/// Time for which a request waits at a member without data. That is enough for the first election of a cluster.
const DATA_TIME: Duration = Duration::from_millis(500);
/// Maximum time reserved for sending the answer.
const WAY_BACK_MAX: Duration = Duration::from_millis(75);

/// Returns the time at which to answer, so that the answer arrives before the caller's deadline. Reads and proposals
/// take that time as it is.
pub fn answer_by(now: Instant, deadline: Instant) -> Instant {
    deadline - ((deadline - now) / 4).min(WAY_BACK_MAX)
}

impl Running {
    /// Returns the leader to ask instead of this node, or `None` on the leader.
    pub fn other_leader(&self) -> Option<Hint> {
        self.node.other_leader().map(refusal::hint)
    }

    /// Checks the cluster in a request. Revisions and ids of different clusters are unrelated.
    pub fn check_cluster(&self, named: u128) -> Result<(), KvError> {
        let cluster = self.cluster()?;
        if cluster == named { Ok(()) } else { Err(KvError::ForeignCluster { cluster }) }
    }

    /// Returns the cluster of this node.
    pub fn cluster(&self) -> Result<u128, KvError> {
        self.node.cluster().ok_or_else(|| KvError::NotMember {
            phase: readiness::phase_text(&self.node, &self.node.status().phase),
        })
    }

    /// Waits a moment until the node has the cluster's data.
    ///
    /// # Errors
    /// Fails with a refusal that clients repeat.
    pub async fn require_data(&self, runtime: &Runtime, deadline: Instant) -> Result<(), KvError> {
        if self.node.has_data() {
            return Ok(());
        }
        // Boxed because it is large, and few requests need it.
        Box::pin(readiness::wait_for_data(&self.node, deadline.min(runtime.now() + DATA_TIME))).await
    }
}

/// Returns the version of this server.
fn version() -> String {
    rpc_core::plant::version(env!("CARGO_PKG_VERSION")).to_owned()
}

/// Returns the methods of `service` for a peer.
pub fn services(service: &Arc<Service>) -> rpc_core::rpc::Services {
    api::kv_services(Arc::clone(service))
        .merge(api::kv_auth_services(Arc::clone(service)))
        .merge(api::kv_node_services(Arc::clone(service)))
        .merge(api::kv_cluster_services(Arc::clone(service)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_leaves_before_the_caller_stops_waiting() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        assert_eq!(answer_by(at(1_000), at(6_000)), at(5_925));
        assert_eq!(answer_by(at(1_000), at(1_020)), at(1_015));
        assert_eq!(answer_by(at(1_000), at(900)), at(900));
    }
}
