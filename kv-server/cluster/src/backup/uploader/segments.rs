//! Uploads of the changes.

use std::time::Duration;

use kv_backup::{ArtifactWriter, Kind};
use rpc_core::rpc::retry::Backoff;
use tokio::sync::Notify;

use super::stream::{RETRY_PAUSE_MIN, Shared, UPLOAD_PAUSE_MAX, cursor_at_present};
use crate::backup::changes::{Changes, Cursor, Halt};
use crate::backup::inspector::Inspector;
use crate::backup::progress::Work;

pub(super) struct Segments<'a> {
    pub(super) shared: &'a Shared<'a>,
    pub(super) interval: Duration,
    /// Notified when the next segment must not wait for its time.
    pub(super) hurry: &'a Notify,
}

impl Segments<'_> {
    /// Uploads the changes after `cursor` for ever.
    pub(super) async fn run(&self, mut cursor: Cursor) {
        let Shared { inspector, progress, .. } = self.shared;
        let runtime = &inspector.runtime;
        let mut retries: Option<Backoff> = None;
        loop {
            let begun = runtime.now();
            let mut pause = self.interval;
            match self.upload(&mut cursor).await {
                Ok(()) => {
                    progress.succeeded(Work::Changes);
                    retries = None;
                }
                Err(Halt::Failed(error)) => {
                    progress.failed(Work::Changes, &error);
                    if retries.is_none() {
                        // The target may be full of what the retention can remove.
                        self.shared.doubt.notify_one();
                    }
                    let retries =
                        retries.get_or_insert_with(|| Backoff::new(RETRY_PAUSE_MIN, UPLOAD_PAUSE_MAX));
                    pause = pause.max(retries.exact());
                }
                Err(Halt::Gap) => {
                    let revision = cursor.position().revision;
                    tracing::warn!(
                        revision,
                        "the backups have fallen too far behind, and begin with a full snapshot"
                    );
                    cursor = cursor_at_present(inspector).await;
                    self.shared.skip_to(cursor.position());
                }
            }
            // Either ends the pause.
            let _ = runtime.timeout_at(begun + pause, self.hurry.notified()).await;
        }
    }

    /// Uploads the changes after `cursor`, if there are any, and moves it behind them.
    async fn upload(&self, cursor: &mut Cursor) -> Result<(), Halt> {
        let Inspector { runtime, node, .. } = self.shared.inspector;
        let end = self.shared.inspector.position().await;
        let time_ms = runtime.wall_ms();
        if let Some(changes) = cursor.changes(node, end)? {
            let mut writer = self.shared.writer(Kind::Changes(cursor.position()), end);
            if let Err(halt) = add_changes(&mut writer, changes).await {
                writer.abandon().await;
                return Err(halt);
            }
            writer.finish().await?;
            cursor.advance(end);
        }
        self.shared.advance(cursor.position(), end, time_ms);
        Ok(())
    }
}

async fn add_changes(writer: &mut ArtifactWriter<'_>, mut changes: Changes<'_>) -> Result<(), Halt> {
    while let Some(records) = changes.next_page().await? {
        for record in &records {
            writer.add(record).await?;
        }
    }
    Ok(())
}
