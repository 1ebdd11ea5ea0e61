//! Comparison of the target's listing with a node's own history: whether the backups are its cluster's, and whether
//! they arrive there at all.

use std::io;
use std::time::Duration;

use kv_backup::{Archive, Catalogue, Error, Piece, Position, Series, find_fork};
use raft_node::Node;
use raft_node::outcome::Consistency;
use rpc_core::runtime::Runtime;

use super::changes::{contradicts, position_of};
use super::progress::Progress;
use crate::machine::{KvMachine, LEVEL_BULK};

#[derive(Clone)]
pub(super) struct Inspector {
    pub(super) runtime: Runtime,
    pub(super) node: Node<KvMachine>,
    pub(super) archive: Archive,
}

impl Inspector {
    /// Returns whether the listed pieces have changes that this cluster has not made. With `skips_unreadable`, an earlier
    /// segment may have to tell.
    pub(super) async fn is_foreign(
        &self,
        catalogue: &Catalogue,
        skips_unreadable: bool,
    ) -> Result<bool, Error> {
        // After this, the node has applied all that another one may have uploaded before the listing.
        self.catch_up().await?;
        let present = self.position().await;
        if catalogue.pieces().any(|it| it.end.index > present.index || it.end.revision > present.revision) {
            return Ok(true);
        }
        let newest_full = catalogue.fulls.last().map_or(0, |full| full.end.revision);
        if find_fork(&self.archive, catalogue, newest_full..=u64::MAX).await?.is_some() {
            return Ok(true);
        }

        let mut segments: Vec<&Piece> = catalogue.segments.iter().filter(|it| it.has_revisions()).collect();
        segments.sort_by_key(|segment| segment.end);
        for segment in segments.into_iter().rev().take(UNREADABLE_MAX) {
            match segment.last_revision(&self.archive).await {
                Ok(Some(uploaded)) => return Ok(contradicts(&self.node, &uploaded)?),
                Ok(None) => break,
                Err(Error::Unreadable { .. }) if skips_unreadable => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Completes when a copy of this cluster has uploaded to `series`.
    pub(super) async fn wait_until_foreign(&self, series: Series) {
        let mut pause = PAUSE_MIN;
        let mut revision = self.revision();
        let mut listed_at = self.runtime.now();
        loop {
            self.runtime.sleep(pause).await;
            if self.revision() == revision && self.runtime.now() - listed_at < QUIET_INTERVAL {
                continue;
            }
            revision = self.revision();
            listed_at = self.runtime.now();
            // The uploads report a target that fails.
            let Ok(catalogue) = Catalogue::load_newest(&self.archive, series).await else { continue };
            if matches!(self.is_foreign(&catalogue, true).await, Ok(true)) {
                return;
            }
            pause = pause_after(&catalogue);
        }
    }

    /// Reports for ever whether this follower sees what the leader uploads every `interval`. The leader cannot tell a
    /// shared folder from a local one.
    pub(super) async fn look_for_uploads(&self, interval: Duration, progress: &Progress) {
        let mut pause = PAUSE_MIN;
        // Revision 1 has no write.
        let mut seen = 1;
        loop {
            let expected = self.revision();
            self.runtime.sleep(pause + interval).await;
            let is_due = expected > seen && self.node.hears_leader() && self.node.level() >= LEVEL_BULK;
            let Some(cluster) = self.node.cluster().filter(|_| is_due) else { continue };
            let listed =
                async { Catalogue::load_newest(&self.archive, self.archive.series_of(cluster).await?).await };
            let catalogue = match listed.await {
                Ok(catalogue) => catalogue,
                Err(error) => {
                    progress.set_unseen(Some(format!("{} cannot be listed: {error}", self.archive)));
                    continue;
                }
            };
            pause = pause_after(&catalogue);
            seen = catalogue.pieces().map(|piece| piece.end.revision).max().unwrap_or(1);
            progress.set_unseen((seen < expected).then(|| {
                format!(
                    "{} lacks revision {expected}: it is not shared, or the leader's uploads are late",
                    self.archive
                )
            }));
        }
    }

    /// Waits until this node has applied all that is committed now.
    pub(super) async fn catch_up(&self) -> io::Result<()> {
        let deadline = self.runtime.now() + READ_TIMEOUT;
        let read = self.node.read_versions(Consistency::Linearizable, deadline, |_| Ok(())).await;
        read.map(drop).map_err(io::Error::other)
    }

    pub(super) async fn position(&self) -> Position {
        loop {
            if let Some(position) = position_of(&self.node) {
                return position;
            }
            self.runtime.sleep(SETTLE_PAUSE).await;
        }
    }

    fn revision(&self) -> u64 {
        self.node.look(|_, applied| applied.revision)
    }
}

/// Returns the pause that bounds the traffic of listings, however many pieces an hour has.
fn pause_after(catalogue: &Catalogue) -> Duration {
    PAUSE_MIN + Duration::from_millis(PAUSE_MS_PER_PIECE * catalogue.pieces().count() as u64)
}

const PAUSE_MIN: Duration = Duration::from_secs(4);
const PAUSE_MS_PER_PIECE: u64 = 50;
/// Time between two listings of a leader whose cluster takes no writes.
const QUIET_INTERVAL: Duration = Duration::from_secs(60);
/// Number of unreadable segments after which the comparison gives up.
const UNREADABLE_MAX: usize = 10;
/// Time limit for the confirmation that the node's state is current.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause while a large delete is being applied.
pub(super) const SETTLE_PAUSE: Duration = Duration::from_millis(20);
