//! Writes of the HTTP server's clients, each exactly once. The node keeps the sessions that a client over UDP keeps itself.
//!
//! Each write is settled by the rule of the client library (`kv_client_requests::session`). It takes its place in a
//! session after its admission, and is settled even if its client leaves. It is repeated during an election,
//! because etcd's clients expect that.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client_protocol::api::{KvError, OpenRequest, ResolveRequest, Resolved, WriteReply};
use kv_client_requests::Token;
use kv_client_requests::session::{Doubt, Full, SessionId, Sessions, WriteEnd, id_of, resolved_end};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::Instant;
use tokio::sync::Notify;

use super::repeat::{Failure, repeat};
use crate::plant;
use crate::service::Service;
use crate::service::admit::origin::{Origin, WriteId, WriteIdSource};
use crate::types::{Error, RequestContext, WriteError};

/// Sessions that all clients of the HTTP server share.
pub(super) struct Writer {
    service: Arc<Service>,
    sessions: Mutex<Sessions>,
    /// Notified when a write ends, because a session may have space again.
    room: Notify,
    /// Locked while a session is opened, so that many writes open only one.
    opening: tokio::sync::Mutex<()>,
}

impl Writer {
    pub(super) fn new(service: Arc<Service>) -> Self {
        Self {
            service,
            sessions: Mutex::default(),
            room: Notify::new(),
            opening: tokio::sync::Mutex::new(()),
        }
    }

    /// Returns a write that has no name yet, and may take until `deadline`.
    pub(super) fn begin(&self, deadline: Instant) -> Write<'_> {
        Write { writer: self, deadline, sequence_guard: Mutex::default() }
    }

    /// Settles the outcome of a write, whichever HTTP server or client has made it.
    pub(super) async fn resolve(&self, token: Token, deadline: Instant) -> Result<Resolved, Error> {
        let Token { cluster, session, sequence, .. } = token;
        let request = ResolveRequest { cluster, session, sequence, floor: 0 };
        let origin = Origin::Local { context: &RequestContext::internal(), deadline };
        let attempt = || self.service.resolve_for(origin, request.clone());
        let resolved = repeat(self.service.runtime(), deadline, attempt).await?;
        if let Resolved::Settled(reply) = &resolved {
            self.sessions().end(session_of(token), sequence, resolved_end(reply));
            self.room.notify_waiters();
        }
        Ok(resolved)
    }

    /// Closes the sessions, except for those with a write of unknown outcome, whose tokens must stay valid.
    pub(super) async fn close(&self, deadline: Instant) {
        let Some(running) = self.service.running() else { return };
        let settled = self.sessions().take_settled();
        // A session that is not closed expires.
        join_all(settled.into_iter().map(|id| running.node.close_session(id.session, deadline))).await;
    }

    fn check_room(&self) -> Result<(), Full> {
        self.sessions().check_room(self.service.runtime().boot_time())
    }

    /// Waits until a session has space for a write.
    async fn make_room(&self, deadline: Instant) -> Result<(), Error> {
        let runtime = self.service.runtime();
        loop {
            // Created before the check, so that no later notification is missed.
            let room = self.room.notified();
            match self.check_room() {
                Ok(()) => return Ok(()),
                Err(Full::Wait) => {
                    runtime.timeout_at(deadline, room).await.map_err(|_| KvError::RecordsFull)?
                }
                Err(Full::Open) => {
                    let opening = runtime.timeout_at(deadline, self.opening.lock()).await;
                    let _opening = opening.map_err(|_| KvError::Deadline)?;
                    // The write that held the lock before may have opened a session.
                    if self.check_room() == Err(Full::Open) {
                        self.open(deadline).await?;
                    }
                }
            }
        }
    }

    /// Opens a session, or renews an idle one.
    async fn open(&self, deadline: Instant) -> Result<(), Error> {
        let runtime = self.service.runtime();
        let asked = runtime.boot_time();
        let nonce = self.sessions().nonce(asked, || runtime.random_u128());
        let origin = Origin::Local { context: &RequestContext::internal(), deadline };
        let opened =
            repeat(runtime, deadline, || self.service.open_session_for(origin, OpenRequest { nonce })).await;
        // Only the session can be in doubt. The write that needs it was never proposed.
        let opened =
            opened.map_err(|error| if error.is_definite() { error } else { KvError::Deadline.into() })?;
        self.sessions().add(nonce, id_of(&opened), Duration::from_millis(opened.lifetime_ms), asked);
        Ok(())
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock()
    }
}

/// One write. It gets its name when its first attempt is admitted.
pub(super) struct Write<'a> {
    writer: &'a Writer,
    deadline: Instant,
    /// Only one task uses it, in the attempts and between them.
    sequence_guard: Mutex<Option<SequenceGuard>>,
}

/// Slot of a write in its session. If its outcome is unknown at the end, it holds the floor back until it is resolved.
#[derive(Clone, Copy)]
struct SequenceGuard {
    token: Token,
    /// End that the session records when the write is dropped. It is unknown while an attempt is open.
    end: WriteEnd,
    /// Knowledge from the failed attempts under this name.
    doubt: Doubt,
}

impl Write<'_> {
    /// Makes attempts until one of them is answered, or until the deadline. Each takes its name from [`WriteIdSource::id`].
    ///
    /// `attempt` returns `Ok` for every outcome that the log has settled, even if the write has no effect. Its errors
    /// hold only for that attempt.
    pub(super) async fn settle<T, F: Future<Output = Result<T, Error>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, WriteError> {
        let runtime = self.writer.service.runtime();
        match repeat(runtime, self.deadline, || self.attempt(&attempt)).await {
            Ok(answer) => Ok(answer),
            // Boxed because it is large, and few writes need it.
            Err(error) => Err(Box::pin(self.conclude(error)).await),
        }
    }

    /// Makes one attempt, and records what it proves.
    async fn attempt<T, F: Future<Output = Result<T, Error>>>(
        &self,
        attempt: &impl Fn() -> F,
    ) -> Result<T, Failure> {
        let writer = self.writer;
        let now = || writer.service.runtime().boot_time();
        let mut begun = now();
        if self.sequence_guard().is_none() && writer.sessions().check_room(begun).is_err() {
            // Boxed because it is large, and few writes need it.
            Box::pin(writer.make_room(self.deadline)).await.map_err(Failure::Final)?;
            begun = now();
        }

        let answer = attempt().await.map_err(|error| self.note_failure(error))?;
        if let Some(sequence_guard) = &mut *self.sequence_guard() {
            writer.sessions().used(session_of(sequence_guard.token), begun);
            sequence_guard.end = WriteEnd::Recorded;
        }
        Ok(answer)
    }

    /// Records what a failed attempt proves, and decides whether the write keeps its name.
    fn note_failure(&self, error: Error) -> Failure {
        let mut slot = self.sequence_guard();
        // Without a name, nothing was proposed.
        let Some(sequence_guard) = &mut *slot else { return Failure::Usual(error) };
        // The other errors are found before a proposal.
        if let Error::Store(refusal) = &error
            && !plant::UNKNOWN_CALLED_REFUSED.is_planted()
        {
            sequence_guard.doubt.note_refusal(refusal);
        }
        sequence_guard.end =
            if sequence_guard.doubt.is_unknown() { WriteEnd::Unknown } else { WriteEnd::Unused };

        match error {
            // Another write has the number, so no attempt of this one had an effect.
            Error::Store(KvError::Stale) if sequence_guard.token.has_stamp() => {
                sequence_guard.doubt = Doubt::default()
            }
            Error::Store(KvError::SessionExpired | KvError::ForeignCluster { .. }) => {}
            _ => return Failure::Usual(error),
        }
        self.writer.sessions().forget(session_of(sequence_guard.token));
        // Writes that wait for room in that session can now open another one.
        self.writer.room.notify_waiters();
        if sequence_guard.doubt.is_unknown() {
            return Failure::Final(error);
        }

        // No attempt had an effect, so the write may have another name.
        *slot = None;
        Failure::Mended(error)
    }

    /// Returns the outcome of a write whose last attempt has failed with `error`.
    async fn conclude(&self, error: Error) -> WriteError {
        self.writer.service.admission.count_failed_write(&error);
        let in_doubt = self.sequence_guard().filter(|sequence_guard| sequence_guard.doubt.is_unknown());
        let Some(SequenceGuard { token, .. }) = in_doubt else { return error.into() };

        // A refusal holds for the last attempt, and no further one would be admitted to settle the earlier ones.
        if error.is_definite()
            && let Ok(Resolved::Settled(WriteReply::RolledBack { .. } | WriteReply::Rejected { .. })) =
                self.writer.resolve(token, self.deadline).await
        {
            return error.into();
        }
        WriteError::Unknown(token)
    }

    fn sequence_guard(&self) -> MutexGuard<'_, Option<SequenceGuard>> {
        self.sequence_guard.lock()
    }
}

impl WriteIdSource for Write<'_> {
    fn id(&self) -> Result<WriteId, Error> {
        let mut sequence_guard = self.sequence_guard();
        let mut sessions = self.writer.sessions();
        let token = match sequence_guard.filter(|_| !plant::ATTEMPT_RENAMED.is_planted()) {
            Some(sequence_guard) => sequence_guard.token,
            None => {
                let runtime = self.writer.service.runtime();
                let now = runtime.boot_time();
                // Other writes may have taken the space since the check. The next attempt makes more.
                let (session, sequence) =
                    sessions.reserve(now, runtime.nonce()).map_err(|_| KvError::RecordsFull)?;
                sessions.token(session, sequence, now, runtime.wall_ms())
            }
        };
        let doubt = sequence_guard.map(|sequence_guard| sequence_guard.doubt).unwrap_or_default();
        *sequence_guard = Some(SequenceGuard { token, end: WriteEnd::Unknown, doubt });
        let Token { cluster, session, sequence, .. } = token;
        // A session that was forgotten has the floor 0.
        let floor = sessions.floor(session_of(token)).clamp(1, sequence);
        Ok(WriteId { cluster, session, sequence, floor })
    }
}

impl Drop for Write<'_> {
    fn drop(&mut self) {
        let Some(SequenceGuard { token, end, .. }) = *self.sequence_guard() else { return };
        self.writer.sessions().end(session_of(token), token.sequence, end);
        self.writer.room.notify_waiters();
    }
}

fn session_of(token: Token) -> SessionId {
    SessionId { cluster: token.cluster, session: token.session }
}
