//! Time to live (TTL) of a single key.
//!
//! A key has a TTL if it belongs to a lease, and only a put changes its lease. So a new TTL is a read of the value, and a
//! put of the same value on condition that the key was not written in between.

use std::time::Duration;

use bytes::Bytes;
use rpc_core::runtime::Instant;

use crate::api::{
    Attach, Consistency, Expect, Item, KeyRange, KvError, LeasesRequest, Operation, ReadRequest, Transaction,
    Wanted, check_key, is_lock_key,
};
use crate::client::Client;
use crate::client::cas::condition;
use crate::client::store::CommitOutcome;
use crate::into_bytes::IntoBytes;
use crate::outcome::{Committed, Outcome, Reason, Refusal, WriteError};

/// Lifetime that a write gives to its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expiry {
    /// The key is permanent, even if it had a TTL.
    Never,
    /// The key is removed after this time, from 1 s to 400 days. It gets a lease of its own, which ends with it.
    After(Duration),
    /// The key is removed when the lease with this id ends.
    Lease(u64),
    /// The key keeps its lease, if it has one.
    Keep,
}

/// Result of [`Client::ttl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ttl {
    /// The key does not exist.
    Missing,
    /// The key does not expire.
    Permanent,
    /// The key expires unless its lease is renewed.
    #[non_exhaustive]
    Expiring {
        /// Time until the key is removed.
        left: Duration,
        /// Time to live of the lease, which each renewal restores.
        ttl: Duration,
        /// Id of the lease.
        lease: u64,
    },
}

impl Client {
    /// As [`Client::cas`], and sets the lifetime of the key.
    pub async fn cas_with<K, V>(
        &self,
        key: impl IntoBytes<K>,
        expect: Expect,
        value: impl IntoBytes<V>,
        expiry: Expiry,
    ) -> Outcome {
        let key = key.into_bytes();
        let value = value.into_bytes();
        self.commit_put(expiry.put(key, Some(expect), value)).await
    }

    /// Returns the time that a key has left.
    ///
    /// # Errors
    /// Fails if the read was not served in time.
    pub async fn ttl<K>(&self, key: impl IntoBytes<K>) -> Result<Ttl, Refusal> {
        let key = key.into_bytes();
        let deadline = self.deadline();
        loop {
            let Some(item) = self.item(&key, Wanted::Keys).await? else { return Ok(Ttl::Missing) };
            let Some(lease) = item.lease else { return Ok(Ttl::Permanent) };

            let consistency = Consistency::Linearizable;
            let page = self.leases(LeasesRequest { from: lease, limit: 1, keys: false, consistency }).await?;
            if let Some(found) = page.leases.iter().find(|found| found.lease == lease) {
                let left = Duration::from_millis(found.left_ms);
                return Ok(Ttl::Expiring { left, ttl: Duration::from_millis(found.ttl_ms), lease });
            }

            // The lease has ended between the two reads: the key is gone, or has another one.
            if self.runtime().now() >= deadline {
                return Err(KvError::Deadline.into());
            }
        }
    }

    /// Makes a key expire after `ttl`, from 1 s to 400 days. Returns `None` if the key does not exist.
    ///
    /// This reads the value and puts it again, so it needs the right to read, and watches see a put. The key gets a lease
    /// of its own. Other keys of its old lease are not affected. The key of a lock or an election is refused.
    ///
    /// # Errors
    /// Fails as any write does, and with [`Reason::ConditionFailed`] if other clients kept changing the key until the timeout.
    pub async fn expire<K>(
        &self,
        key: impl IntoBytes<K>,
        ttl: Duration,
    ) -> Result<Option<Committed>, WriteError> {
        self.change_ttl(TtlChange::new(self, key.into_bytes(), Some(ttl))).await
    }

    /// Makes a key permanent, in the same way as [`Client::expire`]. Returns `None`, and writes nothing, if the key does not
    /// exist or has no TTL.
    ///
    /// # Errors
    /// As [`Client::expire`].
    pub async fn persist<K>(&self, key: impl IntoBytes<K>) -> Result<Option<Committed>, WriteError> {
        self.change_ttl(TtlChange::new(self, key.into_bytes(), None)).await
    }

    async fn change_ttl(&self, change: TtlChange<'_>) -> Result<Option<Committed>, WriteError> {
        loop {
            let TtlPlan::Write(transaction) = change.plan().await? else { return Ok(None) };
            let outcome = self.commit_put(transaction).await;
            if !change.must_repeat(&outcome) {
                return outcome.committed().map(Some);
            }
        }
    }

    /// Commits a transaction of [`Expiry::put`], and returns its outcome in the form of a cas.
    async fn commit_put(&self, transaction: Transaction) -> Outcome {
        match self.commit(transaction).with_bound_lease().await {
            CommitOutcome::Committed(performed) => {
                Outcome::Committed { revision: performed.revision, existed: performed.branch.existed() }
            }
            CommitOutcome::NotCommitted(reason) => Outcome::NotCommitted(reason.without_number()),
            CommitOutcome::Unknown(token) => Outcome::Unknown(token),
        }
    }

    async fn item(&self, key: &Bytes, what: Wanted) -> Result<Option<Item>, Refusal> {
        check_key(key)?;
        let keys = KeyRange::of_key(key.clone());
        let request = ReadRequest { keys, at: None, limit: 1, what, consistency: Consistency::Linearizable };
        Ok(self.read(request).await?.items.pop())
    }
}

impl Expiry {
    /// Returns the transaction that sets a key with this lifetime. Commit it with a bound lease.
    pub fn put(self, key: Bytes, expect: Option<Expect>, value: Bytes) -> Transaction {
        let mut transaction = Transaction::default();
        transaction.when.extend(expect.map(|expect| condition(key.clone(), expect)));
        let attach = match self {
            Self::Never => Attach::None,
            Self::Lease(lease) => Attach::To(lease),
            Self::Keep => Attach::Keep,
            Self::After(ttl) => {
                transaction.grant_ms = Some(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
                Attach::New
            }
        };
        transaction.then(Operation::put_with(key, value, attach))
    }
}

/// Decisions of [`Client::expire`] and [`Client::persist`]. The command sends the writes itself, to save their tokens.
#[derive(Debug)]
pub struct TtlChange<'a> {
    client: &'a Client,
    key: Bytes,
    expiry: Expiry,
    /// Time after which a lost race is not repeated.
    deadline: Instant,
}

/// Next step of a [`TtlChange`].
#[derive(Debug)]
pub enum TtlPlan {
    /// The key does not exist.
    Missing,
    /// The key has no TTL to remove.
    AlreadyPermanent,
    /// This transaction makes the change. Commit it with a bound lease.
    Write(Transaction),
}

impl<'a> TtlChange<'a> {
    /// Begins to give a key a new TTL, or with `None` to remove it.
    pub fn new(client: &'a Client, key: Bytes, ttl: Option<Duration>) -> Self {
        Self { client, key, expiry: ttl.map_or(Expiry::Never, Expiry::After), deadline: client.deadline() }
    }

    /// Reads the key, and returns the next step.
    ///
    /// # Errors
    /// Fails if the read was not served in time, or if the key belongs to a lock.
    pub async fn plan(&self) -> Result<TtlPlan, Refusal> {
        let Some(Item { key, value: Some(value), modified, lease, .. }) =
            self.client.item(&self.key, Wanted::Values).await?
        else {
            return Ok(TtlPlan::Missing);
        };
        if is_lock_key(&key, lease) {
            let reason = "this key belongs to a lock or an election, and must keep the lease of its holder";
            return Err(KvError::Denied { reason: reason.to_owned() }.into());
        }
        if lease.is_none() && self.expiry == Expiry::Never {
            return Ok(TtlPlan::AlreadyPermanent);
        }
        Ok(TtlPlan::Write(self.expiry.put(key, Some(Expect::Revision(modified)), value)))
    }

    /// Returns whether the key has changed since it was read, and there is time for another plan.
    pub fn must_repeat(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::NotCommitted(Reason::ConditionFailed { .. }))
            && self.client.runtime().now() < self.deadline
    }
}
