//! Sessions, sequences and retries of the commands that one node writes.
//!
//! An outcome belongs to (session, sequence), never to one attempt. Once an attempt may be in a log, only an answer from
//! the log makes the command *not committed*.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use raft_types::Token;
use raft_types::session::{Full, SessionId, Sessions, WriteEnd};
use rpc_core::rpc::retry::{Attempts, Backoff};
use rpc_core::runtime::{Instant, Runtime};
use serde::de::DeserializeOwned;

use super::outcome::Outcome;
use crate::command::Record;
use crate::machine::StateMachine;
use crate::node::Node;
use crate::outcome::{NodeRefusal, OpenOutcome, WriteOutcome};

/// Pauses after refusals. An election takes several times the longest one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(160));
/// Minimum time for another attempt. One that the deadline cuts off would put a refused command in doubt.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(50);

/// Writes each command exactly once.
pub(super) struct Writer<S: StateMachine> {
    runtime: Runtime,
    node: Node<S>,
    sessions: Mutex<Sessions>,
    /// Locked while a session is opened, so that many commands open only one.
    opening: tokio::sync::Mutex<()>,
}

impl<S: StateMachine> Writer<S> {
    pub(super) fn new(runtime: Runtime, node: Node<S>) -> Self {
        Self { runtime, node, sessions: Mutex::default(), opening: tokio::sync::Mutex::new(()) }
    }

    pub(super) async fn write<T: DeserializeOwned>(&self, body: Bytes, deadline: Instant) -> Outcome<T> {
        let mut pauses = Pauses::new(&self.runtime, deadline);
        loop {
            let refusal = match self.reserve(deadline).await {
                Ok(slot) => match self.attempt(&slot, &body, deadline).await {
                    Attempt::Settled(record) => return slot.settle(&record),
                    Attempt::Unknown => return Box::pin(self.settle(slot, &body, deadline)).await,
                    Attempt::Refused(refusal) => {
                        slot.end(WriteEnd::Unused);
                        refusal
                    }
                    Attempt::SessionLost => NodeRefusal::Deadline,
                },
                Err(refusal) => refusal,
            };
            if let Err(refusal) = pauses.wait_after(refusal).await {
                return Outcome::NotCommitted(refusal.into());
            }
        }
    }

    /// Repeats a command that may be in a log, under the same sequence. No refusal settles it any more.
    async fn settle<T: DeserializeOwned>(
        &self,
        slot: Slot<'_>,
        body: &Bytes,
        deadline: Instant,
    ) -> Outcome<T> {
        let mut pauses = Pauses::new(&self.runtime, deadline);
        let mut refusal = NodeRefusal::Deadline;
        while pauses.wait_after(refusal).await.is_ok() {
            refusal = match self.attempt(&slot, body, deadline).await {
                Attempt::Settled(record) => return slot.settle(&record),
                Attempt::Unknown => NodeRefusal::Deadline,
                Attempt::Refused(refusal) => refusal,
                Attempt::SessionLost => break,
            };
        }
        slot.hold()
    }

    /// Closes the sessions, except for those whose tokens must stay valid.
    pub(super) async fn close(&self, deadline: Instant) {
        let settled = self.sessions.lock().take_settled();
        // A session that is not closed expires.
        join_all(settled.into_iter().map(|id| self.node.close_session(id.session, deadline))).await;
    }

    async fn attempt(&self, slot: &Slot<'_>, body: &Bytes, deadline: Instant) -> Attempt {
        let Token { session, sequence, .. } = slot.token;
        let begun = self.runtime.boot_time();
        // A session that was forgotten has the floor 0.
        let floor = self.sessions.lock().floor(slot.session).clamp(1, sequence);
        match self.node.write(session, sequence, floor, body.clone(), deadline).await {
            WriteOutcome::Settled(record) => {
                self.sessions.lock().used(slot.session, begun);
                Attempt::Settled(record)
            }
            WriteOutcome::Refused(refusal) => Attempt::Refused(refusal),
            WriteOutcome::RecordsFull => Attempt::Refused(NodeRefusal::Busy),
            WriteOutcome::Unknown => Attempt::Unknown,
            WriteOutcome::SessionExpired | WriteOutcome::Stale => {
                self.sessions.lock().forget(slot.session);
                Attempt::SessionLost
            }
        }
    }

    /// Takes a sequence, and opens a session for it if necessary.
    async fn reserve(&self, deadline: Instant) -> Result<Slot<'_>, NodeRefusal> {
        loop {
            match self.try_reserve() {
                Ok(slot) => return Ok(slot),
                Err(Full::Wait) => return Err(NodeRefusal::Busy),
                // Boxed because it is large, and few commands need it.
                Err(Full::Open) => Box::pin(self.open(deadline)).await?,
            }
        }
    }

    fn try_reserve(&self) -> Result<Slot<'_>, Full> {
        let now = self.runtime.boot_time();
        let mut sessions = self.sessions.lock();
        let (session, sequence) = sessions.reserve(now, self.runtime.nonce())?;
        let token = sessions.token(session, sequence, now, self.runtime.wall_ms());
        Ok(Slot { sessions: &self.sessions, session, token, end: WriteEnd::Recorded })
    }

    /// Opens a session or renews an idle one, unless another command has just done so.
    async fn open(&self, deadline: Instant) -> Result<(), NodeRefusal> {
        let opening = self.runtime.timeout_at(deadline, self.opening.lock()).await;
        let _opening = opening.map_err(|_| NodeRefusal::Deadline)?;
        let asked = self.runtime.boot_time();
        if self.sessions.lock().check_room(asked) != Err(Full::Open) {
            return Ok(());
        }

        let nonce = self.sessions.lock().nonce(asked, || self.runtime.random_u128());
        let (opened, lifetime) = self.node.open_session_with_lifetime(nonce, deadline).await;
        let session = match opened {
            OpenOutcome::Opened { session } => session,
            OpenOutcome::Refused(refusal) => return Err(refusal),
            OpenOutcome::SessionsFull => return Err(NodeRefusal::Busy),
            // Only the session is in doubt. The command was never proposed.
            OpenOutcome::Unknown => return Err(NodeRefusal::Deadline),
        };
        let cluster = self.node.cluster().ok_or(NodeRefusal::NotMember)?;
        self.sessions.lock().add(nonce, SessionId { cluster, session }, lifetime, asked);
        Ok(())
    }
}

/// Answer to one attempt.
enum Attempt {
    Settled(Record),
    Refused(NodeRefusal),
    Unknown,
    /// The attempt has no effect, and its session takes no further one.
    SessionLost,
}

/// Sequence of one command. If its caller leaves, the floor may pass it, because nobody has its token. A late attempt is
/// then refused as stale. No copy of this process can need that number: a member must never run twice.
struct Slot<'a> {
    sessions: &'a Mutex<Sessions>,
    session: SessionId,
    token: Token,
    end: WriteEnd,
}

impl Slot<'_> {
    fn settle<T: DeserializeOwned>(self, record: &Record) -> Outcome<T> {
        match Outcome::of(record, self.token) {
            Outcome::Unknown(_) => self.hold(),
            outcome => outcome,
        }
    }

    /// Gives the token out, and keeps the floor below it. Anybody can then resolve it, however often, until it expires.
    fn hold<T>(self) -> Outcome<T> {
        let token = self.token;
        self.end(WriteEnd::Unknown);
        Outcome::Unknown(token)
    }

    fn end(mut self, end: WriteEnd) {
        self.end = end;
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.sessions.lock().end(self.session, self.token.sequence, self.end);
    }
}

/// Pauses between the attempts of one request.
pub(super) struct Pauses<'a> {
    runtime: &'a Runtime,
    attempts: Attempts,
    /// Last refusal that says more than that the time is over.
    cause: NodeRefusal,
}

impl<'a> Pauses<'a> {
    pub(super) fn new(runtime: &'a Runtime, deadline: Instant) -> Self {
        let mut attempts = Attempts::new(deadline, BACKOFF);
        attempts.require(ATTEMPT_TIME_MIN);
        Self { runtime, attempts, cause: NodeRefusal::Deadline }
    }

    /// Waits for the next attempt. Fails if that would be refused as well, or would not have enough time.
    pub(super) async fn wait_after(&mut self, refusal: NodeRefusal) -> Result<(), NodeRefusal> {
        match refusal {
            NodeRefusal::TooLarge { .. } | NodeRefusal::Draining => return Err(refusal),
            NodeRefusal::Deadline => {}
            cause => self.cause = cause,
        }
        let pause = self.attempts.pause(self.runtime);
        if !self.attempts.has_time(self.runtime.now() + pause) {
            return Err(self.cause.clone());
        }
        self.runtime.sleep(pause).await;
        Ok(())
    }
}
