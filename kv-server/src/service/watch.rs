//! Watches: changes of keys for the clients that wait for them.

mod large;

use std::io;
use std::iter;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    At, CHANGED_KEYS_MAX, Change, ChangesReply, ChangesRequest, KeyChange, KeyRange, KvError, PAGE_SIZE_FULL,
    WatchReply, WatchRequest,
};
use raft_node::host::{Compacted, RowRange};
use raft_node::machine::{Version, VersionsRead};
use rpc_core::runtime::Instant;

pub(super) use self::large::Search;
use super::read::{item, item_of, reach};
use super::turns::AnswerSize;
use super::{Running, Service};
use crate::machine::keys::Found;
use crate::machine::{self, rows_of};

pub(super) async fn watch(
    service: &Service,
    running: &Running,
    request: WatchRequest,
    deadline: Instant,
) -> Result<WatchReply, KvError> {
    let WatchRequest { keys, after, wait_ms } = request;
    let request =
        ChangesRequest { keys, after: At { cluster: None, revision: after }, wait_ms, previous: false };
    let ChangesReply { changes, revision, .. } = changes(service, running, request, deadline).await?;
    let change = |Change { key, item, revision, .. }| {
        let value = item.and_then(|item: kv_client::api::Item| item.value);
        KeyChange { key, value, revision }
    };
    Ok(WatchReply { changes: changes.into_iter().map(change).collect(), revision })
}

pub(super) async fn changes(
    service: &Service,
    running: &Running,
    request: ChangesRequest,
    deadline: Instant,
) -> Result<ChangesReply, KvError> {
    let ChangesRequest { keys, after, wait_ms, previous } = request;
    if previous {
        // Only the history has the states before the changes.
        service.require_versions(running, deadline).await?;
    }
    let next = |rows: &RowRange, after, search: &mut Search| next(running, rows, after, previous, search);
    let (changes, revision) = wait(service, running, (keys, after, wait_ms), deadline, next).await?;
    Ok(ChangesReply { changes, revision, cluster: running.lineage()? })
}

/// Returns the changes of `keys` after a revision, or waits for one for up to `wait_ms`. Also returns the revision up
/// to which they are complete. `next` finds the changes that there are.
pub(super) async fn wait<T: AnswerSize>(
    service: &Service,
    running: &Running,
    (keys, at, wait_ms): (KeyRange, At, u32),
    deadline: Instant,
    next: impl Fn(&RowRange, u64, &mut Search) -> Result<Next<T>, KvError>,
) -> Result<(Vec<T>, u64), KvError> {
    reach(running, at, deadline).await?;
    let mut after = at.revision;
    let rows = rows_of(&keys.from, keys.to.as_deref());
    // The keys keep the memory of the whole received datagram.
    drop(keys);
    let end = deadline.min(service.runtime.now() + Duration::from_millis(wait_ms.into()));
    let (mut has_waited, mut has_turn) = (false, false);
    let mut search = Search::default();
    loop {
        // The watch starts before the changes are checked, so that none is missed in between.
        let watch = running.node.watch(rows.clone(), after);
        let watch = watch.ok_or(KvError::Busy { retry_after_ms: FULL_RETRY_AFTER_MS })?;
        let Next { changes, revision, is_end } = next(&rows, after, &mut search)?;
        if !changes.is_empty() {
            let size = changes.iter().map(AnswerSize::size).sum();
            if has_turn || service.turns.begin(size) {
                return Ok((changes, after.max(revision)));
            }
            drop((watch, changes));
            service.turns.wait(size, deadline).await?;
            has_turn = true;
            continue;
        }
        after = after.max(revision);
        running.follow.check_readable()?;
        if service.draining.initialized() {
            return Err(KvError::Draining);
        }
        // The next request would have to begin the search again.
        let is_over = service.runtime.now() >= if search.is_unfinished() { deadline } else { end };
        // A node that is cut off must not report forever that there are no changes. But it does allow the
        // first wait, since its clients would otherwise repeat the request without a pause.
        if (is_over || has_waited) && !running.node.hears_leader() {
            return Err(KvError::NoQuorum);
        }
        if is_over {
            return Ok((changes, after));
        }
        if !is_end {
            // The same thread answers heartbeats.
            tokio::task::yield_now().await;
            continue;
        }
        let fenced = service.fenced.notified();
        let over = async {
            tokio::select! {
                biased;
                _ = service.draining.wait() => {}
                () = fenced => {}
                () = service.runtime.sleep_until(end) => {}
            }
        };
        after = after.max(watch.wait(over).await);
        has_waited = true;
    }
}

/// Next changes of a range of rows.
pub(super) struct Next<T> {
    pub(super) changes: Vec<T>,
    /// Revision up to which they are complete.
    pub(super) revision: u64,
    /// False if later changes were not looked at.
    pub(super) is_end: bool,
}

fn next(
    running: &Running,
    rows: &RowRange,
    after: u64,
    previous: bool,
    search: &mut Search,
) -> Result<Next<Change>, KvError> {
    let node = &running.node;
    // The order matters: if the level is raised in between, the changes since then wake the watch.
    let is_plain = node.level() == 0;
    let span = node.look(|state, _| state.span());
    if is_plain || after < span.oldest && span.oldest == span.first {
        // The changes before the first versioned ones are only in memory.
        return next_in_memory(running, rows, after, span.oldest, is_plain)?
            .filter(|next| !previous || next.changes.iter().all(is_creation))
            .ok_or_else(|| KvError::Compacted { after: node.look(|state, _| state.next_kept(after)) });
    }
    node.look(|state, _| {
        let mut left = PREVIOUS_SIZE_MAX;
        next_in_history(state, rows, (after, previous, LOOKED_AT_MAX), search, |changed| {
            changed.read(state, &mut left)
        })
    })
}

/// Returns whether the key did not exist before a change.
fn is_creation(change: &Change) -> bool {
    change.item.as_ref().is_some_and(|item| item.created == item.modified)
}

/// Returns the changes after a revision from the history. `read` converts up to about `count_max` of them to those
/// of the answer. `previous` tells whether it reads the versions before them, too.
///
/// # Errors
/// [`KvError::Compacted`] if the history does not reach back that far, or the next revision has too many changes.
pub(super) fn next_in_history<T>(
    state: &dyn VersionsRead,
    rows: &RowRange,
    (after, previous, count_max): (u64, bool, usize),
    search: &mut Search,
    read: impl FnMut(Changed) -> io::Result<T>,
) -> Result<Next<T>, KvError> {
    let kept = state.next_kept(after);
    if kept != after {
        return Err(KvError::Compacted { after: kept });
    }
    let mut next = few_changes(state, rows, after, previous, count_max);
    // A large revision ends the other changes, and is then searched by itself.
    if next.changes.is_empty() && !next.is_end && large::is_large(state, next.revision + 1) {
        let revision = next.revision + 1;
        if let Some(row_keys) = search.step(state, rows, revision)? {
            let changes = row_keys.iter().filter_map(|key| Changed::find(state, key, revision, previous));
            next = Next { changes: changes.collect(), revision, is_end: revision == state.span().newest };
        }
    }
    let Next { changes, revision, is_end } = next;
    let changes: io::Result<Vec<T>> = changes.into_iter().map(read).collect();
    Ok(Next {
        changes: changes.map_err(|error| KvError::Disk { reason: error.to_string() })?,
        revision,
        is_end,
    })
}

/// Returns up to about `count_max` changes after a revision. They end before a revision with too many changes.
fn few_changes(
    state: &dyn VersionsRead,
    rows: &RowRange,
    after: u64,
    previous: bool,
    count_max: usize,
) -> Next<Changed> {
    let is_one_key = rows.to.as_ref().and_then(|to| to.strip_suffix(&[0])) == Some(&rows.from);
    if !is_one_key && large::is_large(state, after.saturating_add(1)) {
        return Next { changes: Vec::new(), revision: after, is_end: false };
    }
    let (mut found, mut size, mut looked_at) = (Vec::<Changed>::new(), 0, 0);
    // Revision of the last change that was looked at, and the number of its changes so far.
    let (mut last, mut count) = (after, 0);
    let (mut revision, mut is_end) = (state.span().newest, true);
    let mut look_at = |key: &[u8], changed: u64| {
        let is_full = size >= PAGE_SIZE_FULL || looked_at >= LOOKED_AT_MAX || found.len() >= count_max;
        count = if changed == last { count + 1 } else { 1 };
        last = changed;
        if count == 1 && is_full || count > CHANGED_KEYS_MAX {
            found.retain(|earlier| earlier.version.revision < changed);
            (revision, is_end) = (changed - 1, false);
            return ControlFlow::Break(());
        }
        looked_at += 1;
        if rows.contains(key)
            && let Some(change) = Changed::find(state, key, changed, previous)
        {
            size += key.len()
                + change.version.size as usize
                + change.before.map_or(0, |before| before.size as usize);
            found.push(change);
        }
        ControlFlow::Continue(())
    };
    if is_one_key {
        // Thousands of clients may each wait for one key. They must not all look at the changes of the others.
        let next = |revision| state.next_version(&rows.from, revision).map(|version| version.revision);
        let mut revisions = iter::successors(next(after), |revision| next(*revision));
        let _ = revisions.try_for_each(|changed| look_at(&rows.from, changed));
    } else {
        state.each_changed_key(after, &mut look_at);
    }
    Next { changes: found, revision, is_end }
}

/// Change whose values were not read yet.
pub(super) struct Changed {
    pub(super) row_key: Bytes,
    pub(super) version: Version,
    /// Version before the change, if it was requested.
    before: Option<Version>,
}

impl Changed {
    /// Returns the change of a row at `revision`, with the version before it if `previous` is true.
    fn find(state: &dyn VersionsRead, row_key: &[u8], revision: u64, previous: bool) -> Option<Self> {
        let version = state.next_version(row_key, revision - 1)?;
        let before = previous.then(|| state.version(row_key, revision - 1)).flatten();
        Some(Self { row_key: Bytes::copy_from_slice(row_key), version, before })
    }

    /// Reads the values. The previous one is omitted if it has more than `previous_left` bytes.
    fn read(self, state: &dyn VersionsRead, previous_left: &mut usize) -> io::Result<Change> {
        let Self { row_key, version, before } = self;
        let key = row_key.slice(1..);
        let item = |version, with_value| item(state, &Found::versioned(key.clone(), version), with_value);
        let present = if version.is_removal() { None } else { Some(item(version, true)?) };
        let previous = before.map(|before| {
            let left = previous_left.checked_sub(before.size as usize);
            *previous_left = left.unwrap_or(*previous_left);
            item(before, left.is_some())
        });
        Ok(Change { revision: version.revision, item: present, previous: previous.transpose()?, key })
    }
}

/// Returns the changes after a revision and up to `end` that are in memory, or `None` if some are missing.
fn next_in_memory(
    running: &Running,
    rows: &RowRange,
    after: u64,
    end: u64,
    is_plain: bool,
) -> Result<Option<Next<Change>>, KvError> {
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
            let revision = revision.min(end);
            Ok(Some(Next { changes, revision, is_end: is_plain && revision == end }))
        }
        (Err(Compacted { begin }), None) if is_plain => Err(KvError::Compacted { after: begin }),
        (Err(Compacted { .. }), None) => Ok(None),
    }
}

/// Time after which a client may retry when there are too many watches. A place becomes free only when
/// another watch ends.
const FULL_RETRY_AFTER_MS: u64 = 1_000;
/// Maximum number of changes that are compared with the range of a watch at once.
const LOOKED_AT_MAX: usize = 10_000;
/// Maximum size in bytes of the previous values in an answer. The changes of a revision are never split
/// between two answers, and one revision can remove thousands of large values.
const PREVIOUS_SIZE_MAX: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::tests::versioned::Versioned;

    #[test]
    fn a_watch_of_one_key_does_not_look_at_the_changes_of_others() {
        let mut state = Versioned::new();
        let mut put = |key: &[u8]| {
            state.entry(|_, rows| {
                raft_node::machine::VersionedRows::set(rows, &machine::row_key(key), Bytes::new(), 0)
            });
        };
        put(b"awaited");
        (0..LOOKED_AT_MAX).for_each(|number| put(&number.to_be_bytes()));
        put(b"awaited");

        let rows = rows_of(b"awaited", Some(b"awaited\0"));
        let next =
            next_in_history(&state, &rows, (0, false, usize::MAX), &mut Search::default(), |changed| {
                Ok(changed.version.revision)
            });
        let Next { changes, is_end, .. } = next.unwrap();
        assert_eq!((changes, is_end), (vec![1, LOOKED_AT_MAX as u64 + 2], true));
    }

    #[test]
    fn a_large_revision_is_searched_in_steps_unless_the_range_is_small_and_unchanged() {
        let mut state = Versioned::new();
        state.entry(|_, rows| {
            (0..2 * LOOKED_AT_MAX + 1).try_for_each(|number| {
                let key = machine::row_key(format!("k{number:05}").as_bytes());
                raft_node::machine::VersionedRows::set(rows, &key, Bytes::new(), 0)
            })
        });
        // Returns the number of steps and of changes.
        let search = |from: &str, to: &str| {
            let (rows, mut search) = (rows_of(from.as_bytes(), Some(to.as_bytes())), Search::default());
            let mut steps = 1;
            loop {
                let next = next_in_history(&state, &rows, (0, false, usize::MAX), &mut search, |_| Ok(()))?;
                if next.revision == 1 {
                    return Ok((steps, next.changes.len()));
                }
                assert!(search.is_unfinished() && next.changes.is_empty());
                steps += 1;
            }
        };
        assert_eq!(search("a", "b"), Ok((1, 0)));
        assert_eq!(search("k09000", "k13096"), Ok((3, CHANGED_KEYS_MAX)));
        assert_eq!(search("k09000", "k13097"), Err(KvError::Compacted { after: 1 }));
    }
}
