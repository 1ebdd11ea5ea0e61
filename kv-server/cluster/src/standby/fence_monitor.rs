//! Evidence that etcd has stopped behind its fence.
//!
//! A stopped etcd cannot say whether it was unfenced and written to. So each node watches it without a break, from the last
//! time that it confirmed the fence. A node that was stopped, paused or cut off since then knows nothing.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::Instant;

/// Watch of one node.
#[derive(Default)]
pub(super) struct FenceMonitor(Mutex<Option<Unbroken>>);

/// Watch that has had no break since the source confirmed its fence.
#[derive(Clone, Copy)]
struct Unbroken {
    /// Revision of the fenced source.
    revision: u64,
    /// Last time at which this process is known to have run.
    awake_at: Instant,
    /// Last time at which no member of the source was silent.
    seen_at: Instant,
}

impl Unbroken {
    fn holds_at(&self, now: Instant) -> bool {
        now - self.awake_at <= PAUSE_MAX && now - self.seen_at <= SILENCE_MAX
    }
}

impl FenceMonitor {
    /// Notes that the source was fenced at a revision when it was asked at `asked`.
    pub(super) fn confirm(&self, revision: u64, asked: Instant) {
        *self.lock() = Some(Unbroken { revision, awake_at: asked, seen_at: asked });
    }

    /// Notes that this process runs. Call this several times within [`PAUSE_MAX`].
    pub(super) fn tick(&self, now: Instant) {
        let mut watch = self.lock();
        *watch = watch.filter(|it| it.holds_at(now)).map(|it| Unbroken { awake_at: now, ..it });
    }

    /// Notes that each member of the source has answered, or is stopped.
    pub(super) fn see_all(&self, now: Instant) {
        let mut watch = self.lock();
        *watch = watch.filter(|it| it.holds_at(now)).map(|it| Unbroken { seen_at: now, ..it });
    }

    /// Notes that there is no fence.
    pub(super) fn end(&self) {
        *self.lock() = None;
    }

    /// Returns whether the source can have taken no write after `revision`.
    pub(super) fn has_watched(&self, revision: u64, now: Instant) -> bool {
        self.lock().is_some_and(|it| it.revision == revision && it.holds_at(now))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Unbroken>> {
        self.0.lock()
    }
}

/// Longest pause of this process that counts as no break.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Longest silence of a member that counts as no break. etcd does not answer for a few seconds while it shuts down.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a watch holds for a minute in which the node runs, and sees the source, in these seconds.
    fn holds(runs: fn(u64) -> bool, sees: fn(u64) -> bool) -> bool {
        let at = |seconds: u64| Instant::from_nanos(seconds * 1_000_000_000);
        let fence_monitor = FenceMonitor::default();
        fence_monitor.confirm(7, at(0));
        for second in (1..=60).filter(|second| runs(*second)) {
            fence_monitor.tick(at(second));
            if sees(second) {
                fence_monitor.see_all(at(second));
            }
        }
        assert!(!fence_monitor.has_watched(8, at(60)));
        fence_monitor.has_watched(7, at(60))
    }

    #[test]
    fn a_pause_or_a_long_silence_is_not_made_up_for() {
        assert!(holds(|_| true, |second| !(10..15).contains(&second)));
        assert!(!holds(|_| true, |second| !(10..25).contains(&second)));
        assert!(!holds(|second| !(10..13).contains(&second), |_| true));
    }
}
