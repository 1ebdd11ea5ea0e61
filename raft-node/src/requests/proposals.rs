//! Proposals: admits commands, proposes or forwards them, and repeats the same command if its outcome is
//! unknown. The final answer is never more certain than what is known.
//!
//! An outcome belongs to (session, sequence). Once one attempt of a call may be in a log, no later refusal
//! makes the outcome *not committed*. It is safe to propose the same command again, because the session table
//! applies it only once. Only the leader can append it, so a node without one waits for an election, and does
//! not try other nodes as clients do.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ClientWriteError;
use rpc_core::rpc::retry::Attempts;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::{Semaphore, SemaphorePermit};

pub(crate) use self::capacity::Waiting;
use self::capacity::{Admitted, Capacity};
use self::entries::Entry;
use self::forwards::Forward;
use self::repeats::Repeats;
use super::batcher::Batcher;
use super::leader::{ROUTE_BACKOFF, ROUTE_PAUSE, Route, await_leader, refusal, route};
use super::own_writes::OwnWrites;
use super::read_index;
use crate::command::Reply;
use crate::config::Timers;
use crate::lifecycle::{Lifecycle, Running};
use crate::machine::StateMachine;
use crate::network::messages::AskAnswer;
use crate::observe::spans::{Spans, TraceStep};
use crate::outcome::NodeRefusal;
use crate::plant;
use crate::requests::propose_error::{ProposeError, word_of};
use crate::state::any_machine::AnyEngine;
use crate::state::client_command::ClientCommand;
use crate::state::entry::{EntryContent, Order};
use crate::storage::log::LogStore;
use crate::storage::space::DiskSpace;

mod alone;
mod capacity;
mod entries;
mod forwards;
mod repeats;

/// Proposes commands on this node, or forwards them to the leader.
pub(crate) struct Proposals {
    /// Tells whether Raft runs, and who leads.
    lifecycle: Arc<Lifecycle>,
    runtime: Runtime,
    timers: Timers,
    /// Maximum size of a command in bytes.
    body_size_max: usize,
    engine: Arc<AnyEngine>,
    log: LogStore,
    space: Arc<DiskSpace>,
    spans: Arc<Spans>,
    pub(crate) capacity: Capacity,
    repeats: Repeats,
    entries: Batcher<Entry>,
    forwards: Batcher<Forward>,
    pub(super) reads: Batcher<read_index::Reader>,
    pub(crate) own_writes: OwnWrites,
    closed: AtomicBool,
    /// Permits for commands that are forwarded to another node.
    places: Semaphore,
}

impl Proposals {
    pub(crate) fn new(lifecycle: Arc<Lifecycle>) -> Self {
        let engine = Arc::new(lifecycle.engine.clone());
        Self {
            runtime: lifecycle.runtime.clone(),
            timers: lifecycle.config.timers.clone(),
            body_size_max: lifecycle.config.limits.body_size_max,
            log: lifecycle.log.clone(),
            space: Arc::clone(&lifecycle.space),
            spans: Arc::clone(&lifecycle.spans),
            capacity: Capacity::new(lifecycle.runtime.clone(), lifecycle.config.limits.clone()),
            repeats: Repeats::default(),
            entries: entries::batcher(&lifecycle.runtime, lifecycle.weak_running(), Arc::downgrade(&engine)),
            forwards: forwards::batcher(&lifecycle.runtime, lifecycle.weak_running()),
            reads: read_index::batcher(&lifecycle),
            own_writes: OwnWrites::default(),
            engine,
            lifecycle,
            closed: AtomicBool::new(false),
            places: Semaphore::new(FORWARDS_MAX),
        }
    }

    /// Refuses all later commands.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    /// Returns whether commands are refused.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Waits until every proposal of this node is answered.
    pub(crate) async fn settled(&self) {
        // Polled, because a node stops only once, and an event would cost every proposal something.
        while !self.capacity.is_empty() {
            self.runtime.sleep(ROUTE_PAUSE).await;
        }
    }

    /// Gets an answer to `command` from the leader by `deadline`, however often the leader changes.
    pub(crate) async fn settle(
        &self,
        mut command: ClientCommand,
        deadline: Instant,
    ) -> Result<Reply, ProposeError> {
        let runtime = &self.runtime;
        let _admitted = self.admit(&command)?;
        // Leaves time for a last resolve to reach the log before the deadline.
        let time_left = deadline - runtime.now();
        let resolve_at = deadline - (time_left / 4).min(self.timers.heartbeat * 2);
        let mut lost = false;
        // Permit for forwarded commands. Once acquired, it is kept until the command is settled.
        let mut place: Option<SemaphorePermit<'_>> = None;
        let mut attempts = Attempts::new(deadline, ROUTE_BACKOFF);
        attempts.require(ROUTE_PAUSE);
        loop {
            if let ClientCommand::Write { session, sequence, floor, .. } = command
                && lost
                && runtime.now() >= resolve_at
            {
                command = ClientCommand::Resolve { session, sequence, floor };
            }
            let until =
                if lost && matches!(command, ClientCommand::Write { .. }) { resolve_at } else { deadline };
            let answer = match self.route() {
                Ok(Route::Here(_)) => self.attempt(&command, deadline).await,
                // The leader may run an older program, whose cluster is at a level that lacks this command.
                Ok(Route::There(..)) if !self.lifecycle.has_serving_level() => {
                    Err(NodeRefusal::NotLeader { leader: None }.into())
                }
                // Commands without a session renew leases, and must not wait behind a flood of writes.
                Ok(Route::There(..))
                    if place.is_none() && !matches!(command, ClientCommand::Submit { .. }) =>
                {
                    place = runtime.timeout_at(until, self.places.acquire()).await.ok().and_then(Result::ok);
                    if place.is_none() && runtime.now() >= deadline {
                        return Err(if lost { ProposeError::Lost } else { NodeRefusal::Busy.into() });
                    }
                    // Another node may be the leader by now.
                    continue;
                }
                Ok(Route::There(running, leader)) => {
                    let span = self.spans.begin(|| TraceStep::Forwarded { to: leader.name.id });
                    let answer = forwards::forward(&self.forwards, running, leader, &command, until).await;
                    let answer =
                        answer.inspect(|answer| self.note_own_write(answer)).and_then(forwards::reply_in);
                    span.end(word_of(&answer));
                    answer
                }
                Ok(Route::Nowhere(refusal)) => Err(refusal.into()),
                Err(_) if lost => return Err(ProposeError::Lost),
                Err(refusal) => return Err(refusal.into()),
            };
            let is_late = answer.is_err() && !attempts.has_time(runtime.now());
            if let Some(settled) = conclude(answer, &command, &mut lost, is_late) {
                return settled;
            }
            // Boxed because it is large, and few commands need it.
            Box::pin(await_leader(&self.lifecycle, &mut attempts, until)).await;
        }
    }

    /// Makes stale reads wait for the write that the leader has applied, if the answer is that of one.
    fn note_own_write(&self, answer: &AskAnswer) {
        let AskAnswer::Settled { applied: true, applied_at, .. } = answer else { return };
        match applied_at {
            Some(applied_at) => self.own_writes.note(*applied_at),
            None => self.own_writes.note_unplaced(self.runtime.boot_time()),
        }
    }

    /// Proposes `command` on this node, once.
    pub(crate) async fn propose(
        &self,
        command: &ClientCommand,
        deadline: Instant,
    ) -> Result<Reply, ProposeError> {
        let _admitted = self.admit(command)?;
        self.attempt(command, deadline).await
    }

    /// Proposes an admitted command on this node, once.
    async fn attempt(&self, command: &ClientCommand, deadline: Instant) -> Result<Reply, ProposeError> {
        let running = self.lifecycle.running().ok_or(NodeRefusal::NotMember)?;
        if self.log.stall().is_blocked() {
            // The command is tried again, at the successor or after the stall.
            return Err(NodeRefusal::NotLeader { leader: running.other_leader() }.into());
        }
        if self.runtime.now() >= deadline {
            return Err(NodeRefusal::Deadline.into());
        }
        let span = self.spans.begin(|| TraceStep::Proposed);
        let answer = match command {
            ClientCommand::Write { session, sequence, .. } => {
                let (name, runtime) = ((*session, *sequence), &self.runtime);
                // As an argument, the future would be stored three times.
                let propose = pin!(self.propose_in_turn(running, command, deadline));
                self.repeats.share(name, runtime, deadline, propose).await
            }
            _ => self.propose_in_turn(running, command, deadline).await,
        };
        span.end(word_of(&answer));
        answer
    }

    /// Proposes a command when it is its turn.
    async fn propose_in_turn(
        &self,
        running: &Running,
        command: &ClientCommand,
        deadline: Instant,
    ) -> Result<Reply, ProposeError> {
        let turn = self.capacity.turn(command.size(), deadline).await?;
        let answer = self.propose_now(running, command, deadline).await;
        if let Some(turn) = turn
            && !matches!(answer, Err(ProposeError::Refused(_)))
        {
            turn.end();
        }
        answer
    }

    /// Encodes and proposes a command whose turn has come.
    async fn propose_now(
        &self,
        running: &Running,
        command: &ClientCommand,
        deadline: Instant,
    ) -> Result<Reply, ProposeError> {
        if !self.lifecycle.has_serving_level() {
            // The entry that founds the cluster or raises its level must come first.
            return Err(NodeRefusal::NotLeader { leader: None }.into());
        }
        // Writes that free space are accepted, as are all small commands: a client needs a session to remove
        // anything. A large write is checked after its turn has come, because the earlier ones need space too.
        if let ClientCommand::Write { body, .. } = command
            && running.leads()
            && let Some(space) = self.space.shortage_for(body.len())
        {
            if !self.engine.machine.frees_space(body) {
                return Err(NodeRefusal::DiskFull { free: space.free, reserve: space.reserve() }.into());
            }
            if !self.space.admits_delete(self.runtime.now()) {
                return Err(NodeRefusal::Busy.into());
            }
        }
        let (wall_ms, clock_ms) = (self.runtime.wall_ms(), self.lifecycle.clock_ms(running));
        let max = self.body_size_max;
        let bytes = command
            .encode(wall_ms, clock_ms)
            .map_err(|_| NodeRefusal::TooLarge { size: command.size(), max })?;
        self.propose_bytes(running, bytes, deadline).await
    }

    /// Proposes an order of the leader, once. Returns the reply if it was applied in time.
    pub(crate) async fn order(&self, running: &Running, order: &Order, deadline: Instant) -> Option<Reply> {
        let needs_level = !matches!(order, Order::Found { .. } | Order::Raise { .. });
        if needs_level && !self.lifecycle.has_serving_level() {
            return None;
        }
        match EntryContent::encode_order(order, self.lifecycle.clock_ms(running)) {
            Ok(bytes) => self.propose_bytes(running, bytes, deadline).await.ok(),
            Err(error) => {
                tracing::error!(%error, "an order of the leader could not be encoded");
                None
            }
        }
    }

    /// Proposes an encoded entry, once.
    pub(crate) async fn propose_bytes(
        &self,
        running: &Running,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<Reply, ProposeError> {
        let runtime = &self.runtime;
        let mut written = pin!(async { entries::propose(&self.entries, running, bytes).await.await });
        let begun = runtime.now();
        let mut now = begun;
        let written = loop {
            let look = deadline.min(now + self.timers.election_max / 2);
            let written = runtime.timeout_at(look, written.as_mut()).await;
            if written.is_ok() || look == deadline {
                break written;
            }
            // Another leader may commit the entry. The caller finds that leader sooner than this node learns
            // of it.
            if running.network.is_cut_off() || running.roles.announced_leader().is_some() {
                return Err(ProposeError::Lost);
            }
            now = runtime.now();
        };
        Err(match written {
            Ok(Ok(Ok(response))) => {
                self.log.timings().answered(response.log_id.index, begun);
                return Ok(response.data);
            }
            Ok(Ok(Err(ClientWriteError::ForwardToLeader(forward)))) => {
                let elected_just_now = running.metrics.borrow_watched().last_quorum_acked.is_none();
                ProposeError::Refused(match refusal(forward) {
                    // This node has just been elected, so its lease has not started yet.
                    NodeRefusal::LeaseExpired if elected_just_now => NodeRefusal::NotLeader { leader: None },
                    // The next answer renews the lease, so the command is tried again.
                    NodeRefusal::LeaseExpired if running.network.awaits_distant_answers() => {
                        NodeRefusal::NotLeader { leader: None }
                    }
                    refusal => refusal,
                })
            }
            Err(_) if plant::LATE_MEANS_REFUSED.is_planted() => NodeRefusal::Deadline.into(),
            // The outcome is unknown: a removed entry may still exist on other nodes, a fatal error says
            // nothing about the entry, and a late proposal may still be committed.
            Ok(Ok(Err(_)) | Err(_)) | Err(_) => ProposeError::Lost,
        })
    }

    /// Checks that waiting for a leader can help.
    pub(super) fn check_open(&self) -> Result<(), NodeRefusal> {
        if self.is_closed() {
            return Err(NodeRefusal::Draining);
        }
        if self.lifecycle.has_left() {
            return Err(NodeRefusal::NotMember);
        }
        Ok(())
    }

    /// Returns the current destination of requests.
    ///
    /// # Errors
    /// As [`Proposals::check_open`].
    pub(super) fn route(&self) -> Result<Route<'_>, NodeRefusal> {
        self.check_open().map(|()| route(self.lifecycle.running()))
    }

    fn admit(&self, command: &ClientCommand) -> Result<Admitted<'_>, NodeRefusal> {
        if self.is_closed() {
            return Err(NodeRefusal::Draining);
        }
        self.capacity.admit(command.size())
    }
}

impl fmt::Debug for Proposals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Proposals")
    }
}

/// Returns the final answer to a command whose last attempt returned `answer`, or `None` if it must be tried
/// again. `lost` means that an earlier attempt may be in a log, whatever the later ones return.
fn conclude(
    answer: Result<Reply, ProposeError>,
    command: &ClientCommand,
    lost: &mut bool,
    is_late: bool,
) -> Option<Result<Reply, ProposeError>> {
    match answer {
        Err(ProposeError::Lost) if !is_late => {
            *lost = true;
            None
        }
        Err(ProposeError::Refused(NodeRefusal::NotLeader { .. } | NodeRefusal::NotMember)) if !is_late => {
            None
        }
        // Neither a refusal of this attempt nor an expired session says anything about an earlier attempt.
        Err(_) | Ok(Reply::RecordsFull) if *lost && !plant::REFUSED_AFTER_LOST.is_planted() => {
            Some(Err(ProposeError::Lost))
        }
        Ok(Reply::SessionExpired) if *lost && matches!(command, ClientCommand::Write { .. }) => {
            Some(Err(ProposeError::Lost))
        }
        settled => Some(settled),
    }
}

/// Maximum number of commands that are forwarded at the same time. The others wait here in order. Together
/// with the reads, this is less than the calls that a connection may carry, and enough to keep the leader
/// busy.
const FORWARDS_MAX: usize = 512;
