//! Uploads of one leader. `segments` and full `snapshots` go side by side, so that a long snapshot delays no change.
//!
//! All that a leader needs to continue is in the listing of the target. So it takes no lock there, and may be stopped at
//! any moment.

mod segments;
mod snapshots;
mod stream;

use futures_util::future::join;
use kv_backup::{Artifact, Catalogue, Error, Keep};
use rpc_core::rpc::retry::Backoff;
use tokio::sync::Notify;

use self::segments::Segments;
use self::snapshots::Snapshots;
use self::stream::{REFUSALS_MAX, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, Shared};
use super::changes::Cursor;
use super::inspector::{Inspector, LIST_PAUSE_MIN, OwnSeries, QUIET_INTERVAL, Scrutiny, pause_after};
use super::progress::{Progress, Work};
use super::schedule::Schedule;

pub(super) struct Uploader<'a> {
    pub(super) inspector: &'a Inspector,
    pub(super) schedule: Schedule,
    pub(super) keep: Keep,
    pub(super) progress: &'a Progress,
    /// Notified when the next segment must not wait for its time.
    pub(super) hurry: &'a Notify,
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
        let mut retries = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        let mut refusal_count = 0;
        let (catalogue, cursor) = loop {
            match self.resume(refusal_count >= REFUSALS_MAX).await {
                Ok(found) => break found,
                Err(error) => {
                    refusal_count += u32::from(matches!(error, Error::Unreadable { .. }));
                    self.progress.failed(Work::Changes, &error);
                }
            }
            self.inspector.runtime.sleep(retries.exact()).await;
        };

        self.progress.set_series(catalogue.series);
        let shared = Shared::new(self.inspector, self.progress, &catalogue, cursor.position());
        let segments = Segments { shared: &shared, interval: self.schedule.changes, hurry: self.hurry };
        let snapshots = Snapshots { shared: &shared, interval: self.schedule.full, keep: self.keep };
        tokio::select! {
            biased;
            _ = join(segments.run(cursor), snapshots.run()) => {}
            () = self.watch(&shared) => {}
        }
    }

    /// Finds the series, and the position at which the last uploader has stopped. With `accepts_gap`, it begins at the present.
    async fn resume(&self, accepts_gap: bool) -> Result<(Catalogue, Cursor), Error> {
        let Inspector { node, archive, .. } = self.inspector;
        self.inspector.catch_up().await?;
        let scrutiny = if accepts_gap { Scrutiny::ReadableContents } else { Scrutiny::Contents };
        let OwnSeries { mut catalogue, is_after_fork } = self.inspector.own_series(scrutiny).await?;
        stream::exclude_other_keys(archive, &mut catalogue);
        let present = stream::cursor_at_present(self.inspector).await;
        if is_after_fork {
            tracing::warn!(
                series = %catalogue.series,
                "the cluster lacks changes that its backups have, so its new ones get another directory. Its disks were \
                 rolled back, or a copy of it uses the same backup_to"
            );
            return Ok((catalogue, present));
        }
        if accepts_gap {
            tracing::warn!("the last backups cannot be read, so the new ones begin with a full snapshot");
            return Ok((catalogue, present));
        }

        let segments_end = match catalogue.segments.iter().max_by_key(|segment| segment.end) {
            Some(last) if last.has_sound_end(archive).await? => Some(last.end),
            last => last.map(Artifact::begin),
        };
        // The segments come first, so that no moment before a later snapshot is left out.
        let ends = [segments_end, catalogue.fulls.last().map(|full| full.end)];
        let resumed = ends.into_iter().flatten().find_map(|end| Cursor::at(node, end));
        Ok((catalogue, resumed.unwrap_or(present)))
    }

    /// Lists the series from time to time, and reports a chain that may be broken. Completes when a copy of this cluster has
    /// uploaded there.
    async fn watch(&self, shared: &Shared<'_>) {
        let Inspector { runtime, archive, .. } = self.inspector;
        let mut pause = LIST_PAUSE_MIN;
        let mut revision = self.inspector.revision();
        let mut listed_at = runtime.now();
        loop {
            runtime.sleep(pause).await;
            if self.inspector.revision() == revision && runtime.now() - listed_at < QUIET_INTERVAL {
                continue;
            }
            revision = self.inspector.revision();
            listed_at = runtime.now();
            let stream = shared.stream();
            // The uploads report a target that fails.
            let Ok(catalogue) = Catalogue::load_newest(archive, shared.series).await else { continue };
            if matches!(self.inspector.is_foreign(&catalogue, Scrutiny::ReadableContents).await, Ok(true)) {
                return;
            }
            pause = pause_after(&catalogue);
            shared.raise_hour(catalogue.hour_min);

            let is_sound =
                catalogue.fulls.last().map(|full| catalogue.chain_from(full)).is_some_and(|chain| {
                    let is_doubted =
                        [&chain.full].into_iter().chain(&chain.segments).any(|it| catalogue.is_doubted(it));
                    !is_doubted && chain.last().end >= stream.end
                });
            if stream.is_restorable && !is_sound {
                shared.doubt.notify_one();
            }
        }
    }
}
