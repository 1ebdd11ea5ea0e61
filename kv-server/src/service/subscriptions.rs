//! Subscriptions: the watches of the HTTP port ([`kv_port::watch`]).
//!
//! One task compares each change with the watched ranges (`hub`), and marks the watches that have something to report
//! (`registry`). A stream takes them in turn when it is polled, and finds their changes in the history (`pages`).
//!
//! All of this runs on the thread of the port. The node only wakes the hub, once per round of entries, whatever the
//! number of watches. It applies no entry while the history is read, so each read is short.

mod hub;
mod index;
mod pages;
mod registry;

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kv_client::api::{Caller, Change, KeyRange, KvError, Login, Standby};
use kv_port::Error;
use kv_port::watch::{Page, Position, Update, Watch};
use raft_node::host::{Compacted, Pin, PinError};
use raft_node::machine::VersionsRead;
use rpc_core::runtime::BoxFuture;

pub(crate) use self::hub::Hub;
use self::pages::{Feed, Planner};
use self::registry::{NewWatch, Next, Turn, WatchId};
use crate::follow::fenced;
use crate::machine::rights::{self, Needs};
use crate::machine::{auth, compaction, follow};
use crate::{plant, readiness};

/// Watches of one stream.
pub(crate) struct Subscriber {
    hub: Arc<Hub>,
    stream: u64,
    login: Login,
    /// Turn whose changes were too many for one read.
    unfinished: Option<(Turn, Planner)>,
    /// Keys and pin for the pages of the last update.
    reported: Option<(Arc<Feed>, Arc<Pin>)>,
    /// Wait before the next look for a leader.
    pause: Option<BoxFuture<()>>,
}

impl Subscriber {
    pub(crate) fn new(hub: Arc<Hub>, login: Login) -> Self {
        let stream = hub.registry().open_stream(login.caller != Caller::Root);
        Self { hub, stream, login, unfinished: None, reported: None, pause: None }
    }

    /// Returns the revision that the node has applied.
    pub(crate) fn revision(&self) -> u64 {
        self.hub.node.look(|rows, _| rows.span().newest)
    }

    /// Adds a watch in the state that the node has applied, and returns the revision of that state.
    pub(crate) fn add(&mut self, id: i64, watch: &Watch) -> Result<u64, Error> {
        let node = &self.hub.node;
        readiness::check_data(node)?;
        if node.level() == 0 {
            // There is no history yet, as in the first moments of a cluster.
            return Err(KvError::NotLeader { leader: None }.into());
        }
        self.check_fence()?;
        self.check_rights(&watch.keys)?;
        // While the registry is locked, the hub gets no further than the revision that is read here.
        let mut registry = self.hub.registry();
        let present = node.pin();
        let newest = present.revision();
        let after = watch
            .start
            .map_or(newest, |start| start.saturating_sub(u64::from(!plant::START_EXCLUDED.is_planted())));
        let history = match watch.start {
            Some(_) => Some(self.pin_start(after)?).filter(|_| after < newest),
            None => None,
        };
        if !registry.is_followed() {
            registry.begin_following(present);
            self.hub.start();
        }
        let new = NewWatch { keys: &watch.keys, selection: watch.selection, after, newest, history };
        registry.add(WatchId { stream: self.stream, id }, new);
        Ok(newest)
    }

    /// Pins the revision after which a new watch reports changes.
    fn pin_start(&self, after: u64) -> Result<Pin, Error> {
        let node = &self.hub.node;
        // As in etcd, a watch may start at the revision of the compaction.
        let allowed =
            node.look(|rows, _| compaction::compacted(rows)).map_err(Error::disk)?.saturating_sub(1);
        match node.pin_at(after.max(allowed)) {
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

    /// As [`kv_port::watch::Subscription::progress_of`].
    pub(crate) fn progress_of(&self, id: i64) -> Option<u64> {
        self.hub.registry().progress_of(WatchId { stream: self.stream, id })
    }

    /// As [`kv_port::watch::Subscription::request_progress`].
    pub(crate) fn request_progress(&mut self) -> bool {
        let revision = self.revision();
        self.hub.registry().request_progress(self.stream, revision)
    }

    /// As [`kv_port::watch::Subscription::poll_update`].
    pub(crate) fn poll_update(&mut self, cx: &mut Context<'_>) -> Poll<Update> {
        self.reported = None;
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
                    Next::Nothing => return Poll::Pending,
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
        // The other tasks of the port run first.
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
        let mut plan = turn.feed.shared_plan(turn.wanted);
        if plan.is_none() {
            let step = |rows: &dyn VersionsRead| Ok(planner.step(rows, &turn.feed));
            plan = self.read_from(turn.wanted.from, &mut turn.pin, step)?;
        }
        let Some(plan) = plan else {
            self.unfinished = Some((turn, planner));
            return Ok(None);
        };
        self.hub.registry().advance(WatchId { stream: self.stream, id: turn.id }, plan.next, &turn.pin);
        if plan.pages.is_empty() {
            return Ok(None);
        }
        self.reported = Some((turn.feed, turn.pin));
        Ok(Some(Update::Changes { id: turn.id, revision: plan.next.revision_before(), pages: plan.pages }))
    }

    /// As [`kv_port::watch::Subscription::read`].
    pub(crate) fn read(&mut self, page: &Page) -> Result<Vec<Change>, Error> {
        let (feed, mut pin) = self.reported.clone().expect("a page belongs to the last update");
        self.read_from(page.from, &mut pin, |rows| pages::read(rows, &feed, page))
    }

    /// Reads a history that has all changes from a place on.
    fn read_from<T>(
        &self,
        from: Position,
        pin: &mut Arc<Pin>,
        mut read: impl FnMut(&dyn VersionsRead) -> io::Result<T>,
    ) -> Result<T, Error> {
        let node = &self.hub.node;
        let after = from.revision_before();
        let mut checked = |rows: &dyn VersionsRead| match rows.next_kept(after) {
            kept if kept == after => read(rows).map(Ok),
            // A restored cluster has skipped the revision.
            kept => Ok(Err(compacted(kept))),
        };
        let mut found = node.read_pinned(pin, &mut checked);
        if let Err(PinError::Lost { .. }) = found {
            // Watches share pins, so this one may have been for earlier changes.
            *pin = Arc::new(node.pin_at(after).map_err(|Compacted { begin }| compacted(begin))?);
            found = node.read_pinned(pin, &mut checked);
        }
        match found {
            Ok(found) => found,
            Err(PinError::Lost { oldest }) => Err(compacted(oldest)),
            Err(PinError::Disk(error)) => Err(Error::disk(error)),
        }
    }

    /// Checks that the changes have not moved to another cluster, where the client must continue.
    fn check_fence(&self) -> Result<(), Error> {
        match self.hub.node.look(|rows, _| follow::standby(rows)) {
            Some(Standby::Fenced) => Err(fenced().into()),
            Some(Standby::Follows) | None => Ok(()),
        }
    }

    /// Checks that the client may read the keys. Returns whether that needs a right.
    fn check_rights(&self, keys: &KeyRange) -> Result<bool, Error> {
        if self.login.caller == Caller::Root {
            return Ok(false);
        }
        self.hub.node.look(|rows, _| {
            if !auth::is_on(rows) {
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

/// Returns the error of a watch whose changes are known only after this revision.
fn compacted(after: u64) -> Error {
    KvError::Compacted { after }.into()
}

/// Number of reads of the history without a result after which a stream lets other tasks run.
const READS_PER_POLL: usize = 8;
/// Interval at which a stream looks for a leader while the changes for a user wait for one.
const LEADER_INTERVAL: Duration = Duration::from_millis(100);
