//! Transactions with conditions, two branches, reads and leases.
//!
//! A transaction is one write: its conditions are checked and all its changes made at one revision, exactly
//! once. Its reads see the state before its changes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{
    Hint, Item, KEY_SIZE_MAX, KeyRange, KvError, Limited, TXN_KEYS_MAX, TXN_SIZE_MAX, TxnOptions,
    VALUE_SIZE_MAX, check_key,
};
use crate::into_bytes::IntoBytes;

/// Transaction. If all conditions hold, it performs the operations in `then`, and otherwise those in
/// `otherwise`. Without `otherwise`, a false condition makes the transaction *not committed*.
///
/// It has at most [`TXN_KEYS_MAX`] conditions, and as many operations in each branch, including all that is
/// in nested transactions. It has at most [`TXN_SIZE_MAX`] bytes in total, unless it is a compare-and-set or a
/// rename: one put and perhaps the delete of one key, with conditions only on these keys. Then both the expected and the
/// new value may have the maximum size.
/// Its deletes remove any number of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// Conditions on the present state of keys.
    #[serde(rename = "i")]
    pub when: Vec<Condition>,
    /// Operations if all conditions hold. Each key may be changed only once.
    #[serde(rename = "t")]
    pub then: Vec<Operation>,
    /// Operations if a condition does not hold.
    #[serde(rename = "e")]
    pub otherwise: Option<Vec<Operation>>,
    /// Time to live, in milliseconds, of a new lease for the keys that are put with [`Attach::New`]. Only the
    /// outermost transaction may have it. The lease is granted if all conditions hold.
    #[serde(rename = "g")]
    pub grant_ms: Option<u64>,
}

/// Condition on a key: `key.test relation expected`, for example `created(key) = 0` if the key must not
/// exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// Comparison between the present property of the key and the expected one.
    #[serde(rename = "r")]
    pub relation: Relation,
    /// Property with its expected value.
    #[serde(rename = "t")]
    pub test: Test,
}

/// Comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// The properties are equal.
    #[serde(rename = "=")]
    Equal,
    /// They differ.
    #[serde(rename = "!")]
    NotEqual,
    /// The present one is less than the expected one.
    #[serde(rename = "<")]
    Less,
    /// The present one is greater than the expected one.
    #[serde(rename = ">")]
    Greater,
}

/// Property of a key. For a key that does not exist, all numbers are 0, and no comparison of its value holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test {
    /// Value, compared byte by byte, so "7" is greater than "49". Counters have [bounds](crate::api::Increment).
    #[serde(rename = "v")]
    Value(Bytes),
    /// Revision of the write that created the key.
    #[serde(rename = "c")]
    Created(u64),
    /// Revision of the last write to the key.
    #[serde(rename = "m")]
    Modified(u64),
    /// Number of writes to the key since its creation.
    #[serde(rename = "n")]
    Version(u64),
    /// Lease that the key belongs to; 0 if there is none.
    #[serde(rename = "l")]
    Lease(u64),
}

/// Operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads keys as they were before the transaction.
    #[serde(rename = "g")]
    Get {
        /// Range of keys.
        #[serde(rename = "k")]
        keys: KeyRange,
        /// Maximum number of keys.
        #[serde(rename = "n")]
        limit: u32,
    },
    /// Sets a key.
    #[serde(rename = "p")]
    Put {
        /// Key.
        #[serde(rename = "k")]
        key: Bytes,
        /// Value.
        #[serde(rename = "v")]
        value: Bytes,
        /// Lease that the key belongs to from now on.
        #[serde(rename = "l")]
        lease: Attach,
    },
    /// Removes all keys in a range.
    #[serde(rename = "d")]
    Delete {
        /// Range of keys.
        #[serde(rename = "k")]
        keys: KeyRange,
    },
    /// Ends a lease and removes its keys. That is a change of each of them, so no other operation may change
    /// one.
    #[serde(rename = "r")]
    Revoke {
        /// Id of the lease.
        #[serde(rename = "l")]
        lease: u64,
    },
    /// Performs another transaction. Its conditions see the state before the outermost one. If they do not
    /// hold and it has no `otherwise`, it does nothing.
    #[serde(rename = "t")]
    Nested(Transaction),
}

/// Lease of a key that is put.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attach {
    /// The key belongs to no lease, even if it did before.
    #[default]
    #[serde(rename = "n")]
    None,
    /// The key keeps its lease, if it has one.
    #[serde(rename = "k")]
    Keep,
    /// The key belongs to this lease. The transaction is refused if the lease has ended.
    #[serde(rename = "l")]
    To(u64),
    /// The key belongs to the new lease of this transaction ([`Transaction::grant_ms`]).
    #[serde(rename = "g")]
    New,
    /// [`Attach::Keep`] if a condition of the transaction is about this key, other than that it is absent. Otherwise
    /// [`Attach::None`]. The client decides this, so no node receives it.
    #[serde(rename(serialize = "n"), skip_deserializing)]
    Auto,
}

/// Key of an empty entry in the metadata of `kv.commit`: the new lease of the transaction belongs to its key, so
/// the store ends it soon after the key was removed or has another lease.
pub const BOUND_LEASE: u64 = 64;

/// Request to commit a transaction exactly once, however often it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitRequest {
    /// Cluster of the session.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Id of the session.
    #[serde(rename = "s")]
    pub session: u64,
    /// Number of the write in the session, from 1.
    #[serde(rename = "q")]
    pub sequence: u64,
    /// The client has received all answers with a lower sequence. The minimum is 1.
    #[serde(rename = "f")]
    pub floor: u64,
    /// Transaction.
    #[serde(rename = "t")]
    pub transaction: Transaction,
}

/// Answer to a transaction that is settled permanently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitAnswer {
    /// Outcome of the transaction.
    #[serde(rename = "r")]
    pub reply: CommitReply,
    /// Leader, if it is not the node that answered.
    #[serde(rename = "l")]
    pub leader: Option<Hint>,
}

/// Permanent outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitReply {
    /// One of the branches was performed.
    #[serde(rename = "c")]
    Committed(Performed),
    /// A condition did not hold, there is no `otherwise`, and nothing was changed.
    #[serde(rename = "f")]
    ConditionFailed {
        /// Revision at which the conditions were checked.
        #[serde(rename = "r")]
        revision: u64,
        /// Revision of the last write to the key of that condition; `None` if the key does not exist.
        #[serde(rename = "m")]
        modified: Option<u64>,
        /// Number of the first condition that did not hold, counted from 1.
        #[serde(rename = "n")]
        number: u32,
    },
    /// The write was resolved before it was applied. It has no effect and never will.
    #[serde(rename = "b")]
    RolledBack {
        /// Revision of the tombstone.
        #[serde(rename = "r")]
        revision: u64,
    },
    /// The store refused the transaction, for example because a lease has ended. Nothing was changed.
    #[serde(rename = "j")]
    Rejected {
        /// Revision at which it was refused.
        #[serde(rename = "r")]
        revision: u64,
        /// Reason in one sentence.
        #[serde(rename = "w")]
        reason: String,
    },
}

/// Transaction that was performed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Performed {
    /// Revision of the changes; the present one if nothing was changed.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Revision of the state that the reads saw.
    #[serde(rename = "s")]
    pub seen: u64,
    /// Result of the outermost transaction.
    #[serde(rename = "b")]
    pub branch: Branch,
    /// Id of the new lease, if one was granted.
    #[serde(rename = "l")]
    pub lease: Option<u64>,
}

/// Branch that was performed, with the results of its operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// True if all conditions held, so that `then` was performed.
    #[serde(rename = "h")]
    pub held: bool,
    /// Results in the order of the operations.
    #[serde(rename = "r")]
    pub results: Vec<OperationResult>,
}

impl Branch {
    /// Returns whether any changed key existed before.
    pub fn existed(&self) -> bool {
        self.results.iter().any(|result| match result {
            OperationResult::Put { existed } => *existed,
            OperationResult::Deleted { count } => *count > 0,
            OperationResult::Revoked { count } => count.is_some_and(|count| count > 0),
            OperationResult::Nested(nested) => nested.existed(),
            OperationResult::Got { .. } | OperationResult::Compacted => false,
        })
    }
}

/// Result of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    /// Keys that were read.
    #[serde(rename = "g")]
    Got {
        /// Keys in ascending order.
        #[serde(rename = "k")]
        items: Vec<Item>,
        /// True if the range has more keys than were returned. In an [answer](CommitAnswer) of a node, this can
        /// also be because all ranges together have more than [`crate::api::PAGE_SIZE_FULL`] bytes. The rest is read
        /// at [`Performed::seen`], as `Client::commit` does.
        #[serde(rename = "x")]
        more: bool,
    },
    /// The write is committed, but what it has read is missing. The state is no longer kept, which can happen
    /// to a write that is repeated much later, or the rest of a large result could not be read in time. A read
    /// at [`Performed::seen`] tells which.
    #[serde(rename = "c")]
    Compacted,
    /// The key was set.
    #[serde(rename = "p")]
    Put {
        /// True if the key existed before.
        #[serde(rename = "x")]
        existed: bool,
    },
    /// Keys were removed.
    #[serde(rename = "d")]
    Deleted {
        /// Number of removed keys.
        #[serde(rename = "n")]
        count: u64,
    },
    /// The lease has ended.
    #[serde(rename = "r")]
    Revoked {
        /// Number of removed keys; `None` if there was no such lease.
        #[serde(rename = "n")]
        count: Option<u64>,
    },
    /// Result of a nested transaction.
    #[serde(rename = "t")]
    Nested(Branch),
}

impl Transaction {
    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, condition: Condition) -> Self {
        self.when.push(condition);
        self
    }

    /// Adds an operation that is performed if all conditions hold.
    #[must_use]
    pub fn then(mut self, operation: Operation) -> Self {
        self.then.push(operation);
        self
    }

    /// Adds an operation that is performed if a condition does not hold.
    #[must_use]
    pub fn or_else(mut self, operation: Operation) -> Self {
        self.otherwise.get_or_insert_default().push(operation);
        self
    }

    /// Checks the transaction against the limits. Both the client and the server do this before a proposal.
    ///
    /// # Errors
    /// [`KvError::EmptyKey`], [`KvError::TooLarge`], [`KvError::TooManyKeys`], or [`KvError::Denied`] if it
    /// contradicts itself.
    pub fn check(&self) -> Result<(), KvError> {
        self.check_with(&TxnOptions::default())
    }

    /// Returns the total size of its keys and values in bytes, including those of nested transactions.
    pub fn size(&self) -> usize {
        let mut total = Total::default();
        // A transaction that contradicts itself is never proposed.
        let _ = total.add(self, 0);
        total.size
    }

    /// As [`Transaction::check`], with options.
    ///
    /// # Errors
    /// As [`Transaction::check`].
    pub fn check_with(&self, options: &TxnOptions) -> Result<(), KvError> {
        let mut total = Total::default();
        total.add(self, 0)?;
        for (name, keys) in &options.ranges {
            check_key(name)?;
            keys.check()?;
            total.size += name.len() + size_of(keys);
        }
        let branches = [self.when.len(), steps(&self.then), self.otherwise.as_deref().map_or(0, steps)];
        let count = branches.into_iter().fold(options.ranges.len(), usize::max);
        if count > TXN_KEYS_MAX {
            return Err(KvError::TooManyKeys { count: count as u64, max: TXN_KEYS_MAX as u64 });
        }
        let size_max =
            if self.is_cas_or_rename() && options.ranges.is_empty() { CAS_SIZE_MAX } else { TXN_SIZE_MAX };
        if total.size > size_max {
            return Err(KvError::too_large(Limited::Request, total.size, size_max));
        }
        if total.attaches_new && self.grant_ms.is_none() {
            return Err(denied("a key is put with a new lease, but the transaction grants none"));
        }
        if options.lease.is_some() && self.grant_ms.is_none() {
            return Err(denied("the id of a lease is chosen, but the transaction grants none"));
        }
        if let Some(ttl_ms) = self.grant_ms {
            crate::api::leases::lease::check_ttl(ttl_ms)?;
        }
        Ok(())
    }

    /// Returns whether this is one put and perhaps the delete of one key, with conditions on these keys and on no other.
    fn is_cas_or_rename(&self) -> bool {
        let keys = match self.then.as_slice() {
            [Operation::Put { key, .. }] => [key, key],
            [Operation::Put { key, .. }, Operation::Delete { keys }]
                if *keys == KeyRange::of_key(keys.from.clone()) =>
            {
                [key, &keys.from]
            }
            _ => return false,
        };
        let is_guarded = !self.when.is_empty() && self.when.iter().all(|it| keys.contains(&&it.key));
        is_guarded && self.otherwise.is_none()
    }

    /// Replaces each [`Attach::Auto`] with [`Attach::Keep`] or [`Attach::None`].
    pub fn decide_leases(&mut self) {
        self.decide_leases_within(&mut Vec::new());
    }

    /// `tested` has the keys in the conditions of the enclosing transactions.
    fn decide_leases_within(&mut self, tested: &mut Vec<Bytes>) {
        let enclosing_count = tested.len();
        let updates = self.when.iter().filter(|condition| !condition.is_absent());
        tested.extend(updates.map(|condition| condition.key.clone()));

        for operation in self.then.iter_mut().chain(self.otherwise.iter_mut().flatten()) {
            match operation {
                Operation::Put { key, lease: lease @ Attach::Auto, .. } => {
                    *lease = if tested.contains(key) { Attach::Keep } else { Attach::None };
                }
                Operation::Nested(nested) => nested.decide_leases_within(tested),
                _ => {}
            }
        }
        tested.truncate(enclosing_count);
    }
}

/// Size of a transaction with all nested ones.
#[derive(Default)]
struct Total {
    size: usize,
    attaches_new: bool,
}

impl Total {
    fn add(&mut self, transaction: &Transaction, depth: usize) -> Result<(), KvError> {
        if depth > DEPTH_MAX {
            return Err(denied("transactions may be nested at most 4 levels deep"));
        }
        if depth > 0 && transaction.grant_ms.is_some() {
            return Err(denied("a nested transaction cannot grant a lease"));
        }
        for Condition { key, test, .. } in &transaction.when {
            check_key(key)?;
            self.size += key.len() + if let Test::Value(value) = test { value.len() } else { 0 };
        }
        for operation in transaction.then.iter().chain(transaction.otherwise.iter().flatten()) {
            match operation {
                Operation::Get { keys, .. } | Operation::Delete { keys } => {
                    keys.check()?;
                    self.size += size_of(keys);
                }
                Operation::Put { key, value, lease } => {
                    check_key(key)?;
                    crate::api::check_value(value)?;
                    self.size += key.len() + value.len();
                    self.attaches_new |= *lease == Attach::New;
                }
                Operation::Revoke { .. } => {}
                Operation::Nested(nested) => self.add(nested, depth + 1)?,
            }
        }
        Ok(())
    }
}

impl Condition {
    /// Requires that the key does not exist.
    pub fn absent<K>(key: impl IntoBytes<K>) -> Self {
        Self::equal(key, Test::Created(0))
    }

    /// Requires that a property of the key has exactly this value.
    pub fn equal<K>(key: impl IntoBytes<K>, test: Test) -> Self {
        Self { key: key.into_bytes(), relation: Relation::Equal, test }
    }

    /// Returns whether this is [`Condition::absent`].
    fn is_absent(&self) -> bool {
        self.relation == Relation::Equal && self.test == Test::Created(0)
    }
}

impl Operation {
    /// Creates an operation that reads one key.
    pub fn get<K>(key: impl IntoBytes<K>) -> Self {
        Self::Get { keys: KeyRange::of_key(key), limit: 1 }
    }

    /// Creates an operation that sets a key. The key keeps its lease if a condition of the transaction is about it, and
    /// otherwise loses it ([`Attach::Auto`]).
    pub fn put<K, V>(key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Self {
        Self::put_with(key, value, Attach::Auto)
    }

    /// Creates an operation that sets a key and its lease.
    pub fn put_with<K, V>(key: impl IntoBytes<K>, value: impl IntoBytes<V>, lease: Attach) -> Self {
        Self::Put { key: key.into_bytes(), value: value.into_bytes(), lease }
    }

    /// Creates an operation that removes one key.
    pub fn delete<K>(key: impl IntoBytes<K>) -> Self {
        Self::Delete { keys: KeyRange::of_key(key) }
    }
}

/// Returns the number of operations, with all conditions and operations in nested transactions.
fn steps(operations: &[Operation]) -> usize {
    let steps = |operation: &Operation| match operation {
        Operation::Nested(nested) => {
            1 + nested.when.len() + steps(&nested.then) + nested.otherwise.as_deref().map_or(0, steps)
        }
        _ => 1,
    };
    operations.iter().map(steps).sum()
}

/// Returns the size of the bounds in bytes.
fn size_of(keys: &KeyRange) -> usize {
    keys.from.len() + keys.to.as_ref().map_or(0, Bytes::len)
}

fn denied(reason: &str) -> KvError {
    KvError::Denied { reason: reason.to_owned() }
}

/// Maximum size in bytes of a compare-and-set: the key with the expected value, and with the new one.
const CAS_SIZE_MAX: usize = 2 * (KEY_SIZE_MAX + VALUE_SIZE_MAX);
/// Maximum depth of nested transactions.
const DEPTH_MAX: usize = 4;
