//! Verification of the newest chain by the nodes that do not upload it. The leader cannot tell a shared folder from a local
//! one, and reads back its own cache.
//!
//! Findings go to the node's status, and as notices to the target: a restore reads those about missing revisions, and the
//! leader those about damage.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_backup::{Catalogue, Error, Notice, Piece, Scrubbed, Scrubber};
use raft_node::status::Role;
use rpc_core::runtime::Instant;

use super::changes::EMPTY_REVISION;
use super::inspector::{Inspector, LIST_PAUSE_MIN, OwnSeries, QUIET_INTERVAL, Scrutiny, pause_after};
use super::progress::Progress;
use crate::machine::LEVEL_BULK;

pub(super) struct Verifier<'a> {
    inspector: &'a Inspector,
    progress: &'a Progress,
    /// Time in which a committed revision should arrive.
    upload_time: Duration,
    scrubber: Scrubber,
    /// Revision that the node had at a time. It becomes `expected` once its upload is due.
    sample: (Instant, u64),
    /// Revision that the target must have; `None` until the first upload is due.
    expected: Option<u64>,
    /// Damaged pieces that were reported. The leader withdraws a notice if it can read the piece.
    reported: BTreeSet<String>,
    pause: Duration,
}

impl<'a> Verifier<'a> {
    /// Verifies for ever, whenever that is this node's task. The leader uploads every `interval`.
    pub(super) async fn run(inspector: &'a Inspector, progress: &'a Progress, interval: Duration) {
        loop {
            if is_verifier(inspector) {
                progress.set_verifying(true);
                Self::new(inspector, progress, interval).verify_while_due().await;
                progress.set_verifying(false);
            }
            inspector.runtime.sleep(ROLE_CHECK).await;
        }
    }

    fn new(inspector: &'a Inspector, progress: &'a Progress, interval: Duration) -> Self {
        let now = inspector.runtime.now();
        Self {
            inspector,
            progress,
            upload_time: interval + UPLOAD_DELAY_MAX,
            scrubber: Scrubber::new(now),
            sample: (now, inspector.revision()),
            expected: None,
            reported: BTreeSet::new(),
            pause: FIRST_PAUSE,
        }
    }

    async fn verify_while_due(&mut self) {
        let Inspector { runtime, node, archive } = self.inspector;
        let mut verified = None;
        let mut listed_at = runtime.now();
        while is_verifier(self.inspector) {
            runtime.sleep(ROLE_CHECK).await;
            let is_quiet = verified == Some(self.inspector.revision());
            let pause = if is_quiet { self.pause.max(QUIET_INTERVAL) } else { self.pause };
            if runtime.now() - listed_at < pause || !node.hears_leader() {
                continue;
            }

            if runtime.now() - self.sample.0 >= self.upload_time {
                self.expected = Some(self.sample.1);
                self.sample = (runtime.now(), self.inspector.revision());
            }
            let found =
                self.round().await.unwrap_or_else(|error| Err(format!("{archive} cannot be read: {error}")));
            listed_at = runtime.now();
            verified = found.as_ref().ok().copied();
            match found {
                Ok(revision) => self.progress.set_verified(revision),
                // The first upload may be on its way, and an election is no fault of the backups.
                Err(_) if self.expected.is_none() || !node.hears_leader() => {}
                Err(reason) => self.progress.set_unverified(reason),
            }
        }
    }

    /// Returns the revision that can be restored, or a sentence if the backups are not as they should be.
    async fn round(&mut self) -> Result<Result<u64, String>, Error> {
        let archive = &self.inspector.archive;
        let OwnSeries { catalogue, is_after_fork } = self.inspector.own_series(Scrutiny::Names).await?;
        if is_after_fork {
            return Ok(Err(format!("{archive} has changes that this cluster has not made")));
        }
        self.pause = pause_after(&catalogue);

        let listed = catalogue.pieces().map(|piece| piece.end.revision).max().unwrap_or(EMPTY_REVISION);
        let lacking = self.expected.filter(|expected| *expected > listed);
        self.report_lack(&catalogue, listed, lacking).await;
        if let Some(revision) = lacking {
            return Ok(Err(format!(
                "{archive} lacks revision {revision}: it is not shared, or the leader's uploads are late"
            )));
        }

        let Scrubbed { revision, damaged } = self.scrubber.round(archive, catalogue.clone()).await?;
        self.report_damage(&catalogue, &damaged).await;
        Ok(revision)
    }

    /// Leaves a notice about a revision that is missing, and withdraws those that no longer hold.
    async fn report_lack(&self, catalogue: &Catalogue, listed: u64, lacking: Option<u64>) {
        let Inspector { node, archive, .. } = self.inspector;
        let own_id = node.status().id;
        let wanted = lacking.map(|revision| Notice::Lacks { node: own_id, revision });
        if let Some(notice) = wanted.as_ref().filter(|notice| !catalogue.notices.contains(notice))
            && notice.post(archive, catalogue.series).await.is_err()
        {
            // The status has the finding all the same, and the earlier notice stays.
            return;
        }

        let present = self.inspector.revision();
        for notice in &catalogue.notices {
            let &Notice::Lacks { node, revision } = notice else { continue };
            let is_replaced = node == own_id && wanted.as_ref().is_some_and(|wanted| wanted != notice);
            // A revision above the present one was lost when all disks were rolled back.
            if is_replaced || revision <= listed || revision > present {
                // The next round tries again.
                let _ = notice.withdraw(archive, catalogue.series).await;
            }
        }
    }

    async fn report_damage(&mut self, catalogue: &Catalogue, damaged: &[Piece]) {
        self.reported.retain(|path| damaged.iter().any(|piece| piece.path == *path));
        for piece in damaged {
            let notice = Notice::Damaged(piece.name().to_owned());
            if !self.reported.contains(&piece.path)
                && notice.post(&self.inspector.archive, catalogue.series).await.is_ok()
            {
                self.reported.insert(piece.path.clone());
            }
        }
    }
}

/// Returns whether the node should verify: it follows, or it is the only member.
fn is_verifier(inspector: &Inspector) -> bool {
    let status = inspector.node.status();
    let is_alone = status.members.len() == 1;
    inspector.node.level() >= LEVEL_BULK
        && inspector.node.has_data()
        && (status.role != Role::Leader || is_alone)
}

/// Time by which an upload may be late, as after an election.
const UPLOAD_DELAY_MAX: Duration = LIST_PAUSE_MIN;
/// Time before the first round.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// Time between two looks at the node's role.
const ROLE_CHECK: Duration = Duration::from_millis(500);
