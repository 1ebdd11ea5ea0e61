//! Application of entries: the effect of each command on the state head, the sessions and the rows.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::type_config::alias::EntryOf;

use super::forget::{FORGOTTEN_PER_ENTRY, FORGOTTEN_PER_TICK};
use super::marks::is_common_end;
use super::replica::Replica;
use super::view::View;
use crate::command::{CodecError, Command, DETAIL_SIZE_MAX, Record, Reply, Verdict};
use crate::disk::damaged;
use crate::machine::{ApplyContext, HistoryLimits, Moment, Rollback, StateMachine};
use crate::plant;
use crate::state::cluster_size::ClusterSize;
use crate::state::damage::is_repairable;
use crate::state::entry::{Action, EntryContent, Order};
use crate::state::head::StateHead;
use crate::state::levels::{DRAWN_IDS_LEVEL, LARGE_LEVEL};
use crate::state::newer_format::{NewerFormat, newer_record};
use crate::state::session::{Admission, Sessions};
use crate::types::{Proposal, StoredMembership, TypeConfig};

/// State as used by the task that applies entries.
pub(super) struct Writer<'a, S> {
    pub(super) machine: &'a S,
    pub(super) replica: &'a mut Replica,
    pub(super) sessions: &'a mut Sessions,
    /// The last entry has met a damaged row before it changed anything but the clock.
    pub(super) can_repeat: bool,
}

impl<S: StateMachine> Writer<'_, S> {
    /// Applies entries from the front of `entries`, until a round is full. Returns their replies in order.
    pub(super) fn apply(&mut self, entries: &mut VecDeque<EntryOf<TypeConfig>>) -> io::Result<Vec<Reply>> {
        assert!(self.replica.versions.unsettled_revision().is_none(), "the last entry is not settled");
        let (mut replies, full) =
            (Vec::with_capacity(entries.len()), self.replica.tree.changed_size + SIZE_FULL);
        while let Some(entry) = entries.pop_front() {
            let index = entry.log_id.index;
            let time_ms = self.replica.head.time_ms;
            match self.apply_entry(&entry) {
                Err(_) if self.can_repeat => {
                    self.replica.head.time_ms = time_ms;
                    entries.push_front(entry);
                    break;
                }
                reply => replies.push(reply?),
            }
            let is_unsettled = self.replica.versions.unsettled_revision().is_some();
            if self.replica.tree.changed_size >= full || is_common_end(index) || is_unsettled {
                break;
            }
        }
        Ok(replies)
    }

    fn apply_entry(&mut self, entry: &EntryOf<TypeConfig>) -> io::Result<Reply> {
        let (head, log_id, mut reply) = (&mut self.replica.head, entry.log_id, Reply::None);
        if head.last_applied.is_some_and(|last| last.index >= log_id.index) {
            return Err(io::Error::other(format!("entry {} was applied before", log_id.index)));
        }
        if head.last_applied.is_some_and(|last| last.leader_id != log_id.leader_id) {
            head.lineage.end_branch();
        }
        match &entry.payload {
            EntryPayload::Blank if plant::LEASE_FROM_ELECTION.is_planted() => {
                head.timeline.iter_mut().for_each(|it| it.restored_ms = head.time_ms);
            }
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                head.set_membership(StoredMembership::new(Some(log_id), membership.clone()));
            }
            EntryPayload::Normal(Proposal(bytes)) => {
                // The node must stop: if it skipped the entry, its state would differ from the others.
                let unreadable = |error| match error {
                    CodecError::Version { found: found @ 1.. } => newer_record(
                        &format!("log entry {}", log_id.index),
                        &format!("command format {found}"),
                    ),
                    error => damaged(format!("log entry {} cannot be applied: {error}", log_id.index)),
                };
                reply = self.apply_action(log_id.index, EntryContent::decode(bytes).map_err(unreadable)?)?;
                self.replica.head.extend_lineage(log_id, bytes);
            }
        }
        self.replica.head.last_applied = Some(log_id);
        self.replica.unsaved_count += 1;
        Ok(reply)
    }

    fn apply_action(
        &mut self,
        index: u64,
        EntryContent { clock_ms, action }: EntryContent,
    ) -> io::Result<Reply> {
        let head = &mut self.replica.head;
        match &action {
            // A wall clock that was proposed before format level 1 does not change the cluster clock.
            _ if head.timeline.is_some() => head.set_clock(clock_ms.unwrap_or_default()),
            Action::Command(command) => head.time_ms = head.time_ms.max(command.time_ms()),
            Action::Order(_) => {}
        }
        let reply = match action {
            Action::Command(command) => self.apply_command(index, command)?,
            Action::Order(order) => self.apply_order(index, order)?,
        };
        self.replica.forget(Some(history_limits(&self.replica.head, self.machine)), FORGOTTEN_PER_ENTRY)?;
        Ok(reply)
    }

    fn apply_command(&mut self, index: u64, command: Command) -> io::Result<Reply> {
        let (head, sessions) = (&mut self.replica.head, &mut *self.sessions);
        let time_ms = head.time_ms;
        Ok(match command {
            Command::Found { cluster, session_lifetime_ms, .. } => {
                let cluster = *head.cluster.get_or_insert_with(|| {
                    head.session_lifetime_ms = session_lifetime_ms;
                    cluster
                });
                Reply::Founded { cluster }
            }
            Command::Open { nonce, .. } => {
                let is_drawn = head.level() >= DRAWN_IDS_LEVEL && !plant::SESSION_ID_REPEATS.is_planted();
                let id = if is_drawn { sessions.draw_id(index, nonce, head.level()) } else { index };
                sessions.open(id, nonce, time_ms, self.machine.sessions_max())
            }
            // The session changes last, so that the write can be repeated after a repair.
            Command::Write { session, sequence, floor, body, time_ms: wall_ms }
                if sessions.is_new(session, sequence, floor) =>
            {
                let record = self.apply_repeatable(index, wall_ms, &body)?;
                self.sessions.settle_new(session, sequence, floor, time_ms, record.clone());
                Reply::Settled(record)
            }
            Command::Write { session, sequence, floor, body, time_ms: wall_ms } => {
                match sessions.admit(session, sequence, floor, time_ms) {
                    Admission::Answer(reply) => reply,
                    Admission::Apply => {
                        let record = self.apply_body(index, wall_ms, &body)?;
                        self.sessions.settle(session, sequence, record.clone());
                        Reply::Settled(record)
                    }
                }
            }
            Command::Resolve { session, sequence, floor, .. } => {
                let revision = head.timeline.map_or_else(|| head.entry_number(index), |it| it.revision);
                sessions.resolve(session, sequence, floor, time_ms, revision)
            }
            Command::Close { session, .. } => sessions.close(session),
            Command::Expire { .. } => sessions.expire(head.session_lifetime_ms, time_ms),
        })
    }

    fn apply_order(&mut self, index: u64, order: Order) -> io::Result<Reply> {
        let head = &mut self.replica.head;
        match order {
            Order::Raise { level } | Order::Found { level, .. } if level > self.machine.level_max() => {
                let subject = format!("log entry {index}");
                return Err(NewerFormat { subject, level, supported: self.machine.level_max() }.into());
            }
            Order::Raise { level } => {
                // An import raises the level before it has a cluster.
                if head.cluster.is_some() && level > head.level() {
                    tracing::info!(
                        index,
                        "the cluster has switched from format level {} to {level}: versions without that level can \
                         no longer read its data",
                        head.level()
                    );
                }
                head.raise(level, index);
            }
            Order::Found { cluster, session_lifetime_ms, wall_ms, level } => {
                if head.cluster.is_none() {
                    head.begin(level, wall_ms);
                }
                return self
                    .apply_command(index, Command::Found { cluster, session_lifetime_ms, time_ms: wall_ms });
            }
            Order::Retain(retention) => {
                if let Some(timeline) = &mut head.timeline {
                    timeline.retention = retention;
                }
            }
            Order::Register { seen, members } => {
                let verdict =
                    if head.register(index, seen, members) { Verdict::Applied } else { Verdict::RolledBack };
                return Ok(Reply::Settled(Record {
                    verdict,
                    revision: head.revision(),
                    detail: Bytes::new(),
                }));
            }
            Order::Resize { voters } => {
                if let Some(timeline) = &mut head.timeline {
                    timeline.size = Some(ClusterSize { voters, index });
                }
            }
            Order::Tick { .. } if head.timeline.is_none() => {}
            Order::Tick { wall_ms, frees_space } => return self.tick(index, wall_ms, frees_space),
            Order::Submit { wall_ms, body } => {
                return self.apply_repeatable(index, wall_ms, &body).map(Reply::Settled);
            }
            Order::LimitHistory(limits) => head.timeline.iter_mut().for_each(|it| it.history = Some(limits)),
        }
        Ok(Reply::None)
    }

    /// Removes what has expired. The reply counts it.
    fn tick(&mut self, index: u64, wall_ms: u64, frees_space: bool) -> io::Result<Reply> {
        let (head, mut moment) = (&self.replica.head, self.moment(index, wall_ms));
        let limits = match frees_space {
            true if head.level() < LARGE_LEVEL => HistoryLimits { size_max: 0, age_ms_max: 0 },
            true => LIMITS_ON_FULL_DISK,
            false => history_limits(head, self.machine),
        };
        let expired = self.sessions.expire(head.session_lifetime_ms, head.time_ms);
        if plant::LEASE_BY_WALL_CLOCK.is_planted() {
            moment.clock_ms = wall_ms;
        }
        let done =
            View::change(self.replica, index, Bytes::new(), moment, |rows| self.machine.tick(&moment, rows))?;
        let done = done.unwrap_or_else(|rollback| {
            tracing::error!(index, "the state machine's tick is rolled back: {rollback}");
            0
        });
        // What is left is removed by the next one.
        let is_unfinished = self.replica.forget(Some(limits), FORGOTTEN_PER_TICK)? >= FORGOTTEN_PER_TICK;
        let sessions = if let Reply::Expired { count } = expired { count } else { 0 };
        Ok(Reply::Expired { count: sessions + done + u64::from(is_unfinished) })
    }

    /// As [`Writer::apply_body`]. If it meets a damaged row before it has changed anything, the entry is tried again after the repair.
    fn apply_repeatable(&mut self, index: u64, wall_ms: u64, body: &Bytes) -> io::Result<Record> {
        let progress = |replica: &Replica| {
            (replica.tree.changed_size, replica.head.timeline.as_ref().map(|timeline| timeline.oldest))
        };
        let before = progress(self.replica);
        self.apply_body(index, wall_ms, body).inspect_err(|error| {
            let replica = &*self.replica;
            let is_unchanged = progress(replica) == before
                && replica.versions.unsettled_revision().is_none()
                && replica.notes.after(index.saturating_sub(1)).is_some_and(|notes| notes.is_empty());
            self.can_repeat = is_unchanged && is_repairable(error) && replica.tree.damage.has_repairer();
        })
    }

    /// Applies a command of the machine. Returns the record of its outcome.
    fn apply_body(&mut self, index: u64, wall_ms: u64, body: &Bytes) -> io::Result<Record> {
        let moment = self.moment(index, wall_ms);
        let applied = View::change(self.replica, index, body.clone(), moment, |rows| {
            let detail = if moment.level == 0 {
                let context = ApplyContext { revision: moment.entry, time_ms: moment.clock_ms };
                self.machine.apply(&context, rows, body)?
            } else {
                self.machine.apply_versioned(&moment, rows, body)?
            };
            Rollback::check_size("an answer", detail.len(), DETAIL_SIZE_MAX)?;
            Ok(detail)
        })?;

        let revision = self.replica.head.timeline.map_or(moment.entry, |timeline| timeline.revision);
        Ok(match applied {
            Ok(detail) => Record { verdict: Verdict::Applied, revision, detail },
            Err(rollback) => {
                Record { verdict: Verdict::RolledBack, revision, detail: rollback.to_string().into() }
            }
        })
    }

    fn moment(&self, index: u64, wall_ms: u64) -> Moment {
        let head = &self.replica.head;
        let restored_ms = head.timeline.map_or(0, |timeline| timeline.restored_ms);
        Moment {
            clock_ms: head.time_ms,
            wall_ms,
            entry: head.entry_number(index),
            restored_ms,
            level: head.level(),
        }
    }
}

/// Returns the limits of the history of a cluster.
pub(super) fn history_limits(head: &StateHead, machine: &impl StateMachine) -> HistoryLimits {
    head.timeline.and_then(|timeline| timeline.history).unwrap_or_else(|| machine.history_limits())
}

/// Size in bytes of the changes at which a round ends. The entry that reaches it is the last one.
const SIZE_FULL: usize = 1024 * 1024;
/// Limits of the history while the disk is full. Watches continue after the last change that they reported,
/// and long lists at the revision of their first page, so the last seconds stay.
const LIMITS_ON_FULL_DISK: HistoryLimits = HistoryLimits { size_max: u64::MAX, age_ms_max: 10_000 };
