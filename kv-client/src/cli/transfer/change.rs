//! Change of one key among many, and the transactions that make some of them.

use std::collections::BTreeMap;
use std::iter;

use bytes::Bytes;
use kv_client::api::{
    Attach, Condition, Operation, TTL_MS_MAX, TTL_MS_MIN, TXN_KEYS_MAX, TXN_SIZE_MAX, Test, Transaction,
};
use rpc_core::runtime::Instant;

/// Change of one key.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) key: Bytes,
    /// New value; `None` deletes the key.
    pub(crate) value: Option<Bytes>,
    pub(crate) expiry: Expiry,
    /// The change is made only if the key was last written at this revision; 0 if it must not exist.
    pub(crate) if_modified: Option<u64>,
    /// Old name of a key that is moved. It must be unchanged, and is deleted at the same revision.
    pub(crate) moved_from: Option<Box<Source>>,
}

/// Key with the revision of its last write.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) key: Bytes,
    pub(crate) modified: u64,
}

/// End of a key that is put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    Never,
    /// The key keeps its lease, if it has one.
    Keep,
    /// The key joins this lease.
    With(u64),
    /// The key gets a new lease that ends at this time.
    At(Instant),
}

/// Way in which a transaction checks the conditions of its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guard {
    /// One false condition fails all changes.
    Together,
    /// Each change is a nested transaction, which is skipped if a condition is false. Fewer changes fit.
    Separate,
}

impl Change {
    pub(crate) fn put(key: Bytes, value: Bytes, expiry: Expiry) -> Self {
        Self { key, value: Some(value), expiry, if_modified: None, moved_from: None }
    }

    pub(crate) fn delete(key: Bytes) -> Self {
        Self { key, value: None, expiry: Expiry::Never, if_modified: None, moved_from: None }
    }

    /// Returns whether the change needs a condition or a plain put, which cannot keep a lease. Other transactions have no
    /// room for the largest values together with their key.
    pub(crate) fn is_too_large_for_transaction(&self) -> bool {
        self.size() > TXN_SIZE_MAX
    }

    /// Returns the end of the new lease, if the change needs one.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if let Expiry::At(end) = self.expiry { Some(end) } else { None }
    }

    /// Returns the keys that the change depends on, each with the revision that it must have.
    fn conditions(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        let own = self.if_modified.map(|modified| (&self.key, modified));
        own.into_iter().chain(self.moved_from.iter().map(|source| (&source.key, source.modified)))
    }

    /// Returns the keys that the change writes, each with its new value.
    ///
    /// The put comes first, so that a lease has a key at all times.
    fn writes(&self) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        let own = (&self.key, self.value.as_ref());
        iter::once(own).chain(self.moved_from.iter().map(|source| (&source.key, None)))
    }

    /// Returns the bytes that the change counts in a transaction.
    fn size(&self) -> usize {
        let conditions: usize = self.conditions().map(|(key, _)| key.len()).sum();
        // A delete has both ends of a range.
        let writes = self.writes().map(|(key, value)| key.len() + value.map_or(key.len() + 1, Bytes::len));
        conditions + writes.sum::<usize>()
    }

    /// Returns how much of [`TXN_KEYS_MAX`] the change takes. It has no more conditions than writes.
    fn steps(&self, guard: Guard) -> usize {
        match guard {
            Guard::Together => self.writes().count(),
            Guard::Separate => 1 + self.conditions().count() + self.writes().count(),
        }
    }
}

/// Returns how many of the first changes fit in a transaction of `size_max` bytes.
pub(super) fn fitting(changes: &[Change], guard: Guard, size_max: usize) -> usize {
    let mut size = 0;
    let mut steps = 0;
    let fitting = changes.iter().take_while(|change| {
        size += change.size();
        steps += change.steps(guard);
        size <= size_max && steps <= TXN_KEYS_MAX
    });
    fitting.count()
}

/// Returns the transaction that makes the changes. It can grant one lease itself; `granted` has those for all other
/// deadlines.
pub(super) fn transaction(
    changes: &[Change],
    guard: Guard,
    granted: &BTreeMap<Instant, u64>,
    now: Instant,
) -> Transaction {
    let mut transaction = Transaction::default();
    for change in changes {
        let lease = match change.expiry {
            Expiry::Never => Attach::None,
            Expiry::Keep => Attach::Keep,
            Expiry::With(lease) => Attach::To(lease),
            Expiry::At(end) => match granted.get(&end) {
                Some(lease) => Attach::To(*lease),
                None => {
                    let ttl_ms = ttl_ms(end, now);
                    let earlier = transaction.grant_ms.replace(ttl_ms);
                    assert!(
                        earlier.is_none_or(|earlier| earlier == ttl_ms),
                        "a transaction grants one lease"
                    );
                    Attach::New
                }
            },
        };
        let when = change.conditions().map(|(key, seen)| Condition::equal(key.clone(), Test::Modified(seen)));
        let then = change.writes().map(|(key, value)| match value {
            Some(value) => Operation::put_with(key.clone(), value.clone(), lease),
            None => Operation::delete(key.clone()),
        });

        match guard {
            Guard::Together => {
                transaction.when.extend(when);
                transaction.then.extend(then);
            }
            Guard::Separate => {
                let nested =
                    Transaction { when: when.collect(), then: then.collect(), ..Transaction::default() };
                transaction.then.push(Operation::Nested(nested));
            }
        }
    }
    transaction
}

/// Returns the TTL of a lease that should end at `end`, within the limits of the store.
pub(super) fn ttl_ms(end: Instant, now: Instant) -> u64 {
    let left = if end > now { (end - now).as_millis() } else { 0 };
    u64::try_from(left).unwrap_or(u64::MAX).clamp(TTL_MS_MIN, TTL_MS_MAX)
}
