//! Application of entries: the effect of each command on the state head, the sessions and the rows.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::type_config::alias::EntryOf;

use super::HostConfig;
use super::history;
use super::marks::is_common_end;
use super::overlay::{Changes, Overlay};
use super::round::{MachineRows, Round};
use super::row::{
    CLASS_HEAD, CLASS_SESSION, CLASS_VERSION, CLASS_VERSION_VALUE, Origin, Row, Tree, damaged, head_item,
    successor,
};
use super::versions::{CopyOf, Loader, VersionChanges, Versions};
use crate::command::{Command, DETAIL_SIZE_MAX, Record, Reply, Verdict};
use crate::disk::Files;
use crate::machine::{ApplyContext, HistoryLimits, Moment, StateMachine};
use crate::plant;
use crate::state::entry::{Action, EntryContent, Order};
use crate::state::head::{LARGE_LEVEL, StateHead};
use crate::state::session::{Admission, Sessions};
use crate::types::{Proposal, StoredMembership, TypeConfig};

/// State as used by the task that applies entries.
pub(super) struct Writer {
    pub(super) tree: Tree,
    pub(super) head: StateHead,
    pub(super) sessions: Sessions,
    /// Sum of the hashes of the machine's rows, modulo 2^128.
    machine_hash: u128,
    /// An entry failed. Head and sessions may include it, but not its rows, so they must not be saved.
    pub(super) is_torn: bool,
}

impl Writer {
    /// Opens the state in `tree` as of the last save. A copy of its index may be in `files`.
    pub(super) fn open(tree: Tree, files: &dyn Files, config: &HostConfig) -> io::Result<(Self, Versions)> {
        let head = match tree.head()? {
            Some(head) => head,
            None => match tree.range(&[], None, 1)?.first() {
                Some((key, _)) => return Err(damaged(key, "there is no state head")),
                None => StateHead::default(),
            },
        };
        let sessions = load_sessions(&tree)?;
        let versions = load_versions(&tree, &head, files, config)?;
        Ok((Self::new(tree, head, sessions), versions))
    }

    /// Completes a state whose rows were loaded into `tree`, by writing its head.
    pub(super) fn loaded(tree: Tree, head: StateHead, sessions: Sessions) -> io::Result<Self> {
        tree.write(&vec![head_item(&head)?], [])?;
        Ok(Self::new(tree, head, sessions))
    }

    fn new(tree: Tree, head: StateHead, sessions: Sessions) -> Self {
        let machine_hash = head.rows_hash.wrapping_sub(sessions.hash());
        Self { tree, head, sessions, machine_hash, is_torn: false }
    }

    /// Applies entries from the front of `entries` on top of `overlay` and `versions` in memory, until a
    /// round is full. Returns its effects, and the replies in order.
    pub(super) fn apply<S: StateMachine>(
        &mut self,
        machine: &S,
        overlay: &Overlay,
        versions: &Versions,
        entries: &mut VecDeque<EntryOf<TypeConfig>>,
    ) -> io::Result<(Effects, Vec<Reply>)> {
        let tree = self.tree.clone();
        let mut round = Round::new(&tree, overlay, versions);
        let mut replies = Vec::with_capacity(entries.len());
        while let Some(entry) = entries.pop_front() {
            let index = entry.log_id.index;
            replies.push(self.apply_entry(machine, &mut round, entry)?);
            if round.is_full() || is_common_end(index) {
                break;
            }
        }
        Ok((self.end_round(round, replies.len())?, replies))
    }

    /// Removes the oldest revisions from the history, as many as a tick may.
    pub(super) fn forget_history(&mut self, overlay: &Overlay, versions: &Versions) -> io::Result<Effects> {
        let tree = self.tree.clone();
        let mut round = Round::new(&tree, overlay, versions);
        let mut count = 0;
        while count < FORGOTTEN_PER_TICK
            && let Some(forgotten) = self.forget_oldest(&mut round)?
        {
            count += forgotten;
        }
        self.end_round(round, 1)
    }

    /// Adds the hashes of a round to the head, and returns its effects.
    fn end_round(&mut self, mut round: Round<'_>, entry_count: usize) -> io::Result<Effects> {
        let row_changes = std::mem::take(&mut round.row_changes);
        let (changes, hash_change, versions) = round.into_changes()?;
        self.machine_hash = self.machine_hash.wrapping_add(hash_change);
        self.head.rows_hash = self.machine_hash.wrapping_add(self.sessions.hash());
        Ok(Effects { changes, row_changes, versions, entry_count })
    }

    fn apply_entry<S: StateMachine>(
        &mut self,
        machine: &S,
        round: &mut Round<'_>,
        entry: EntryOf<TypeConfig>,
    ) -> io::Result<Reply> {
        let log_id = entry.log_id;
        if self.head.last_applied.is_some_and(|last| last.index >= log_id.index) {
            return Err(io::Error::other(format!("entry {} was applied before", log_id.index)));
        }
        let reply = match entry.payload {
            EntryPayload::Blank => {
                if plant::LEASE_FROM_ELECTION.is_planted() {
                    self.head.timeline.iter_mut().for_each(|it| it.restored_ms = self.head.time_ms);
                }
                Reply::None
            }
            EntryPayload::Membership(membership) => {
                self.head.membership = StoredMembership::new(Some(log_id), membership);
                Reply::None
            }
            EntryPayload::Normal(Proposal(bytes)) => {
                let entry = EntryContent::decode(&bytes).map_err(|error| unreadable(log_id.index, &error))?;
                self.apply_action(machine, round, log_id.index, entry)?
            }
        };
        self.head.last_applied = Some(log_id);
        Ok(reply)
    }

    /// Returns the session rows that have changed since the last save.
    pub(super) fn session_rows(&mut self) -> Vec<(Bytes, Option<Row>)> {
        let changes = self.sessions.unsaved_rows().into_iter();
        let row = |(key, value): (Bytes, Option<Bytes>)| {
            let key: Bytes = [&[CLASS_SESSION], key.as_ref()].concat().into();
            let row = value.map(|value| Row::of(&key, SESSION_ORIGIN, &value));
            (key, row)
        };
        changes.map(row).collect()
    }

    /// Removes about as many sessions as one command may. Returns whether there were any.
    pub(super) fn drop_sessions(&mut self) -> bool {
        let had_any = self.sessions.session_count() > 0;
        self.sessions.expire(0, u64::MAX);
        self.head.rows_hash = self.machine_hash.wrapping_add(self.sessions.hash());
        had_any
    }

    fn apply_action<S: StateMachine>(
        &mut self,
        machine: &S,
        round: &mut Round<'_>,
        index: u64,
        EntryContent { clock_ms, action }: EntryContent,
    ) -> io::Result<Reply> {
        match (&action, clock_ms) {
            // A wall clock that was proposed before format level 1 does not change the cluster clock.
            _ if self.head.timeline.is_some() => self.head.set_clock(clock_ms.unwrap_or_default()),
            (Action::Command(command), _) => self.head.time_ms = self.head.time_ms.max(command.time_ms()),
            (Action::Order(_), _) => {}
        }
        let reply = match action {
            Action::Command(command) => self.apply_command(machine, round, index, command)?,
            Action::Order(order) => self.apply_order(machine, round, index, order)?,
        };
        if self.head.timeline.is_some() {
            self.forget(round, &self.history_limits(machine), FORGOTTEN_PER_ENTRY)?;
        }
        Ok(reply)
    }

    fn apply_command<S: StateMachine>(
        &mut self,
        machine: &S,
        round: &mut Round<'_>,
        index: u64,
        command: Command,
    ) -> io::Result<Reply> {
        let time_ms = self.head.time_ms;
        Ok(match command {
            Command::Found { cluster, session_lifetime_ms, .. } => {
                let cluster = *self.head.cluster.get_or_insert_with(|| {
                    self.head.session_lifetime_ms = session_lifetime_ms;
                    cluster
                });
                Reply::Founded { cluster }
            }
            Command::Open { nonce, .. } => self.sessions.open(index, nonce, time_ms, machine.sessions_max()),
            Command::Write { session, sequence, floor, body, time_ms: wall_ms } => {
                match self.sessions.admit(session, sequence, floor, time_ms) {
                    Admission::Answer(reply) => reply,
                    Admission::Apply => {
                        let record = self.apply_body(machine, round, index, wall_ms, &body)?;
                        self.sessions.settle(session, sequence, record.clone());
                        Reply::Settled(record)
                    }
                }
            }
            Command::Resolve { session, sequence, floor, .. } => {
                let by_index = || self.head.entry_number(index);
                let revision = self.head.timeline.map_or_else(by_index, |timeline| timeline.revision);
                self.sessions.resolve(session, sequence, floor, time_ms, revision)
            }
            Command::Close { session, .. } => self.sessions.close(session),
            Command::Expire { .. } => self.sessions.expire(self.head.session_lifetime_ms, time_ms),
        })
    }

    fn apply_order<S: StateMachine>(
        &mut self,
        machine: &S,
        round: &mut Round<'_>,
        index: u64,
        order: Order,
    ) -> io::Result<Reply> {
        Ok(match order {
            Order::Raise { level } if level > machine.level_max() => {
                return Err(io::Error::other(format!(
                    "log entry {index} needs a newer version of this program: it begins format level {level}"
                )));
            }
            Order::Raise { level } => {
                self.head.raise(level, index);
                Reply::None
            }
            Order::Tick { wall_ms, frees_space } => {
                let Some(timeline) = self.head.timeline else { return Ok(Reply::None) };
                let expired = self.sessions.expire(self.head.session_lifetime_ms, self.head.time_ms);
                let mut moment = self.moment(index, wall_ms);
                if plant::LEASE_BY_WALL_CLOCK.is_planted() {
                    moment.clock_ms = wall_ms;
                }
                let mut rows = MachineRows::new(round, index, timeline, moment);
                let done = machine.tick(&moment, &mut rows)?;
                self.head.timeline = Some(rows.timeline);
                let limits = match frees_space {
                    true if timeline.level < LARGE_LEVEL => HistoryLimits { size_max: 0, age_ms_max: 0 },
                    true => LIMITS_ON_FULL_DISK,
                    false => self.history_limits(machine),
                };
                let forgotten = self.forget(round, &limits, FORGOTTEN_PER_TICK)?;
                let sessions = if let Reply::Expired { count } = expired { count } else { 0 };
                // What is left is removed by the next one.
                let is_unfinished = u64::from(forgotten >= FORGOTTEN_PER_TICK);
                Reply::Expired { count: sessions + done + is_unfinished }
            }
            Order::Submit { wall_ms, body } => {
                Reply::Settled(self.apply_body(machine, round, index, wall_ms, &body)?)
            }
            Order::LimitHistory(limits) => {
                if let Some(timeline) = &mut self.head.timeline {
                    timeline.history = Some(limits);
                }
                Reply::None
            }
        })
    }

    /// Applies a command of the machine. Returns the record of its outcome.
    fn apply_body<S: StateMachine>(
        &mut self,
        machine: &S,
        round: &mut Round<'_>,
        index: u64,
        wall_ms: u64,
        body: &Bytes,
    ) -> io::Result<Record> {
        let (revision, detail) = match self.head.timeline {
            None => {
                let (revision, time_ms) = (self.head.entry_number(index), self.head.time_ms);
                let mut rows = MachineRows::plain(round, index, revision);
                (revision, machine.apply(&ApplyContext { revision, time_ms }, &mut rows, body)?)
            }
            Some(timeline) => {
                let moment = self.moment(index, wall_ms);
                let mut rows = MachineRows::new(round, index, timeline, moment);
                let detail = machine.apply_versioned(&moment, &mut rows, body)?;
                self.head.timeline = Some(rows.timeline);
                (rows.timeline.revision, detail)
            }
        };
        if detail.len() > DETAIL_SIZE_MAX {
            let what = format!("entry {index}: detail of {} bytes exceeds {DETAIL_SIZE_MAX}", detail.len());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
        Ok(Record { verdict: Verdict::Applied, revision, detail })
    }

    /// Returns the limits of the history of this cluster.
    fn history_limits<S: StateMachine>(&self, machine: &S) -> HistoryLimits {
        let set = self.head.timeline.and_then(|timeline| timeline.history);
        set.unwrap_or_else(|| machine.history_limits())
    }

    fn moment(&self, index: u64, wall_ms: u64) -> Moment {
        Moment {
            clock_ms: self.head.time_ms,
            wall_ms,
            entry: self.head.entry_number(index),
            restored_ms: self.head.timeline.map_or(0, |timeline| timeline.restored_ms),
            level: self.head.level(),
        }
    }

    /// Removes the oldest revisions from the history while it exceeds `limits`, until `versions_max` versions
    /// are removed. Returns their number, which is larger if the last revision had many.
    fn forget(
        &mut self,
        round: &mut Round<'_>,
        limits: &HistoryLimits,
        versions_max: usize,
    ) -> io::Result<usize> {
        let mut count = 0;
        while count < versions_max && round.versions.is_over(limits, self.head.time_ms) {
            let Some(forgotten) = self.forget_oldest(round)? else { break };
            count += forgotten;
        }
        Ok(count)
    }

    /// Removes the oldest revision from the history, if there is one. Returns the number of removed versions,
    /// at least 1.
    fn forget_oldest(&mut self, round: &mut Round<'_>) -> io::Result<Option<usize>> {
        let Some((revision, forgotten)) = round.versions.forget_oldest() else { return Ok(None) };
        for (key, kept) in &forgotten {
            round.forget_version(key, kept)?;
        }
        if let Some(timeline) = &mut self.head.timeline {
            timeline.oldest = revision;
        }
        // A revision that only created rows has no version to remove.
        Ok(Some(forgotten.len().max(1)))
    }
}

/// Effects of a round.
pub(super) struct Effects {
    /// Combined changes of all rows.
    pub(super) changes: Changes,
    /// Individual changes of the machine's plain rows.
    pub(super) row_changes: Vec<history::RowChange>,
    /// Changes of the versioned rows.
    pub(super) versions: VersionChanges,
    /// Number of entries.
    pub(super) entry_count: usize,
}

/// Loads the index of the versioned rows.
fn load_versions(
    tree: &Tree,
    head: &StateHead,
    files: &dyn Files,
    config: &HostConfig,
) -> io::Result<Versions> {
    let Some(timeline) = head.timeline else { return Ok(Versions::default()) };
    let values_size_max = config.values_size_max();
    if !config.verify {
        let head = tree.get(&[CLASS_HEAD])?.unwrap_or_default();
        match Versions::read_copy(files, CopyOf { head: &head, values_size_max }) {
            Ok(Some(versions)) => return Ok(versions),
            Ok(None) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(%error, "all keys are read instead"),
        }
    }
    let mut versions = Loader::new(timeline.oldest, values_size_max);
    let mut from = Bytes::from_static(&[CLASS_VERSION]);
    loop {
        let found = tree.range(&from, Some(&[CLASS_VERSION_VALUE]), VERSION_ROWS_PER_READ)?;
        let Some((last, _)) = found.last() else { return Ok(versions.finish()) };
        from = successor(last);
        for (key, item) in found {
            let row = Row::decode(&key, item)?;
            let value = tree.value(&key, &row)?;
            versions.add(&key, &value, &row)?;
        }
    }
}

/// Loads the session table from its rows.
fn load_sessions(tree: &Tree) -> io::Result<Sessions> {
    let mut sessions = Sessions::default();
    let mut from = Bytes::from_static(&[CLASS_SESSION]);
    loop {
        let found = tree.range(&from, Some(&[CLASS_SESSION + 1]), SESSION_ROWS_PER_READ)?;
        let Some((last, _)) = found.last() else { return Ok(sessions) };
        from = successor(last);
        for (key, item) in found {
            let value = tree.item_value(&key, item)?;
            sessions.load_row(&key[1..], &value).map_err(|what| damaged(&key, what))?;
        }
    }
}

/// Returns the error for a committed entry that this program cannot read. The node must stop, because its
/// state would differ from that of the others if it skipped the entry.
fn unreadable(index: u64, error: &dyn std::error::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index} cannot be applied: {error}"))
}

/// Limits of the history while the disk is full. Watches continue after the last change that they reported,
/// and long lists at the revision of their first page, so the last seconds stay.
const LIMITS_ON_FULL_DISK: HistoryLimits = HistoryLimits { size_max: u64::MAX, age_ms_max: 10_000 };
/// Rows of sessions are not created by a single write.
const SESSION_ORIGIN: Origin = Origin { index: 0, n: 0 };
/// Number of versions after which an entry removes no further revision from the history. Most entries add one
/// version, so the history shrinks.
const FORGOTTEN_PER_ENTRY: usize = 64;
/// Number of versions after which a tick removes no further revision from the history.
const FORGOTTEN_PER_TICK: usize = 4_096;
/// Number of rows that are read at once when the index of the versions is loaded.
const VERSION_ROWS_PER_READ: usize = 1_024;
/// Number of rows that are read at once when the session table is loaded.
const SESSION_ROWS_PER_READ: usize = 1_024;
