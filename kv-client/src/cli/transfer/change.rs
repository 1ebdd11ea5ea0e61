//! Change of one key among many, and the transaction that makes some of them.

use std::collections::BTreeMap;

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
    /// The change is made only if this other key is unchanged too.
    pub(crate) guard: Option<Box<Guard>>,
}

/// Key with the revision of its last write.
#[derive(Clone, Debug)]
pub(crate) struct Guard {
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

impl Change {
    pub(crate) fn put(key: Bytes, value: Bytes, expiry: Expiry) -> Self {
        Self { key, value: Some(value), expiry, if_modified: None, guard: None }
    }

    pub(crate) fn delete(key: Bytes) -> Self {
        Self { key, value: None, expiry: Expiry::Never, if_modified: None, guard: None }
    }

    /// Returns whether the change needs a plain put, which cannot keep a lease. A transaction has no room for the
    /// largest values together with their key.
    pub(crate) fn is_too_large_for_transaction(&self) -> bool {
        self.size() > TXN_SIZE_MAX
    }

    /// Returns the end of the new lease, if the change needs one.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if let Expiry::At(end) = self.expiry { Some(end) } else { None }
    }

    /// Returns the keys that the change depends on, each with the revision that it must have.
    pub(super) fn conditions(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        let own = self.if_modified.map(|modified| (&self.key, modified));
        own.into_iter().chain(self.guard.iter().map(|guard| (&guard.key, guard.modified)))
    }

    /// Returns the bytes that the change counts in a transaction.
    fn size(&self) -> usize {
        let conditions: usize = self.conditions().map(|(key, _)| key.len()).sum();
        // A delete has both ends of a range.
        conditions + self.key.len() + self.value.as_ref().map_or(self.key.len() + 1, Bytes::len)
    }
}

/// Returns how many of the first changes fit in a transaction of `size_max` bytes.
pub(super) fn fitting(changes: &[Change], size_max: usize) -> usize {
    let mut size = 0;
    let mut conditions = 0;
    let fitting = changes.iter().take(TXN_KEYS_MAX).take_while(|change| {
        size += change.size();
        conditions += change.conditions().count();
        size <= size_max && conditions <= TXN_KEYS_MAX
    });
    fitting.count()
}

/// Returns the transaction that makes the changes. It can grant one lease itself; `granted` has those for all other
/// deadlines.
pub(super) fn transaction(
    changes: &[&Change],
    granted: &BTreeMap<Instant, u64>,
    now: Instant,
) -> Transaction {
    let mut transaction = Transaction::default();
    for change in changes {
        for (key, modified) in change.conditions() {
            transaction.when.push(Condition::equal(key.clone(), Test::Modified(modified)));
        }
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
        transaction.then.push(match &change.value {
            Some(value) => Operation::put_with(change.key.clone(), value.clone(), lease),
            None => Operation::delete(change.key.clone()),
        });
    }
    transaction
}

/// Returns the TTL of a lease that should end at `end`, within the limits of the store.
pub(super) fn ttl_ms(end: Instant, now: Instant) -> u64 {
    let left = if end > now { (end - now).as_millis() } else { 0 };
    u64::try_from(left).unwrap_or(u64::MAX).clamp(TTL_MS_MIN, TTL_MS_MAX)
}
