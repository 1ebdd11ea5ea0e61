//! State of the backups: the leader reports its uploads, and the other nodes what they have verified.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::{BackupStatus, KvBackupClient, Roster, Status};
use kv_client::terminal;
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::names;
use crate::cli::common::nodes::{self, NodeAnswer};

/// Age from which the backups count as behind. The alert `KvBackupStale` has the same limit.
const AGE_MS_MAX: u64 = 5 * 60 * 1_000;
/// Age from which a verification no longer counts. The alert `KvBackupUnverified` has the same limit.
const VERIFIED_AGE_MS_MAX: u64 = 30 * 60 * 1_000;

/// Answers of the nodes about their backups.
pub(super) struct Backups {
    leader: Option<u64>,
    /// Nodes that have answered, by their ids, each with `None` if it has no `backup_to`.
    nodes: Vec<(u64, Option<BackupStatus>)>,
}

/// Newest verification.
#[derive(Debug, Serialize)]
struct Verified {
    node: u64,
    rev: u64,
    age_ms: u64,
}

impl Backups {
    /// Asks the leader, and all nodes that are ready.
    pub(super) async fn ask(context: &Context, asked: &[NodeAnswer<Status>], timeout: Duration) -> Self {
        let leader = super::leader(asked).map(|leader| leader.id);
        let deadline = context.runtime.now() + timeout;
        let answers = asked.iter().map(async |node| {
            let id = node.answer.as_ref().ok().filter(|status| status.ready || Some(status.id) == leader)?.id;
            let address =
                nodes::address(&context.client, &context.runtime, &node.name, deadline).await.ok()?;
            let status =
                KvBackupClient::new(context.remote(address)).backup_status().deadline(deadline).once().await;
            Some((id, status.ok()?))
        });
        Self { leader, nodes: join_all(answers).await.into_iter().flatten().collect() }
    }

    /// Returns the notes below the table of nodes.
    pub(super) fn lines(&self, roster: &Roster) -> Vec<String> {
        let mut lines =
            self.uploads().map(|status| upload_lines(status, self.verified(), roster)).unwrap_or_default();
        for (id, status) in &self.nodes {
            match status.as_ref().map(|status| &status.error) {
                None if self.configured().next().is_some() => {
                    lines.push(format!("WARNING: {}", self.unset(*id, roster)))
                }
                Some(Some(reason)) if Some(*id) != self.leader => {
                    lines.push(format!(
                        "WARNING: {} cannot verify the newest backups",
                        names::node(roster, *id)
                    ));
                    lines.push(format!("  {}", terminal::field(reason.as_bytes())));
                }
                _ => {}
            }
        }
        lines
    }

    /// Returns the JSON, unless the leader makes no backups.
    pub(super) fn object(&self, roster: &Roster) -> Option<BackupObject<'_>> {
        let status = self.uploads()?;
        Some(BackupObject {
            target: &status.target,
            uploading: status.is_uploading,
            rev: status.revision,
            age_ms: status.age_ms,
            error: status.error.as_deref(),
            verified: self.verified(),
            problems: self.problems(status, roster),
        })
    }

    /// Returns a phrase about the backups, or all that is wrong with them. Returns `None` if no node makes any.
    pub(super) fn check(&self, roster: &Roster) -> Option<Result<String, String>> {
        let Some((leader, uploads)) = self.nodes.iter().find(|(id, _)| Some(*id) == self.leader) else {
            return Some(Err("the leader does not report its backups".to_owned()));
        };
        // The setting reaches the nodes one after another, so those without it are no failure.
        let Some(uploads) = uploads else {
            return self.configured().next().map(|_| Ok(self.unset(*leader, roster)));
        };

        let problems = self.problems(uploads, roster);
        if !problems.is_empty() {
            return Some(Err(problems.join("; ")));
        }
        Some(Ok(match (uploads.revision, self.verified()) {
            (None, _) => "the backups are starting".to_owned(),
            (Some(revision), None) => format!("the backups have revision {revision}"),
            (Some(_), Some(verified)) => format!("the backups are verified up to revision {}", verified.rev),
        }))
    }

    /// Returns all that is wrong with the backups of a leader that has reported `uploads`.
    fn problems(&self, uploads: &BackupStatus, roster: &Roster) -> Vec<String> {
        // Until the leader has a backup, the other nodes can only find that it is missing.
        let is_starting = uploads.revision.is_none();
        let mut problems = Vec::new();
        for (id, status) in self.configured().filter(|(id, _)| !is_starting || Some(*id) == self.leader) {
            if let Some(error) = &status.error {
                let name = names::node(roster, id);
                problems.push(format!("the backups fail at {name}: {}", terminal::field(error.as_bytes())));
            }
        }
        if is_behind(uploads) && !is_starting {
            problems.push(format!("the backups are {} old", age(uploads.age_ms)));
        }

        // A node that has verified nothing yet reports the time since it began to try.
        let unverified_ms = self.configured().filter_map(|(_, status)| status.verified_age_ms).min();
        if let Some(ms) = unverified_ms.filter(|ms| *ms >= VERIFIED_AGE_MS_MAX && problems.is_empty()) {
            problems.push(format!("no node has verified the backups for {}", age(ms)));
        }
        problems
    }

    fn configured(&self) -> impl Iterator<Item = (u64, &BackupStatus)> {
        self.nodes.iter().filter_map(|(id, status)| Some((*id, status.as_ref()?)))
    }

    fn uploads(&self) -> Option<&BackupStatus> {
        self.configured().find(|(id, _)| Some(*id) == self.leader).map(|(_, status)| status)
    }

    fn verified(&self) -> Option<Verified> {
        let all = self.configured().filter_map(|(node, status)| {
            Some(Verified { node, rev: status.verified_revision?, age_ms: status.verified_age_ms? })
        });
        all.max_by_key(|verified| (verified.rev, std::cmp::Reverse(verified.age_ms)))
    }

    /// Returns the sentence about a node without `backup_to`.
    fn unset(&self, id: u64, roster: &Roster) -> String {
        let name = names::node(roster, id);
        if Some(id) == self.leader {
            format!("the leader, {name}, has no backup_to, so nothing is backed up")
        } else {
            format!("{name} has no backup_to, and backs nothing up if it leads")
        }
    }
}

/// Returns whether the uploads are late. With a long `backup_every`, the age also reaches the usual limit if they are not.
fn is_behind(uploads: &BackupStatus) -> bool {
    uploads.age_ms >= AGE_MS_MAX.max(uploads.interval_ms.saturating_mul(2))
}

fn upload_lines(status: &BackupStatus, verified: Option<Verified>, roster: &Roster) -> Vec<String> {
    let verified = match verified {
        Some(Verified { node, rev, age_ms }) => {
            format!("{} has verified revision {rev}, {} ago", names::node(roster, node), age(age_ms))
        }
        None => "no node has verified them yet".to_owned(),
    };
    let age = age(status.age_ms);
    let state = match status.revision {
        Some(revision) => format!("revision {revision} can be restored, {age} old"),
        None if status.is_uploading => format!("none yet after {age}"),
        None => "the leader has not begun to upload".to_owned(),
    };
    let is_bad = status.error.is_some() || is_behind(status);
    let mut lines = vec![
        format!("{}backups: {state}", if is_bad { "WARNING: " } else { "" }),
        format!("  in {}", terminal::field(status.target.as_bytes())),
    ];
    if let Some(error) = &status.error {
        lines.push(format!("  the last attempt failed: {}", terminal::field(error.as_bytes())));
    }
    lines.push(format!("  {verified}"));
    if let Some(series) = &status.moved_to {
        lines.push(
            "  the target also has another history of this cluster. To restore this one, add".to_owned(),
        );
        lines.push(format!("    --cluster {}", terminal::field(series.as_bytes())));
    }
    lines
}

fn age(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// JSON of the backups in `status`.
#[derive(Debug, Serialize)]
pub(super) struct BackupObject<'a> {
    target: &'a str,
    uploading: bool,
    rev: Option<u64>,
    age_ms: u64,
    error: Option<&'a str>,
    verified: Option<Verified>,
    /// Reasons for which they fail `--check`.
    problems: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the answers of a leader and a follower whose backups work, after `change`.
    fn backups(change: fn(&mut Option<BackupStatus>, &mut Option<BackupStatus>)) -> Backups {
        let mut uploads = BackupStatus::default();
        uploads.revision = Some(9);
        let mut verifies = BackupStatus::default();
        verifies.verified_revision = Some(8);
        verifies.verified_age_ms = Some(3_000);
        let mut nodes = [Some(uploads), Some(verifies)];
        let [leader, follower] = &mut nodes;
        change(leader, follower);
        Backups { leader: Some(1), nodes: (1..).zip(nodes).collect() }
    }

    fn checked(change: fn(&mut Option<BackupStatus>, &mut Option<BackupStatus>)) -> Result<String, String> {
        backups(change).check(&Roster::default()).unwrap()
    }

    #[test]
    fn backups_fail_with_an_error_or_if_they_are_old_or_unverified() {
        let problem = |change| checked(change).unwrap_err();
        assert!(problem(|leader, _| leader.as_mut().unwrap().age_ms = AGE_MS_MAX).contains("5 min old"));
        assert!(
            problem(|_, it| it.as_mut().unwrap().error = Some("x is damaged".into()))
                .contains("x is damaged")
        );
        assert!(
            problem(|_, it| it.as_mut().unwrap().verified_age_ms = Some(u64::MAX)).contains("has verified")
        );
        let first_upload_fails = problem(|leader, follower| {
            leader.as_mut().unwrap().revision = None;
            leader.as_mut().unwrap().error = Some("no space".into());
            *follower = None;
        });
        assert!(first_upload_fails.contains("no space"));

        let silent = Backups { leader: Some(1), nodes: vec![(2, None)] };
        assert!(silent.check(&Roster::default()).unwrap().is_err());
    }

    #[test]
    fn backups_that_start_or_are_set_on_some_nodes_are_no_failure() {
        assert_eq!(checked(|_, _| {}).unwrap(), "the backups are verified up to revision 8");
        assert_eq!(checked(|_, follower| *follower = None).unwrap(), "the backups have revision 9");
        let without_leader = checked(|leader, follower| {
            *leader = None;
            follower.as_mut().unwrap().error = Some("the leader reports no uploads".into());
        });
        assert!(without_leader.unwrap().contains("the leader, node 1, has no backup_to"));
        let starting = checked(|leader, follower| {
            leader.as_mut().unwrap().revision = None;
            leader.as_mut().unwrap().age_ms = AGE_MS_MAX;
            follower.as_mut().unwrap().error = Some("the leader's uploads are late".into());
        });
        assert_eq!(starting.unwrap(), "the backups are starting");

        let none = Backups { leader: Some(1), nodes: vec![(1, None), (2, None)] };
        assert_eq!(none.check(&Roster::default()), None);
    }

    #[test]
    fn backups_with_a_long_interval_are_not_old_just_before_their_next_upload() {
        let due = checked(|leader, _| {
            leader.as_mut().unwrap().interval_ms = AGE_MS_MAX;
            leader.as_mut().unwrap().age_ms = AGE_MS_MAX + 1_000;
        });
        assert!(due.is_ok(), "{due:?}");
    }
}
