//! Cluster under test: the addresses of its nodes, and the faults that can be applied to it.
//!
//! One trait has four implementations: [`sim`] (the real crates in virtual time), [`processes`] (real
//! binaries on loopback), [`compose`] (the containers of docker-compose.yml) and [`remote`] (any cluster that
//! allows faults). Workloads, plans and checkers depend only on the trait.

pub mod compose;
pub mod leadership;
mod operator;
pub(crate) mod ports;
pub mod processes;
mod program;
pub mod remote;
pub mod sim;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::{KvNodeClient, Role, Status};
use rpc_core::driver::fault::{FaultHits, LinkPolicy};
use rpc_core::peer::Peer;
use rpc_core::runtime::{BoxFuture, Instant, Runtime};
use rpc_core::security::Security;
use rpc_core::sim::SimSocket;
use tokio::io::{AsyncRead, AsyncWrite};

use self::leadership::Terms;
use crate::plan::{Fault, FaultKind, HEALTHY, Who};

/// Running cluster. Clones are handles to the same cluster.
pub trait Cluster: Clone + Send + Sync + 'static {
    /// Returns the ids of the nodes, ascending.
    fn nodes(&self) -> Vec<u64>;

    /// Returns the address at which clients reach a node.
    fn address(&self, node: u64) -> SocketAddr;

    /// Returns the clock of the run, which history and plan use.
    fn clock(&self) -> Runtime;

    /// Creates a runtime and a socket for client process number `client`. Faults do not affect them.
    fn client(&self, client: u64) -> Result<(Runtime, Peer), ClusterError>;

    /// Starts or restarts a machine with the addresses of the clients `client` and `client + 1`, if the cluster is simulated.
    #[doc(hidden)]
    fn client_machine(&self, _client: u64) -> Option<ClientMachine> {
        None
    }

    /// Connects to the HTTP port of a node. Fails if the node is down, or has no such port.
    fn connect(&self, _node: u64) -> BoxFuture<io::Result<Box<dyn Connection>>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }

    /// Returns whether the history of the nodes is so small that revisions leave it during a run.
    fn has_small_history(&self) -> bool {
        false
    }

    /// Returns whether the cluster has other users, and outlives the run.
    fn is_shared(&self) -> bool {
        false
    }

    /// Returns whether some node loses its batches of datagrams. The end of the faults does not repair that.
    fn loses_batches(&self) -> bool {
        false
    }

    /// Pauses the process of a client, or continues it. Does nothing if clients share the process of this
    /// program.
    fn pause_client(&self, _client: u64, _is_paused: bool) {}

    /// Starts or ends a fault. `leader` is the current leader, if there is one.
    fn apply(
        &self,
        fault: &Fault,
        leader: Option<u64>,
    ) -> impl Future<Output = Result<(), ClusterError>> + Send;

    /// Ends all faults: all links are healthy and every node runs.
    fn heal(&self) -> impl Future<Output = Result<(), ClusterError>> + Send;

    /// Ends the processes that the cluster started and removes its files; containers return to their initial
    /// state. Only a shared cluster still has clients afterwards.
    fn release(&self) -> impl Future<Output = Result<(), ClusterError>> + Send;

    /// Returns the effects of the faults so far. A fault without an effect does not count as applied.
    fn hits(&self) -> impl Future<Output = Hits> + Send;

    /// Returns the violated invariants.
    fn violations(&self) -> impl Future<Output = Vec<String>> + Send {
        std::future::ready(Vec::new())
    }

    /// Returns the times without a leader, as start and end; `None` if the cluster does not measure them.
    fn leaderless(&self) -> impl Future<Output = Option<Vec<(Instant, Instant)>>> + Send {
        std::future::ready(None)
    }

    /// Returns the leaders so far; `None` if the cluster does not record them, so that its nodes must be asked.
    fn terms(&self) -> Option<Terms> {
        None
    }

    /// Returns the nodes that ended on their own, which is never allowed, with the reasons.
    fn failures(&self) -> impl Future<Output = Vec<String>> + Send;
}

/// Simulated machine on which a workload starts client processes itself.
#[doc(hidden)]
pub struct ClientMachine {
    pub(crate) runtime: Runtime,
    pub(crate) sockets: [SimSocket; 2],
    pub(crate) security: Security,
}

/// Connection to the HTTP port of a node, real or simulated.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// [`Cluster::connect`] of some cluster.
pub(crate) type Connect = Arc<dyn Fn(u64) -> BoxFuture<io::Result<Box<dyn Connection>>> + Send + Sync>;

/// Effects of faults.
#[derive(Clone, Debug, Default)]
pub struct Hits {
    /// Datagrams that were hit.
    pub links: FaultHits,
    /// Hits by kind, in the unit of that kind: nodes, syncs, clocks.
    pub others: BTreeMap<FaultKind, u64>,
}

impl Hits {
    /// Returns the number of hits by faults of `kind`.
    pub fn of(&self, kind: FaultKind) -> u64 {
        match kind {
            kind if kind.is_of_cuts() => self.links.cut,
            FaultKind::Loss => self.links.lost,
            FaultKind::Duplicate => self.links.duplicated,
            FaultKind::Reorder | FaultKind::Delay | FaultKind::SlowNode => self.links.delayed,
            FaultKind::Corrupt => self.links.corrupted,
            FaultKind::Truncate => self.links.truncated,
            FaultKind::Replay => self.links.replayed,
            other => self.others.get(&other).copied().unwrap_or_default(),
        }
    }
}

/// Failure of the harness, not of the store: the run proves nothing.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ClusterError(pub String);

/// Time limit for the status request to a node.
const STATUS_PATIENCE: Duration = Duration::from_millis(500);

/// Reads the status of one node.
///
/// # Errors
/// Describes why the node did not answer.
pub async fn status<C: Cluster>(cluster: &C, peer: &Peer, node: u64) -> Result<Status, String> {
    let asked = KvNodeClient::new(peer.remote(cluster.address(node))).status().timeout(STATUS_PATIENCE).await;
    asked.map_err(|error| error.to_string())
}

/// Returns the leader: of the nodes that report to lead, the one with the highest term.
pub async fn leader<C: Cluster>(cluster: &C, peer: &Peer) -> Option<u64> {
    let nodes = cluster.nodes();
    let all = join_all(nodes.iter().map(|node| status(cluster, peer, *node))).await;
    let known = nodes.into_iter().zip(all).filter_map(|(node, status)| Some((status.ok()?, node)));
    let leaders = known.filter(|(status, _)| status.role == Role::Leader);
    leaders.map(|(status, node)| (status.term, node)).max().map(|(_, node)| node)
}

impl Who {
    /// Returns the nodes that the selection refers to now.
    pub fn resolve(&self, nodes: &[u64], leader: Option<u64>) -> Vec<u64> {
        match self {
            Self::Leader => vec![leader.unwrap_or(nodes[0])],
            Self::Nodes(named) => named.clone(),
            Self::All => nodes.to_vec(),
        }
    }
}

/// Returns the directed links between nodes that a fault cuts, as (from, to).
pub fn cut_links(fault: &Fault, nodes: &[u64], leader: Option<u64>) -> Vec<(u64, u64)> {
    let pairs = || {
        nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to))).filter(|(from, to)| from != to)
    };
    match fault {
        Fault::Partition(groups) => {
            let group = |node: u64| groups.iter().position(|group| group.contains(&node));
            pairs().filter(|(from, to)| group(*from) != group(*to)).collect()
        }
        Fault::IsolateLeader => {
            let leader = leader.unwrap_or(nodes[0]);
            pairs().filter(|(from, to)| *from == leader || *to == leader).collect()
        }
        Fault::OneWay(node) => pairs().filter(|(from, _)| from == node).collect(),
        Fault::Bridge(order) => {
            let side = |node: &u64| order.iter().position(|other| other == node).unwrap_or_default();
            let middle = order.len() / 2;
            let is_between = |from: usize, to: usize| from.min(to) < middle && from.max(to) > middle;
            pairs().filter(|(from, to)| is_between(side(from), side(to))).collect()
        }
        Fault::Ring(order) => {
            let place = |node: &u64| order.iter().position(|other| other == node).unwrap_or_default();
            let (count, reach) = (order.len(), (order.len() / 2).div_ceil(2));
            let is_far = |from: usize, to: usize| {
                let distance = from.abs_diff(to);
                distance.min(count - distance) > reach
            };
            pairs().filter(|(from, to)| is_far(place(from), place(to))).collect()
        }
        _ => Vec::new(),
    }
}

/// Active link faults.
#[derive(Clone, Debug, Default)]
struct LinkState {
    cut: BTreeSet<(u64, u64)>,
    policy: Option<LinkPolicy>,
    policies: BTreeMap<u64, LinkPolicy>,
}

impl LinkState {
    /// Adds a link fault, or ends all of them. Returns false for other faults.
    fn apply(&mut self, fault: &Fault, nodes: &[u64], leader: Option<u64>) -> bool {
        match fault {
            Fault::HealLinks => *self = Self::default(),
            Fault::Links(policy) => self.policy = Some(*policy),
            Fault::LinksOf(node, policy) => {
                self.policies.insert(*node, *policy);
            }
            Fault::Partition(_)
            | Fault::IsolateLeader
            | Fault::OneWay(_)
            | Fault::Bridge(_)
            | Fault::Ring(_) => self.cut.extend(cut_links(fault, nodes, leader)),
            _ => return false,
        }
        true
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Returns the effect of a link on the datagrams that pass; `None` if the link is healthy.
    fn policy(&self, from: u64, to: u64) -> Option<LinkPolicy> {
        let of_node = [from, to].iter().find_map(|node| self.policies.get(node));
        of_node.or(self.policy.as_ref()).copied()
    }

    /// Returns the policy of a link including cuts; `None` if the link is healthy.
    fn of(&self, from: u64, to: u64) -> Option<LinkPolicy> {
        let (cut, policy) = (self.is_cut(from, to), self.policy(from, to));
        (cut || policy.is_some()).then(|| LinkPolicy { cut, ..policy.unwrap_or(HEALTHY) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns for each node the nodes that it receives from, including itself.
    fn heard(fault: &Fault, nodes: u64) -> Vec<BTreeSet<u64>> {
        let nodes: Vec<u64> = (1..=nodes).collect();
        let cut: BTreeSet<_> = cut_links(fault, &nodes, Some(1)).into_iter().collect();
        let hears =
            |to: u64| nodes.iter().copied().filter(move |from| *from == to || !cut.contains(&(*from, to)));
        nodes.iter().map(|to| hears.clone()(*to).collect()).collect()
    }

    #[test]
    fn in_a_ring_everybody_hears_a_majority_and_no_two_the_same() {
        for count in [5, 7] {
            let heard = heard(&Fault::Ring((1..=count).collect()), count);
            assert!(heard.iter().all(|heard| heard.len() as u64 > count / 2), "{heard:?}");
            assert!(heard.iter().all(|heard| (heard.len() as u64) < count), "{heard:?}");
            assert_eq!(heard.iter().collect::<BTreeSet<_>>().len() as u64, count);
        }
    }

    #[test]
    fn a_bridge_hears_both_sides_that_do_not_hear_each_other() {
        let heard = heard(&Fault::Bridge(vec![4, 2, 1, 3, 5]), 5);
        let sets: Vec<BTreeSet<u64>> =
            [vec![1, 2, 3, 4, 5], vec![1, 2, 4], vec![1, 3, 5], vec![1, 2, 4], vec![1, 3, 5]]
                .into_iter()
                .map(|set| set.into_iter().collect())
                .collect();
        assert_eq!(heard, sets);
    }
}
