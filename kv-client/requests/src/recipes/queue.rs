//! Queue of candidates, in which locks and elections take turns.
//!
//! The first candidate is that with the lowest create revision, and the others [wait].

mod wait;

use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::runtime::Task;
use tokio::select;

use self::wait::NotFirst;
pub use self::wait::{QueueStore, wait_until_first};
use super::lease::KeptLease;
use crate::api::{
    At, Candidacy, Candidates, Change, Item, KeyRange, Operation, Position, ReadReply, ReadRequest,
    Transaction, Wanted, check_key,
};
use crate::client::Client;
use crate::console::terminal;
use crate::outcome::{Reason, Refusal, WriteError};

/// Default time to live of the lease of a lock or an election.
pub const TTL_DEFAULT: Duration = Duration::from_secs(30);

/// Queue with one name.
#[derive(Clone, Debug)]
pub(crate) struct Queue {
    client: Client,
    name: Bytes,
    ttl: Duration,
    /// A wait fails as soon as no node answers within the client's timeout.
    fails_fast: bool,
}

/// Candidate in a queue. Dropping it removes its key in the background.
#[derive(Debug)]
pub(crate) struct Candidate {
    queue: Queue,
    lease: KeptLease,
    candidacy: Candidacy,
    /// The lease is being revoked.
    has_left: bool,
}

/// Reason why a lock was not acquired, or an election not won. Nothing is left in the store, or it is removed
/// in the background.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// The key of the candidate is not known to be written.
    Write(WriteError),
    /// The keys of the other candidates could not be read.
    Read(Refusal),
    /// The lease was lost during the wait.
    LeaseLost,
    /// This key counts as an earlier candidate, but has no lease, so the wait would never end. Most likely it is a record
    /// such as `orders/17` below the lock `orders`.
    Blocked(Bytes),
}

/// Reason why the release of a lock, or the resignation of a leader, has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lock or the lead was lost before, so another client may have had it in the meantime.
    #[error(
        "the lock or leadership was lost: its key was deleted, or its lease expired or was not renewed in time"
    )]
    Lost,
    /// The release is not known to be done. The lock or the lead then ends with its lease.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl Queue {
    pub(crate) fn new(client: &Client, name: Bytes) -> Self {
        Self { client: client.clone(), name, ttl: TTL_DEFAULT, fails_fast: false }
    }

    pub(crate) fn with_ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { client: self.client.with_timeout(timeout), ..self }
    }

    pub(crate) fn fail_fast(self) -> Self {
        Self { fails_fast: true, ..self }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the range that has the keys of all candidates.
    pub(crate) fn keys(&self) -> KeyRange {
        self.names().keys()
    }

    /// Returns the candidates in their order, all at one revision.
    pub(crate) async fn candidates(&self, what: Wanted) -> Result<(Vec<Item>, At), Refusal> {
        let (items, at) = self.client.read_all(self.keys(), what).await?;
        Ok((self.names().in_order(items), at))
    }

    /// Returns the first candidate.
    pub(crate) async fn first(&self) -> Result<Option<Item>, Refusal> {
        Ok(self.candidates(Wanted::Values).await?.0.into_iter().next())
    }

    /// Adds a candidate with a lease of its own.
    pub(crate) async fn enter(&self, value: Bytes) -> Result<Candidate, AcquireError> {
        let queue = self.clone();
        // If this future is dropped, the task continues, and the candidate is dropped after it has entered.
        let entering = self.client.runtime().spawn("queue entry", async move { queue.add(value).await });
        entering.await.unwrap_or(Err(AcquireError::LeaseLost))
    }

    async fn add(self, value: Bytes) -> Result<Candidate, AcquireError> {
        let check = check_key(&self.name).and_then(|()| check_key(&self.names().key(u64::MAX)));
        check.map_err(|error| WriteError::NotCommitted(Reason::Refused(error.into())))?;
        let lease = self.client.grant(self.ttl).await?;
        let (key, client) = (self.names().key(lease.id()), self.client.clone());
        // No earlier write can have created the key, because a lease id is never used again. A repeated
        // request is answered with the outcome of the first one.
        let entry = self.names().entry(lease.id(), value);
        let candidacy = Candidacy { key, created: 0 };
        let mut candidate = Candidate { queue: self, lease, candidacy, has_left: false };
        candidate.candidacy.created = client.commit(entry).await.committed()?.revision;
        Ok(candidate)
    }

    /// Adds a candidate and waits until it is the first one.
    pub(crate) async fn take(&self, value: Bytes) -> Result<Candidate, AcquireError> {
        let _ticket = self.client.lobbies().pass(&self.name).await;
        let candidate = self.enter(value).await?;
        let first = candidate.wait().await;
        candidate.hold_or_leave(first).await
    }

    /// Adds a candidate if there is none, and returns it if it is the first one.
    pub(crate) async fn try_take(&self, value: Bytes) -> Result<Option<Candidate>, AcquireError> {
        match self.first().await.map_err(AcquireError::Read)? {
            Some(first) if blocks(&first) => return Err(AcquireError::Blocked(first.key)),
            Some(_) => return Ok(None),
            None => {}
        }
        let candidate = self.enter(value).await?;
        let (candidates, at) = self.candidates(Wanted::Keys).await.map_err(AcquireError::Read)?;
        match candidate.candidacy.position(&candidates) {
            Position::First => Ok(Some(candidate.hold(at))),
            Position::Gone => Err(AcquireError::LeaseLost),
            Position::After(_) => {
                // Another client has entered in the meantime. A program that ends now would leave its key in the queue,
                // so the removal is awaited. If it fails, the key ends with its lease.
                let _ = candidate.leave().await;
                Ok(None)
            }
        }
    }

    /// As [`Queue::take`], until `stop` completes. Then removes the candidate, and returns `None`.
    pub(crate) async fn take_until(
        &self,
        value: Bytes,
        stop: impl Future<Output = ()>,
    ) -> Result<Option<Candidate>, AcquireError> {
        let runtime = self.client.runtime();
        let mut stop = pin!(stop);
        let _ticket = select! {
            biased;
            ticket = self.client.lobbies().pass(&self.name) => ticket,
            () = &mut stop => return Ok(None),
        };
        let mut entering = pin!(self.enter(value));
        let candidate = select! {
            biased;
            candidate = &mut entering => candidate?,
            () = &mut stop => {
                // The key may exist already. After this time, it is removed in the background.
                if let Ok(Ok(candidate)) = runtime.timeout(LEAVE_PATIENCE, entering).await {
                    let _ = runtime.timeout(LEAVE_PATIENCE, candidate.leave()).await;
                }
                return Ok(None);
            }
        };
        select! {
            biased;
            first = candidate.wait() => candidate.hold_or_leave(first).await.map(Some),
            () = &mut stop => {
                let _ = runtime.timeout(LEAVE_PATIENCE, candidate.leave()).await;
                Ok(None)
            }
        }
    }

    /// Waits until the key of a holder is gone, which was there at `seen`. Continues through all failures: if they last,
    /// the lease is lost too.
    async fn until_gone(self, holder: Candidacy, mut seen: At) {
        let runtime = self.client.runtime();
        loop {
            if wait::removed_or(&self, holder.key.clone(), seen, |_| false).await.is_ok() {
                return;
            }
            runtime.sleep(WATCH_RETRY_PAUSE).await;
            // The removal may have left the history.
            match self.client.read_all(KeyRange::of_key(holder.key.clone()), Wanted::Keys).await {
                Ok((items, _)) if holder.position(&items) == Position::Gone => return,
                Ok((_, at)) => seen = at,
                Err(_) => {}
            }
        }
    }

    fn names(&self) -> Candidates {
        Candidates::of(&self.name)
    }
}

/// Returns whether a candidate would hold the lock for ever.
fn blocks(candidate: &Item) -> bool {
    candidate.lease.is_none()
}

impl QueueStore for Queue {
    async fn read(&self, request: ReadRequest) -> Result<ReadReply, Refusal> {
        self.client.read(request).await
    }

    async fn changes(&self, keys: KeyRange, after: &mut At) -> Result<Vec<Change>, Refusal> {
        let mut followed = self.client.follow(keys, *after, false).outage_timeout(self.client.timeout());
        let changes = followed.next().await?;
        *after = followed.at();
        Ok(changes)
    }

    fn is_worth_waiting(&self, refusal: &Refusal) -> bool {
        !refusal.is_final() && !self.fails_fast
    }
}

impl Candidate {
    pub(crate) fn candidacy(&self) -> &Candidacy {
        &self.candidacy
    }

    pub(crate) fn lease(&self) -> &KeptLease {
        &self.lease
    }

    pub(crate) fn client(&self) -> &Client {
        &self.queue.client
    }

    /// Makes this candidate the holder, which it was at `first`. From now on, its lease counts as lost with its key.
    fn hold(mut self, first: At) -> Self {
        self.lease.lose_when(self.queue.clone().until_gone(self.candidacy.clone(), first));
        self
    }

    /// Ends a wait with its result.
    async fn hold_or_leave(self, first: Result<At, AcquireError>) -> Result<Self, AcquireError> {
        match first {
            Ok(first) => Ok(self.hold(first)),
            Err(blocked @ AcquireError::Blocked(_)) => {
                // A program that ends now would leave its key among the records.
                let runtime = self.client().runtime().clone();
                let _ = runtime.timeout(LEAVE_PATIENCE, self.leave()).await;
                Err(blocked)
            }
            Err(error) => Err(error),
        }
    }

    /// Waits until this candidate is the first one. Continues while no node answers, as long as the lease is
    /// not lost, unless the queue fails fast.
    async fn wait(&self) -> Result<At, AcquireError> {
        let names = self.queue.names();
        select! {
            biased;
            () = self.lease.lost() => Err(AcquireError::LeaseLost),
            first = wait::wait(&self.queue, self.client().runtime(), &names, &self.candidacy, blocks) => Ok(first?),
        }
    }

    /// As [`Candidate::leave`], for a holder. Fails if it is no longer one.
    pub(crate) async fn release(mut self) -> Result<(), ReleaseError> {
        // Asked first, because the removal of the key counts as a loss too.
        let was_lost = self.lease.is_lost();

        // One transaction checks and removes, so a repeated request gets the first answer and no false loss.
        let revoke = Operation::Revoke { lease: self.lease.id() };
        let exit = Transaction::default().when(self.candidacy.guard()).then(revoke.clone()).or_else(revoke);
        let client = self.client().clone();
        self.has_left = true;
        let exit = self.client().runtime().spawn("queue exit", async move { client.commit(exit).await });

        // A task that was aborted has proved nothing.
        let outcome = exit.await.map_err(|_| ReleaseError::Lost)?;
        if was_lost || !outcome.committed()?.branch.held {
            return Err(ReleaseError::Lost);
        }
        Ok(())
    }

    /// Removes the candidate. If this future is dropped, that happens in the background.
    async fn leave(mut self) -> Result<(), WriteError> {
        // A task that was aborted leaves the end of the lease to time.
        self.revoke().await.unwrap_or(Ok(()))
    }

    fn revoke(&mut self) -> Task<Result<(), WriteError>> {
        self.has_left = true;
        self.client().runtime().spawn("queue exit", self.lease.revocation())
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        if !self.has_left {
            drop(self.revoke());
        }
    }
}

impl From<NotFirst> for AcquireError {
    fn from(reason: NotFirst) -> Self {
        match reason {
            NotFirst::Gone => Self::LeaseLost,
            NotFirst::Blocked(key) => Self::Blocked(key),
            NotFirst::Refused(refusal) => Self::Read(refusal),
        }
    }
}

impl From<WriteError> for AcquireError {
    fn from(error: WriteError) -> Self {
        Self::Write(error)
    }
}

impl fmt::Display for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(WriteError::NotCommitted(reason)) => reason.fmt(f),
            Self::Write(WriteError::Unknown(_)) => {
                f.write_str("the write of its key was not answered in time")
            }
            Self::Read(refusal) => refusal.fmt(f),
            Self::LeaseLost => f.write_str("its lease was lost during the wait"),
            Self::Blocked(key) => write!(
                f,
                "the key {} has no lease, and would hold the lock forever; choose a name that has no records below it",
                terminal::field(key)
            ),
        }
    }
}

/// Maximum time to wait for the removal of a candidate that was stopped.
const LEAVE_PATIENCE: Duration = Duration::from_millis(500);
/// Pause after a failed watch of a holder's key.
const WATCH_RETRY_PAUSE: Duration = Duration::from_millis(200);
