//! Answers the pings with which grpc-go sizes its flow-control window only while there is enough data for that to matter.
//!
//! The clients of etcd use grpc-go. It sends such a ping whenever it receives data and has no unanswered one. With small answers, that is a
//! read and a write more for nearly each of them. Nothing in the client waits for the acknowledgement, and its window grows only if over 40 KB
//! arrive before it. So the acknowledgement is held back until [`HELD_SIZE_MAX`] bytes are to be sent. Other pings are answered at once.
//!
//! The client then overestimates the round trip, so a large answer after a quiet time may need a few more of them to open the window.

use std::io::IoSlice;

use super::frames::Frames;
use super::http2::{ACK, PING};

/// Frame that acknowledges such a ping. Its payload is `bdpPing` in grpc-go's `bdp_estimator.go`.
pub(super) const BDP_ACK: [u8; 17] = [0, 0, 8, PING, ACK, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
/// Number of bytes that may overtake an acknowledgement.
pub(super) const HELD_SIZE_MAX: usize = 16 << 10;

/// Follows the output of a connection.
#[derive(Default)]
pub(super) struct BdpAcks {
    /// `None` before the first write.
    frames: Option<Frames>,
    /// Number of bytes that have overtaken the acknowledgement; `None` if none is held.
    overtaken_size: Option<usize>,
}

impl BdpAcks {
    /// Returns whether the next write begins with an acknowledgement, which the caller must then leave out.
    pub(super) fn hold(&mut self, parts: &[IoSlice<'_>]) -> bool {
        let is_ack = parts.first().is_some_and(|part| part.starts_with(&BDP_ACK));
        let is_held = is_ack && self.overtaken_size.is_none() && self.is_between_frames();
        if is_held {
            self.overtaken_size = Some(0);
        }
        is_held
    }

    /// Returns whether the caller must send the held acknowledgement before the next write of `size` bytes.
    pub(super) fn release(&mut self, size: usize) -> bool {
        let is_overdue = self.overtaken_size.is_some_and(|sent| sent + size > HELD_SIZE_MAX);
        let is_released = is_overdue && self.is_between_frames();
        if is_released {
            self.overtaken_size = None;
        }
        is_released
    }

    /// Notes that the first `size` bytes of `parts` were written.
    pub(super) fn note_written(&mut self, parts: &[IoSlice<'_>], mut size: usize) {
        if let Some(overtaken_size) = &mut self.overtaken_size {
            *overtaken_size += size;
        }
        for part in parts.iter().filter(|part| !part.is_empty()) {
            let written = &part[..size.min(part.len())];
            self.frames.get_or_insert_with(|| Frames::of_output(part[0])).follow(written);
            size -= written.len();
        }
    }

    fn is_between_frames(&self) -> bool {
        self.frames.as_ref().is_some_and(Frames::is_at_boundary)
    }
}
