//! Finds paths that lose batches of datagrams, and stops the batches there.
//!
//! A batch is handed to the kernel with one system call (GSO), and some network cards accept it and send nothing. Single
//! datagrams pass, so the path looks healthy until there is much to send. A pause costs only processor time, so it begins
//! at the first suspicion, and ends as soon as a packet of a batch is acknowledged. This happens before `mtu` makes the
//! datagrams smaller.

use std::time::Duration;

use rpc_core_runtime::Instant;

use crate::plant;
use crate::wire::SETUP_DATAGRAM_SIZE;

/// What is known about the batches on one path.
#[derive(Debug, Default)]
pub(super) struct Batching {
    /// Largest number of a packet that arrived in a batch. The loss of an earlier one says nothing against batches.
    arrived: Option<u64>,
    /// Later packets that were sent in batches and are lost.
    lost: u32,
    paused_until: Instant,
    /// Attempts in a row in which batches were lost while later single datagrams arrived.
    failures: u32,
    /// Packets below this number belong to attempts that are counted in `failures`.
    counted_until: u64,
    /// A full datagram has arrived by itself since the first failure, so it is not their size that loses the others.
    has_full_single: bool,
}

impl Batching {
    pub(super) fn is_allowed(&self, now: Instant) -> bool {
        self.paused_until <= now || plant::BATCHES_FOR_EVER.is_planted()
    }

    /// Returns whether batches were lost so often that chance is no explanation.
    pub(super) const fn has_failed(&self) -> bool {
        self.failures >= FAILURES_CERTAIN && self.has_full_single
    }

    /// Returns whether no batch has arrived since packet `pn` was sent in one.
    pub(super) fn is_suspect(&self, pn: u64) -> bool {
        self.arrived < Some(pn)
    }

    /// Handles the acknowledgement of a packet that was sent in a batch.
    pub(super) fn on_acked(&mut self, pn: u64) {
        if self.is_suspect(pn) {
            *self = Self { arrived: Some(pn), ..Self::default() };
        }
    }

    /// Handles the acknowledgement of a packet of `size` bytes that was sent by itself.
    pub(super) const fn on_single_acked(&mut self, size: u64) {
        self.has_full_single |= self.failures > 0 && size >= FULL_SIZE_MIN;
    }

    /// Handles the loss of a [suspect](Self::is_suspect) packet. `pn_next` is the number of the next one to be sent.
    pub(super) fn on_lost(&mut self, now: Instant, pn: u64, pn_next: u64) {
        self.lost = self.lost.saturating_add(1);
        if self.lost < LOST_MAX {
            return;
        }
        self.pause(now);
        if pn >= self.counted_until {
            self.failures += 1;
            self.counted_until = pn_next;
        }
    }

    /// Stops the batches for a time that doubles with each failure.
    pub(super) fn pause(&mut self, now: Instant) {
        let time = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.failures));
        self.paused_until = now + time.min(PAUSE_MAX);
    }
}

/// Lost packets of batches, with none acknowledged after them, that begin a pause.
const LOST_MAX: u32 = 4;
/// Single datagrams are not padded, so a full one may be a little shorter than those of a batch.
const FULL_SIZE_MIN: u64 = SETUP_DATAGRAM_SIZE as u64 - 100;
const FAILURES_CERTAIN: u32 = 3;
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The same time after which `mtu` searches again.
const PAUSE_MAX: Duration = Duration::from_secs(600);
