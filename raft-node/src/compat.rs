//! Support for programs written against earlier releases.

/// Name of [`MemberChange`](crate::MemberChange) in version 0.1.0.
pub use raft_types::MemberChange as Change;
use rpc_core::runtime::Instant;

use crate::host::WaitError;
use crate::machine::StateMachine;
use crate::node::Node;

impl<S: StateMachine> Node<S> {
    /// Waits until an entry after `revision` is applied, until `deadline` at most. Since format level 1, it
    /// may return earlier: not every entry has a revision.
    ///
    /// # Errors
    /// Fails if too many callers are waiting, or if the node has stopped.
    #[deprecated(note = "every entry ends it; `Node::watch` waits for changes of its rows only")]
    pub async fn applied_after(&self, revision: u64, deadline: Instant) -> Result<(), WaitError> {
        let applied = self.lifecycle.host.applied();
        if applied.revision > revision {
            return Ok(());
        }
        let next = applied.index().map_or(0, |index| index.saturating_add(1));
        self.lifecycle
            .runtime
            .timeout_at(deadline, self.lifecycle.host.wait_applied(next))
            .await
            .unwrap_or(Ok(()))
    }
}
