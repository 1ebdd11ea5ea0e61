//! Writes that this node has admitted against one limit, and that its applied state may not show yet.
//!
//! A write is charged before it is proposed. The charge stays after its answer, until the node has caught up with the leader.
//! So the applied use plus the charges never understates this node's writes, however far behind the node is.
//!
//! A node cannot see the charges of the others. Each keeps its own within a small share of the limit, which bounds the excess:
//! the write that is judged by the newest state misses only writes that are still charged at their nodes.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use tokio::sync::{Mutex, Notify};

/// No further write is admitted while the charges exceed the limit divided by this. docs/guides/space.md states the bound.
const WINDOW_DIVISOR: u64 = 32;

/// Charges against one limit, in its unit. All counters only grow, and `applied <= ended <= admitted`.
#[derive(Debug)]
pub(crate) struct InFlight {
    /// Sum of all charges.
    admitted: AtomicU64,
    /// Sum of the charges whose attempts have ended.
    ended: AtomicU64,
    /// Sum of the charges whose writes are in the applied state, or have no effect.
    applied: AtomicU64,
    /// Number of attempts that have ended without an outcome.
    unknown: AtomicU64,
    /// Number of these that the log has decided since.
    decided: AtomicU64,
    /// Held by the one write that waits for room. The others queue behind it.
    pub(crate) turnstile: Mutex<()>,
    has_ended: Notify,
}

/// Attempts that had ended at some moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watermark {
    ended: u64,
    unknown: u64,
}

/// Proof of which charges the state includes. It must be taken before the use is read from the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Included(u64);

/// Use of a limit in the applied state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) included: Included,
    pub(crate) used: u64,
    pub(crate) max: u64,
}

impl Default for InFlight {
    fn default() -> Self {
        Self {
            admitted: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            // Writes from before a restart, or from before the limit was set, may still be in the leader's log.
            unknown: AtomicU64::new(1),
            decided: AtomicU64::new(0),
            turnstile: Mutex::new(()),
            has_ended: Notify::new(),
        }
    }
}

impl InFlight {
    pub(crate) fn included(&self) -> Included {
        Included(self.applied.load(SeqCst))
    }

    /// Charges a write if it fits even when all other charged writes are committed.
    pub(crate) fn charge(self: &Arc<Self>, amount: u64, usage: Usage) -> Option<Charge> {
        let room = usage.max.checked_sub(usage.used + amount)?;
        self.charge_beside(room.min(usage.max / WINDOW_DIVISOR), amount, usage.included)
    }

    /// Charges a write if no other one is charged, so that the applied state alone can justify it.
    pub(crate) fn charge_alone(self: &Arc<Self>, amount: u64, usage: Usage) -> Option<Charge> {
        self.charge_beside(0, amount, usage.included)
    }

    fn charge_beside(self: &Arc<Self>, others_max: u64, amount: u64, included: Included) -> Option<Charge> {
        let add = |admitted: u64| (admitted - included.0 <= others_max).then_some(admitted + amount);
        self.admitted.try_update(SeqCst, SeqCst, add).ok()?;
        Some(Charge { in_flight: Arc::clone(self), amount, is_unknown: false })
    }

    /// Waits until an attempt has ended whose charge is not `included`. The caller holds the turnstile.
    pub(crate) async fn wait_for_end(&self, included: Included) {
        while self.ended.load(SeqCst) == included.0 {
            self.has_ended.notified().await;
        }
    }

    pub(crate) fn watermark(&self) -> Watermark {
        // A charge counts itself as unknown before it ends, so this order misses none.
        let ended = self.ended.load(SeqCst);
        Watermark { ended, unknown: self.unknown.load(SeqCst) }
    }

    /// Returns whether a write before the watermark may be in the log without being committed yet.
    pub(crate) fn has_undecided(&self, watermark: Watermark) -> bool {
        watermark.unknown > self.decided.load(SeqCst)
    }

    /// Releases the charges before the watermark. The log must have decided their writes, and the node must have applied them.
    pub(crate) fn release(&self, watermark: Watermark) {
        self.decided.fetch_max(watermark.unknown, SeqCst);
        self.applied.fetch_max(watermark.ended, SeqCst);
    }
}

/// Charge of one attempt, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    in_flight: Arc<InFlight>,
    amount: u64,
    /// The write may be in a log, and its outcome is not known.
    pub(crate) is_unknown: bool,
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.is_unknown {
            self.in_flight.unknown.fetch_add(1, SeqCst);
        }
        self.in_flight.ended.fetch_add(self.amount, SeqCst);
        self.in_flight.has_ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charge_counts_until_it_is_released_after_its_end() {
        let in_flight = Arc::new(InFlight::default());
        let charge = |used| in_flight.charge(1, Usage { included: in_flight.included(), used, max: 1_000 });
        let mut last = charge(999).unwrap();
        in_flight.release(in_flight.watermark());
        assert!(charge(999).is_none());
        assert!(!in_flight.has_undecided(in_flight.watermark()));

        last.is_unknown = true;
        drop(last);
        assert!(charge(999).is_none());
        assert!(in_flight.has_undecided(in_flight.watermark()));

        in_flight.release(in_flight.watermark());
        assert!(charge(1_000).is_none());
        assert_eq!(std::iter::from_fn(|| charge(0)).count(), 1_000 / 32 + 1);
    }
}
