//! Times at which a follower tells its leader that clients watch changes here. This module has no I/O.

use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::runtime::Instant;

use super::pace::WATCHED_TIME;

/// Time after which the same leader is told again.
pub(crate) const INTERVAL: Duration = Duration::from_secs(WATCHED_TIME.as_secs() / 4);

/// Last notice of this node.
#[derive(Default)]
pub(crate) struct WatchNotice(Mutex<Option<Sent>>);

struct Sent {
    /// A leader of a later term has forgotten it, even if it is the same node.
    term: u64,
    at: Instant,
}

impl WatchNotice {
    /// Returns whether the leader of `term` must be told now, and takes that for done.
    pub(crate) fn take_turn(&self, term: u64, now: Instant) -> bool {
        let mut last = self.0.lock();
        let is_due = last.as_ref().is_none_or(|last| last.term != term || now - last.at >= INTERVAL);
        if is_due {
            *last = Some(Sent { term, at: now });
        }
        is_due
    }
}
