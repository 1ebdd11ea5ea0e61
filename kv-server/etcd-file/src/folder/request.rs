//! Requests in the entries of etcd's log, with the fields that decide what they change.

use std::io;

use prost::{Message, Oneof};

use super::key_set::KeyRange;
use super::log::Entry;

#[derive(Clone, Message)]
pub(super) struct Request {
    #[prost(message, optional, tag = "100")]
    pub(super) sender: Option<Sender>,
    #[prost(
        oneof = "Action",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302"
    )]
    pub(super) action: Option<Action>,
}

#[derive(Clone, Message)]
pub(super) struct Sender {
    #[prost(bytes = "vec", tag = "2")]
    pub(super) user: Vec<u8>,
    /// Number of the changes of users and roles that the member knew when it checked the user.
    #[prost(uint64, tag = "3")]
    pub(super) auth_revision: u64,
}

/// Changes of users and roles are missing here, as are requests that later versions may add.
#[derive(Clone, Oneof)]
pub(super) enum Action {
    #[prost(message, tag = "4")]
    Put(Put),
    #[prost(message, tag = "5")]
    Delete(Delete),
    #[prost(message, tag = "6")]
    Txn(Txn),
    #[prost(message, tag = "7")]
    Compact(Compact),
    #[prost(message, tag = "8")]
    Grant(Grant),
    #[prost(message, tag = "9")]
    Revoke(Revoke),
    #[prost(message, tag = "10")]
    Alarm(AlarmChange),
    // The others change nothing that a takeover keeps.
    #[prost(message, tag = "3")]
    Range(()),
    #[prost(message, tag = "11")]
    LeaseCheckpoint(()),
    #[prost(message, tag = "1012")]
    Authenticate(()),
    #[prost(message, tag = "1013")]
    AuthStatus(()),
    #[prost(message, tag = "1102")]
    UserGet(()),
    #[prost(message, tag = "1106")]
    UserList(()),
    #[prost(message, tag = "1107")]
    RoleList(()),
    #[prost(message, tag = "1202")]
    RoleGet(()),
    #[prost(message, tag = "1300")]
    ClusterVersion(()),
    #[prost(message, tag = "1301")]
    MemberAttributes(()),
    #[prost(message, tag = "1302")]
    Downgrade(()),
}

#[derive(Clone, Message)]
pub(super) struct Put {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) value: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub(super) lease: i64,
    #[prost(bool, tag = "4")]
    pub(super) reads_previous: bool,
    #[prost(bool, tag = "5")]
    pub(super) keeps_value: bool,
    #[prost(bool, tag = "6")]
    pub(super) keeps_lease: bool,
}

#[derive(Clone, Message)]
pub(super) struct Delete {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) end: Vec<u8>,
    #[prost(bool, tag = "3")]
    pub(super) reads_previous: bool,
}

#[derive(Clone, Message)]
pub(super) struct Range {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) end: Vec<u8>,
    #[prost(int64, tag = "4")]
    pub(super) revision: i64,
}

#[derive(Clone, Message)]
pub(super) struct Txn {
    #[prost(message, repeated, tag = "1")]
    pub(super) compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub(super) success: Vec<Step>,
    #[prost(message, repeated, tag = "3")]
    pub(super) failure: Vec<Step>,
}

#[derive(Clone, Message)]
pub(super) struct Step {
    #[prost(oneof = "Op", tags = "1, 2, 3, 4")]
    pub(super) op: Option<Op>,
}

#[derive(Clone, Oneof)]
pub(super) enum Op {
    #[prost(message, tag = "1")]
    Range(Range),
    #[prost(message, tag = "2")]
    Put(Put),
    #[prost(message, tag = "3")]
    Delete(Delete),
    #[prost(message, tag = "4")]
    Txn(Txn),
}

#[derive(Clone, Message)]
pub(super) struct Compare {
    #[prost(enumeration = "Relation", tag = "1")]
    pub(super) relation: i32,
    #[prost(enumeration = "Target", tag = "2")]
    pub(super) target: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) key: Vec<u8>,
    #[prost(int64, tag = "4")]
    pub(super) version: i64,
    #[prost(int64, tag = "5")]
    pub(super) create_revision: i64,
    #[prost(int64, tag = "6")]
    pub(super) mod_revision: i64,
    #[prost(bytes = "vec", tag = "7")]
    pub(super) value: Vec<u8>,
    #[prost(int64, tag = "8")]
    pub(super) lease: i64,
    #[prost(bytes = "vec", tag = "64")]
    pub(super) end: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum Relation {
    Equal = 0,
    Greater = 1,
    Less = 2,
    NotEqual = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum Target {
    Version = 0,
    Create = 1,
    Mod = 2,
    Value = 3,
    Lease = 4,
}

#[derive(Clone, Message)]
pub(super) struct Compact {
    #[prost(int64, tag = "1")]
    pub(super) revision: i64,
}

#[derive(Clone, Message)]
pub(super) struct Grant {
    #[prost(int64, tag = "1")]
    pub(super) ttl: i64,
    #[prost(int64, tag = "2")]
    pub(super) id: i64,
}

#[derive(Clone, Message)]
pub(super) struct Revoke {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
}

#[derive(Clone, Message)]
pub(super) struct AlarmChange {
    #[prost(int32, tag = "1")]
    pub(super) action: i32,
    #[prost(uint64, tag = "2")]
    pub(super) member: u64,
    #[prost(int32, tag = "3")]
    pub(super) kind: i32,
}

impl AlarmChange {
    pub(super) const RAISE: i32 = 1;
    pub(super) const DISARM: i32 = 2;
}

/// Key in the bucket `alarm`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(super) struct Alarm {
    #[prost(uint64, tag = "1")]
    pub(super) member: u64,
    #[prost(int32, tag = "2")]
    pub(super) kind: i32,
}

impl Alarm {
    pub(super) const NO_SPACE: i32 = 1;
    pub(super) const CORRUPT: i32 = 2;
}

/// Request of API v2, with which members up to 3.5 also publish their names.
#[derive(Message)]
struct OldRequest {
    #[prost(string, tag = "2")]
    method: String,
}

impl Request {
    /// Returns the request in an entry, or `None` if the entry has none of API v3.
    pub(super) fn of(entry: &Entry) -> io::Result<Option<Self>> {
        let is_old =
            |request: OldRequest| ["PUT", "POST", "DELETE", "QGET", "SYNC"].contains(&&*request.method);
        let data = &entry.data[..];
        if entry.kind != Entry::REQUEST || data.is_empty() || OldRequest::decode(data).is_ok_and(is_old) {
            return Ok(None);
        }
        let request = Self::decode(data).ok().filter(|request| request.action.is_some());
        request.map(Some).ok_or_else(|| uncertain(entry.index, "changes users or roles, or is not known"))
    }
}

/// Returns the error for an entry that only etcd can apply.
pub(super) fn uncertain(index: u64, why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        format!("its database lacks entry {index} of its write-ahead log, which {why}"),
    )
}

impl Txn {
    /// Returns a transaction that only has `op`.
    pub(super) fn of(op: Op) -> Self {
        Self { success: vec![Step { op: Some(op) }], ..Self::default() }
    }

    /// Returns the operations of both branches, without those in nested transactions.
    pub(super) fn ops(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure).filter_map(|step| step.op.as_ref())
    }

    /// Returns whether a branch has a put outside of nested transactions.
    pub(super) fn has_put(&self) -> bool {
        self.ops().any(|op| matches!(op, Op::Put(_)))
    }

    pub(super) fn has_only_nested_puts(&self) -> bool {
        !self.has_put() && self.with_nested().into_iter().any(Self::has_put)
    }

    /// Returns this transaction and all nested ones.
    pub(super) fn with_nested(&self) -> Vec<&Self> {
        let nested = self.ops().filter_map(|op| if let Op::Txn(txn) = op { Some(txn) } else { None });
        [self].into_iter().chain(nested.flat_map(Self::with_nested)).collect()
    }
}

impl Put {
    pub(super) fn keys(&self) -> KeyRange {
        KeyRange::new(&self.key, &[])
    }
}

impl Delete {
    pub(super) fn keys(&self) -> KeyRange {
        KeyRange::new(&self.key, &self.end)
    }
}

impl Compare {
    pub(super) fn keys(&self) -> KeyRange {
        KeyRange::new(&self.key, &self.end)
    }
}
