//! Methods with which a service reports and limits the space of versioned rows. None may be called inside a read.

use bytes::Bytes;
use rpc_core::runtime::Instant;

use super::Node;
use crate::command::Reply;
use crate::machine::StateMachine;
use crate::mvcc::{Amount, Compacted, MemoryUse, RowSpace};
use crate::state::entry::Order;

impl<S: StateMachine> Node<S> {
    /// Returns the memory that the state is charged.
    pub fn memory_use(&self) -> MemoryUse {
        self.lifecycle.engine.memory_use()
    }

    /// Makes all members drop some of the oldest history, as on a full disk, if this node is the leader. The last seconds stay.
    /// Returns whether another call may drop more.
    pub async fn shorten_history(&self, deadline: Instant) -> bool {
        let Some(running) = self.lifecycle.running().filter(|running| running.leads()) else {
            return false;
        };
        let order = Order::Tick { wall_ms: self.lifecycle.runtime.wall_ms(), frees_space: true };
        matches!(self.proposals.order(running, &order, deadline).await, Some(Reply::Expired { count: 1.. }))
    }

    /// Returns the total of the existing rows with a prefix, or `None` while it needs [`Node::count_total`].
    pub fn total(&self, prefix: &[u8]) -> Option<Amount> {
        self.lifecycle.engine.total(prefix)
    }

    /// Does one short step of the count of a prefix. The total then follows all changes, until a snapshot is installed.
    pub fn count_total(&self, prefix: &Bytes) {
        self.lifecycle.engine.count_total(prefix);
    }

    /// Forgets the totals of all other prefixes.
    pub fn retain_totals(&self, prefixes: &[Bytes]) {
        self.lifecycle.engine.retain_totals(prefixes);
    }

    /// Visits some rows with a prefix, removed ones included, ascending from `from`. Returns the key at which to continue.
    ///
    /// # Errors
    /// Fails if `revision` has left the history.
    pub fn walk_space(
        &self,
        prefix: &[u8],
        from: &[u8],
        revision: u64,
        each: &mut dyn FnMut(&[u8], RowSpace),
    ) -> Result<Option<Bytes>, Compacted> {
        self.lifecycle.engine.walk_space(prefix, from, revision, each)
    }

    /// Returns whether this node has the outcome of a write, so that another attempt takes no space.
    pub fn has_outcome(&self, session: u64, sequence: u64) -> bool {
        self.lifecycle.engine.look_at_sessions(|sessions| sessions.has_record(session, sequence))
    }
}
