//! Transactions with two branches, reads and leases: commands of format 2.
//!
//! A transaction is first planned against the state before it, and changes nothing if it is refused.

mod increments;
mod ranges;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::{io, mem};

use bytes::Bytes;
use kv_client_protocol::api::{
    Attach, AuthError, Condition, Increment, Increments, KeyRange, Operation, Relation, Standby, Test,
    Transaction, TxnOptions,
};
use raft_node::machine::{Moment, RowSet, Version, VersionedRows, VersionsRead};
use raft_node::plant;
use serde::{Deserialize, Serialize};

use self::ranges::RemovedRange;
use super::auth::AuthCommand;
use super::{CHANGED_KEYS_MAX, KEY_SIZE_MAX, keys, lease, row_key, standby, value_size_max};
use crate::levels::{self, LEVEL_BULK, LEVEL_LARGE, LEVEL_TXN_OPTIONS};
use crate::stored::{self, Stored};
use crate::txn::is_one_key;

/// Transaction of the store's own API, whichever method has brought it, and whichever command stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// Conditions and operations.
    pub transaction: Transaction,
    /// Options, if it has any.
    pub options: Option<TxnOptions>,
    /// The new lease of the transaction belongs to its key. The log has that in the id of the lease.
    pub is_bound: bool,
    /// Increments after the operations.
    pub increments: Increments,
}

impl Commit {
    /// Returns the request in the form that its digest covers.
    pub fn digested(&self) -> impl Serialize {
        (Stored(&self.transaction), Stored(&self.options), self.is_bound, Stored(&self.increments))
    }

    /// Returns the format level since which it is applied.
    pub(crate) fn level(&self) -> u8 {
        if !self.increments.is_empty() {
            levels::of_increments(&self.increments)
        } else if self.options.is_some() {
            LEVEL_TXN_OPTIONS
        } else {
            0
        }
    }
}

impl From<Transaction> for Commit {
    fn from(transaction: Transaction) -> Self {
        Self { transaction, ..Self::default() }
    }
}

/// Chooses the oldest command that holds all parts.
impl From<Commit> for TransactionCommand {
    fn from(Commit { transaction, options, increments, .. }: Commit) -> Self {
        match options {
            options if !increments.is_empty() => Self::Increment(transaction, options, increments),
            Some(options) => Self::With(transaction, options),
            None => Self::Transaction(transaction),
        }
    }
}

/// Command of format 2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionCommand {
    /// Performs a transaction.
    #[serde(rename = "t")]
    Transaction(#[serde(with = "stored")] Transaction),
    /// Gives leases their full time from now on. It may be applied several times.
    #[serde(rename = "r")]
    Renew(Vec<u64>),
    /// Performs a transaction with options. Since format level 2.
    #[serde(rename = "w")]
    With(#[serde(with = "stored")] Transaction, #[serde(with = "stored")] TxnOptions),
    /// Declares revisions up to this one as compacted for clients of etcd's API. Since format level 4. It may be
    /// applied several times.
    #[serde(rename = "c")]
    Compact(u64),
    /// Changes users or roles. Since format level 5.
    #[serde(rename = "a")]
    Auth(AuthCommand),
    /// Changes the alarms. Since format level 8.
    #[serde(rename = "l")]
    Alarms(super::alarms::Change),
    /// Performs a transaction with increments. Since format level 9, and with bounds or a time to live since level 10.
    #[serde(rename = "i")]
    Increment(
        #[serde(with = "stored")] Transaction,
        #[serde(with = "stored")] Option<TxnOptions>,
        #[serde(with = "stored")] Increments,
    ),
}

/// Result of a command of format 2. It is kept in the session table, so it has no values: they are read from
/// the history at the revision `seen`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionAnswer {
    /// The transaction was performed.
    #[serde(rename = "t")]
    Performed {
        /// Revision of the state that conditions and reads saw.
        #[serde(rename = "s")]
        seen: u64,
        /// Id of the lease that was granted.
        #[serde(rename = "l")]
        lease: Option<u64>,
        /// True if any changed key existed before.
        #[serde(rename = "x")]
        existed: bool,
        /// Results of the branches and operations, as variable-length numbers ([`Path`]).
        #[serde(rename = "p")]
        path: Bytes,
    },
    /// A condition did not hold, and there is no other branch.
    #[serde(rename = "f")]
    ConditionFailed {
        /// Revision of the last write to its key, if that exists.
        #[serde(rename = "m")]
        modified: Option<u64>,
        /// Number of the condition, counted from 1.
        #[serde(rename = "n")]
        number: u32,
    },
    /// Nothing was changed.
    #[serde(rename = "j")]
    Refused(Rejection),
    /// Bits of the leases that exist, beginning with the lowest bit of the first byte.
    #[serde(rename = "r")]
    Renewed(Bytes),
    /// The revisions are compacted.
    #[serde(rename = "c")]
    Compacted,
    /// Users or roles are changed, or the reason why they are not.
    #[serde(rename = "a")]
    AuthChanged(#[serde(with = "stored")] Option<AuthError>),
    /// Outcome of a command about following. Since format level 7.
    #[serde(rename = "o")]
    Followed(standby::Outcome),
    /// True if the alarms have changed. Since format level 8.
    #[serde(rename = "l")]
    AlarmsChanged(bool),
}

/// Reason why a transaction was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// It exceeds a limit of the format.
    #[serde(rename = "l")]
    Limit,
    /// It would change more than [`CHANGED_KEYS_MAX`] keys, or a lease would have more. Since format level 7, only
    /// the keys count that ended leases had before that level.
    #[serde(rename = "k")]
    TooManyKeys,
    /// It changes a key twice. The end of a lease changes all its keys.
    #[serde(rename = "t")]
    Twice,
    /// There is no such lease.
    #[serde(rename = "e")]
    NoLease(u64),
    /// It removes a range in which some keys are still in plain rows.
    #[serde(rename = "p")]
    PlainKeys,
    /// The chosen id of a lease is not free. Since format level 2.
    #[serde(rename = "x")]
    LeaseExists(u64),
    /// The client for which it was proposed may not do this. Since format level 5.
    #[serde(rename = "d")]
    Denied(#[serde(with = "stored")] AuthError),
    /// A put keeps the value or the lease of a key that does not exist. This and the following reasons are those of
    /// [`super::etcd_txn`].
    #[serde(rename = "n")]
    KeyNotFound,
    /// A range or a compaction names a revision that is compacted or no longer kept.
    #[serde(rename = "c")]
    Compacted,
    /// A range or a compaction names a revision that does not exist yet.
    #[serde(rename = "f")]
    FutureRevision,
    /// The puts keep values that are too large together.
    #[serde(rename = "v")]
    KeepsTooMuch,
    /// Too many deletes name a range.
    #[serde(rename = "r")]
    TooManyRanges,
    /// Too many keys have changed since the comparisons were checked.
    #[serde(rename = "o")]
    Outpaced,
    /// The cluster has begun to follow another one, or was fenced, after the command was admitted.
    #[serde(rename = "s")]
    Standby(#[serde(with = "stored")] Standby),
    /// This alarm is raised. Since format level 8.
    #[serde(rename = "a")]
    Alarm(super::alarms::Kind),
    /// An increment has found a value that is not a number. Since format level 9.
    #[serde(rename = "u")]
    NotANumber,
    /// The sum of an increment needs more than 64 bits. Since format level 9.
    #[serde(rename = "w")]
    Overflow,
}

/// Performs a transaction.
pub(super) fn perform(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    commit: &Commit,
) -> io::Result<TransactionAnswer> {
    let Commit { transaction, increments, .. } = commit;
    let options = commit.options.as_ref();
    let seen = rows.span().newest;
    let chosen = options.and_then(|options| options.lease);
    let lease = match chosen {
        Some(chosen) => chosen,
        None if transaction.grant_ms.is_some() => lease::free_given_id(rows, moment)?,
        None => 0,
    };
    let mut plan = Plan::new(rows, moment.level, options, lease);
    match plan.whole(transaction, &increments.0) {
        Ok(()) => {}
        Err(Halt::Disk(error)) => return Err(error),
        Err(Halt::Answer(answer)) => return Ok(answer),
    }
    let (steps, Plan { grants, path, .. }) = (plan.take_steps(), plan);
    if grants && chosen.is_some() && !lease::is_free(rows, moment, lease)? {
        return Ok(TransactionAnswer::Refused(Rejection::LeaseExists(lease)));
    }
    let lease = match transaction.grant_ms.filter(|_| grants) {
        Some(ttl_ms) => Some(lease::grant(rows, moment, lease, ttl_ms)?),
        None => None,
    };
    let mut existed = false;
    let mut left = Vec::new();
    for step in steps {
        match step {
            Step::End(lease) => existed |= lease::end(rows, lease)?.is_some_and(|count| count > 0),
            Step::Remove(set) => existed |= keys::remove_set(rows, &set, &mut left)? > 0,
            Step::Write(key, Write { value, lease, .. }) => {
                let before = keys::write(rows, &key, value, lease)?;
                existed |= before.is_some();
                left.extend(before.map(|before| before.tag).filter(|held| *held != lease));
            }
        }
    }
    // A later operation may have given a key to a lease that had lost its own.
    for lease in BTreeSet::from_iter(left) {
        lease::end_lost(rows, moment.level, lease)?;
    }
    if let Some(lease) = lease {
        lease::unbind_empty(rows, lease)?;
    }
    Ok(TransactionAnswer::Performed { seen, lease, existed, path: path.0.into() })
}

/// Renews leases. Returns which of them exist.
pub(super) fn renew(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    leases: &[u64],
) -> io::Result<TransactionAnswer> {
    if leases.len() > RENEWED_MAX {
        return Ok(TransactionAnswer::Refused(Rejection::Limit));
    }
    let mut exist = vec![0; leases.len().div_ceil(8)];
    for (number, lease) in leases.iter().enumerate() {
        exist[number / 8] |= u8::from(lease::renew(rows, moment, *lease)?) << (number % 8);
    }
    Ok(TransactionAnswer::Renewed(exist.into()))
}

/// Returns whether a transaction only removes keys.
pub fn frees_space(transaction: &Transaction) -> bool {
    let all = || transaction.then.iter().chain(transaction.otherwise.iter().flatten());
    let removes = |it: &Operation| matches!(it, Operation::Delete { .. } | Operation::Revoke { .. });
    all().any(removes) && all().all(|it| removes(it) || matches!(it, Operation::Get { .. }))
}

/// Returns whether a transaction may remove or compare a range that has keys in plain rows. It would be
/// refused.
///
/// # Errors
/// Fails if the disk fails.
pub fn uses_plain(rows: &dyn VersionsRead, Commit { transaction, options, .. }: &Commit) -> io::Result<bool> {
    for (_, range) in options.iter().flat_map(|options| &options.ranges) {
        if keys::has_plain(rows, &range.from, range.to.as_deref())? {
            return Ok(true);
        }
    }
    removes_plain(rows, transaction)
}

fn removes_plain(rows: &dyn VersionsRead, transaction: &Transaction) -> io::Result<bool> {
    for operation in transaction.then.iter().chain(transaction.otherwise.iter().flatten()) {
        let is_plain = match operation {
            Operation::Delete { keys } => has_plain(rows, keys)?,
            Operation::Nested(nested) => removes_plain(rows, nested)?,
            _ => false,
        };
        if is_plain {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a range of more than one key has keys in plain rows. Their values would have to be moved
/// first, and may have any size.
fn has_plain(rows: &dyn VersionsRead, range: &KeyRange) -> io::Result<bool> {
    Ok(!is_one_key(range) && keys::has_plain(rows, &range.from, range.to.as_deref())?)
}

/// Results of a transaction in the order in which it is performed: for a branch 1 if its conditions held, for
/// a put 1 if the key existed, for a range the number of removed keys, for a lease that number plus 1, or 0
/// if there was none. An increment has its new value, and then the result of a put. Since format level 10, all
/// increments are left out if they do not fit.
///
/// Each number has seven bits per byte, the lowest first; the highest bit says that more
/// follow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(Vec<u8>);

impl From<Path> for Bytes {
    fn from(path: Path) -> Self {
        path.0.into()
    }
}

impl Path {
    /// Returns the size in bytes.
    pub(super) fn size(&self) -> usize {
        self.0.len()
    }

    pub(super) fn push(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    /// Decodes a path.
    pub fn numbers(path: &[u8]) -> impl Iterator<Item = u64> {
        let mut remaining = path.iter();
        std::iter::from_fn(move || {
            let (mut number, mut shift) = (0, 0);
            loop {
                let byte = *remaining.next()?;
                number |= u64::from(byte & 0x7f).checked_shl(shift).unwrap_or_default();
                shift += 7;
                if byte < 0x80 {
                    return Some(number);
                }
            }
        })
    }
}

/// Changes that a transaction will make.
struct Plan<'a> {
    rows: &'a mut dyn VersionedRows,
    level: u8,
    options: Option<&'a TxnOptions>,
    /// Id of the lease that the transaction may grant.
    lease: u64,
    /// The conditions of the outermost transaction hold, and it grants a lease.
    grants: bool,
    changes: BTreeMap<Bytes, Write>,
    /// Leases that end, with their positions among all changes.
    ended: BTreeMap<u64, usize>,
    /// Ranges whose keys are not in `changes`. Since format level 7.
    ranges: Vec<RemovedRange>,
    /// Number of keys that the ended leases list in rows.
    ended_keys: usize,
    /// Number of keys that move to each lease.
    joined: BTreeMap<u64, usize>,
    /// Number of conditions and operations.
    steps: usize,
    /// Size in bytes of the values that conditions have read.
    compared: usize,
    /// Number of keys in ranges that conditions have read.
    compared_keys: usize,
    path: Path,
}

/// Change of one key.
struct Write {
    value: Option<Bytes>,
    /// Lease of the key from now on, or 0.
    lease: u64,
    /// Lease of the key until now, or 0; `None` if the key does not exist.
    held: Option<u64>,
    /// Number of changes before this one.
    position: usize,
}

/// Change that was planned.
enum Step {
    End(u64),
    Remove(RowSet),
    Write(Bytes, Write),
}

/// End of a plan without changes.
enum Halt {
    Disk(io::Error),
    Answer(TransactionAnswer),
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}

impl From<Rejection> for Halt {
    fn from(refused: Rejection) -> Self {
        Self::Answer(TransactionAnswer::Refused(refused))
    }
}

impl<'a> Plan<'a> {
    fn new(rows: &'a mut dyn VersionedRows, level: u8, options: Option<&'a TxnOptions>, lease: u64) -> Self {
        Self {
            rows,
            level,
            options,
            lease,
            grants: false,
            changes: BTreeMap::new(),
            ended: BTreeMap::new(),
            ranges: Vec::new(),
            ended_keys: 0,
            joined: BTreeMap::new(),
            steps: 0,
            compared: 0,
            compared_keys: 0,
            path: Path::default(),
        }
    }

    fn whole(&mut self, transaction: &Transaction, increments: &[Increment]) -> Result<(), Halt> {
        let held = self.branch(transaction, increments, 0)?;
        if held && !increments.is_empty() {
            self.increments(increments)?;
        }
        self.check_leases()
    }

    /// Plans the operations of one branch. Returns whether all conditions hold, including the bounds of `increments`.
    fn branch(
        &mut self,
        transaction: &Transaction,
        increments: &[Increment],
        depth: usize,
    ) -> Result<bool, Halt> {
        if depth > DEPTH_MAX {
            return Err(Rejection::Limit.into());
        }
        self.count(transaction.when.len())?;
        let mut failed = self.failed_condition(&transaction.when)?;
        if failed.is_none() {
            failed = self.failed_bound(increments, transaction.when.len())?;
        }
        let operations = match (failed, &transaction.otherwise) {
            (None, _) => &transaction.then[..],
            (Some(_), Some(otherwise)) => otherwise,
            (Some((number, modified)), None) if depth == 0 => {
                return Err(Halt::Answer(TransactionAnswer::ConditionFailed { modified, number }));
            }
            (Some(_), None) => &[],
        };
        self.count(operations.len())?;
        self.grants |= depth == 0 && failed.is_none() && transaction.grant_ms.is_some();
        self.path.push(u64::from(failed.is_none()));
        operations.iter().try_for_each(|operation| self.operation(operation, depth))?;
        Ok(failed.is_none())
    }

    fn count(&mut self, steps: usize) -> Result<(), Rejection> {
        self.steps += steps;
        if self.steps > STEPS_MAX { Err(Rejection::Limit) } else { Ok(()) }
    }

    /// Returns the number of the first condition that does not hold, and the last write to its key.
    fn failed_condition(&mut self, conditions: &[Condition]) -> Result<Option<(u32, Option<u64>)>, Halt> {
        let ranges = self.options.map_or(&[][..], |options| &options.ranges);
        for (number, condition) in (1..).zip(conditions) {
            let key = &condition.key;
            check_key(key)?;
            let failure = match ranges.iter().find(|(name, _)| name == key) {
                Some((_, range)) => self.failure_in(range, condition)?,
                None => {
                    let current = keys::current(self.rows, key)?;
                    if plant::GUARD_WITHOUT_KEY.is_planted() && current.is_none() {
                        continue;
                    }
                    self.failure(key, current, condition)?
                }
            };
            if let Some(modified) = failure {
                return Ok(Some((number, modified)));
            }
        }
        Ok(None)
    }

    /// If the condition does not hold for some key in a range, returns the revision of the last write to it.
    fn failure_in(&mut self, range: &KeyRange, condition: &Condition) -> Result<Option<Option<u64>>, Halt> {
        let (to, newest) = (range.to.as_deref(), self.rows.span().newest);
        if keys::has_plain(self.rows, &range.from, to)? {
            return Err(Rejection::PlainKeys.into());
        }
        let (mut next, mut is_empty) = (Some(range.from.clone()), true);
        while let Some(from) = next {
            let (found, later) = keys::range(self.rows, &from, to, newest, KEYS_PER_READ, 0)?;
            next = later;
            is_empty &= found.is_empty();
            self.compared_keys += found.len();
            if self.compared_keys > COMPARED_KEYS_MAX {
                return Err(Rejection::Limit.into());
            }
            for found in found {
                let failure = self.failure(&found.key, Some(found.version), condition)?;
                if failure.is_some() {
                    return Ok(failure);
                }
            }
        }
        if is_empty { self.failure(&range.from, None, condition) } else { Ok(None) }
    }

    /// If the condition does not hold for a key, returns the revision of the last write to it, if it exists.
    fn failure(
        &mut self,
        key: &[u8],
        current: Option<Version>,
        Condition { relation, test, .. }: &Condition,
    ) -> Result<Option<Option<u64>>, Halt> {
        let order = match test {
            Test::Value(value) => {
                let Some(version) = current else { return Ok(Some(None)) };
                self.compare(key, &version, value, *relation)?
            }
            Test::Created(created) => current.map_or(0, |version| version.created).cmp(created),
            Test::Modified(modified) => current.map_or(0, |version| version.revision).cmp(modified),
            Test::Version(count) => current.map_or(0, |version| version.number).cmp(count),
            Test::Lease(lease) => current.map_or(0, |version| version.tag).cmp(lease),
        };
        let holds = match relation {
            Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Less => order.is_lt(),
            Relation::Greater => order.is_gt(),
        };
        Ok((!holds).then_some(current.map(|version| version.revision)))
    }

    /// Compares the value of a key with `expected`. Reads it only if its size does not tell enough.
    fn compare(
        &mut self,
        key: &[u8],
        version: &Version,
        expected: &Bytes,
        relation: Relation,
    ) -> Result<Ordering, Halt> {
        let size = version.size as usize;
        if matches!(relation, Relation::Equal | Relation::NotEqual) && size != expected.len() {
            return Ok(size.cmp(&expected.len()));
        }
        self.compared += size;
        if self.compared > COMPARED_SIZE_MAX {
            return Err(Rejection::Limit.into());
        }
        Ok(self.rows.version_value(&row_key(key), version)?.cmp(expected))
    }

    fn operation(&mut self, operation: &Operation, depth: usize) -> Result<(), Halt> {
        match operation {
            Operation::Get { .. } => {}
            Operation::Put { key, value, lease } => {
                check_key(key)?;
                if value.len() > value_size_max(self.level) {
                    return Err(Rejection::Limit.into());
                }
                let current = keys::current(self.rows, key)?;
                let held = current.map_or(0, |version| version.tag);
                let lease = match lease {
                    Attach::None | Attach::Auto => 0,
                    Attach::Keep => held,
                    Attach::New if self.grants => self.lease,
                    Attach::New => return Err(Rejection::NoLease(0).into()),
                    Attach::To(lease) => self.join(*lease, held)?,
                };
                self.path.push(u64::from(current.is_some()));
                self.change(key.clone(), Some(value.clone()), lease, current.map(|_| held))?;
            }
            Operation::Delete { keys } if self.level >= LEVEL_BULK && !is_one_key(keys) => {
                let count = self.remove_range(keys)?;
                self.path.push(count);
            }
            Operation::Delete { keys } => {
                let mut found = self.keys_in(keys)?;
                if self.options.is_some() {
                    let is_removed =
                        |key: &Bytes| self.changes.get(key).is_some_and(|write| write.value.is_none());
                    found.retain(|(key, _)| !is_removed(key) && !self.is_in_range(key));
                }
                self.path.push(found.len() as u64);
                for (key, held) in found {
                    self.change(key, None, 0, Some(held))?;
                }
            }
            Operation::Revoke { lease } => {
                let found = lease::find(self.rows, *lease)?;
                if found.is_some() && self.ended.insert(*lease, self.position()).is_some() {
                    return Err(Rejection::Twice.into());
                }
                self.ended_keys += found.map_or(0, |found| found.listed as usize);
                self.check_count()?;
                self.path.push(found.map_or(0, |_| lease::key_count(self.rows, *lease) + 1));
            }
            Operation::Nested(nested) => {
                self.branch(nested, &[], depth + 1)?;
            }
        }
        if self.path.0.len() > PATH_SIZE_MAX { Err(Rejection::Limit.into()) } else { Ok(()) }
    }

    /// Checks that a key can move from the lease `held` to `lease`, which it returns.
    fn join(&mut self, lease: u64, held: u64) -> Result<u64, Halt> {
        // A put with a greater id passes the check of rights, because it is always refused here.
        let found =
            lease::find(self.rows, lease)?.filter(|_| lease <= lease::ID_MAX || self.level < LEVEL_BULK);
        let found = found.ok_or(Rejection::NoLease(lease))?;
        let joined = self.joined.entry(lease).or_default();
        *joined += usize::from(lease != held);
        if self.level < LEVEL_BULK && found.listed as usize + *joined > CHANGED_KEYS_MAX {
            return Err(Rejection::TooManyKeys.into());
        }
        Ok(lease)
    }

    /// Returns the position of the next change.
    fn position(&self) -> usize {
        self.changes.len() + self.ended.len() + self.ranges.len()
    }

    /// Returns the changes in the order of their operations. Before [`LEVEL_LARGE`], leases end first, and keys
    /// change in ascending order.
    fn take_steps(&mut self) -> Vec<Step> {
        let ranges = self.range_steps();
        let ended =
            mem::take(&mut self.ended).into_iter().map(|(lease, position)| (position, Step::End(lease)));
        let changes = mem::take(&mut self.changes).into_iter();
        let changes = changes.map(|(key, write)| (write.position, Step::Write(key, write)));
        let mut steps: Vec<_> = ended.chain(changes).chain(ranges).collect();
        if self.level >= LEVEL_LARGE {
            steps.sort_by_key(|(position, _)| *position);
        }
        steps.into_iter().map(|(_, step)| step).collect()
    }

    fn change(
        &mut self,
        key: Bytes,
        value: Option<Bytes>,
        lease: u64,
        held: Option<u64>,
    ) -> Result<(), Rejection> {
        if held.is_some() && self.is_in_range(&key) {
            return Err(Rejection::Twice);
        }
        let write = Write { value, lease, held, position: self.position() };
        if self.changes.insert(key, write).is_some() {
            return Err(Rejection::Twice);
        }
        self.check_count()
    }

    fn check_count(&self) -> Result<(), Rejection> {
        let count = self.ended_keys + if self.level < LEVEL_BULK { self.changes.len() } else { 0 };
        if count > CHANGED_KEYS_MAX { Err(Rejection::TooManyKeys) } else { Ok(()) }
    }

    /// Checks that no changed key belongs to a lease that ends, neither before nor after the transaction.
    fn check_leases(&self) -> Result<(), Halt> {
        for Write { lease, held, .. } in self.changes.values() {
            if self.ended.contains_key(lease) {
                return Err(Rejection::NoLease(*lease).into());
            }
            if held.is_some_and(|held| self.ended.contains_key(&held)) {
                return Err(Rejection::Twice.into());
            }
        }
        if self.ended.keys().any(|lease| self.has_key_in_range(*lease)) {
            return Err(Rejection::Twice.into());
        }
        Ok(())
    }

    /// Returns the keys in a range with their leases, if the transaction may remove all of them.
    fn keys_in(&mut self, range: &KeyRange) -> Result<Vec<(Bytes, u64)>, Halt> {
        let KeyRange { from, to } = range;
        if is_one_key(range) {
            let current = keys::current(self.rows, from)?;
            return Ok(current.map(|version| (from.clone(), version.tag)).into_iter().collect());
        }
        if has_plain(self.rows, range)? {
            return Err(Rejection::PlainKeys.into());
        }
        let newest = self.rows.span().newest;
        let (found, next) = keys::range(self.rows, from, to.as_deref(), newest, CHANGED_KEYS_MAX, 0)?;
        if next.is_some() {
            return Err(Rejection::TooManyKeys.into());
        }
        Ok(found.into_iter().map(|found| (found.key, found.version.tag)).collect())
    }
}

fn check_key(key: &Bytes) -> Result<(), Rejection> {
    if (1..=KEY_SIZE_MAX).contains(&key.len()) { Ok(()) } else { Err(Rejection::Limit) }
}

/// Maximum number of leases in one renewal, so that the answer fits into a record.
pub const RENEWED_MAX: usize = 1_000;
/// Maximum number of conditions and operations that are performed. Part of the log format. The protocol
/// allows fewer.
pub(super) const STEPS_MAX: usize = 1_024;
/// Maximum size in bytes of the values that conditions read. Part of the log format.
const COMPARED_SIZE_MAX: usize = 4 << 20;
/// Maximum number of keys in ranges that conditions read. Part of the log format.
const COMPARED_KEYS_MAX: usize = 50_000;
/// Number of such keys that are read at once. Most conditions that fail do so at the first key.
const KEYS_PER_READ: usize = 64;
/// Maximum depth of nested transactions.
const DEPTH_MAX: usize = 4;
/// Maximum size in bytes of the results, so that they fit into a record.
pub(super) const PATH_SIZE_MAX: usize = 200;
