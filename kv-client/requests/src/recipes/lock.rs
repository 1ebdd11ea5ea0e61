//! Locks: mutual exclusion between clients.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;

use super::lease::KeptLease;
use super::queue::{AcquireError, Candidate, Queue, ReleaseError};
use crate::api::{Condition, Item};
use crate::client::Client;
use crate::into_bytes::IntoBytes;
use crate::outcome::Refusal;

/// Lock with a name. One client at a time holds it.
///
/// Each acquisition has a lease of its own, which is renewed in the background. A holder whose lease ends, or
/// whose key is deleted, loses the lock ([`KeptLease::lost`]). A holder that was paused, suspended or cut off
/// learns this only afterwards. Therefore, writes that the lock protects need its
/// guard: the store then refuses those of a former holder.
///
/// ```no_run
/// # async fn run(client: kv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use kv_client::Lock;
/// use kv_client::api::{Operation, Transaction};
///
/// let held = Lock::new(&client, "jobs/nightly").acquire().await?;
/// let write = Transaction::default().when(held.guard()).then(Operation::put("report", "done"));
/// client.commit(write).await.committed()?;
/// held.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Lock {
    queue: Queue,
    value: Bytes,
}

/// Lock that this client holds. Dropping it releases the lock in the background.
#[derive(Debug)]
pub struct HeldLock {
    candidate: Candidate,
}

impl Lock {
    /// Creates a lock. Its keys in the store are `NAME/<lease id in hexadecimal>`.
    pub fn new<K>(client: &Client, name: impl IntoBytes<K>) -> Self {
        Self { queue: Queue::new(client, name.into_bytes()), value: Bytes::new() }
    }

    /// Sets the time to live of the leases. Default: [`TTL_DEFAULT`](crate::TTL_DEFAULT).
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { queue: self.queue.with_ttl(ttl), ..self }
    }

    /// Sets the value of the keys, for example a description of this client. The default is empty.
    #[must_use]
    pub fn value<V>(self, value: impl IntoBytes<V>) -> Self {
        Self { value: value.into_bytes(), ..self }
    }

    /// Makes a wait fail as soon as no node answers within the client's timeout. By default, it continues as
    /// long as its lease lives.
    #[must_use]
    pub fn fail_fast(self) -> Self {
        Self { queue: self.queue.fail_fast(), ..self }
    }

    /// Acquires the lock if no other client holds it or waits for it.
    ///
    /// # Errors
    /// Fails if it cannot be determined whether the lock is free, or if it is [blocked](AcquireError::Blocked).
    pub async fn try_acquire(&self) -> Result<Option<HeldLock>, AcquireError> {
        let candidate = self.queue.try_take(self.value.clone()).await?;
        Ok(candidate.map(|candidate| HeldLock { candidate }))
    }

    /// Waits until this client holds the lock. If the future is dropped, it leaves the queue in the
    /// background.
    ///
    /// # Errors
    /// Fails if the lock is [blocked](AcquireError::Blocked), if a request is refused, or if no node answers
    /// for two thirds of the lease's time to live
    /// ([`Lock::fail_fast`]: for the client's timeout).
    pub async fn acquire(&self) -> Result<HeldLock, AcquireError> {
        let candidate = self.queue.take(self.value.clone()).await?;
        Ok(HeldLock { candidate })
    }

    /// As [`Lock::acquire`], until `stop` completes. Then leaves the queue, and returns `None`.
    ///
    /// # Errors
    /// As [`Lock::acquire`].
    pub async fn acquire_until(
        &self,
        stop: impl Future<Output = ()>,
    ) -> Result<Option<HeldLock>, AcquireError> {
        let candidate = self.queue.take_until(self.value.clone(), stop).await?;
        Ok(candidate.map(|candidate| HeldLock { candidate }))
    }

    /// Returns the key of the present holder, with its metadata.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    pub async fn holder(&self) -> Result<Option<Item>, Refusal> {
        self.queue.first().await
    }
}

impl HeldLock {
    /// Returns the key of this acquisition.
    pub fn key(&self) -> &Bytes {
        &self.candidate.candidacy().key
    }

    /// Returns the fencing token: the create revision of the key. Each holder has a greater one than all
    /// before it, so that another system can refuse a former holder.
    pub fn fencing_token(&self) -> u64 {
        self.candidate.candidacy().created
    }

    /// Returns the condition that this acquisition still holds the lock, for a transaction with the writes
    /// that the lock protects.
    pub fn guard(&self) -> Condition {
        self.candidate.candidacy().guard()
    }

    /// Returns the lease of this acquisition. The lock is lost with it ([`KeptLease::lost`]).
    pub fn lease(&self) -> &KeptLease {
        self.candidate.lease()
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// Fails if the lock was [lost](ReleaseError::Lost) before, or if it is not known to be released.
    pub async fn release(self) -> Result<(), ReleaseError> {
        self.candidate.release().await
    }
}
