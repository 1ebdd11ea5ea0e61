//! State of the backups: the leader reports its uploads, and the other nodes what they have verified.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::{BackupStatus, KvPastClient, Roster, Status};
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
                KvPastClient::new(context.remote(address)).backup_status().deadline(deadline).once().await;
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
            problems: self.check(roster).err().unwrap_or_default(),
        })
    }

    /// Returns a phrase if the backups are current and verified, and otherwise all that is wrong with them.
    pub(super) fn check(&self, roster: &Roster) -> Result<String, Vec<String>> {
        if self.configured().next().is_none() {
            return Err(vec!["no node makes backups: set backup_to".to_owned()]);
        }
        let mut problems = Vec::new();
        for (id, status) in &self.nodes {
            let Some(status) = status else {
                problems.push(self.unset(*id, roster));
                continue;
            };
            if let Some(error) = &status.error {
                let name = names::node(roster, *id);
                problems.push(format!("the backups fail at {name}: {}", terminal::field(error.as_bytes())));
            }
        }
        match self.uploads() {
            Some(BackupStatus { revision: None, .. }) => {
                problems.push("no backup can be restored yet".to_owned())
            }
            Some(status) if status.age_ms >= AGE_MS_MAX => {
                problems.push(format!("the backups are {} old", age(status.age_ms)));
            }
            None if self.nodes.iter().all(|(id, _)| Some(*id) != self.leader) => {
                problems.push("the leader does not report its backups".to_owned());
            }
            _ => {}
        }

        match self.verified().filter(|verified| verified.age_ms < VERIFIED_AGE_MS_MAX) {
            Some(verified) if problems.is_empty() => {
                Ok(format!("the backups are verified up to revision {}", verified.rev))
            }
            None if problems.is_empty() => Err(vec!["no node has verified the newest backups".to_owned()]),
            _ => Err(problems),
        }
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
    let is_behind = status.error.is_some() || status.age_ms >= AGE_MS_MAX;
    let mut lines = vec![
        format!("{}backups: {state}", if is_behind { "WARNING: " } else { "" }),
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
    /// Reasons for which `--check --include backups` fails.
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

    #[test]
    fn backups_pass_only_if_all_nodes_have_them_and_one_has_verified_them() {
        assert_eq!(
            backups(|_, _| {}).check(&Roster::default()).unwrap(),
            "the backups are verified up to revision 8"
        );
        let problem = |change| backups(change).check(&Roster::default()).unwrap_err().concat();
        assert!(problem(|leader, _| *leader = None).contains("the leader, node 1, has no backup_to"));
        assert!(problem(|_, follower| *follower = None).contains("node 2 has no backup_to"));
        assert!(problem(|leader, _| leader.as_mut().unwrap().age_ms = AGE_MS_MAX).contains("5 min old"));
        assert!(
            problem(|_, it| it.as_mut().unwrap().error = Some("x is damaged".into()))
                .contains("x is damaged")
        );
        assert!(
            problem(|_, it| it.as_mut().unwrap().verified_age_ms = Some(u64::MAX)).contains("has verified")
        );
    }
}
