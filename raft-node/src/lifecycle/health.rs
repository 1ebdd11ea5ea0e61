//! Evidence of whether the cluster can rely on this node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::runtime::Instant;

use super::{Lifecycle, Running, SILENCE_MAX};
use crate::observe::status::{Condition, Election};
use crate::plant;

/// Results of the background checks, for the fields of [`Condition`] with the same names.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) due_index: AtomicU64,
    pub(crate) damaged_count: AtomicU64,
    pub(crate) is_stop_unrecorded: AtomicBool,
    pub(crate) scrubbed_ms: Mutex<Option<u64>>,
    pub(crate) unreached_voters: Mutex<Vec<u64>>,
    /// A node was heard whose version is too old.
    pub(super) has_met_old_version: AtomicBool,
    /// Leaders by their terms, each with the time at which it became known.
    elections: Mutex<BTreeMap<u64, (u64, Instant)>>,
}

const ELECTIONS_MAX: usize = 5;

impl Findings {
    /// Records the leader of a term, unless it is known.
    pub(crate) fn note_leader(&self, term: u64, leader: u64, now: Instant) {
        let mut elections = self.elections.lock();
        elections.entry(term).or_insert((leader, now));
        if elections.len() > ELECTIONS_MAX {
            elections.pop_first();
        }
    }

    /// Returns the last leaders that this process has seen, oldest first.
    pub(crate) fn elections(&self, now: Instant) -> Vec<Election> {
        let elections = self.elections.lock();
        elections.iter().map(|(&term, &(leader, at))| Election { term, leader, age: now - at }).collect()
    }
}

impl Lifecycle {
    /// Returns the condition of this node, from memory.
    pub(crate) fn condition(&self) -> Condition {
        Condition {
            stalled_for: self.log.stall().stalled_for(),
            damaged_count: self.findings.damaged_count.load(Ordering::Relaxed),
            is_stop_unrecorded: self.findings.is_stop_unrecorded.load(Ordering::Relaxed),
            repair_count: self.engine.damage().repair_count(),
            lost_version_count: self.engine.lost_version_count() as u64,
            scrubbed_ms: *self.findings.scrubbed_ms.lock(),
            is_disk_full: self.space.shortage().is_some(),
            due_index: self.findings.due_index.load(Ordering::Relaxed),
            unreached_voters: self.findings.unreached_voters.lock().clone(),
        }
    }

    /// Returns whether this node and a leader with a quorum hear each other.
    pub(crate) fn follows_quorum(&self, running: &Running) -> bool {
        // The leader may go without its quorum for a moment, and this node without the leader's report.
        let age_max = SILENCE_MAX * 2 + running.network.round_trips(2);
        let has_quorum =
            self.freshness.quorum_age(self.runtime.boot_time()).is_some_and(|age| age <= age_max);
        self.is_led() && (has_quorum || plant::LED_WITHOUT_QUORUM.is_planted())
    }

    /// Returns whether the disk is blocked now, and again after `patience`. Waits only in the first case.
    pub(crate) async fn stays_blocked(&self, patience: Duration) -> bool {
        if !self.log.stall().is_blocked() {
            return false;
        }
        self.runtime.sleep(patience).await;
        self.log.stall().is_blocked()
    }
}
