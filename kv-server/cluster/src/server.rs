//! One node of the store on a given runtime, disk and socket. The binary provides those of a real machine,
//! and tests provide those of a simulation. This module therefore never uses the system's clock, files,
//! sockets or tasks directly.

mod config;
mod embedding;
mod local;
pub mod method_class;
mod opening;
mod start;
#[cfg(test)]
mod tests;
mod user_methods;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::FollowStatus;
use kv_server_machine::KvMachine;
use kv_server_node::measure::Measures;
pub use kv_server_node::replica::quotas::{PrefixQuota, QuotaUse};
use kv_server_node::service::Service;
pub use kv_server_node::service::ServiceConfig;
pub use kv_server_node::service::admit::members_only::MembersOnly;
use kv_server_node::service::cluster::silence::Silence;
pub use kv_server_node::service::users::tokens::TokenTtl;
use raft_node::Node;
pub use raft_node::StartError;
use raft_node::status::{Phase, StopReason};
use rpc_core::peer::{PathError, Peer};
use rpc_core::runtime::{BoxFuture, Runtime};

pub use self::config::{BackupOptions, ServerConfig};
pub use self::local::{LocalServer, Process, Snapshot};
use self::user_methods::UserMethods;
use crate::backup::Backups;
use crate::methods::Features;

/// Running node of the store. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    runtime: Runtime,
    node: Node<KvMachine>,
    peer: Peer,
    service: Arc<Service>,
    features: Arc<Features>,
    user_methods: UserMethods,
}

impl Server {
    /// Returns the Raft node, for information that only tests and operators on this machine need.
    pub fn node(&self) -> &Node<KvMachine> {
        &self.node
    }

    /// Returns what operators watch.
    pub fn measure(&self) -> Measures {
        self.service.measure(&self.node, &self.peer)
    }

    /// Limits the memory for the index of the keys, which grows with their number and size. While it is
    /// larger than `size_max` bytes, new keys are refused except for a few locks, and a standby pauses. Default:
    /// unlimited.
    pub fn limit_index(&self, size_max: usize) {
        self.service.memory.limit_keys(size_max as u64);
    }

    /// Returns the used share of the memory for the index, if that is limited.
    pub fn index_use(&self) -> Option<f64> {
        self.service.memory.used_ratio(&self.node)
    }

    /// Replaces the quotas for the writes that this node admits.
    pub fn set_prefix_quotas(&self, quotas: Vec<PrefixQuota>) {
        self.service.set_prefix_quotas(&self.node, quotas);
    }

    /// Returns the quotas with their use, except for those that are still being counted.
    pub fn quota_uses(&self) -> Vec<QuotaUse> {
        self.service.quota_uses(&self.node)
    }

    /// Returns the backups, if the node makes any.
    pub fn backups(&self) -> Option<&Arc<Backups>> {
        self.features.backups()
    }

    /// Returns the cluster's relations to other clusters, as this node knows them; `None` if the disk fails.
    pub fn follow_status(&self) -> Option<FollowStatus> {
        self.features.replicator().status().ok()
    }

    /// Tells the HTTP server whether the cluster has removed this node, which the node cannot learn from its log.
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
        let Self { runtime, node, peer, service, features, .. } = self.clone();
        Box::pin(async move {
            let deadline = runtime.now() + grace;
            service.drain();
            if let Some(backups) = features.backups() {
                backups.flush(grace / 3).await;
            }
            node.shutdown(deadline - runtime.now()).await;
            let remaining = deadline - runtime.now();
            peer.drain(remaining.max(ANSWERS)).await;
            service.finish_removals().await;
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
