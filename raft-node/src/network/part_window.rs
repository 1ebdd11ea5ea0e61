//! Number of the parts of a snapshot that are in flight. This module has no I/O.
//!
//! A distant member needs megabytes in flight. On a slow link, as many would wait in the queue until they time out.

use std::time::Duration;

/// Size of one part in bytes.
pub(crate) const PART_SIZE: usize = 32 * 1024;
/// Maximum number of parts in flight: 4 MiB, or 140 MB/s at a round trip of 30 ms.
pub(crate) const PARTS_MAX: usize = 128;
/// Least number. Versions before format level 8 keep no more parts that arrive early.
const PARTS_MIN: usize = 8;
/// Time for an answer beyond the quickest one from which on parts are taken to wait in a queue.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(20);

/// Window of one transfer.
pub(super) struct PartWindow {
    size: usize,
    size_max: usize,
    quickest: Duration,
}

impl PartWindow {
    pub(super) fn new() -> Self {
        Self { size: PARTS_MIN, size_max: PARTS_MAX, quickest: Duration::MAX }
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Notes that a part was answered after `time`.
    pub(super) fn answered(&mut self, time: Duration) {
        self.quickest = self.quickest.min(time);
        // The congestion control needs a few waiting parts to grow its own window.
        let is_queued = time > 2 * self.quickest + QUEUE_TIME_MAX;
        let size = if is_queued { self.size - 1 } else { self.size + 1 };
        self.size = size.clamp(PARTS_MIN, self.size_max);
    }

    /// Notes that the member has dropped a part that came early.
    pub(super) fn dropped(&mut self) {
        self.size = PARTS_MIN;
        self.size_max = PARTS_MIN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the window after many parts on a link with this round trip, and this time to send a part.
    fn settled(round_trip_ms: u64, part_us: u64) -> usize {
        let mut window = PartWindow::new();
        for _ in 0..1_000 {
            let sending = Duration::from_micros(part_us) * window.size() as u32;
            window.answered(sending.max(Duration::from_millis(round_trip_ms)));
        }
        window.size()
    }

    #[test]
    fn it_opens_for_a_distant_member_and_not_on_a_slow_link() {
        assert_eq!(settled(30, 100), PARTS_MAX);
        assert!(settled(30, 300_000) <= 2 * PARTS_MIN + 1, "100 kB/s");
    }
}
