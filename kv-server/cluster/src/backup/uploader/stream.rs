//! State that the two kinds of uploads share.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_backup::{Archive, ArtifactWriter, Catalogue, Heading, Kind, Position, Series};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::backup::changes::Cursor;
use crate::backup::inspector::{Inspector, SETTLE_PAUSE};
use crate::backup::progress::{Covered, Progress};

pub(super) struct Shared<'a> {
    pub(super) inspector: &'a Inspector,
    pub(super) progress: &'a Progress,
    pub(super) series: Series,
    /// Notified when a full snapshot or the retention may be needed before its time.
    pub(super) doubt: Notify,
    stream: Mutex<Stream>,
    /// As [`Catalogue::hour_min`].
    hour_min: AtomicU64,
}

/// Segments since the last gap.
#[derive(Clone, Copy)]
pub(super) struct Stream {
    /// Number of gaps so far.
    gap_count: u64,
    /// Position after the last segment, or at which the first one will begin.
    pub(super) end: Position,
    /// Wall clock at which the cluster had no change after `end`; 0 if that is not known.
    time_ms: u64,
    /// A chain leads from a full snapshot to `end`.
    pub(super) is_restorable: bool,
}

impl<'a> Shared<'a> {
    pub(super) fn new(
        inspector: &'a Inspector,
        progress: &'a Progress,
        catalogue: &Catalogue,
        end: Position,
    ) -> Self {
        Self {
            inspector,
            progress,
            series: catalogue.series,
            doubt: Notify::new(),
            stream: Mutex::new(Stream { gap_count: 0, end, time_ms: 0, is_restorable: false }),
            hour_min: AtomicU64::new(catalogue.hour_min),
        }
    }

    pub(super) fn stream(&self) -> Stream {
        *self.lock()
    }

    /// Begins a piece that ends at a position which the node has applied.
    pub(super) fn writer(&self, kind: Kind, end: Position) -> ArtifactWriter<'a> {
        // This clock may be ahead, and be corrected before the next listing.
        self.raise_hour(kv_backup::hour_of(self.inspector.runtime.wall_ms()));
        let heading = Heading {
            origin: Some(self.inspector.origin(end)),
            hour_min: self.hour_min.load(Ordering::Relaxed),
            ..Heading::new(self.series, kind, end)
        };
        ArtifactWriter::new(&self.inspector.archive, heading)
    }

    pub(super) fn raise_hour(&self, hour: u64) {
        self.hour_min.fetch_max(hour, Ordering::Relaxed);
    }

    /// Records that the segments reach `end`, and that nothing else had changed up to `present` at `time_ms`.
    pub(super) fn advance(&self, end: Position, present: Position, time_ms: u64) {
        assert!(end <= present && end.revision == present.revision, "{end:?} does not have {present:?}");
        let mut stream = self.lock();
        assert!(stream.end <= end, "the segments go back from {:?} to {end:?}", stream.end);
        stream.end = end;
        stream.time_ms = time_ms;
        if stream.is_restorable {
            self.progress.set_restorable(Some(Covered { revision: end.revision, time_ms }));
            self.progress.set_uploaded(present.index);
        }
    }

    /// Records that the segments go on at `end`, without the changes before it.
    pub(super) fn skip_to(&self, end: Position) {
        let mut stream = self.lock();
        *stream = Stream { gap_count: stream.gap_count + 1, end, time_ms: 0, is_restorable: false };
        self.doubt.notify_one();
    }

    /// Records whether the stream, as it was `before`, continues a chain, and the end of the newest chain.
    pub(super) fn set_restorable(&self, before: Stream, is_whole: bool, chain: Option<Covered>) {
        let mut stream = self.lock();
        stream.is_restorable = is_whole && stream.gap_count == before.gap_count;
        let streamed = Covered { revision: stream.end.revision, time_ms: stream.time_ms };
        let candidates = chain.into_iter().chain(stream.is_restorable.then_some(streamed));
        self.progress.set_restorable(candidates.max_by_key(|covered| (covered.revision, covered.time_ms)));
    }

    fn lock(&self) -> MutexGuard<'_, Stream> {
        self.stream.lock()
    }
}

/// After a change of the key, the backups begin anew, so that the new key alone restores them.
pub(super) fn exclude_other_keys(archive: &Archive, catalogue: &mut Catalogue) {
    catalogue.exclude(|artifact| (artifact.key_id != archive.keys().id()).then(|| "another key".to_owned()));
}

pub(super) async fn cursor_at_present(inspector: &Inspector) -> Cursor {
    loop {
        if let Some(cursor) = Cursor::at(&inspector.node, inspector.position().await) {
            return cursor;
        }
        inspector.runtime.sleep(SETTLE_PAUSE).await;
    }
}

/// Pause after a failure that has cost little: the first one, and the longest one.
pub(super) const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
pub(super) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Longest pause after an upload has failed. Each attempt may send all of its data again.
pub(super) const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Number of times that a leader asks for a piece that the target lists but does not hand out. Then it goes on without it.
pub(super) const REFUSALS_MAX: u32 = 10;
