//! Elections: one of several clients leads, and all can see which one.

use std::time::Duration;

use bytes::Bytes;

use super::lease::KeptLease;
use super::queue::{AcquireError, Candidate, Queue, ReleaseError};
use crate::api::{At, Attach, Condition, Item, KeyRange, KvError, Wanted};
use crate::client::Client;
use crate::client::resumable::Resumable;
use crate::client::store::Changes;
use crate::client::watcher::Outages;
use crate::into_bytes::IntoBytes;
use crate::outcome::{Refusal, WriteError};

/// Election with a name. One candidate at a time leads, with a value that all clients can read.
///
/// The leader loses its lead with its lease, as the holder of a [`Lock`](crate::Lock) does. Writes that only
/// the leader may make need its guard.
///
/// ```no_run
/// # async fn run(client: kv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use kv_client::Election;
///
/// let election = Election::new(&client, "scheduler");
/// let lead = election.campaign("10.0.0.7:8080").await?;
/// assert_eq!(election.leader().await?.and_then(|leader| leader.value), Some("10.0.0.7:8080".into()));
/// lead.lease().lost().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    queue: Queue,
}

/// Lead of this client in an election. Dropping it resigns in the background.
#[derive(Debug)]
pub struct Lead {
    candidate: Candidate,
}

/// Present and later leaders of an election.
#[derive(Clone, Debug)]
pub struct Leaders {
    queue: Queue,
    /// Last leader that was returned.
    last: Option<Item>,
    /// Changes after the last read that can make another leader, or another value.
    changes: Option<Changes>,
    /// Read of the candidates, while there are no changes to wait for.
    reading: Resumable<Result<(Vec<Item>, At), Refusal>>,
    outage_timeout: Option<Duration>,
}

impl Election {
    /// Creates an election. Its keys in the store are `NAME/<lease id in hexadecimal>`.
    pub fn new<K>(client: &Client, name: impl IntoBytes<K>) -> Self {
        Self { queue: Queue::new(client, name.into_bytes()) }
    }

    /// Sets the time to live of the leases. Default: [`TTL_DEFAULT`](crate::TTL_DEFAULT).
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { queue: self.queue.with_ttl(ttl) }
    }

    /// Waits until this client leads, with `value`. If the future is dropped, the candidate is removed in the
    /// background.
    ///
    /// # Errors
    /// Fails if a request is refused, or if no node answers for two thirds of the lease's time to live.
    pub async fn campaign<V>(&self, value: impl IntoBytes<V>) -> Result<Lead, AcquireError> {
        let candidate = self.queue.take(value.into_bytes()).await?;
        Ok(Lead { candidate })
    }

    /// Returns the key of the present leader, with its value and metadata.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    pub async fn leader(&self) -> Result<Option<Item>, Refusal> {
        self.queue.first().await
    }

    /// Follows the leaders, beginning with the present one.
    pub fn observe(&self) -> Leaders {
        Leaders {
            queue: self.queue.clone(),
            last: None,
            changes: None,
            reading: Resumable::default(),
            outage_timeout: None,
        }
    }
}

impl Lead {
    /// Returns the key of this candidate.
    pub fn key(&self) -> &Bytes {
        &self.candidate.candidacy().key
    }

    /// Returns the fencing token: the create revision of the key. Each leader has a greater one than all
    /// before it, so that another system can refuse a former leader.
    pub fn fencing_token(&self) -> u64 {
        self.candidate.candidacy().created
    }

    /// Returns the condition that this client still leads, for a transaction with writes of the leader.
    pub fn guard(&self) -> Condition {
        self.candidate.candidacy().guard()
    }

    /// Returns the lease of this candidate. The lead is lost with it ([`KeptLease::lost`]).
    pub fn lease(&self) -> &KeptLease {
        self.candidate.lease()
    }

    /// Replaces the value of the leader, if this client still leads.
    ///
    /// # Errors
    /// Fails if the value is not known to be written. After a failed condition, this client no longer leads.
    pub async fn proclaim<V>(&self, value: impl IntoBytes<V>) -> Result<(), WriteError> {
        let proclaim = self.candidate.candidacy().update(value.into_bytes(), Attach::Keep);
        self.candidate.client().commit(proclaim).await.committed().map(drop)
    }

    /// Ends the lead. The next candidate then leads.
    ///
    /// # Errors
    /// Fails if the lead was [lost](ReleaseError::Lost) before, or if it is not known to have ended.
    pub async fn resign(self) -> Result<(), ReleaseError> {
        self.candidate.release().await
    }
}

impl Leaders {
    /// As [`Changes::outage_timeout`].
    #[must_use]
    pub fn outage_timeout(self, timeout: Duration) -> Self {
        Self { changes: None, reading: Resumable::default(), outage_timeout: Some(timeout), ..self }
    }

    /// Waits for another leader, or another value of the leader, and returns its key. Changes in quick
    /// succession may be skipped, but never the last one. Like [`Changes::next`], it waits through any outage, and is
    /// cancel safe.
    ///
    /// # Errors
    /// Fails if the refusal is [final](Refusal::is_final), or after the [`Leaders::outage_timeout`].
    pub async fn next(&mut self) -> Result<Item, Refusal> {
        loop {
            if let Some(changes) = &mut self.changes {
                match changes.next().await {
                    Ok(_) | Err(Refusal::Node(KvError::Compacted { .. })) => self.changes = None,
                    Err(refusal) => return Err(refusal),
                }
            }
            let (candidates, at) =
                self.reading.resume_or(|| read_candidates(self.queue.clone(), self.outage_timeout)).await?;
            let leader = candidates.into_iter().next();
            // While there is a leader, the other candidates do not matter.
            let keys = leader
                .as_ref()
                .map_or_else(|| self.queue.keys(), |leader| KeyRange::of_key(leader.key.clone()));
            let changes = self.queue.client().follow(keys, at, false);
            self.changes = Some(match self.outage_timeout {
                Some(timeout) => changes.outage_timeout(timeout),
                None => changes,
            });
            if let Some(leader) = leader.filter(|leader| self.last.as_ref() != Some(leader)) {
                self.last = Some(leader.clone());
                return Ok(leader);
            }
        }
    }
}

async fn read_candidates(queue: Queue, outage_timeout: Option<Duration>) -> Result<(Vec<Item>, At), Refusal> {
    if let Some(timeout) = outage_timeout {
        return queue.with_timeout(timeout).candidates(Wanted::Values).await;
    }
    let mut outage = Outages::WAIT;
    loop {
        match queue.candidates(Wanted::Values).await {
            Err(refusal) => outage.pause(queue.client(), refusal).await?,
            read => return read,
        }
    }
}
