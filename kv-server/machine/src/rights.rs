//! Rights: what a request needs, and whether its client has it.
//!
//! Requests are checked before they are served, and writes once more when they are applied. Both use this module.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kv_client_protocol::api::{
    Access, Attach, AuthError, Caller, KeyRange, Login, Operation, ROOT, Transaction, TxnOptions, WriteOp,
};
use raft_node::machine::{Memo, VersionsRead};

use super::command::Decoded;
use super::native_txn::Commit;
use super::{KeyCommand, auth, lease};
use crate::levels::LEVEL_TXN;
use crate::txn::{Op, Txn};

/// Rights that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Needs {
    /// None, not even a user.
    Nothing,
    /// The role `root`.
    Root,
    /// The role `root`, or to be this user.
    ToBe(String),
    /// The role `root`, or this one.
    Role(String),
    /// A user that has all of these.
    Keys(Vec<Need>),
}

/// Reason why a client may not make a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    /// Reason, which clients of etcd compare.
    pub error: AuthError,
    /// Explanation for people, such as the user and the keys.
    pub details: Option<String>,
}

impl From<AuthError> for Denied {
    fn from(error: AuthError) -> Self {
        Self { error, details: None }
    }
}

/// Right for some keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    right: Right,
    of: Of,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Right {
    Read,
    Write,
}

/// Keys for which a right is needed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Of {
    Range(KeyRange),
    /// Keys of a lease.
    Lease(u64),
    /// Keys of the next leases from an id on.
    Leases(u64, usize),
}

impl Needs {
    /// Returns the right to read a range.
    pub fn read(keys: KeyRange) -> Self {
        Self::Keys(vec![reads(keys)])
    }

    /// Returns the right to change the keys of these leases.
    pub fn renew(leases: &[u64]) -> Self {
        Self::Keys(leases.iter().map(|lease| Need { right: Right::Write, of: Of::Lease(*lease) }).collect())
    }

    /// Returns the right to read the keys of `count` leases from the id `from` on.
    pub fn leases(from: u64, count: usize) -> Self {
        Self::Keys(vec![Need { right: Right::Read, of: Of::Leases(from, count) }])
    }

    /// Returns the rights that a write needs.
    pub fn of_write(op: &WriteOp) -> Self {
        Self::Keys(match op {
            WriteOp::Put { key, .. } | WriteOp::Delete { key } => vec![writes_key(key)],
            WriteOp::Cas { key, .. } => vec![reads_key(key), writes_key(key)],
            WriteOp::Txn(txn) => of_txn(&txn.conditions, &txn.changes),
        })
    }

    /// Returns the rights that a transaction needs, whichever branches are performed, at a format level.
    pub fn of_transaction(transaction: &Transaction, options: Option<&TxnOptions>, level: u8) -> Self {
        let mut needs = Vec::new();
        collect(transaction, options, level, &mut needs);
        Self::Keys(needs)
    }

    /// Returns the rights that a transaction with etcd's semantics needs, whichever branches are performed.
    pub fn of_txn(txn: &Txn) -> Self {
        let mut needs = Vec::new();
        let mut leases = BTreeSet::new();
        collect_txn(txn, &mut needs, &mut leases);
        needs.extend(leases.into_iter().map(|lease| Need { right: Right::Write, of: Of::Lease(lease) }));
        Self::Keys(needs)
    }

    /// Returns the rights that a command in the log needs. One that cannot be decoded is refused anyway.
    fn of_command(command: &Decoded, level: u8) -> Self {
        match command {
            Decoded::Etcd(txn) => Self::of_txn(txn),
            Decoded::Native(Commit { transaction, options, increments, .. }) => {
                Self::of_transaction(&increments.spelled_out(transaction), options.as_ref(), level)
            }
            Decoded::Renew(leases) => Self::renew(leases),
            Decoded::Compact(_) | Decoded::Auth(_) | Decoded::Alarms(_) => Self::Root,
            Decoded::Keys(command) => Self::Keys(match command {
                KeyCommand::Put { key, .. } | KeyCommand::Delete { key } => vec![writes_key(key)],
                KeyCommand::Cas { key, .. } => vec![reads_key(key), writes_key(key)],
                KeyCommand::Txn { conditions, changes } => of_txn(conditions, changes),
            }),
            Decoded::Unknown => Self::Keys(Vec::new()),
        }
    }
}

/// Returns whether the rights of a client are checked.
///
/// While authentication is off, they are only for a user who has a key, also if it shows a certificate: the key was handed
/// out with limits. etcd's API cannot make such a user, so setting up users works there as in etcd.
pub fn is_limited(rows: &dyn VersionsRead, caller: &Caller) -> bool {
    match caller {
        Caller::Root => false,
        _ if auth::is_on(rows) => true,
        Caller::Anyone => false,
        Caller::User(name) => match Granted::remembered(rows, name) {
            Ok(granted) => Option::as_ref(&granted).is_some_and(|granted| !granted.user.key.is_empty()),
            // The check of the rights reads the row again, and reports the failure.
            Err(_) => true,
        },
    }
}

/// Returns whether a client has the rights that a request needs.
///
/// # Errors
/// Fails if the disk fails or a row is damaged. The inner error is that of the request.
pub fn check(rows: &dyn VersionsRead, login: &Login, needs: &Needs) -> io::Result<Result<(), Denied>> {
    let name = match &login.caller {
        Caller::Root => return Ok(Ok(())),
        caller if *needs == Needs::Nothing || !is_limited(rows, caller) => return Ok(Ok(())),
        Caller::Anyone => return Ok(Err(AuthError::UserEmpty.into())),
        Caller::User(name) => name,
    };
    let denied = |what: String| {
        Ok(Err(Denied { error: AuthError::PermissionDenied, details: Some(format!("`{name}` {what}")) }))
    };
    let granted = Granted::remembered(rows, name)?;
    if login.ends_with_password && login.since != Option::as_ref(&granted).map(|granted| granted.user.since) {
        return Ok(Err(AuthError::InvalidToken.into()));
    }
    let Some(granted) = &*granted else { return denied("is not a user".to_owned()) };
    if login.since.is_some_and(|since| !granted.user.has_login(since)) {
        return denied("is not the user that has logged in with this name".to_owned());
    }
    if auth::has_role(&granted.user, ROOT) {
        return Ok(Ok(()));
    }
    let needs = match needs {
        Needs::Keys(needs) => needs,
        Needs::ToBe(own) if own == name => return Ok(Ok(())),
        Needs::Role(role) if auth::has_role(&granted.user, role) => return Ok(Ok(())),
        Needs::Nothing | Needs::Root | Needs::ToBe(_) | Needs::Role(_) => {
            return denied("does not have the role root, which this needs".to_owned());
        }
    };
    for Need { right, of } in needs {
        let verb = if *right == Right::Read { "read" } else { "change" };
        let leases = match of {
            Of::Range(keys) if granted.covers(*right, keys) => continue,
            Of::Range(keys) => return denied(format!("may not {verb} {}", name_of(keys))),
            Of::Lease(lease) => vec![*lease],
            Of::Leases(from, count) => {
                lease::list(rows, *from, *count)?.into_iter().map(|(lease, _)| lease).collect()
            }
        };
        for lease in leases {
            if !granted.covers_lease(rows, *right, lease) {
                return denied(format!("may not {verb} all keys of the lease {lease:x}"));
            }
        }
    }
    Ok(Ok(()))
}

/// Returns [`auth::User::since`] of a user, or `None` if there is none with this name.
///
/// # Errors
/// Fails if the disk fails or a row is damaged.
pub fn since_of(rows: &dyn VersionsRead, name: &str) -> io::Result<Option<u64>> {
    let granted = Granted::remembered(rows, name)?;
    Ok(Option::as_ref(&granted).map(|granted| granted.user.since))
}

/// As [`check`], for a command that is being applied.
pub(super) fn check_command(
    rows: &dyn VersionsRead,
    level: u8,
    sender: &Login,
    command: &Decoded,
) -> io::Result<Result<(), AuthError>> {
    // Every version must apply an entry alike, so only the admission checks rights while authentication is off.
    if !auth::is_on(rows) {
        return Ok(Ok(()));
    }
    let checked = check(rows, sender, &Needs::of_command(command, level))?;
    // The details are for people who wait for an answer. The record has only the reason.
    Ok(checked.map_err(|denied| denied.error))
}

/// User with the ranges that it may read and change, each in ascending order.
struct Granted {
    user: auth::User,
    read: Vec<KeyRange>,
    write: Vec<KeyRange>,
}

impl Granted {
    /// As [`Granted::of`], but reads the rows only once.
    fn remembered(rows: &dyn VersionsRead, name: &str) -> io::Result<Arc<Option<Self>>> {
        Memo::value(rows.memo(), &auth::row_of_user(name), || Self::of(rows, name))
    }

    /// Returns `None` if there is no such user.
    fn of(rows: &dyn VersionsRead, name: &str) -> io::Result<Option<Self>> {
        let Some(user) = auth::user(rows, name)? else { return Ok(None) };
        let mut granted = Self { user, read: Vec::new(), write: Vec::new() };
        for role in &granted.user.roles {
            for permission in auth::role(rows, role)?.unwrap_or_default().permissions {
                if permission.access != Access::Write {
                    granted.read.push(permission.keys.clone());
                }
                if permission.access != Access::Read {
                    granted.write.push(permission.keys);
                }
            }
        }
        granted.read.sort_unstable_by(|one, other| one.from.cmp(&other.from));
        granted.write.sort_unstable_by(|one, other| one.from.cmp(&other.from));
        Ok(Some(granted))
    }

    /// Returns whether the ranges with a right have all keys of a lease. Looks at one key for each gap between them.
    fn covers_lease(&self, rows: &dyn VersionsRead, right: Right, lease: u64) -> bool {
        let ranges = if right == Right::Read { &self.read } else { &self.write };
        // First key of the lease that is not known to be covered.
        let mut first = lease::first_key(rows, lease, b"");
        for KeyRange { from, to } in ranges {
            let Some(key) = first.as_ref().filter(|key| from <= *key) else { break };
            match to {
                None => return true,
                Some(to) if key < to => first = lease::first_key(rows, lease, to),
                Some(_) => {}
            }
        }
        first.is_none()
    }

    /// Returns whether the ranges with a right have all keys of `wanted` together.
    fn covers(&self, right: Right, wanted: &KeyRange) -> bool {
        let ranges = if right == Right::Read { &self.read } else { &self.write };
        // First key that is not known to be covered. The least key that exists is a byte 0.
        let mut first = (&wanted.from[..]).max(&[0]);
        for KeyRange { from, to } in ranges {
            if wanted.to.as_ref().is_some_and(|end| *first >= end[..]) || from[..] > *first {
                break;
            }
            match to {
                None => return true,
                Some(to) => first = first.max(to),
            }
        }
        wanted.to.as_ref().is_some_and(|end| *first >= end[..])
    }
}

fn reads(keys: KeyRange) -> Need {
    Need { right: Right::Read, of: Of::Range(keys) }
}

fn writes(keys: KeyRange) -> Need {
    Need { right: Right::Write, of: Of::Range(keys) }
}

fn reads_key(key: &Bytes) -> Need {
    reads(KeyRange::of_key(key.clone()))
}

fn writes_key(key: &Bytes) -> Need {
    writes(KeyRange::of_key(key.clone()))
}

/// Returns the needs of a transaction without branches. A condition tells something about its key.
fn of_txn<E>(conditions: &[(Bytes, E)], changes: &[(Bytes, Option<Bytes>)]) -> Vec<Need> {
    let read = conditions.iter().map(|(key, _)| reads_key(key));
    read.chain(changes.iter().map(|(key, _)| writes_key(key))).collect()
}

fn collect(transaction: &Transaction, options: Option<&TxnOptions>, level: u8, needs: &mut Vec<Need>) {
    let ranges = options.map_or(&[][..], |options| &options.ranges);
    for condition in &transaction.when {
        // The key may be the name of a range.
        let range = ranges.iter().find(|(name, _)| *name == condition.key);
        needs.push(range.map_or_else(|| reads_key(&condition.key), |(_, range)| reads(range.clone())));
    }
    for operation in transaction.then.iter().chain(transaction.otherwise.iter().flatten()) {
        match operation {
            Operation::Get { keys, .. } => needs.push(reads(keys.clone())),
            // The store refuses the whole transaction for a lease that cannot exist. Before it performs etcd's
            // transactions itself, the HTTP port uses such leases to say that a condition of etcd does not hold.
            Operation::Put { lease: Attach::To(lease), .. }
                if level < LEVEL_TXN && *lease > lease::ID_MAX => {}
            Operation::Put { key, lease, .. } => {
                needs.push(writes_key(key));
                if let Attach::To(lease) = lease {
                    needs.push(Need { right: Right::Write, of: Of::Lease(*lease) });
                }
            }
            Operation::Delete { keys } => needs.push(writes(keys.clone())),
            Operation::Revoke { lease } => needs.push(Need { right: Right::Write, of: Of::Lease(*lease) }),
            Operation::Nested(nested) => collect(nested, options, level, needs),
        }
    }
}

/// Collects the needs of a transaction with etcd's semantics, and the leases that get keys.
fn collect_txn(txn: &Txn, needs: &mut Vec<Need>, leases: &mut BTreeSet<u64>) {
    needs.extend(txn.compare.iter().map(|compare| reads(compare.keys.clone())));
    for op in txn.ops() {
        match op {
            Op::Range(range) => needs.push(reads(range.keys.clone())),
            Op::Put(put) => {
                needs.push(writes_key(&put.key));
                needs.extend(put.previous.then(|| reads_key(&put.key)));
                leases.extend(put.lease.filter(|lease| *lease != 0));
            }
            Op::Delete(delete) => {
                needs.push(writes(delete.keys.clone()));
                needs.extend(delete.previous.then(|| reads(delete.keys.clone())));
            }
            Op::Txn(nested) => collect_txn(nested, needs, leases),
        }
    }
}

/// Returns a range for a message. Long keys are shortened.
fn name_of(KeyRange { from, to }: &KeyRange) -> String {
    let name = |key: &[u8]| {
        let shown = &key[..key.len().min(NAME_SHOWN_MAX)];
        format!("`{}{}`", shown.escape_ascii(), if shown.len() < key.len() { ".." } else { "" })
    };
    match to {
        Some(to) if to.strip_suffix(&[0]) == Some(from) => name(from),
        Some(to) => format!("all keys from {} to {}", name(from), name(to)),
        None if from.len() <= 1 => "all keys".to_owned(),
        None => format!("all keys from {}", name(from)),
    }
}

/// Maximum number of bytes of a key in a message.
const NAME_SHOWN_MAX: usize = 64;
