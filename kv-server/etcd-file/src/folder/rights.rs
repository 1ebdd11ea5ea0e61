//! Permissions, which etcd checks when it applies an entry. A denied request is in the log too.

use std::collections::BTreeMap;
use std::io;

use super::key_set::{KeyRange, KeySet};
use super::request::{Op, Sender, Txn};
use crate::{Permission, Reader};

/// Users and roles of a database.
pub(super) struct Rights {
    /// `None` while authentication is off.
    users: Option<BTreeMap<Vec<u8>, Vec<Vec<u8>>>>,
    roles: BTreeMap<Vec<u8>, Vec<Permission>>,
    revision: u64,
}

/// Keys that one sender may read and write.
pub(super) struct Allowed {
    read: KeySet,
    write: KeySet,
}

/// Judgement of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Allowed,
    Denied,
    /// Some versions of etcd allow it, and others do not.
    Uncertain,
}

impl Rights {
    pub(super) fn read(reader: &mut Reader) -> io::Result<Self> {
        let mut rights = Self { users: None, roles: BTreeMap::new(), revision: 0 };
        if !reader.has_auth()? {
            return Ok(rights);
        }
        let users = rights.users.insert(BTreeMap::new());
        reader.users(&mut |user| {
            users.insert(user.name, user.roles);
            Ok(())
        })?;
        reader.roles(&mut |role| {
            rights.roles.insert(role.name, role.permissions);
            Ok(())
        })?;
        rights.revision = reader.auth_revision()?;
        Ok(rights)
    }

    /// Returns the keys of a sender, or `None` if it may do everything.
    pub(super) fn of(&self, sender: Option<&Sender>) -> Option<Allowed> {
        let users = self.users.as_ref()?;
        // After any change of users or roles, etcd refuses the requests that were already on their way.
        let sender = sender.filter(|sender| sender.auth_revision >= self.revision.max(1));
        let roles = sender.and_then(|sender| users.get(&sender.user)).map_or(&[][..], Vec::as_slice);
        if roles.iter().any(|role| role == b"root") {
            return None;
        }
        let keys = |kind: i32| {
            let permissions = roles.iter().filter_map(|role| self.roles.get(role)).flatten();
            let of_kind =
                permissions.filter(|permission| [kind, Permission::READ_WRITE].contains(&permission.kind));
            KeySet::new(
                of_kind.map(|permission| KeyRange::new(&permission.key, &permission.range_end)).collect(),
            )
        };
        Some(Allowed { read: keys(Permission::READ), write: keys(Permission::WRITE) })
    }
}

impl Allowed {
    pub(super) fn may_write(&self, key: &[u8]) -> bool {
        self.write.has(key)
    }

    /// Judges a transaction. `may_use` says whether the sender may write all keys of a lease.
    pub(super) fn judge(&self, txn: &Txn, may_use: impl Fn(i64) -> bool) -> Verdict {
        if !self.has_keys_of(txn) {
            return Verdict::Denied;
        }
        // In a transaction, earlier versions check neither these nor the nested ones.
        let is_plain = |op: &Op| match op {
            Op::Put(put) => may_use(put.lease) && (!put.reads_previous || self.read.has(&put.key)),
            Op::Range(_) | Op::Delete(_) | Op::Txn(_) => true,
        };
        let is_certain =
            txn.with_nested().into_iter().all(|txn| self.has_keys_of(txn) && txn.ops().all(is_plain));
        if is_certain { Verdict::Allowed } else { Verdict::Uncertain }
    }

    fn has_keys_of(&self, txn: &Txn) -> bool {
        let has_keys = |op: &Op| match op {
            Op::Range(range) => self.read.covers(&KeyRange::new(&range.key, &range.end)),
            Op::Put(put) => self.write.has(&put.key),
            Op::Delete(delete) => {
                self.write.covers(&delete.keys())
                    && (!delete.reads_previous || self.read.covers(&delete.keys()))
            }
            Op::Txn(_) => true,
        };
        txn.compare.iter().all(|compare| self.read.covers(&compare.keys())) && txn.ops().all(has_keys)
    }
}
