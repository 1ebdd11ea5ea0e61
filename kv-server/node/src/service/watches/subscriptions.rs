//! Subscriptions: the engine of all watches, at the HTTP port ([`crate::types::watch`]) and over UDP (`watch`).
//!
//! One task compares each change with the watched ranges (`hub`), and marks the watches that have something to report
//! (`registry`). A stream takes them in turn when it is polled, finds their changes in the history (`pages`), and loads
//! their values (`source`).
//!
//! All of this runs on the workers. The node only wakes the hub, once per round of entries, whatever the number of watches.
//! It applies no entry while the index is read, so each look at it is short.
//!
//! The history is the only queue: a stream reads its changes when it can send them, and takes a turn of the
//! admission for each page. Locks and elections wait in the same way. A follower with watches tells its
//! leader, which then reports each commit to it at once.

mod coalescing;
mod hub;
mod pages;
mod registry;
mod source;

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kv_client_protocol::api::{Caller, KeyRange, Login, Standby};
use kv_server_machine::rights::Needs;
use kv_server_machine::{compaction, rights, standby};
use raft_node::mvcc::{Compacted, Pin};
use rpc_core::runtime::BoxFuture;

use self::coalescing::Coalescing;
pub(crate) use self::hub::Hub;
pub(crate) use self::pages::Changed;
use self::pages::{Division, Planner, Wanted};
use self::registry::{NewWatch, Next, Turn, WatchId};
pub(crate) use self::source::Source;
use self::source::{check_kept, compacted};
use crate::plant;
use crate::replica::readiness;
use crate::replica::refusal::fenced;
use crate::service::admit::admission::Client;
use crate::service::admit::labels::Sender;
use crate::types::Error;
use crate::types::watch::{Position, Selection, Update, Watch};

/// Watches of one stream.
pub(crate) struct Subscriber {
    hub: Arc<Hub>,
    stream: u64,
    client: Client,
    login: Login,
    /// Turn whose changes were too many for one read.
    unfinished: Option<(Turn, Planner)>,
    reported: Option<Reported>,
    coalescing: Coalescing,
    /// Wait for further changes, or before the next look for a leader.
    pause: Option<BoxFuture<()>>,
}

/// Last update of a stream.
struct Reported {
    /// Source of its pages.
    source: Source,
    wanted: Wanted,
    /// Position at which its watch continues.
    next: Position,
}

impl Subscriber {
    /// Creates a stream that checks the rights of its client.
    pub(crate) fn new(hub: Arc<Hub>, client: Client, sender: Sender, login: Login) -> Self {
        Self::open(hub, client, sender, login, Division::Revisions)
    }

    /// Creates the stream of a call over UDP. The call checks the rights itself.
    pub(crate) fn of_call(hub: Arc<Hub>, client: Client, sender: Sender) -> Self {
        Self::open(hub, client, sender, Caller::Root.into(), Division::Answers)
    }

    fn open(hub: Arc<Hub>, client: Client, sender: Sender, login: Login, division: Division) -> Self {
        let stream = hub.registry().open_stream(sender, login.caller != Caller::Root, division);
        let coalescing = Coalescing::default();
        Self { hub, stream, client, login, unfinished: None, reported: None, coalescing, pause: None }
    }

    /// Returns the revision that the node has applied.
    pub(crate) fn revision(&self) -> u64 {
        self.hub.node.look(|rows, _| rows.span().newest)
    }

    /// Adds a watch in the state that the node has applied, and returns the revision of that state.
    pub(crate) fn add(&mut self, id: i64, watch: &Watch) -> Result<u64, Error> {
        let node = &self.hub.node;
        readiness::check_data(node)?;
        self.check_fence()?;
        self.check_rights(&watch.keys)?;
        let is_excluded = plant::START_EXCLUDED.is_planted();
        let after = watch.start.map(|start| start.saturating_sub(u64::from(!is_excluded)));
        let pin = after.map(|after| self.pin_start(after)).transpose()?;
        let start = pin.map(|pin| (Position::after(pin.revision()), pin));
        Ok(self.register(id, &watch.keys, watch.selection, start))
    }

    /// Adds a watch from a position on. Its client relies on each previous value that it has selected.
    pub(crate) fn add_from(
        &mut self,
        id: i64,
        keys: &KeyRange,
        selection: Selection,
        from: Position,
    ) -> Result<(), Error> {
        let node = &self.hub.node;
        // The changes of the compacted revision itself are visible, but not the state before them.
        let needed = if selection.previous { from.revision_before() } else { from.revision };
        node.look(|rows, _| {
            if needed < rows.span().newest {
                let last = compaction::compacted(rows).map_err(Error::disk)?;
                if needed < last {
                    return Err(compacted(rows.next_kept(last)));
                }
            }
            check_kept(rows, from)
        })?;
        let pin = node.pin_at(from.revision_before()).map_err(|Compacted { begin }| compacted(begin))?;
        self.register(id, keys, selection, Some((from, pin)));
        Ok(())
    }

    /// Registers a watch that begins at a pinned position, or else now. Returns the present revision.
    fn register(
        &self,
        id: i64,
        keys: &KeyRange,
        selection: Selection,
        start: Option<(Position, Pin)>,
    ) -> u64 {
        // While the registry is locked, the hub gets no further than the revision that is read here.
        let mut registry = self.hub.registry();
        let present = self.hub.node.pin();
        let newest = present.revision();
        let (from, pin) = start.unzip();
        let from = from.unwrap_or_else(|| Position::after(newest));
        let history = pin.filter(|_| from.revision <= newest);
        if !registry.is_followed() {
            registry.begin_following(present);
            self.hub.start();
        }
        registry
            .add(WatchId { stream: self.stream, id }, NewWatch { keys, selection, from, newest, history });
        newest
    }

    /// Pins the revision after which a new watch reports changes.
    fn pin_start(&self, after: u64) -> Result<Pin, Error> {
        let node = &self.hub.node;
        // As in etcd, a watch may start at the revision of the compaction.
        let allowed =
            node.look(|rows, _| compaction::compacted(rows)).map_err(Error::disk)?.saturating_sub(1);
        match node.pin_changes_after(after.max(allowed)) {
            Ok(pin) if after >= allowed => Ok(pin),
            Ok(_) => Err(compacted(allowed)),
            Err(Compacted { begin }) => Err(compacted(begin)),
        }
    }

    pub(crate) fn remove(&mut self, id: i64) {
        self.unfinished.take_if(|(turn, _)| turn.id == id);
        self.hub.registry().remove(WatchId { stream: self.stream, id });
        self.hub.note_removal();
    }

    /// As [`crate::local::Subscription::progress_of`].
    pub(crate) fn progress_of(&self, id: i64) -> Option<u64> {
        self.hub.registry().progress_of(WatchId { stream: self.stream, id })
    }

    /// Returns the position before which a watch has reported everything.
    pub(crate) fn position_of(&self, id: i64) -> Position {
        self.hub.registry().position_of(WatchId { stream: self.stream, id })
    }

    /// As [`crate::local::Subscription::request_progress`].
    pub(crate) fn request_progress(&mut self) -> bool {
        let revision = self.revision();
        self.hub.registry().request_progress(self.stream, revision)
    }

    /// As [`crate::local::Subscription::poll_update`].
    pub(crate) fn poll_update(&mut self, cx: &mut Context<'_>) -> Poll<Update> {
        self.reported = None;
        // The timer starts only if a change comes too early, so a lone change wakes the stream once.
        if self.coalescing.has_pause() && self.hub.registry().has_ready(self.stream) {
            let end = self.coalescing.take_pause(self.hub.runtime.now());
            if let Some(end) = end {
                self.pause = Some(self.hub.runtime.sleep_until(end));
            }
        }
        for _ in 0..READS_PER_POLL {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            let (turn, planner) = match self.unfinished.take() {
                Some(unfinished) => unfinished,
                None => match self.hub.registry().next(self.stream, cx.waker()) {
                    Next::Turn(turn) => {
                        let planner = Planner::new(turn.wanted);
                        (turn, planner)
                    }
                    Next::Progress(revision) => return Poll::Ready(Update::Progress(revision)),
                    Next::Nothing => {
                        self.coalescing.note_idle(|| self.hub.runtime.now());
                        return Poll::Pending;
                    }
                },
            };
            let id = turn.id;
            match self.take_turn(turn, planner) {
                Ok(Some(update)) => return Poll::Ready(update),
                Ok(None) => {}
                Err(error) => {
                    self.remove(id);
                    return Poll::Ready(Update::Ended { id, error });
                }
            }
        }
        // The other tasks run first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Looks for the next changes of a watch, with one read of the history at most.
    fn take_turn(&mut self, mut turn: Turn, mut planner: Planner) -> Result<Option<Update>, Error> {
        readiness::check_data(&self.hub.node)?;
        self.check_fence()?;
        let needs_rights = self.check_rights(&turn.feed.keys)?;
        if needs_rights && !self.hub.node.hears_leader() {
            // The rights may have changed without this node.
            self.pause = Some(self.hub.runtime.sleep(LEADER_INTERVAL));
            self.unfinished = Some((turn, planner));
            return Ok(None);
        }
        self.hub.check_not_compacted(turn.wanted)?;
        let (hub, feed) = (Arc::clone(&self.hub), Arc::clone(&turn.feed));
        let mut source = Source { hub, client: self.client, feed, pin: Arc::clone(&turn.pin) };
        let mut plan = turn.feed.shared_plan(turn.wanted);
        if plan.is_none() {
            plan = source.look(turn.wanted.from, |rows| planner.step(rows, &turn.feed))?;
            turn.pin = Arc::clone(&source.pin);
        }
        let Some(plan) = plan else {
            self.unfinished = Some((turn, planner));
            return Ok(None);
        };
        self.hub.registry().advance(WatchId { stream: self.stream, id: turn.id }, plan.next, &turn.pin);
        if plan.pages.is_empty() {
            return Ok(None);
        }
        self.coalescing.note_report(&plan.pages, turn.watch_count);
        self.reported = Some(Reported { source, wanted: turn.wanted, next: plan.next });
        Ok(Some(Update::Changes { id: turn.id, revision: plan.next.revision_before(), pages: plan.pages }))
    }

    /// As [`crate::local::Subscription::take_alike`].
    pub(crate) fn take_alike(&mut self, count_max: usize) -> Vec<i64> {
        let Some(Reported { source, wanted, next }) = &self.reported else { return Vec::new() };
        let ids = self.hub.registry().next_alike(self.stream, &source.feed, *wanted, count_max);
        // The stream may have waited since its update. The hub leaves these checks to the turn of a ready watch, so a watch
        // that fails them needs its own.
        if ids.is_empty() || self.check_fence().is_err() || self.check_rights(&source.feed.keys).is_err() {
            return Vec::new();
        }
        let mut registry = self.hub.registry();
        for id in &ids {
            registry.advance(WatchId { stream: self.stream, id: *id }, *next, &source.pin);
        }
        ids
    }

    /// Returns the source of the pages of the last update.
    pub(crate) fn source(&self) -> Source {
        self.reported.as_ref().expect("a page belongs to the last update").source.clone()
    }

    /// Checks that the changes have not moved to another cluster, where the client must continue.
    fn check_fence(&self) -> Result<(), Error> {
        match self.hub.node.look(|rows, _| standby::role(rows)) {
            Some(Standby::Fenced) => Err(fenced()),
            Some(Standby::Follows) | None => Ok(()),
        }
    }

    /// Checks that the client may read the keys. Returns whether that needs a right.
    pub(super) fn check_rights(&self, keys: &KeyRange) -> Result<bool, Error> {
        if self.login.caller == Caller::Root {
            return Ok(false);
        }
        self.hub.node.look(|rows, _| {
            if !rights::is_limited(rows, &self.login.caller) {
                return Ok(false);
            }
            rights::check(rows, &self.login, &Needs::read(keys.clone())).map_err(Error::disk)??;
            Ok(true)
        })
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.hub.registry().close_stream(self.stream);
        self.hub.note_removal();
    }
}

/// Number of reads of the history without a result after which a stream lets other tasks run.
const READS_PER_POLL: usize = 8;
/// Interval at which a stream looks for a leader while the changes for a user wait for one.
const LEADER_INTERVAL: Duration = Duration::from_millis(100);
