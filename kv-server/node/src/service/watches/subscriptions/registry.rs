//! All watches of a node, and which of them have changes to report. This module does not read the history.
//!
//! Watches of the same range form a group. A change costs work only for the groups that contain its key, and in
//! those only for the idle watches: one that is ready already just finds more when its stream gets to it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::task::Waker;

use kv_client_protocol::api::KeyRange;
use kv_server_machine::rows_of;
use raft_node::mvcc::{Pin, RangeIndex};

use super::pages::{Division, Feed, Wanted};
use crate::plant;
use crate::service::admit::labels::Sender;
use crate::types::watch::{Position, Selection};

/// Watches of all streams.
///
/// Each watch is in exactly one place, which its [`State`] names. The keys of an idle watch have no change from its
/// `next` on up to the revision `seen`.
#[derive(Default)]
pub(super) struct Registry {
    /// Last revision whose changes were compared with the groups; `None` while the hub has no task.
    seen: Option<Arc<Pin>>,
    index: RangeIndex,
    /// Groups by the numbers of their feeds.
    groups: BTreeMap<u64, Group>,
    streams: BTreeMap<u64, Stream>,
    /// Watches that wait for the revision before their start, by that revision.
    early: BTreeSet<(u64, WatchId)>,
    /// Streams that wait for the hub to answer a request for progress.
    awaiting_progress: BTreeSet<u64>,
    /// Last number of a stream or a feed.
    last_number: u64,
}

/// Watch among those of all streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchId {
    pub(super) stream: u64,
    pub(super) id: i64,
}

/// Arguments of [`Registry::add`].
pub(super) struct NewWatch<'a> {
    pub(super) keys: &'a KeyRange,
    pub(super) selection: Selection,
    /// Position from which it reports changes.
    pub(super) from: Position,
    /// Present revision.
    pub(super) newest: u64,
    /// Pin of the revision before `from`, if that is before the present revision.
    pub(super) history: Option<Pin>,
}

/// Next thing for a stream to do.
pub(super) enum Next {
    Turn(Turn),
    /// Report that all watches have reached this revision.
    Progress(u64),
    /// Wait until it is woken.
    Nothing,
}

/// Turn of a watch to report changes. It ends with [`Registry::advance`] or [`Registry::remove`].
pub(super) struct Turn {
    pub(super) id: i64,
    pub(super) feed: Arc<Feed>,
    pub(super) wanted: Wanted,
    pub(super) pin: Arc<Pin>,
    /// Number of watches of the feed, on all streams.
    pub(super) watch_count: usize,
}

struct Group {
    feed: Arc<Feed>,
    watch_count: usize,
    idle: BTreeSet<WatchId>,
    /// Position up to which its watches must look for changes.
    end: Position,
}

#[derive(Default)]
struct Stream {
    /// Client under which its watches are counted.
    sender: Option<Sender>,
    /// The client's rights can change.
    has_rights: bool,
    division: Division,
    watches: BTreeMap<i64, Box<Watch>>,
    ready: BTreeSet<i64>,
    /// Watch that had the last turn.
    last_turn: i64,
    /// Number of watches with `is_early`.
    early_count: usize,
    /// Revision for which progress was requested. No watch goes beyond it until that is answered.
    progress: Option<u64>,
    /// Ready watches that have reached that revision.
    held: BTreeSet<i64>,
    waker: Option<Waker>,
}

struct Watch {
    group: u64,
    selection: Selection,
    /// Position from which it has yet to report changes.
    next: Position,
    /// It starts at a future revision, and has not checked yet that the cluster did not skip that one.
    is_early: bool,
    state: State,
}

enum State {
    /// In the `idle` watches of its group.
    Idle,
    /// In [`Registry::early`].
    Early,
    /// In the `ready` or `held` watches of its stream, with a pin of its changes.
    Ready(Arc<Pin>),
}

impl Registry {
    pub(super) fn index(&self) -> &RangeIndex {
        &self.index
    }

    /// Returns whether there is no watch.
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns whether the hub has a task.
    pub(super) fn is_followed(&self) -> bool {
        self.seen.is_some()
    }

    /// Notes that a new task compares the changes after `present`.
    pub(super) fn begin_following(&mut self, present: Pin) {
        self.seen = Some(Arc::new(present));
    }

    /// Returns the last revision that was compared, or `None` if the task must end.
    pub(super) fn continue_following(&mut self) -> Option<Arc<Pin>> {
        if self.is_empty() {
            self.seen = None;
        }
        self.seen.clone()
    }

    fn seen(&self) -> &Arc<Pin> {
        self.seen.as_ref().expect("the hub follows the changes while there are watches")
    }

    /// Adds a stream, and returns its number.
    pub(super) fn open_stream(&mut self, sender: Sender, has_rights: bool, division: Division) -> u64 {
        self.last_number += 1;
        self.streams.insert(
            self.last_number,
            Stream { sender: Some(sender), has_rights, division, ..Stream::default() },
        );
        self.last_number
    }

    /// Returns the number of watches of each client that has any.
    pub(super) fn watch_counts(&self) -> BTreeMap<Sender, u64> {
        let mut counts: BTreeMap<Sender, u64> = BTreeMap::new();
        for stream in self.streams.values() {
            if let Some(sender) = stream.sender
                && !stream.watches.is_empty()
            {
                *counts.entry(sender).or_default() += stream.watches.len() as u64;
            }
        }
        counts
    }

    /// Removes a stream with its watches.
    pub(super) fn close_stream(&mut self, stream: u64) {
        self.awaiting_progress.remove(&stream);
        let Some(closed) = self.streams.remove(&stream) else { return };
        for (id, watch) in closed.watches {
            self.unlist(WatchId { stream, id }, &watch);
        }
    }

    pub(super) fn add(&mut self, watch_id: WatchId, new: NewWatch<'_>) {
        let NewWatch { keys, selection, from, newest, history } = new;
        let after = from.revision_before();
        let rows = rows_of(&keys.from, keys.to.as_deref());
        self.last_number += 1;
        let number = self.index.find_or_add(&rows, self.last_number);
        // The hub may have compared some changes up to the present revision without a new group.
        let present = Position::after(newest);
        let group = self.groups.entry(number).or_insert_with(|| {
            let feed = Arc::new(Feed::new(number, keys.clone(), rows));
            Group { feed, watch_count: 0, idle: BTreeSet::new(), end: present }
        });
        group.watch_count += 1;
        let stream = stream_of(&mut self.streams, watch_id.stream);
        let is_early = after > newest;
        let state = if let Some(pin) = history {
            group.end = present;
            stream.list_ready(watch_id.id);
            State::Ready(Arc::new(pin))
        } else if is_early {
            stream.early_count += 1;
            self.early.insert((after, watch_id));
            State::Early
        } else {
            group.idle.insert(watch_id);
            State::Idle
        };
        let watch = Watch { group: number, selection, next: from, is_early, state };
        let replaced = stream.watches.insert(watch_id.id, Box::new(watch));
        assert!(replaced.is_none(), "the port gives no id to two watches");
    }

    pub(super) fn remove(&mut self, watch_id: WatchId) {
        let stream = stream_of(&mut self.streams, watch_id.stream);
        let Some(watch) = stream.watches.remove(&watch_id.id) else { return };
        stream.ready.remove(&watch_id.id);
        stream.held.remove(&watch_id.id);
        stream.early_count -= usize::from(watch.is_early);
        self.unlist(watch_id, &watch);
    }

    /// Removes a watch from everything but its stream.
    fn unlist(&mut self, watch_id: WatchId, watch: &Watch) {
        self.early.remove(&(watch.next.revision_before(), watch_id));
        let group = group_of(&mut self.groups, watch);
        group.idle.remove(&watch_id);
        group.watch_count -= 1;
        if group.watch_count == 0 {
            self.index.remove(&group.feed.rows, watch.group);
            self.groups.remove(&watch.group);
        }
    }

    /// Notes the positions of the changes of feeds up to the revision `seen`, and wakes the streams that they concern.
    pub(super) fn publish(&mut self, changed: BTreeMap<u64, Range<Position>>, seen: Pin) {
        let revision = seen.revision();
        let Some(before) = self.seen.replace(Arc::new(seen)) else { return };
        for (number, positions) in changed {
            // Its last watch may have gone during the comparison.
            let Some(group) = self.groups.get_mut(&number) else { continue };
            group.end = group.end.max(positions.end);
            // Nearly all of them leave, which is slow one by one.
            for watch_id in mem::take(&mut group.idle) {
                let stream = stream_of(&mut self.streams, watch_id.stream);
                let watch = stream.watch(watch_id.id);
                // A new watch may be ahead of the hub.
                if watch.next >= positions.end {
                    group.idle.insert(watch_id);
                    continue;
                }
                let late = Position { offset: 0, ..positions.end };
                watch.next =
                    watch.next.max(if plant::WATCH_WAKES_LATE.is_planted() { late } else { positions.start });
                stream.make_ready(watch_id.id, &before);
            }
        }
        while let Some(&(after, watch_id)) = self.early.first()
            && after <= revision
        {
            self.early.pop_first();
            stream_of(&mut self.streams, watch_id.stream).make_ready(watch_id.id, &before);
        }
        for stream in mem::take(&mut self.awaiting_progress) {
            stream_of(&mut self.streams, stream).wake();
        }
    }

    /// As [`Registry::publish`], if the changes up to `present` are not known, as after a snapshot. Each watch then
    /// finds out whether it has missed any.
    pub(super) fn skip_to(&mut self, present: Pin) {
        let unknown = Position::after(self.seen().revision())..Position::after(present.revision());
        let changed = self.groups.keys().map(|number| (*number, unknown.clone())).collect();
        self.publish(changed, present);
    }

    /// Gives a turn, in which its rights are checked, to each watch whose client can lose them.
    pub(super) fn check_rights_again(&mut self) {
        self.give_turns(|stream| stream.has_rights);
    }

    /// Gives a turn to each watch, in which it finds that the cluster is fenced.
    pub(super) fn check_all_again(&mut self) {
        self.give_turns(|_| true);
    }

    fn give_turns(&mut self, is_concerned: impl Fn(&Stream) -> bool) {
        let seen = Arc::clone(self.seen());
        for (number, stream) in self.streams.iter_mut().filter(|(_, stream)| is_concerned(stream)) {
            let mut waiting = Vec::new();
            for (id, watch) in &mut stream.watches {
                let watch_id = WatchId { stream: *number, id: *id };
                match watch.state {
                    State::Ready(_) => continue,
                    State::Early => self.early.remove(&(watch.next.revision_before(), watch_id)),
                    State::Idle => group_of(&mut self.groups, watch).idle.remove(&watch_id),
                };
                watch.next = watch.next.max(Position::after(seen.revision()));
                waiting.push(*id);
            }
            for id in waiting {
                stream.make_ready(id, &seen);
            }
        }
    }

    /// Returns whether a watch of a stream waits for its turn.
    pub(super) fn has_ready(&mut self, number: u64) -> bool {
        !stream_of(&mut self.streams, number).ready.is_empty()
    }

    /// Returns the next thing for a stream to do. Its ready watches take turns.
    pub(super) fn next(&mut self, number: u64, waker: &Waker) -> Next {
        // Without a task there are no watches, and none of them is behind.
        let seen = self.seen.as_ref().map_or(u64::MAX, |seen| seen.revision());
        let stream = stream_of(&mut self.streams, number);
        let limit = Position::after(stream.progress.unwrap_or(u64::MAX));
        let is_hasty = plant::PROGRESS_AT_ONCE.is_planted() && stream.progress.is_some();
        while !is_hasty && let Some(id) = stream.next_ready() {
            let watch = stream.watches.get_mut(&id).expect("a ready watch exists");
            let group = group_of(&mut self.groups, watch);
            if !watch.is_early
                && watch.next >= group.end
                && let Some(pin) = &self.seen
            {
                // The turn only checks the rights. However long it has waited, it needs no earlier changes.
                watch.next = watch.next.max(Position::after(seen));
                watch.state = State::Ready(Arc::clone(pin));
            }
            if watch.next >= limit {
                stream.ready.remove(&id);
                stream.held.insert(id);
                continue;
            }
            if watch.is_early && watch.next.revision_before() <= seen {
                watch.is_early = false;
                stream.early_count -= 1;
            }
            let State::Ready(pin) = &watch.state else {
                unreachable!("only ready watches are listed as such")
            };
            let mut wanted = Wanted {
                selection: watch.selection,
                division: stream.division,
                from: watch.next,
                end: group.end.min(limit),
            };
            if !pin.has_state() {
                // The first revision lacks its previous values, so it is an update of its own.
                wanted.selection.previous = false;
                wanted.end = wanted.end.min(Position::after(pin.revision() + 1));
            }
            let feed = Arc::clone(&group.feed);
            let pin = Arc::clone(pin);
            return Next::Turn(Turn { id, feed, wanted, pin, watch_count: group.watch_count });
        }
        match stream.progress {
            // If the last watch has just ended, the hub may never get there.
            Some(revision) if revision <= seen || stream.watches.is_empty() => {
                stream.progress = None;
                stream.ready.append(&mut stream.held);
                return Next::Progress(revision);
            }
            Some(_) => drop(self.awaiting_progress.insert(number)),
            None => {}
        }
        stream.waker = Some(waker.clone());
        Next::Nothing
    }

    /// Gives a turn to the next ready watches of a stream, as long as they want the same changes as its last turn. They
    /// stay ready unless [`Registry::advance`] follows.
    pub(super) fn next_alike(
        &mut self,
        number: u64,
        feed: &Feed,
        wanted: Wanted,
        count_max: usize,
    ) -> Vec<i64> {
        let stream = stream_of(&mut self.streams, number);
        let is_alike = |id: &i64| {
            stream.watches.get(id).is_some_and(|watch| {
                (watch.group, watch.selection, watch.next) == (feed.number, wanted.selection, wanted.from)
                    && !watch.is_early
            })
        };
        let later = stream.ready.range((Bound::Excluded(stream.last_turn), Bound::Unbounded));
        let ids: Vec<i64> = later.copied().take(count_max).take_while(is_alike).collect();
        stream.last_turn = ids.last().copied().unwrap_or(stream.last_turn);
        ids
    }

    /// Ends the turn of a watch, which has reported everything before `next`.
    pub(super) fn advance(&mut self, watch_id: WatchId, next: Position, pin: &Pin) {
        let seen = self.seen().revision();
        let stream = stream_of(&mut self.streams, watch_id.stream);
        let watch = stream.watch(watch_id.id);
        let group = group_of(&mut self.groups, watch);
        assert!(watch.next <= next, "a watch goes back from {:?} to {next:?}", watch.next);
        watch.next = next;
        if watch.is_early && next.revision_before() > seen {
            watch.state = State::Early;
            self.early.insert((next.revision_before(), watch_id));
        } else if watch.is_early || next < group.end {
            let mut pin = pin.clone();
            pin.advance(next.revision_before());
            watch.state = State::Ready(Arc::new(pin));
            return;
        } else {
            watch.state = State::Idle;
            group.idle.insert(watch_id);
        }
        stream.ready.remove(&watch_id.id);
    }

    /// Returns the revision up to which an idle watch has reported everything.
    pub(super) fn progress_of(&self, watch_id: WatchId) -> Option<u64> {
        let watch = self.streams.get(&watch_id.stream)?.watches.get(&watch_id.id)?;
        matches!(watch.state, State::Idle).then(|| self.seen().revision().max(watch.next.revision_before()))
    }

    /// Returns the position before which a watch has reported everything.
    pub(super) fn position_of(&mut self, watch_id: WatchId) -> Position {
        let progress = self.progress_of(watch_id).map(Position::after);
        progress.unwrap_or_else(|| stream_of(&mut self.streams, watch_id.stream).watch(watch_id.id).next)
    }

    /// Makes the watches of a stream stop at the present revision, and the stream report that they have reached it.
    /// Returns false if that would mean nothing, or would take a client back to before the start of its watch.
    pub(super) fn request_progress(&mut self, number: u64, present: u64) -> bool {
        let stream = stream_of(&mut self.streams, number);
        let is_ahead = |watch: &Watch| watch.is_early && watch.next.revision_before() > present;
        if stream.watches.is_empty()
            || stream.early_count > 0 && stream.watches.values().any(|it| is_ahead(it))
        {
            return false;
        }
        stream.progress = Some(present);
        stream.ready.append(&mut stream.held);
        stream.wake();
        true
    }
}

impl Stream {
    fn watch(&mut self, id: i64) -> &mut Watch {
        self.watches.get_mut(&id).expect("a listed watch exists")
    }

    fn make_ready(&mut self, id: i64, pin: &Arc<Pin>) {
        self.watch(id).state = State::Ready(Arc::clone(pin));
        self.list_ready(id);
    }

    fn list_ready(&mut self, id: i64) {
        self.ready.insert(id);
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns the ready watch whose turn it is.
    fn next_ready(&mut self) -> Option<i64> {
        let later = self.ready.range((Bound::Excluded(self.last_turn), Bound::Unbounded)).next();
        self.last_turn = *later.or_else(|| self.ready.first())?;
        Some(self.last_turn)
    }
}

fn stream_of(streams: &mut BTreeMap<u64, Stream>, number: u64) -> &mut Stream {
    streams.get_mut(&number).expect("a stream exists as long as its subscriber and its watches")
}

fn group_of<'a>(groups: &'a mut BTreeMap<u64, Group>, watch: &Watch) -> &'a mut Group {
    groups.get_mut(&watch.group).expect("a group exists as long as its watches")
}
