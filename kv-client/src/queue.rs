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

pub use self::wait::{QueueStore, wait_until_first};
use crate::api::{
    At, Candidacy, Candidates, Change, Item, KeyRange, Position, ReadReply, ReadRequest, Wanted, check_key,
};
use crate::client::Client;
use crate::lease::KeptLease;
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
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcquireError {
    /// The key of the candidate is not known to be written.
    Write(WriteError),
    /// The keys of the other candidates could not be read.
    Read(Refusal),
    /// The lease was lost during the wait.
    LeaseLost,
}

impl Queue {
    pub(crate) fn new(client: &Client, name: Bytes) -> Self {
        Self { client: client.clone(), name, ttl: TTL_DEFAULT, fails_fast: false }
    }

    pub(crate) fn with_ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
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
        let candidate = self.enter(value).await?;
        candidate.wait().await?;
        Ok(candidate)
    }

    /// As [`Queue::take`], until `stop` completes. Then removes the candidate, and returns `None`.
    pub(crate) async fn take_until(
        &self,
        value: Bytes,
        stop: impl Future<Output = ()>,
    ) -> Result<Option<Candidate>, AcquireError> {
        let runtime = self.client.runtime();
        let (mut stop, mut entering) = (pin!(stop), pin!(self.enter(value)));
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
            first = candidate.wait() => first.map(|()| Some(candidate)),
            () = &mut stop => {
                let _ = runtime.timeout(LEAVE_PATIENCE, candidate.leave()).await;
                Ok(None)
            }
        }
    }

    fn names(&self) -> Candidates {
        Candidates::of(&self.name)
    }
}

impl QueueStore for Queue {
    async fn read(&self, request: ReadRequest) -> Result<ReadReply, Refusal> {
        self.client.read(request).await
    }

    async fn changes(&self, keys: KeyRange, after: &mut At) -> Result<Vec<Change>, Refusal> {
        let mut followed = self.client.follow(keys, *after, false);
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

    /// Returns whether this candidate is the first one.
    pub(crate) async fn is_first(&self) -> Result<bool, AcquireError> {
        let (candidates, _) = self.queue.candidates(Wanted::Keys).await.map_err(AcquireError::Read)?;
        match self.candidacy.position(&candidates) {
            Position::First => Ok(true),
            Position::After(_) => Ok(false),
            Position::Gone => Err(AcquireError::LeaseLost),
        }
    }

    /// Waits until this candidate is the first one. Continues while no node answers, as long as the lease is
    /// not lost, unless the queue fails fast.
    async fn wait(&self) -> Result<(), AcquireError> {
        let names = self.queue.names();
        select! {
            biased;
            () = self.lease.lost() => Err(AcquireError::LeaseLost),
            first = wait_until_first(&self.queue, self.client().runtime(), &names, &self.candidacy) => {
                first.map_err(AcquireError::Read)?.map(drop).ok_or(AcquireError::LeaseLost)
            }
        }
    }

    /// Removes the candidate. If this future is dropped, that happens in the background.
    pub(crate) async fn leave(mut self) -> Result<(), WriteError> {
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
        }
    }
}

impl std::error::Error for AcquireError {}

/// Maximum time to wait for the removal of a candidate that was stopped.
const LEAVE_PATIENCE: Duration = Duration::from_millis(500);
