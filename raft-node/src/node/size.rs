//! Methods for programs that add and remove members to reach an ordered size.

use raft_types::MemberChange;
use rpc_core::runtime::Instant;

use super::Node;
use crate::machine::StateMachine;
use crate::outcome::ChangeError;
use crate::requests::membership;
use crate::state::cluster_size::ClusterSize;
use crate::state::entry::Order;

impl<S: StateMachine> Node<S> {
    /// Returns the size in the applied state; `None` if none was ever ordered.
    pub fn cluster_size(&self) -> Option<ClusterSize> {
        self.lifecycle.engine.cluster_size()
    }

    /// Stores a size, if this node is the leader. Returns whether the size is known to be applied.
    pub async fn order_size(&self, voters: u64, deadline: Instant) -> bool {
        let Some(running) = self.lifecycle.running() else {
            return false;
        };
        self.enter(self.proposals.order(running, &Order::Resize { voters }, deadline)).await.is_some()
    }

    /// As [`Node::change`], but fails if this node is not the leader, or does not remain it. For changes that were
    /// decided on this node's state.
    pub async fn change_here(&self, change: MemberChange, deadline: Instant) -> Result<u64, ChangeError> {
        self.enter(membership::change_here(&self.lifecycle, change, deadline)).await
    }
}
