//! Uploads of full snapshots, and the retention between them.

use std::io;
use std::time::Duration;

use kv_backup::{Artifact, ArtifactWriter, Catalogue, Error, Keep, Kind, Notice, Position, Pruned, Pruner};
use kv_server_machine::record::export;
use kv_server_node::replica::whole;
use raft_node::mvcc::Export;
use rpc_core::rpc::retry::Backoff;

use super::stream::{
    REFUSALS_MAX, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, Shared, UPLOAD_PAUSE_MAX, exclude_other_keys,
};
use crate::backup::inspector::{Inspector, READ_TIMEOUT, Scrutiny};
use crate::backup::progress::{Covered, Work};

pub(super) struct Snapshots<'a> {
    pub(super) shared: &'a Shared<'a>,
    pub(super) interval: Duration,
    pub(super) keep: Keep,
}

/// Result of a look at the newest chain.
enum Checked {
    /// A snapshot was due, and is uploaded.
    Uploaded,
    /// No snapshot is due for a while.
    Current { full: Artifact, pause: Duration },
}

impl Snapshots<'_> {
    /// Uploads and prunes for ever.
    pub(super) async fn run(&self) {
        let Shared { inspector, progress, .. } = self.shared;
        let mut retries = Backoff::new(RETRY_PAUSE_MIN, UPLOAD_PAUSE_MAX);
        let mut pruner = Pruner::new(self.keep, self.interval);
        let mut refusal_count = 0;
        loop {
            let checked = if refusal_count < REFUSALS_MAX {
                self.upload_if_due().await
            } else {
                tracing::warn!("the newest backups cannot be read, so another full snapshot is uploaded");
                self.upload().await.map(|_| Checked::Uploaded).map_err(Error::Target)
            };
            refusal_count =
                if matches!(checked, Err(Error::Unreadable { .. })) { refusal_count + 1 } else { 0 };
            match &checked {
                Ok(_) => progress.succeeded(Work::Snapshots),
                Err(error) => progress.failed(Work::Snapshots, error),
            }

            // Also after a failure, because a full target takes no snapshot until something is removed.
            let hangs =
                matches!(&checked, Err(Error::Target(error)) if error.kind() == io::ErrorKind::TimedOut);
            let is_pruned = !hangs && refusal_count == 0 && self.prune(&mut pruner).await;
            match checked {
                Ok(Checked::Uploaded) => {}
                Ok(Checked::Current { full, pause }) => {
                    retries = Backoff::new(RETRY_PAUSE_MIN, UPLOAD_PAUSE_MAX);
                    let pause_max = if is_pruned { CHECK_INTERVAL } else { PRUNE_RETRY_PAUSE };
                    tokio::select! {
                        biased;
                        () = self.shared.doubt.notified() => {}
                        () = inspector.runtime.sleep(pause.min(pause_max)) => {}
                        () = self.wait_until_gone(&full) => {}
                    }
                }
                Err(Error::Unreadable { .. }) => inspector.runtime.sleep(RETRY_PAUSE_MAX).await,
                Err(_) => inspector.runtime.sleep(retries.exact()).await,
            }
        }
    }

    /// Uploads a full snapshot if no chain leads to the last segment, or if the newest chain is too old or too long.
    async fn upload_if_due(&self) -> Result<Checked, Error> {
        let Inspector { runtime, archive, .. } = self.shared.inspector;
        let before = self.shared.stream();
        let mut catalogue = Catalogue::load(archive, self.shared.series).await?;
        exclude_other_keys(archive, &mut catalogue);
        let damaged = self.exclude_damaged(&mut catalogue).await?;

        let chain = catalogue.fulls.last().map(|full| catalogue.chain_from(full));
        let last = chain.as_ref().map(|chain| chain.last());
        let is_whole = last.is_some_and(|last| last.end >= before.end);
        let covered = last.map(|last| Covered { revision: last.end.revision, time_ms: last.time_ms });
        self.shared.set_restorable(before, is_whole, covered);
        if let Some(chain) = chain.filter(|_| is_whole && damaged.is_empty())
            && !chain.is_long(archive)
        {
            // A snapshot from the future is due as well, because a clock was wrong.
            let age = Duration::from_millis(runtime.wall_ms().abs_diff(chain.full.time_ms));
            if age < self.interval {
                return Ok(Checked::Current { full: chain.full, pause: self.interval - age });
            }
            if chain.segments.is_empty() {
                return Ok(Checked::Current { full: chain.full, pause: self.interval });
            }
        }

        let covered = self.upload().await?;
        self.shared.set_restorable(before, true, Some(covered));
        for full in damaged.iter().filter(|artifact| artifact.kind == Kind::Full) {
            // It could be kept in the place of a sound one. But the target may only have been away during the first look.
            if !catalogue.is_intact(archive, full).await? {
                full.remove(archive).await?;
            }
        }
        Ok(Checked::Uploaded)
    }

    /// Takes the damaged pieces of the newest chain out of the catalogue, and returns them.
    async fn exclude_damaged(&self, catalogue: &mut Catalogue) -> Result<Vec<Artifact>, Error> {
        let mut damaged = Vec::new();
        // Each attempt that has failed at its last part may have left one.
        while let Some(full) = catalogue.fulls.last()
            && !self.is_intact(catalogue, full).await?
        {
            damaged.extend(catalogue.fulls.pop());
        }
        let segments =
            catalogue.fulls.last().map(|full| catalogue.chain_from(full).segments).unwrap_or_default();
        for segment in segments {
            if catalogue.is_doubted(&segment) && !self.is_intact(catalogue, &segment).await? {
                catalogue.retain(|artifact| *artifact != segment);
                damaged.push(segment);
            }
        }
        Ok(damaged)
    }

    async fn is_intact(&self, catalogue: &Catalogue, artifact: &Artifact) -> Result<bool, Error> {
        let archive = &self.shared.inspector.archive;
        let is_intact = catalogue.is_intact(archive, artifact).await?;
        if !is_intact {
            tracing::warn!(piece = artifact.path, "a backup is damaged, so a full snapshot is uploaded");
        } else if catalogue.is_doubted(artifact) {
            Notice::Damaged(artifact.name().to_owned()).withdraw(archive, catalogue.series).await?;
        }
        Ok(is_intact)
    }

    /// Runs the retention. Returns whether it has nothing left to do.
    async fn prune(&self, pruner: &mut Pruner) -> bool {
        let Shared { inspector, progress, series, .. } = self.shared;
        let pruned = async {
            let catalogue = Catalogue::load(&inspector.archive, *series).await?;
            // The snapshots of a copy must not take the place of this cluster's, nor the other way round.
            if inspector.is_foreign(&catalogue, Scrutiny::Names).await? {
                return Ok(Pruned::Held);
            }
            pruner.prune(&inspector.archive, catalogue).await
        };
        match pruned.await {
            Ok(pruned) => {
                progress.succeeded(Work::Retention);
                pruned == Pruned::Done
            }
            Err(error) => {
                progress.failed(Work::Retention, &format_args!("old backups cannot be removed: {error}"));
                false
            }
        }
    }

    /// Completes when a piece cannot be read any more. Uploads of segments would still succeed into a bucket that was
    /// emptied, or a directory that has lost its mount.
    async fn wait_until_gone(&self, artifact: &Artifact) {
        let Inspector { runtime, archive, .. } = self.shared.inspector;
        loop {
            runtime.sleep(PROBE_INTERVAL).await;
            if !artifact.is_present(archive).await {
                tracing::warn!(
                    snapshot = artifact.path,
                    "the newest full snapshot is missing, or cannot be read"
                );
                return;
            }
        }
    }

    async fn upload(&self) -> io::Result<Covered> {
        let Inspector { runtime, node, archive } = self.shared.inspector;
        let time_ms = runtime.wall_ms();
        let export = node.export(runtime.now() + READ_TIMEOUT);
        let export = whole::only_whole(node, export).await.map_err(io::Error::other)?;
        let end = Position { index: export.index(), revision: export.revision() };
        let mut writer = self.shared.writer(Kind::Full, end);
        if let Err(error) = add_rows(&mut writer, export).await {
            writer.abandon().await;
            return Err(error);
        }
        writer.finish().await?;
        tracing::info!(revision = end.revision, target = %archive, "a full backup is uploaded and verified");
        Ok(Covered { revision: end.revision, time_ms })
    }
}

async fn add_rows(writer: &mut ArtifactWriter<'_>, mut rows: Export) -> io::Result<()> {
    while let Some(rows) = rows.load_rows().await? {
        for row in rows {
            if let Some(record) = export::record(row)? {
                writer.add(&record).await?;
            }
        }
    }
    Ok(())
}

/// Longest time between two listings of the whole series.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Pause after the retention has failed, or has had to wait for a reader.
const PRUNE_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Time between two checks whether the newest full snapshot is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
