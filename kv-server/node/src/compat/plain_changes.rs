//! Changes from before format level 1, which are in no history. Only the memory of the node has the last of them.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv_client_protocol::api::{Change, KvError, PAGE_SIZE_FULL};
use kv_port::watch::Position;
use raft_node::host::{Compacted, RowRange};

use crate::machine::{self, rows_of};
use crate::service::Running;
use crate::service::keys::read::item_of;
use crate::service::watches::Watches;
use crate::service::watches::watch::PlainChanges;
use crate::service::watches::watch::poll::{FULL, Found, LongPoll};

impl PlainChanges for LongPoll<'_> {
    fn is_plain_after(&self, revision: u64) -> bool {
        is_next(self.watches.running, revision)
    }

    fn plain_changes(&self) -> impl Future<Output = Result<Found<Change>, KvError>> + Send {
        changes(self)
    }
}

fn is_next(running: &Running, after: u64) -> bool {
    // The level is read first. It may be raised in between, but not lowered.
    let is_plain = running.node.level() == 0;
    let span = running.node.look(|state, _| state.span());
    is_plain || after < span.oldest && span.oldest == span.first && after >= running.compacted()
}

async fn changes(poll: &LongPoll<'_>) -> Result<Found<Change>, KvError> {
    let Watches { running, runtime, draining, .. } = poll.watches;
    let node = &running.node;
    let rows = rows_of(&poll.keys.from, poll.keys.to.as_deref());
    let mut after = poll.from.revision_before();
    let mut has_waited = false;
    loop {
        // The watch starts first, so that it misses no change, also if the level is raised in between.
        let watch = node.watch(rows.clone(), after).ok_or(FULL)?;
        if !is_next(running, after) {
            return Ok(Found { changes: Vec::new(), next: Position::after(after) });
        }
        let is_plain = node.level() == 0;
        let end = node.look(|state, _| state.span().oldest);
        let found = next_in_memory(running, &rows, after, end, is_plain)?
            .filter(|found| !poll.previous || found.changes.iter().all(is_creation))
            .ok_or_else(|| KvError::Compacted { after: node.look(|state, _| state.next_kept(after)) })?;
        if !found.changes.is_empty() || !is_plain {
            return Ok(found);
        }
        if draining.initialized() {
            return Err(KvError::Draining);
        }
        let is_over = runtime.now() >= poll.end;
        if (is_over || has_waited) && !node.hears_leader() {
            return Err(KvError::NoQuorum);
        }
        if is_over {
            return Ok(found);
        }
        let over = async {
            let _ = runtime.timeout_at(poll.end, draining.wait()).await;
        };
        after = found.next.revision_before().max(watch.wait(over).await);
        has_waited = true;
    }
}

/// Returns whether the key did not exist before a change.
fn is_creation(change: &Change) -> bool {
    change.item.as_ref().is_some_and(|item| item.created == item.modified)
}

/// Returns the changes after a revision and up to `end` that are in memory, or `None` if some are missing.
fn next_in_memory(
    running: &Running,
    rows: &RowRange,
    after: u64,
    end: u64,
    is_plain: bool,
) -> Result<Option<Found<Change>>, KvError> {
    let (mut changes, mut size, mut damaged) = (Vec::<Change>::new(), 0, None::<io::Error>);
    let scanned = running.node.changes(after, |change| {
        let is_next = changes.last().is_none_or(|last| last.revision != change.revision);
        if change.revision > end || size >= PAGE_SIZE_FULL && is_next {
            return ControlFlow::Break(());
        }
        if !rows.contains(&change.key) {
            return ControlFlow::Continue(());
        }
        match machine::keys::changed(change) {
            Ok(Some((key, found))) => {
                let item = found.map(|found| item_of(&found, found.plain_value()));
                size += key.len() + change.value.as_ref().map_or(0, Bytes::len);
                changes.push(Change { key, item, revision: change.revision, previous: None });
            }
            Ok(None) => {}
            Err(error) => damaged = Some(error),
        }
        if damaged.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    match (scanned, damaged) {
        (_, Some(error)) => Err(KvError::Disk { reason: error.to_string() }),
        (Ok(revision), None) => {
            Ok(Some(Found { changes, next: Position::after(revision.min(end).max(after)) }))
        }
        (Err(Compacted { begin }), None) if is_plain => Err(KvError::Compacted { after: begin }),
        (Err(Compacted { .. }), None) => Ok(None),
    }
}
