//! Keys as they were at a time or revision: from the history, or else from the backups.

use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{
    KeyRange, KvError, PAGE_KEYS_MAX, PAGE_SIZE_FULL, PastKey, PastPage, PastReply, PastRequest, Point,
};
use kv_server_machine::keys::PLAIN_SIZE_FULL;
use kv_server_machine::{KvMachine, compaction, keys, standby};
use kv_server_node::service::Running;
use kv_server_node::service::hook::relations;
use raft_node::Node;
use raft_node::machine::VersionsRead;
use rpc_core::runtime::{Instant, Runtime};

use super::Backups;
use super::lookup::Question;

pub(crate) async fn read_past(
    runtime: &Runtime,
    backups: Option<&Backups>,
    running: &Running,
    request: PastRequest,
    keys: &KeyRange,
    deadline: Instant,
) -> Result<PastReply, KvError> {
    let node = &running.node;
    running.catch_up(deadline).await?;
    let disk = |error: io::Error| KvError::Disk { reason: error.to_string() };
    let span = node.look(|rows, _| rows.span());
    let revision = match request.point {
        Point::Revision(revision) if revision > span.newest => {
            return Ok(PastReply::Unreachable(format!("the cluster is only at revision {}", span.newest)));
        }
        Point::Revision(revision) => Some(revision),
        Point::TimeMs(time_ms) => revision_at(node, time_ms).await.map_err(disk)?,
    };
    if let Some(revision) = revision
        && let Some(page) = node.load(|rows| page(rows, keys, &request.from, revision)).await.map_err(disk)?
    {
        return Ok(PastReply::Page(page));
    }
    let oldest = node.look(|rows, _| compaction::oldest(rows)).map_err(disk)?;
    let history = format!("the history begins at revision {oldest}");
    let Some(backups) = backups else {
        return Ok(PastReply::Unreachable(format!("{history}, and this node has no backup_to")));
    };
    let compacted = running.compacted();
    let hidden = || {
        let advice = "restore the backups into another cluster to read it";
        PastReply::Unreachable(format!("the history before revision {compacted} is compacted: {advice}"))
    };
    if revision.is_some_and(|revision| revision < compacted) {
        return Ok(hidden());
    }
    let question = Question { request, oldest, replaced_at: relations(&running.node).replaced_at };
    Ok(match backups.lookups.page(&question, deadline.min(runtime.now() + WAIT_MAX)).await {
        PastReply::Unreachable(reason) => PastReply::Unreachable(format!("{history}, and {reason}")),
        // Only the backups knew the revision of this time.
        PastReply::Page(page) if page.revision < compacted => hidden(),
        reply => reply,
    })
}

/// Refuses the page for a time that lies among the revisions of a former source. They have the time of their arrival, which
/// can be hours after that of their write.
pub(crate) fn unless_copied(running: &Running, reply: PastReply) -> PastReply {
    let (PastReply::Page(page), Some(switched)) = (&reply, relations(&running.node).switched) else {
        return reply;
    };
    if page.revision >= switched.revision {
        return reply;
    }
    let mut reason = format!(
        "the revisions up to {} were copied from another cluster without their times, so pass a revision",
        switched.revision
    );
    // Before its first copy, this cluster was empty, which says nothing about the source.
    if page.revision > 1 {
        reason.push_str(&format!("; the last one that had arrived at that time is {}", page.revision));
    }
    PastReply::Unreachable(reason)
}

/// Returns a page of the keys at a revision, or `None` if it is not in the history.
fn page(
    rows: &dyn VersionsRead,
    keys: &KeyRange,
    from: &Bytes,
    revision: u64,
) -> io::Result<Option<PastPage>> {
    if compaction::next_readable(rows, revision)? != revision || !standby::is_whole(rows) {
        return Ok(None);
    }
    let (start, end) = (from.max(&keys.from), keys.to.as_deref());
    let (found, next) = keys::range(rows, start, end, revision, PAGE_KEYS_MAX as usize, PLAIN_SIZE_FULL)?;
    let mut page = PastPage { revision, is_from_backup: false, keys: Vec::new(), next };
    let mut size = 0;
    for found in found {
        if size >= PAGE_SIZE_FULL {
            page.next = Some(found.key);
            break;
        }
        let value = found.value(rows)?;
        size += found.key.len() + found.version.size as usize;
        page.keys.push(PastKey { key: found.key, value, lease: found.version.tag });
    }
    Ok(Some(page))
}

/// Returns the revision that the cluster had at a time, or `None` if the history does not show it.
async fn revision_at(node: &Node<KvMachine>, time_ms: u64) -> io::Result<Option<u64>> {
    let (span, revision, is_after_change) = node
        .load(|rows| {
            last_revision_until(rows, time_ms)
                .map(|(revision, is_after_change)| (rows.span(), revision, is_after_change))
        })
        .await?;
    // Before its first change, a cluster was empty.
    if is_after_change || span.oldest <= 1 {
        return Ok(Some(revision));
    }
    // All changes in the history are later. The state before them is the right one if it is old enough.
    let written_ms = time_of_state(node, span.oldest).await?;
    Ok(written_ms.filter(|written_ms| *written_ms <= time_ms).map(|_| revision))
}

/// Returns the last revision before the first change after `time_ms`, and whether the history has an earlier change.
fn last_revision_until(rows: &dyn VersionsRead, time_ms: u64) -> io::Result<(u64, bool)> {
    let span = rows.span();
    // The changes up to `low` are early enough, and those after `high` are too late.
    let (mut low, mut high) = (span.oldest, span.newest);
    while low < high {
        let middle = low.midpoint(high);
        let mut next = None;
        rows.each_change(middle, &mut |row, version| {
            next = Some((Bytes::copy_from_slice(row), *version));
            ControlFlow::Break(())
        });
        match next {
            Some((row, version)) if rows.version_time_ms(&row, &version)? <= time_ms => {
                low = version.revision
            }
            _ => high = middle,
        }
    }
    Ok((low, low > span.oldest))
}

/// Returns the time at which `revision` was written, if a key at that revision shows it.
async fn time_of_state(node: &Node<KvMachine>, revision: u64) -> io::Result<Option<u64>> {
    let mut from = Some(Bytes::new());
    while let Some(first) = from.take() {
        let found = node.load(|rows| {
            let mut count = 0;
            let mut found = None;
            rows.each_row(&first, None, revision, &mut |row, version| {
                count += 1;
                if version.revision == revision {
                    found = Some(rows.version_time_ms(row, version));
                } else if count == SCANNED_COUNT_MAX {
                    from = Some(Bytes::copy_from_slice(row));
                } else {
                    return ControlFlow::Continue(());
                }
                ControlFlow::Break(())
            });
            found.transpose()
        });
        if let Some(time_ms) = found.await? {
            // An imported key has no time.
            return Ok(Some(time_ms).filter(|time_ms| *time_ms > 0));
        }
        tokio::task::yield_now().await;
    }
    Ok(None)
}

/// Longest time for which a request waits until the backups are read. Its client then asks again.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// Number of keys that are scanned before entries may be applied again.
const SCANNED_COUNT_MAX: usize = 10_000;
