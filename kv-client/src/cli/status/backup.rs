//! State of the backups, as the leader reports it.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::{BackupStatus, KvPastClient, Role, Status};
use kv_client::terminal;
use serde::Serialize;

use crate::cli::context::Context;
use crate::cli::nodes::{self, NodeAnswer};

/// Age from which the backups count as behind. The alert `KvBackupStale` has the same limit.
const AGE_MS_MAX: u64 = 5 * 60 * 1_000;

/// Returns the state of the backups, or `None` if the leader makes none, runs an earlier version, or does not answer.
pub(super) async fn ask(context: &Context, leader: Option<&str>, timeout: Duration) -> Option<BackupStatus> {
    let deadline = context.runtime.now() + timeout;
    let address = nodes::address(&context.client, &context.runtime, leader?, deadline).await.ok()?;
    KvPastClient::new(context.remote(address)).backup_status().deadline(deadline).once().await.ok()?
}

/// Returns a warning for each follower that does not see the leader's backups.
pub(super) async fn unseen(
    context: &Context,
    asked: &[NodeAnswer<Status>],
    timeout: Duration,
) -> Vec<String> {
    let warnings = asked.iter().map(async |node| {
        let id = node.answer.as_ref().ok().filter(|status| status.ready && status.role != Role::Leader)?.id;
        let reason = ask(context, Some(&node.name), timeout).await?.error?;
        Some([
            format!("WARNING: node {id} does not see the newest backups"),
            format!("  {}", terminal::field(reason.as_bytes())),
        ])
    });
    join_all(warnings).await.into_iter().flatten().flatten().collect()
}

/// Returns the notes below the table of nodes.
pub(super) fn lines(status: &BackupStatus) -> Vec<String> {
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

    let earlier: Vec<_> = status.earlier_clusters.iter().map(|id| terminal::field(id.as_bytes())).collect();
    if let Some(first) = earlier.first() {
        lines.push("WARNING: this cluster began empty, but there are backups of an earlier one:".to_owned());
        lines.extend(earlier.iter().map(|id| format!("  {id}")));
        lines.extend([
            "If its data was lost, stop all nodes, move their data away, and type on each:".to_owned(),
            format!("  kv-server restore --config FILE --until latest --cluster {first}"),
            "Otherwise move those backups away, or set another backup_to".to_owned(),
        ]);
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
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    earlier_clusters: &'a [String],
}

impl<'a> BackupObject<'a> {
    pub(super) fn new(status: &'a BackupStatus) -> Self {
        Self {
            target: &status.target,
            uploading: status.is_uploading,
            rev: status.revision,
            age_ms: status.age_ms,
            error: status.error.as_deref(),
            earlier_clusters: &status.earlier_clusters,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_cluster_is_shown_with_the_command_that_restores_it() {
        let mut status = BackupStatus::default();
        assert!(!lines(&status).concat().contains("WARNING"));

        status.earlier_clusters = vec!["ab".to_owned(), "cd".to_owned()];
        assert!(lines(&status).iter().any(|line| line.ends_with("--until latest --cluster ab")));
        let json = serde_json::to_value(BackupObject::new(&status)).unwrap();
        assert_eq!(json["earlier_clusters"], serde_json::json!(["ab", "cd"]));
    }
}
