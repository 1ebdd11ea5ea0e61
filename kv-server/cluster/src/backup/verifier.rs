//! Verification of the newest chain by the nodes that do not upload it. The leader cannot tell a shared directory from a local
//! one, and reads back its own cache.
//!
//! Findings go to the node's status, and as notices to the target: a restore reads those about missing revisions, and the
//! leader those about damage.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_backup::{Artifact, Catalogue, Error, Notice, Scrubbed, Scrubber, Series};
use kv_client_protocol::api::{BackupStatus, KvBackupClient};
use raft_node::status::Role;
use rpc_core::peer::Peer;
use rpc_core::runtime::Instant;

use super::changes::EMPTY_REVISION;
use super::inspector::{Inspector, LIST_PAUSE_MIN, OwnSeries, QUIET_INTERVAL, Scrutiny, pause_after};
use super::progress::Progress;

pub(super) struct Verifier<'a> {
    inspector: &'a Inspector,
    progress: &'a Progress,
    peer: &'a Peer,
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

/// Result of one round.
enum Finding {
    /// This revision can be restored.
    Restorable(u64),
    /// The leader is still uploading the first full snapshot, so there is nothing to verify. Its own status shows that.
    FirstUpload,
    /// The backups are not as they should be.
    Problem(String),
}

impl<'a> Verifier<'a> {
    /// Verifies for ever, whenever that is this node's task. The leader uploads every `interval`.
    pub(super) async fn run(
        inspector: &'a Inspector,
        progress: &'a Progress,
        peer: &'a Peer,
        interval: Duration,
    ) {
        loop {
            if is_verifier(inspector) {
                progress.set_verifying(true);
                Self::new(inspector, progress, peer, interval).verify_while_due().await;
                progress.set_verifying(false);
            }
            inspector.runtime.sleep(ROLE_CHECK).await;
        }
    }

    fn new(inspector: &'a Inspector, progress: &'a Progress, peer: &'a Peer, interval: Duration) -> Self {
        let now = inspector.runtime.now();
        Self {
            inspector,
            progress,
            peer,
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
        let mut lacks_target = false;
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
            let found = self
                .round()
                .await
                .unwrap_or_else(|error| Finding::Problem(format!("{archive} cannot be read: {error}")));
            listed_at = runtime.now();
            verified = None;
            let lacked_target = lacks_target;
            lacks_target = matches!(found, Finding::Problem(_)) && self.leader_lacks_target().await;
            match found {
                Finding::Restorable(revision) => {
                    verified = Some(revision);
                    self.progress.set_verified(revision);
                }
                Finding::FirstUpload => self.progress.set_nothing_to_verify(),
                // No upload may be due yet, and an election is no fault of the backups.
                Finding::Problem(_) if self.expected.is_none() || !node.hears_leader() => {}
                // The setting reaches the nodes one after another, and this finding would count against the next leader,
                // which may have been elected only a moment ago.
                Finding::Problem(_) if lacks_target || lacked_target => self.progress.set_verifying(true),
                Finding::Problem(reason) => self.progress.set_unverified(reason),
            }
        }
    }

    async fn round(&mut self) -> Result<Finding, Error> {
        // The leader is asked before the listing, so a shared target has all that it reports.
        let uploads = self.leaders_uploads().await;
        let archive = &self.inspector.archive;
        let OwnSeries { catalogue, is_after_fork } = self.inspector.own_series(Scrutiny::Names).await?;
        if is_after_fork {
            return Ok(Finding::Problem(format!("{archive} has changes that this cluster has not made")));
        }
        let newest = catalogue.series;
        let finding = self.verify(catalogue, uploads.as_ref()).await?;

        // An old copy of a member may have begun a newer series before it had changes of its own. That one looks like this
        // cluster's, but the leader goes on in the earlier one. The notice that it lacks revisions stays, for a restore.
        if matches!(finding, Finding::Problem(_))
            && let Some(series) = uploads.as_ref().and_then(|uploads| earlier_series(uploads, newest))
        {
            let catalogue = Catalogue::load_newest(archive, series).await?;
            if !self.inspector.is_foreign(&catalogue, Scrutiny::Names).await? {
                return self.verify(catalogue, uploads.as_ref()).await;
            }
        }
        Ok(finding)
    }

    /// Verifies one series. `uploads` is the leader's status from before the listing.
    async fn verify(
        &mut self,
        catalogue: Catalogue,
        uploads: Option<&BackupStatus>,
    ) -> Result<Finding, Error> {
        let archive = &self.inspector.archive;
        self.pause = pause_after(&catalogue);

        let listed =
            catalogue.artifacts().map(|artifact| artifact.end.revision).max().unwrap_or(EMPTY_REVISION);
        let lacking = self.expected.filter(|expected| *expected > listed);
        // Whatever the cause is, a restore from here would lack that revision.
        self.report_lack(&catalogue, listed, lacking).await;
        let is_beginning = uploads.is_some_and(|it| it.revision.is_none() && it.error.is_none());
        if is_beginning && catalogue.fulls.is_empty() {
            return Ok(Finding::FirstUpload);
        }
        if let Some(revision) = lacking {
            let cause = match uploads {
                Some(uploads) if uploads.revision.is_some_and(|uploaded| uploaded > listed) => {
                    "it is not shared with the leader, or has lost some of its uploads"
                }
                Some(_) => "the leader's uploads are late",
                None => "the leader reports no uploads",
            };
            return Ok(Finding::Problem(format!("{archive} lacks revision {revision}: {cause}")));
        }

        let Scrubbed { revision, damaged } = self.scrubber.round(archive, catalogue.clone()).await?;
        self.report_damage(&catalogue, &damaged).await;
        Ok(revision.map_or_else(Finding::Problem, Finding::Restorable))
    }

    /// Returns the status of the leader's backups, or `None` if it does not answer or does not upload.
    async fn leaders_uploads(&self) -> Option<BackupStatus> {
        let node = &self.inspector.node;
        let status = if node.status().role == Role::Leader {
            self.progress.status()
        } else {
            let leader = KvBackupClient::new(self.peer.remote(node.leader_address()?));
            leader.backup_status().timeout(ANSWER_TIME_MAX).await.ok()??
        };
        status.is_uploading.then_some(status)
    }

    /// Returns whether another node leads, and says that it has no `backup_to`.
    async fn leader_lacks_target(&self) -> bool {
        let node = &self.inspector.node;
        let Some(address) = node.leader_address().filter(|_| node.status().role != Role::Leader) else {
            return false;
        };
        let leader = KvBackupClient::new(self.peer.remote(address));
        matches!(leader.backup_status().timeout(ANSWER_TIME_MAX).await, Ok(None))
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

    async fn report_damage(&mut self, catalogue: &Catalogue, damaged: &[Artifact]) {
        self.reported.retain(|path| damaged.iter().any(|artifact| artifact.path == *path));
        for artifact in damaged {
            let notice = Notice::Damaged(artifact.name().to_owned());
            if !self.reported.contains(&artifact.path)
                && notice.post(&self.inspector.archive, catalogue.series).await.is_ok()
            {
                self.reported.insert(artifact.path.clone());
            }
        }
    }
}

/// Returns the series in which the leader has restorable backups, if that is an earlier one than `newest`.
fn earlier_series(uploads: &BackupStatus, newest: Series) -> Option<Series> {
    uploads.revision?;
    let series = match &uploads.moved_to {
        Some(name) => Series::parse(name)?,
        None => Series { rollbacks: 0, ..newest },
    };
    (series.rollbacks < newest.rollbacks).then_some(series)
}

/// Returns whether the node should verify: it follows, or it is the only member.
fn is_verifier(inspector: &Inspector) -> bool {
    let status = inspector.node.status();
    let is_alone = status.members.len() == 1;
    inspector.node.has_data() && (status.role != Role::Leader || is_alone)
}

/// Time by which an upload may be late, as after an election.
const UPLOAD_DELAY_MAX: Duration = LIST_PAUSE_MIN;
/// Time limit for the status of the leader.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
/// Time before the first round.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// Time between two looks at the node's role.
const ROLE_CHECK: Duration = Duration::from_millis(500);
