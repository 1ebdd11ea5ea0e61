//! Uploads of one leader. Segments and full snapshots go side by side, so that a long snapshot delays no change.
//!
//! All that a leader needs to continue is in the listing of the target. So it takes no lock there, and may be stopped at
//! any moment.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join;
use kv_backup::{Archive, Catalogue, Error, Keep, Kind, Piece, PieceWriter, Position, Series, prune};
use raft_node::Node;
use raft_node::host::Export;
use rpc_core::rpc::retry::Backoff;
use rpc_core::runtime::Runtime;
use tokio::sync::Notify;

use super::changes::{Changes, Cursor, Halt};
use super::inspector::{Inspector, READ_TIMEOUT, SETTLE_PAUSE};
use super::progress::{Covered, Progress, Work};
use super::schedule::Schedule;
use crate::machine::{KvMachine, LEVEL_BULK, export};
use crate::whole;

pub(super) struct Uploader<'a> {
    pub(super) runtime: &'a Runtime,
    pub(super) node: &'a Node<KvMachine>,
    pub(super) archive: &'a Archive,
    pub(super) schedule: Schedule,
    pub(super) keep: Keep,
    pub(super) progress: &'a Progress,
    pub(super) inspector: &'a Inspector,
    /// Notified when the next segment must not wait for its time.
    pub(super) hurry: &'a Notify,
}

/// State that the two kinds of uploads share.
struct Shared {
    series: Series,
    stream: Mutex<Stream>,
    /// Notified after a gap.
    gap: Notify,
}

/// Segments since the last gap.
#[derive(Clone, Copy)]
struct Stream {
    /// Number of gaps so far.
    gap_count: u64,
    /// Position after the last segment, or at which the first one will begin.
    end: Position,
    /// Wall clock at which the cluster had no change after `end`; 0 if that is not known.
    time_ms: u64,
    /// A chain leads from a full snapshot to `end`.
    is_restorable: bool,
}

/// Time in which no full snapshot is due.
struct Rest {
    /// Newest one.
    full: Piece,
    pause: Duration,
}

impl Shared {
    fn stream(&self) -> MutexGuard<'_, Stream> {
        self.stream.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Uploader<'_> {
    /// Uploads for ever.
    pub(super) async fn run(&self) {
        loop {
            self.upload_to_one_series().await;
            self.progress.set_restorable(None);
        }
    }

    /// Uploads until the series turns out to have another history too.
    async fn upload_to_one_series(&self) {
        let mut refusal_count = 0;
        let (series, cursor) = loop {
            match self.resume(refusal_count >= REFUSALS_MAX).await {
                Ok(found) => break found,
                Err(error) => {
                    refusal_count += u32::from(matches!(error, Error::Unreadable { .. }));
                    self.progress.failed(Work::Changes, &error);
                }
            }
            self.runtime.sleep(RETRY_PAUSE_MIN).await;
        };
        let stream = Stream { gap_count: 0, end: cursor.position(), time_ms: 0, is_restorable: false };
        let shared = Shared { series, stream: Mutex::new(stream), gap: Notify::new() };
        tokio::select! {
            biased;
            _ = join(self.upload_segments(&shared, cursor), self.upload_snapshots(&shared)) => {}
            () = self.inspector.wait_until_foreign(series) => {}
        }
    }

    /// Finds the place at which the last uploader has stopped. With `accepts_gap`, it begins at the present.
    async fn resume(&self, accepts_gap: bool) -> Result<(Series, Cursor), Error> {
        self.inspector.catch_up().await?;
        if self.node.level() < LEVEL_BULK {
            let reason = format!("backups need format level {LEVEL_BULK}: update all members");
            return Err(io::Error::other(reason).into());
        }
        let cluster = self.node.cluster().ok_or_else(|| io::Error::other("the node has no cluster yet"))?;
        let mut series = self.archive.series_of(cluster).await?;
        let mut catalogue = Catalogue::load_newest(self.archive, series).await?;
        self.exclude_other_keys(&mut catalogue);
        let is_foreign = self.inspector.is_foreign(&catalogue, accepts_gap).await?;
        let present = self.cursor_at_present().await;
        if is_foreign {
            series.rollbacks += 1;
            tracing::warn!(
                %series,
                "the cluster lacks changes that its backups have, so its new ones get another folder. Its disks were \
                 rolled back, or a copy of it uses the same backup_to"
            );
            return Ok((series, present));
        }
        if accepts_gap {
            tracing::warn!("the last backups cannot be read, so the new ones begin with a full snapshot");
            return Ok((series, present));
        }
        let segments_end = match catalogue.segments.iter().max_by_key(|segment| segment.end) {
            Some(last) if last.has_sound_end(self.archive).await? => Some(last.end),
            last => last.map(Piece::begin),
        };
        // The segments come first, so that no moment before a later snapshot is left out.
        let ends = [segments_end, catalogue.fulls.last().map(|full| full.end)];
        let resumed = ends.into_iter().flatten().find_map(|end| Cursor::at(self.node, end));
        Ok((series, resumed.unwrap_or(present)))
    }

    async fn upload_segments(&self, shared: &Shared, mut cursor: Cursor) {
        loop {
            let begun = self.runtime.now();
            match self.upload_segment(shared, &mut cursor).await {
                Ok(()) => self.progress.succeeded(Work::Changes),
                Err(Halt::Failed(error)) => self.progress.failed(Work::Changes, &error),
                Err(Halt::Gap) => {
                    let revision = cursor.position().revision;
                    tracing::warn!(
                        revision,
                        "the backups have fallen too far behind, and begin with a full snapshot"
                    );
                    cursor = self.cursor_at_present().await;
                    let mut stream = shared.stream();
                    let gap_count = stream.gap_count + 1;
                    *stream = Stream { gap_count, end: cursor.position(), time_ms: 0, is_restorable: false };
                    shared.gap.notify_one();
                }
            }
            // Either ends the pause.
            let _ = self.runtime.timeout_at(begun + self.schedule.changes, self.hurry.notified()).await;
        }
    }

    /// Uploads the changes after `cursor`, if there are any, and moves it behind them.
    async fn upload_segment(&self, shared: &Shared, cursor: &mut Cursor) -> Result<(), Halt> {
        let end = self.inspector.position().await;
        let time_ms = self.runtime.wall_ms();
        if let Some(changes) = cursor.changes(self.node, end)? {
            let mut writer =
                PieceWriter::new(self.archive, shared.series, Kind::Changes(cursor.position()), end);
            if let Err(halt) = add_changes(&mut writer, changes).await {
                writer.abandon().await;
                return Err(halt);
            }
            writer.finish().await?;
            cursor.advance(end);
        }
        let mut stream = shared.stream();
        stream.end = cursor.position();
        stream.time_ms = time_ms;
        if stream.is_restorable {
            self.progress.set_restorable(Some(Covered { revision: end.revision, time_ms }));
            self.progress.set_uploaded(end.index);
        }
        Ok(())
    }

    async fn upload_snapshots(&self, shared: &Shared) {
        let mut retries = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        let mut refusal_count = 0;
        loop {
            let result = if refusal_count < REFUSALS_MAX {
                self.upload_snapshot_if_due(shared).await
            } else {
                tracing::warn!("the last full snapshot cannot be read, so another one is uploaded");
                self.upload_snapshot(shared.series).await.map(|_| None).map_err(Error::Target)
            };
            refusal_count =
                if matches!(result, Err(Error::Unreadable { .. })) { refusal_count + 1 } else { 0 };
            match result {
                Ok(None) => {}
                Ok(Some(Rest { full, pause })) => {
                    self.progress.succeeded(Work::Snapshots);
                    retries = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
                    tokio::select! {
                        biased;
                        () = shared.gap.notified() => {}
                        () = self.runtime.sleep(pause.min(CHECK_INTERVAL)) => {}
                        () = self.wait_until_gone(&full) => {}
                    }
                }
                Err(error) => {
                    self.progress.failed(Work::Snapshots, &error);
                    self.runtime.sleep(retries.exact()).await;
                }
            }
        }
    }

    /// Uploads a full snapshot if no chain leads to the last segment, or if the newest one is too old. Returns `None` if it
    /// has uploaded one.
    async fn upload_snapshot_if_due(&self, shared: &Shared) -> Result<Option<Rest>, Error> {
        let before = *shared.stream();
        let mut catalogue = Catalogue::load(self.archive, shared.series).await?;
        self.exclude_other_keys(&mut catalogue);
        // Each attempt that has failed at its last part may have left one.
        let mut damaged = Vec::new();
        while let Some(full) = catalogue.fulls.last()
            && !full.has_sound_end(self.archive).await?
        {
            tracing::warn!(snapshot = full.path, "a full snapshot is damaged, so another one is uploaded");
            damaged.extend(catalogue.fulls.pop());
        }
        let chain = catalogue.fulls.last().map(|full| catalogue.chain_from(full));
        let last = chain.as_ref().map(|chain| chain.last());
        let is_whole = last.is_some_and(|last| last.end >= before.end);
        let covered = last.map(|last| Covered { revision: last.end.revision, time_ms: last.time_ms });
        self.set_restorable(shared, before, is_whole, covered);
        if let Some(chain) = chain.filter(|_| is_whole && damaged.is_empty()) {
            // A snapshot from the future is due as well, because a clock was wrong.
            let age = Duration::from_millis(self.runtime.wall_ms().abs_diff(chain.full.time_ms));
            if age < self.schedule.full {
                return Ok(Some(Rest { full: chain.full, pause: self.schedule.full - age }));
            }
            if chain.segments.is_empty() {
                return Ok(Some(Rest { full: chain.full, pause: self.schedule.full }));
            }
        }
        let covered = self.upload_snapshot(shared.series).await?;
        self.set_restorable(shared, before, true, Some(covered));
        for full in damaged {
            // It could be kept in the place of a sound one. But the target may only have been away during the first look.
            if !full.has_sound_end(self.archive).await? {
                full.remove(self.archive).await?;
            }
        }
        prune(self.archive, shared.series, self.keep).await?;
        Ok(None)
    }

    /// Completes when a piece cannot be read any more. Uploads of segments would still succeed into a bucket that was
    /// emptied, or a folder that has lost its mount.
    async fn wait_until_gone(&self, piece: &Piece) {
        loop {
            self.runtime.sleep(PROBE_INTERVAL).await;
            if !piece.is_present(self.archive).await {
                tracing::warn!(
                    snapshot = piece.path,
                    "the newest full snapshot is missing, or cannot be read"
                );
                return;
            }
        }
    }

    /// Records whether the stream, as it was `before`, continues a chain, and the end of the newest chain.
    fn set_restorable(&self, shared: &Shared, before: Stream, is_whole: bool, chain: Option<Covered>) {
        let mut stream = shared.stream();
        stream.is_restorable = is_whole && stream.gap_count == before.gap_count;
        let streamed = Covered { revision: stream.end.revision, time_ms: stream.time_ms };
        let candidates = chain.into_iter().chain(stream.is_restorable.then_some(streamed));
        self.progress.set_restorable(candidates.max_by_key(|covered| (covered.revision, covered.time_ms)));
    }

    async fn upload_snapshot(&self, series: Series) -> io::Result<Covered> {
        let time_ms = self.runtime.wall_ms();
        let export = self.node.export(self.runtime.now() + READ_TIMEOUT);
        let export = whole::only_whole(self.node, export).await.map_err(io::Error::other)?;
        let end = Position { index: export.index(), revision: export.revision() };
        let mut writer = PieceWriter::new(self.archive, series, Kind::Full, end);
        if let Err(error) = add_rows(&mut writer, export).await {
            writer.abandon().await;
            return Err(error);
        }
        writer.finish().await?;
        tracing::info!(revision = end.revision, target = %self.archive, "a full backup is uploaded and verified");
        Ok(Covered { revision: end.revision, time_ms })
    }

    /// After a change of the key, the backups begin anew, so that the new key alone restores them.
    fn exclude_other_keys(&self, catalogue: &mut Catalogue) {
        catalogue
            .exclude(|piece| (piece.key_id != self.archive.keys().id()).then(|| "another key".to_owned()));
    }

    async fn cursor_at_present(&self) -> Cursor {
        loop {
            if let Some(cursor) = Cursor::at(self.node, self.inspector.position().await) {
                return cursor;
            }
            self.runtime.sleep(SETTLE_PAUSE).await;
        }
    }
}

async fn add_changes(writer: &mut PieceWriter<'_>, mut changes: Changes<'_>) -> Result<(), Halt> {
    while let Some(records) = changes.next_page()? {
        for record in &records {
            writer.add(record).await?;
        }
    }
    Ok(())
}

async fn add_rows(writer: &mut PieceWriter<'_>, mut rows: Export) -> io::Result<()> {
    while let Some(rows) = rows.next_rows()? {
        for row in rows {
            if let Some(record) = export::record(row)? {
                writer.add(&record).await?;
            }
        }
    }
    Ok(())
}

/// Pause after a failure: the first one, and the longest one.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Number of times that a leader asks for a piece that the target lists but does not hand out. Then it goes on without it.
const REFUSALS_MAX: u32 = 10;
/// Longest time between two listings of the target. They show whether someone has removed pieces.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Time between two checks whether the newest full snapshot is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
