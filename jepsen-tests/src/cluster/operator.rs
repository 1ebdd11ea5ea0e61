//! Membership changes, as an operator makes them: the same requests as `kv-client member`, repeated until
//! they succeed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use kv_client::api::{ChangeError, MemberChange};
use kv_client::{Client, Endpoint};
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;

use super::{Cluster, ClusterError};

/// Time limit per request. It is long because a new member copies the log first.
const PATIENCE: Duration = Duration::from_secs(3);
/// Pause between two attempts, and between two checks whether a node may return.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// Nodes that are removed, or whose disks are lost or damaged, until they vote again. The value is true once
/// the node may return.
#[derive(Debug, Default)]
pub(super) struct Away(BTreeMap<u64, bool>);

impl Away {
    /// Marks `nodes` as away and returns the marked ones. Skips nodes without which the rest of the `count`
    /// nodes would be no quorum.
    pub(super) fn begin(&mut self, nodes: Vec<u64>, count: usize) -> Vec<u64> {
        let mut away = nodes;
        away.retain(|node| {
            let may = !self.0.contains_key(node) && self.0.len() < (count - 1) / 2;
            may && self.0.insert(*node, false).is_none()
        });
        away
    }

    /// Allows all nodes to return.
    pub(super) fn may_return(&mut self) {
        self.0.values_mut().for_each(|returns| *returns = true);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn returns(&self, node: u64) -> bool {
        self.0.get(&node).is_some_and(|returns| *returns)
    }

    /// Removes the mark: `node` is a member again, with an intact disk.
    pub(super) fn end(&mut self, node: u64) {
        self.0.remove(&node);
    }
}

/// Client that changes the members of a cluster, through any node. Cheap to clone.
#[derive(Clone)]
pub(super) struct Operator {
    client: Client,
    clock: Runtime,
}

impl Operator {
    /// Creates an operator that uses the socket of client process number `client`.
    pub(super) fn new<C: Cluster>(cluster: &C, client: u64) -> Result<Self, ClusterError> {
        let (runtime, peer) = cluster.client(client)?;
        let endpoints = cluster.nodes().into_iter().map(|node| Endpoint::from(cluster.address(node)));
        let client = Client::builder(runtime, peer).endpoints(endpoints).timeout(PATIENCE).build();
        Ok(Self { client, clock: cluster.clock() })
    }

    /// Removes member `id`. Repeats the request until it succeeds.
    pub(super) async fn remove(&self, id: u64) {
        loop {
            let removed = self.client.member_change(MemberChange::Remove { id }).await;
            // An earlier attempt may have removed it, although its answer was lost.
            if matches!(removed, Ok(_) | Err(CallError::Method(ChangeError::UnknownMember { .. }))) {
                return;
            }
            self.clock.sleep(PAUSE).await;
        }
    }

    /// Adds the node at `address`, which started with an empty disk, and returns once it votes. It replaces
    /// the previous member at this address, if there is one.
    pub(super) async fn take_in(&self, address: SocketAddr) {
        let add = MemberChange::Add { address: address.to_string() };
        let mut change = add.clone();
        loop {
            change = match self.client.member_change(change.clone()).await {
                Ok(_) => return,
                Err(CallError::Method(ChangeError::AlreadyMember { id })) => {
                    MemberChange::Replace { old: id, address: None }
                }
                Err(CallError::Method(ChangeError::UnknownMember { .. })) => add.clone(),
                Err(_) => change,
            };
            self.clock.sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_never_away() {
        for (count, most) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2), (7, 3)] {
            let mut away = Away::default();
            let all: Vec<u64> = (1..=count).collect();
            let gone = away.begin(all.clone(), all.len());
            assert_eq!(gone.len(), most, "{count} nodes");
            assert!(away.begin(all.clone(), all.len()).is_empty(), "{count} nodes");
            if let Some(node) = gone.first() {
                away.end(*node);
                assert_eq!(away.begin(vec![*node], all.len()), [*node]);
            }
        }
    }
}
