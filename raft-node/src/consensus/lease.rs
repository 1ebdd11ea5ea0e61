//! Promise of the voters, on which a leader's lease is based.
//!
//! A member that hears from a leader votes for no other node for [`Timers::election_max`]. From the sending
//! time of the last message that a quorum has answered, a leader therefore knows until when no other node can
//! be the leader. Until then, reads need no further round ([`Network::has_lease`]). The leader relies on only
//! three fifths of that time, because the clocks of two members may run at different speeds.
//!
//! openraft keeps the promise while it runs. This module covers a restart, after which the promise can often
//! end early, and the exception for a successor that the leader has chosen. It does so on every member,
//! whatever its own configuration, because any other member may rely on its lease.
//!
//! [`Network::has_lease`]: crate::network::Network::has_lease

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::type_config::alias::VoteOf;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Notify;

use crate::config::Timers;
use crate::observe::status::Vote;
use crate::types::TypeConfig;

/// Guard after a restart, when a member no longer knows its promises. Until every such promise has ended, it
/// gives no vote, and starts an election only if its leader asks it to take over.
#[derive(Debug)]
pub(crate) struct RestartGuard {
    end: Option<Instant>,
    /// The promise is known to have ended before `end`.
    is_released: AtomicBool,
    /// Notified when the guard is released.
    release: Notify,
}

impl RestartGuard {
    /// Creates the guard of a node that starts now. `vote` is the vote on its disk. A node that has never
    /// voted has made no promise.
    pub(crate) fn new(runtime: &Runtime, vote: Vote, timers: &Timers) -> Self {
        let has_voted = vote != Vote::default();
        let end = has_voted.then(|| runtime.now() + timers.election_max);
        Self { end, is_released: AtomicBool::new(false), release: Notify::new() }
    }

    /// Returns whether the node had voted before its start.
    pub(crate) fn has_voted(&self) -> bool {
        self.end.is_some()
    }

    /// Returns the time until the guard ends.
    pub(crate) fn left(&self, now: Instant) -> Duration {
        let end = self.end.filter(|_| !self.is_released.load(Ordering::Relaxed));
        end.map_or(Duration::ZERO, |end| end - now)
    }

    /// Ends the guard now. The caller knows that the leader to which the node made its last promise is no
    /// longer the leader.
    pub(crate) fn release(&self) {
        self.is_released.store(true, Ordering::Relaxed);
        self.release.notify_waiters();
    }

    /// Cancels an early end, because the node's knowledge of its last promise is outdated.
    pub(crate) fn restore(&self) {
        self.is_released.store(false, Ordering::Relaxed);
    }

    /// Waits for the end of the guard, until `deadline` at most. Returns whether it has ended. A candidate
    /// that is refused asks again only after another election timeout, so a short wait is better.
    pub(crate) async fn pass(&self, runtime: &Runtime, deadline: Instant) -> bool {
        // Created before the guard is checked, so that a release in between is not missed.
        let release = self.release.notified();
        let now = runtime.now();
        let left = self.left(now);
        if !left.is_zero() {
            // The next line checks whether the guard has ended.
            let _ = runtime.timeout_at(deadline.min(now + left), release).await;
        }
        self.left(runtime.now()).is_zero()
    }
}

/// Returns whether a member whose vote is `own` may vote for a `candidate` that its leader asked to take
/// over.
///
/// Such a request may be delayed. Other members may then follow a later leader, which has a lease and has not
/// asked any node to take over. The successor is a candidate in the term after that of the leader that asked,
/// so a member must still be in that leader's term.
pub(crate) fn is_successor(candidate: &VoteOf<TypeConfig>, own: &VoteOf<TypeConfig>) -> bool {
    own.committed && own.leader_id.term.checked_add(1) == Some(candidate.leader_id.term)
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;

    fn vote(term: u64, node: u64, committed: bool) -> VoteOf<TypeConfig> {
        VoteOf::<TypeConfig> { leader_id: RaftLeaderId::new(term, node), committed }
    }

    #[test]
    fn a_late_request_of_a_successor_passes_no_lease_of_a_later_leader() {
        let successor = vote(5, 3, false);
        assert!(is_successor(&successor, &vote(4, 1, true)), "it follows the leader that asked");
        // Several leaders may share a term: node 3 could still win the votes of the members that follow node
        // 2 in the same term.
        assert!(!is_successor(&successor, &vote(5, 2, true)));
        assert!(!is_successor(&successor, &vote(6, 2, true)));
        assert!(!is_successor(&successor, &vote(4, 1, false)), "nobody leads there");
    }
}
