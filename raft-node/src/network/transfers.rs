//! Snapshots that this node sends to members: their progress, and the log entries that are needed after them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::Instant;

/// Newest snapshot that this node sent to each member, by the member's id.
#[derive(Debug, Default)]
pub(crate) struct Transfers(Mutex<BTreeMap<u64, Transfer>>);

/// Snapshot that is being sent to a member, or was installed there while the member still lacks the log after
/// it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    /// Index of the last entry in the snapshot.
    pub(crate) index: u64,
    /// Size of the snapshot in bytes; `None` while it is being written.
    pub(crate) size: Option<u64>,
    /// Number of bytes that the member has received.
    pub(crate) received: u64,
    /// Last entry that the member had at the last check.
    matched: Option<u64>,
    /// Total size of all entries ever in the log, in bytes, at the first check.
    log_size: Option<u64>,
    /// Time of the last progress.
    moved_at: Instant,
}

impl Transfers {
    /// Records that a snapshot with the entries up to `index` is about to be written or sent.
    pub(crate) fn begin(&self, member: u64, index: u64, now: Instant) {
        let mut transfers = self.lock();
        // If it is the same snapshot again, the received bytes still count.
        if transfers.get(&member).is_none_or(|known| known.index != index) {
            let (size, received, matched, log_size) = (None, 0, None, None);
            let transfer = Transfer { index, size, received, matched, log_size, moved_at: now };
            transfers.insert(member, transfer);
        }
    }

    /// Records that the member has received `received` of `size` bytes.
    pub(crate) fn receive(&self, member: u64, received: u64, size: u64, now: Instant) {
        if let Some(transfer) = self.lock().get_mut(&member) {
            if transfer.size.is_none() || received > transfer.received {
                transfer.moved_at = now;
            }
            (transfer.received, transfer.size) = (received, Some(size));
        }
    }

    /// Returns the snapshot that `member` needs before it can continue with the log, if it has the log up to
    /// `matched`.
    pub(crate) fn of(&self, member: u64, matched: Option<u64>) -> Option<Transfer> {
        self.lock().get(&member).copied().filter(|transfer| matched < Some(transfer.index))
    }

    /// Returns the index at which the log must begin so that members can continue after their snapshots.
    /// Otherwise, with many writes, each of them would need another snapshot whenever it has installed one,
    /// without end.
    ///
    /// `matched` returns the last entry that a member has. `log_size` is the total size of all entries ever
    /// in the log. After a snapshot was started, the log may grow by the size of the snapshot or by
    /// `log_size_max`, whichever is larger. Members without progress for [`STALL_MAX`] are ignored.
    pub(crate) fn log_begin(
        &self,
        matched: impl Fn(u64) -> Option<u64>,
        log_size: u64,
        log_size_max: u64,
        now: Instant,
    ) -> Option<u64> {
        let mut transfers = self.lock();
        transfers.retain(|member, transfer| {
            let matched = matched(*member);
            if matched > transfer.matched {
                (transfer.matched, transfer.moved_at) = (matched, now);
            }
            let begun = *transfer.log_size.get_or_insert(log_size);
            let size_max = transfer.size.unwrap_or(0).max(log_size_max);
            now - transfer.moved_at <= STALL_MAX && log_size - begun <= size_max
        });
        transfers.values().map(|transfer| transfer.index + 1).min()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Transfer>> {
        self.0.lock()
    }
}

/// Time without progress after which a member that receives the state is given up. It is long because writing
/// or installing a large state takes time on a slow disk, and its last sync shows no progress.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn the_log_after_a_snapshot_is_kept_while_its_member_gets_further() {
        let transfers = Transfers::default();
        assert_eq!(transfers.log_begin(|_| None, 0, 10, at(0)), None);
        transfers.begin(4, 50, at(0));
        transfers.receive(4, 10, 1_000, at(1));
        assert_eq!(transfers.log_begin(|_| None, 100, 10, at(100)), Some(51));
        // The log may grow by the size of the snapshot, and no more.
        assert_eq!(transfers.log_begin(|_| None, 1_100, 10, at(100)), Some(51));
        assert_eq!(transfers.log_begin(|_| None, 1_101, 10, at(100)), None);

        transfers.begin(4, 50, at(200));
        assert_eq!(transfers.log_begin(|_| Some(50), 0, 10, at(300)), Some(51));
        assert_eq!(transfers.log_begin(|_| Some(60), 0, 10, at(400)), Some(51), "it goes on with the log");
        assert_eq!(transfers.log_begin(|_| Some(60), 0, 10, at(521)), None, "it is away");
    }

    #[test]
    fn the_same_snapshot_goes_on_and_a_newer_one_begins_anew() {
        let transfers = Transfers::default();
        let received = || transfers.of(4, None).map(|transfer| (transfer.received, transfer.size));
        transfers.begin(4, 50, at(0));
        assert_eq!(received(), Some((0, None)));
        transfers.receive(4, 10, 1_000, at(1));
        transfers.begin(4, 50, at(2));
        assert_eq!(received(), Some((10, Some(1_000))));
        assert!(transfers.of(4, Some(50)).is_none(), "it has what the snapshot holds");
        transfers.begin(4, 60, at(3));
        assert_eq!(received(), Some((0, None)));
    }
}
