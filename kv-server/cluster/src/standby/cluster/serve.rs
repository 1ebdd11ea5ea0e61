//! Answers of a node whose cluster is followed. It keeps nothing for the standby: its history is the only queue.

use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::Standby;
use kv_server_machine::auth::AccessRows;
use kv_server_machine::record::Record;
use kv_server_machine::record::export::key_record;
use kv_server_machine::standby::{Command, Objection, Outcome, Relations, Step};
use kv_server_machine::{KvMachine, auth, keys, lease, rows_of, standby};
use kv_server_node::replica::{readiness, refusal};
use raft_node::Node;
use raft_node::machine::VersionsRead;
use raft_node::outcome::Consistency;
use rpc_core::runtime::{Instant, Runtime};

use super::wire::{Answer, Question};
use crate::backup::changes::{ChangeCursor, read_keys};
use crate::standby::propose::propose;
use crate::standby::source::{Head, LEASES_MAX, PAGE_KEYS_MAX, Pair, SourceError};

/// Answers a standby.
pub(crate) async fn serve(
    runtime: &Runtime,
    node: &Node<KvMachine>,
    pair: Pair,
    question: Question,
    deadline: Instant,
) -> Result<Answer, SourceError> {
    let no_member = || SourceError::Unavailable("the node is not part of a cluster yet".to_owned());
    let cluster = node.cluster().ok_or_else(no_member)?;
    pair.check(cluster)?;
    // A standby with the cluster's key has not passed the admission.
    if !matches!(question, Question::Alive) && !readiness::has_serving_level(node) {
        return Err(unavailable("the node has not reached the format level from which it serves"));
    }

    let serving = Serving { runtime, node, standby: pair.standby, deadline };
    match question {
        Question::Alive => Ok(Answer::Done),
        Question::Head => serving.head(cluster, pair.source.is_some()).await,
        Question::FirstKept(revision) => {
            serving.read(|rows| Ok(Answer::Number(rows.next_kept(revision)))).await
        }
        Question::Keys { revision, from } => {
            serving.read(|rows| key_page(rows, revision, &from)).await?.ok_or(SourceError::Compacted)
        }
        Question::Changes(cursor) => serving.changes(cursor).await,
        Question::LeasesFrom(first) => serving.read(|rows| lease_page(rows, first)).await,
        Question::Leases(ids) => serving.read(|rows| leases(rows, &ids)).await,
        Question::AccessVersion => {
            serving.read(|rows| Ok(Answer::Number(auth::settings(rows)?.revision))).await
        }
        Question::Access => {
            serving.read(|rows| Ok(Answer::Access(AccessRows::read(rows)?.into_list()))).await
        }
        Question::Members => {
            Ok(Answer::Members(node.status().members.into_iter().map(|member| member.address).collect()))
        }
        Question::SetFence { is_raised, epoch } => serving.set_fence(is_raised, epoch).await,
        Question::IsFenced => {
            let fenced_for = serving.read(|rows| Ok(Relations::read(rows)?.fenced_for)).await?;
            Ok(Answer::Fenced(fenced_for == Some(pair.standby)))
        }
    }
}

struct Serving<'a> {
    runtime: &'a Runtime,
    node: &'a Node<KvMachine>,
    standby: u128,
    deadline: Instant,
}

impl Serving<'_> {
    /// Reads linearizably, unless this cluster is a standby itself.
    async fn read<T: Send>(
        &self,
        mut read: impl FnMut(&dyn VersionsRead) -> io::Result<T> + Send,
    ) -> Result<T, SourceError> {
        let deadline = self.deadline.min(self.runtime.now() + QUORUM_TIME_MAX);
        let unless_standby = |rows: &dyn VersionsRead| match standby::role(rows) {
            Some(Standby::Follows) => Ok(None),
            Some(Standby::Fenced) | None => read(rows).map(Some),
        };
        let read = self.node.load_versions(Consistency::Linearizable, deadline, unless_standby).await;
        let read = read.map_err(|error| unavailable(refusal::of_read(error, self.node)))?;
        read.value.ok_or_else(|| SourceError::Refused("it follows another cluster itself".to_owned()))
    }

    /// Returns the present state. `follows` says that the caller is a standby already, and not only checks this cluster.
    async fn head(&self, cluster: u128, follows: bool) -> Result<Answer, SourceError> {
        let (revision, relations) =
            self.read(|rows| Ok((rows.span().newest, Relations::read(rows)?))).await?;
        // That one may have taken over, so this revision says nothing about the present.
        if relations.fenced_for.is_some_and(|other| other != self.standby) {
            return Err(SourceError::Refused("it is fenced for another follower".to_owned()));
        }
        if follows && relations.old_site.is_some_and(|site| site.cluster == self.standby) {
            let command = Command::Step { epoch: relations.epoch, step: Step::OldSiteSettled };
            // The next question tries again.
            let _ = propose(self.node, &command, self.deadline).await;
        }
        Ok(Answer::Head(Head {
            cluster,
            revision,
            entry: self.node.entry_number(),
            lineage: self.node.lineage(),
        }))
    }

    async fn set_fence(&self, is_raised: bool, epoch: u64) -> Result<Answer, SourceError> {
        let command = Command::Fence { standby: self.standby, epoch, is_raised };
        match propose(self.node, &command, self.deadline).await.map_err(unavailable)? {
            Outcome::Done => Ok(Answer::Done),
            Outcome::Refused(Objection::WasLifted) => {
                Err(SourceError::Refused("an operator has lifted the fence".to_owned()))
            }
            Outcome::Refused(_) => {
                Err(SourceError::Refused("it is a follower itself, or is fenced for another one".to_owned()))
            }
            Outcome::Outdated | Outcome::Diverged(_) => {
                Err(unavailable("a later request has overtaken this one"))
            }
        }
    }

    /// Returns the changes from `next` on, and waits a moment if there are none.
    async fn changes(&self, mut next: ChangeCursor) -> Result<Answer, SourceError> {
        let before = next.revision.saturating_sub(1);
        if let Some(watch) = self.node.watch(rows_of(b"", None), before)
            && self.node.look(|rows, _| rows.span().newest) <= before
        {
            watch.wait(self.runtime.sleep(CHANGES_WAIT)).await;
        }
        let mut records = Vec::new();
        while records.len() < PAGE_SIZE_FULL {
            let step = self.node.load(|rows| next_changes(rows, next)).await.map_err(unavailable)??;
            records.extend(step.records);
            next = step.next;
            if step.is_last {
                break;
            }
            // The same thread answers heartbeats.
            tokio::task::yield_now().await;
        }
        if records.is_empty() && !self.node.hears_leader() {
            return Err(unavailable("the node hears from no leader"));
        }
        Ok(Answer::Changes { records: records.into(), next, lineage: self.node.lineage() })
    }
}

/// A few encoded changes.
struct Changes {
    records: Vec<u8>,
    /// Place behind them.
    next: ChangeCursor,
    /// There were no changes of keys left.
    is_last: bool,
}

/// Returns a few changes from `next` on.
fn next_changes(rows: &dyn VersionsRead, mut next: ChangeCursor) -> io::Result<Result<Changes, SourceError>> {
    let newest = rows.span().newest;
    let before = next.revision.saturating_sub(1);
    let mut records = Vec::new();
    if standby::role(rows) == Some(Standby::Follows) {
        return Ok(Err(SourceError::Refused("it follows another cluster itself".to_owned())));
    }
    if newest <= before {
        return Ok(Ok(Changes { records, next, is_last: true }));
    }
    if rows.next_kept(before) != before {
        return Ok(Err(SourceError::Compacted));
    }
    let changes = read_keys(rows, &mut next, newest)?;
    if changes.is_empty() {
        // Revisions without changes were skipped.
        if next.revision < newest {
            Record::Revision { revision: newest, time_ms: 0 }.encode(&mut records);
        }
        return Ok(Ok(Changes {
            records,
            next: ChangeCursor { revision: newest + 1, skipped: 0 },
            is_last: true,
        }));
    }
    for record in changes {
        record.encode(&mut records);
    }
    let mut is_whole = true;
    rows.each_changed_key_from(next.revision, next.skipped, &mut |_, revision| {
        is_whole = revision > next.revision;
        ControlFlow::Break(())
    });
    if is_whole {
        next = ChangeCursor { revision: next.revision + 1, skipped: 0 };
    }
    Ok(Ok(Changes { records, next, is_last: false }))
}

/// Returns a page of the keys at a revision, or `None` if the history does not have it.
fn key_page(rows: &dyn VersionsRead, revision: u64, from: &[u8]) -> io::Result<Option<Answer>> {
    if rows.next_kept(revision) != revision || revision > rows.span().newest {
        return Ok(None);
    }
    let (found, mut next) = keys::range(rows, from, None, revision, PAGE_KEYS_MAX, PAGE_SIZE_FULL)?;
    let mut records = Vec::new();
    let mut size = 0;
    for found in found {
        if size >= PAGE_SIZE_FULL {
            next = Some(found.key);
            break;
        }
        size += found.key.len() + found.version.size as usize;
        key_record(found.key.clone(), &found.version, found.value(rows)?).encode(&mut records);
    }
    Ok(Some(Answer::Keys { records: Bytes::from(records), next }))
}

fn lease_page(rows: &dyn VersionsRead, first: u64) -> io::Result<Answer> {
    let page = lease::list(rows, first, LEASES_MAX)?;
    Ok(Answer::Leases(page.iter().map(|(id, found)| found.for_standby(*id)).collect()))
}

fn leases(rows: &dyn VersionsRead, ids: &[u64]) -> io::Result<Answer> {
    let mut present = Vec::new();
    for id in ids.iter().take(LEASES_MAX) {
        present.extend(lease::find(rows, *id)?.map(|found| found.for_standby(*id)));
    }
    Ok(Answer::Leases(present))
}

fn unavailable(error: impl std::fmt::Display) -> SourceError {
    SourceError::Unavailable(error.to_string())
}

/// Size in bytes at which an answer ends.
const PAGE_SIZE_FULL: usize = 1 << 20;
/// Time for which a request waits for changes.
const CHANGES_WAIT: Duration = Duration::from_secs(1);
/// Time for which a request waits for a quorum. The standby then asks another node.
const QUORUM_TIME_MAX: Duration = Duration::from_secs(2);
