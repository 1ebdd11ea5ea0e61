//! Makes one message of the changes that follow each other quickly, if their keys have many watches. This module has no I/O.
//!
//! A message costs each watch, and its client, about as much for one change as for a hundred. So a stream that had several
//! revisions of such keys to report at once pauses before its next changes, the longer the more watches they have. While it keeps
//! up with each revision, it does not: their writer may be waiting for the watchers, so that a pause would gather nothing.
//! A stream that is behind never pauses either.

use std::mem;
use std::time::Duration;

use rpc_core::runtime::Instant;

use crate::types::watch::Page;

/// Minimum number of watches of the same keys, on all streams of a node, that causes a pause.
const WATCH_COUNT_MIN: usize = 100;
/// Length of the pause for each of them.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(50);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Pauses of one stream.
#[derive(Default)]
pub(super) struct Coalescing {
    /// Largest number of watches of the keys whose bursts the stream has reported since it was last idle.
    watch_count: usize,
    /// Time before which it reports nothing more.
    paused_until: Option<Instant>,
}

impl Coalescing {
    /// Notes that the stream has reported `pages` of keys that have `watch_count` watches.
    pub(super) fn note_report(&mut self, pages: &[Page], watch_count: usize) {
        let is_burst = pages.iter().any(|page| page.from.revision < page.end.revision);
        if is_burst {
            self.watch_count = self.watch_count.max(watch_count);
        }
    }

    /// Notes that it has reported everything.
    pub(super) fn note_idle(&mut self, now: impl FnOnce() -> Instant) {
        let watch_count = mem::take(&mut self.watch_count);
        if watch_count >= WATCH_COUNT_MIN {
            let pause = PAUSE_PER_WATCH * u32::try_from(watch_count).unwrap_or(u32::MAX);
            self.paused_until = Some(now() + pause.min(PAUSE_MAX));
        }
    }

    /// Returns whether its next changes may have to wait.
    pub(super) fn has_pause(&self) -> bool {
        self.paused_until.is_some()
    }

    /// Returns the time until which they wait, unless that has passed. A pause holds them up only once.
    pub(super) fn take_pause(&mut self, now: Instant) -> Option<Instant> {
        let end = self.paused_until.take()?;
        (end > now).then_some(end)
    }
}
