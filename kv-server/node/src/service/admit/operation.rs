//! Decoded request, as used by admission and authorization.

use bytes::Bytes;
use kv_client_protocol::api::{
    AuthChange, AuthQuestion, KeyRange, LeasesRequest, PAGE_KEYS_MAX, Transaction, TtlEventsRequest,
    TxnOptions, WaitRequest, WriteOp, check_key,
};
use kv_server_machine as machine;
use kv_server_machine::rights::Needs;
use kv_server_machine::txn::{Op, Put, Txn};

use super::admission::Load;
use crate::audit::AdminAction;
use crate::types::Error;

// The state machine must never refuse a command that is within the limits of the protocol.
const _: () = assert!(kv_client_protocol::api::KEY_SIZE_MAX <= machine::KEY_SIZE_MAX);
const _: () = assert!(kv_client_protocol::api::VALUE_SIZE_MAX <= machine::VALUE_SIZE_MAX);

/// Operation that a caller requests.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the variants without a comment are the methods of the same name")]
pub enum Operation<'a> {
    OpenSession,
    CloseSession,
    Write(&'a WriteOp),
    Resolve,
    Get(&'a [u8]),
    Range(&'a KeyRange),
    Watch(&'a KeyRange),
    Read(&'a KeyRange),
    Versions(&'a [u8]),
    Changes(&'a KeyRange),
    /// Call of a wait set, which checks the rights for each range itself.
    Wait(&'a WaitRequest),
    Commit(&'a Transaction, Option<&'a TxnOptions>),
    /// Transaction with etcd's semantics that only reads.
    ReadTxn(&'a Txn),
    /// Any other transaction with etcd's semantics.
    WriteTxn(&'a Txn),
    /// Extends the leases with these ids.
    Renew(&'a [u64]),
    Leases(&'a LeasesRequest),
    /// Looks up changes, and checks the rights for each key itself.
    TtlEvents(&'a TtlEventsRequest),
    Auth(&'a AuthQuestion),
    AuthChange(&'a AuthChange),
    /// Asks for a token for the user with this name.
    Authenticate(&'a str),
    /// Request that the HTTP port serves itself, and that only operators may make.
    Operate,
    /// Order or check about following another cluster.
    Follow {
        /// It gives up all keys of this cluster.
        replaces: bool,
    },
    MemberChange(&'a AdminAction),
    /// Raises or disarms an alarm.
    Alarm,
    Snapshot,
    /// Part of a snapshot whose download has begun.
    SnapshotPart,
    /// Snapshot at a node without a quorum. The rights are those in the state that it shows.
    OwnSnapshot,
    /// Lists the quotas, and checks the rights for each prefix itself.
    Quotas,
    Connections,
    Sessions,
    EndSessions,
    Faults,
}

/// Way in which a request comes to obey a change of rights that its node has not applied yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    /// It needs none before it is served: it is checked again in the log or after its read, or it has no effect on others.
    None,
    /// The node first catches up with the leader.
    Required,
    /// The node catches up if it can. Operators need these requests most when there is no quorum.
    IfLed,
}

impl Operation<'_> {
    /// Returns the way in which the operation comes to obey the latest rights.
    pub(crate) fn confirmation(&self) -> Confirmation {
        match self {
            Self::Follow { .. }
            | Self::MemberChange(_)
            | Self::Alarm
            | Self::Snapshot
            | Self::SnapshotPart
            | Self::EndSessions => Confirmation::Required,
            Self::Operate | Self::OwnSnapshot | Self::Connections | Self::Sessions | Self::Faults => {
                Confirmation::IfLed
            }
            Self::OpenSession
            | Self::CloseSession
            | Self::Write(_)
            | Self::Resolve
            | Self::Get(_)
            | Self::Range(_)
            | Self::Watch(_)
            | Self::Read(_)
            | Self::Versions(_)
            | Self::Changes(_)
            | Self::Wait(_)
            | Self::Commit(..)
            | Self::ReadTxn(_)
            | Self::WriteTxn(_)
            | Self::Renew(_)
            | Self::Leases(_)
            | Self::TtlEvents(_)
            | Self::Auth(_)
            | Self::AuthChange(_)
            | Self::Quotas
            | Self::Authenticate(_) => Confirmation::None,
        }
    }

    /// Returns the work for which the operation waits its turn, or `None` if it goes first, mostly waits, or has a limit
    /// of its own.
    pub(crate) fn load(&self) -> Option<Load> {
        match self {
            Self::Write(op) => Some(Load::of_write(op)),
            Self::Commit(transaction, _) => Some(Load::Write(transaction.size())),
            Self::Get(_) | Self::Leases(LeasesRequest { limit: ..=1, .. }) => Some(Load::Key),
            Self::Range(keys) | Self::Read(keys) => Some(Load::of_read(keys)),
            Self::TtlEvents(request) if request.changes.len() <= 1 => Some(Load::Key),
            Self::Versions(_) | Self::Leases(_) | Self::TtlEvents(_) => Some(Load::Range),
            Self::ReadTxn(txn) => Some(match (&txn.compare[..], &txn.success[..]) {
                ([], [Op::Range(range)]) => Load::of_read(&range.keys),
                _ => Load::Range,
            }),
            Self::WriteTxn(txn) => Some(Load::Write(txn.size())),
            Self::OpenSession
            | Self::CloseSession
            | Self::Resolve
            | Self::Watch(_)
            | Self::Changes(_)
            | Self::Wait(_)
            | Self::Renew(_)
            | Self::Auth(_)
            | Self::AuthChange(_)
            | Self::Authenticate(_)
            | Self::Operate
            | Self::Follow { .. }
            | Self::MemberChange(_)
            | Self::Alarm
            | Self::Snapshot
            | Self::SnapshotPart
            | Self::OwnSnapshot
            | Self::Connections
            | Self::Sessions
            | Self::EndSessions
            | Self::Quotas
            | Self::Faults => None,
        }
    }

    /// Returns the name of the method.
    pub(crate) fn method(&self) -> &'static str {
        match self {
            Self::OpenSession => "open_session",
            Self::CloseSession => "close_session",
            Self::Write(_) => "write",
            Self::Resolve => "resolve",
            Self::Get(_) => "get",
            Self::Range(_) => "range",
            Self::Watch(_) => "watch",
            Self::Read(_) | Self::ReadTxn(_) => "read",
            Self::Versions(_) => "versions",
            Self::Changes(_) | Self::Wait(_) => "changes",
            Self::WriteTxn(txn) if is_plain_put(txn) => "write",
            Self::Commit(..) | Self::WriteTxn(_) => "commit",
            Self::Renew(_) => "renew",
            Self::Leases(_) => "leases",
            Self::TtlEvents(_) => "ttl_events",
            Self::Auth(_) => "auth",
            Self::AuthChange(_) => "auth_change",
            Self::Authenticate(_) => "authenticate",
            Self::Operate | Self::Alarm => "operate",
            Self::Follow { .. } => "follow",
            Self::MemberChange(_) => "member_change",
            Self::Snapshot | Self::SnapshotPart | Self::OwnSnapshot => "snapshot",
            Self::Quotas => "quotas",
            Self::Connections => "connections",
            Self::Sessions => "sessions",
            Self::EndSessions => "end_sessions",
            Self::Faults => "faults",
        }
    }

    /// Returns whether a stopping node refuses the operation.
    pub(crate) fn is_client_work(&self) -> bool {
        !matches!(self, Self::Faults | Self::Connections | Self::Sessions)
    }

    /// Returns whether the operation changes keys, leases or users, or prepares that.
    pub fn is_write(&self) -> bool {
        matches!(
            self,
            Self::OpenSession
                | Self::Write(_)
                | Self::Commit(..)
                | Self::WriteTxn(_)
                | Self::Renew(_)
                | Self::AuthChange(_)
        )
    }

    /// Returns whether the answer may come from the state of the asked node. The leader decides the other operations,
    /// or they concern only the node's socket.
    pub(crate) fn shows_data(&self) -> bool {
        let is_for_leader = self.is_write()
            || matches!(self, Self::CloseSession | Self::Resolve | Self::EndSessions | Self::MemberChange(_));
        !is_for_leader && !matches!(self, Self::Connections | Self::Faults)
    }

    /// Returns whether the answer shows the state at the time of the answer.
    pub fn is_read(&self) -> bool {
        match self {
            Self::Get(_)
            | Self::Range(_)
            | Self::Watch(_)
            | Self::Read(_)
            | Self::Versions(_)
            | Self::Changes(_)
            | Self::Wait(_)
            | Self::Leases(_)
            | Self::TtlEvents(_)
            | Self::ReadTxn(_)
            | Self::Auth(_) => true,
            Self::OpenSession
            | Self::CloseSession
            | Self::Write(_)
            | Self::Resolve
            | Self::Commit(..)
            | Self::WriteTxn(_)
            | Self::Renew(_)
            | Self::AuthChange(_)
            | Self::Authenticate(_)
            | Self::Operate
            | Self::Follow { .. }
            | Self::MemberChange(_)
            | Self::Alarm
            | Self::Snapshot
            | Self::SnapshotPart
            | Self::OwnSnapshot
            | Self::Connections
            | Self::Sessions
            | Self::EndSessions
            | Self::Quotas
            | Self::Faults => false,
        }
    }

    /// Returns the rights that the operation needs. Every kind of request must be listed here. `has_sessions` is true
    /// for a user who has its own sessions. `level` is the format level.
    pub(crate) fn needs(&self, has_sessions: bool, level: u8) -> Needs {
        match self {
            Self::Write(op) => Needs::of_write(op),
            Self::Commit(transaction, options) => Needs::of_transaction(transaction, *options, level),
            Self::ReadTxn(txn) | Self::WriteTxn(txn) => Needs::of_txn(txn),
            Self::Get(key) | Self::Versions(key) => {
                Needs::read(KeyRange::of_key(Bytes::copy_from_slice(key)))
            }
            Self::Range(keys) | Self::Watch(keys) | Self::Read(keys) | Self::Changes(keys) => {
                Needs::read((*keys).clone())
            }
            Self::Renew(leases) => Needs::renew(leases),
            Self::Leases(LeasesRequest { keys: false, .. })
            | Self::Wait(_)
            | Self::TtlEvents(_)
            | Self::Quotas => Needs::Keys(Vec::new()),
            Self::Leases(LeasesRequest { from, limit, .. }) => {
                Needs::leases(*from, (*limit).min(PAGE_KEYS_MAX) as usize)
            }
            Self::Authenticate(_) => Needs::Nothing,
            Self::Auth(AuthQuestion::User(name)) => Needs::ToBe(name.clone()),
            Self::Auth(AuthQuestion::Role(name)) => Needs::Role(name.clone()),
            Self::OpenSession | Self::CloseSession | Self::Resolve if has_sessions => Needs::Keys(Vec::new()),
            // Sessions are those of the HTTP port, which serves all users. Their ids are easy to guess.
            Self::OpenSession | Self::CloseSession | Self::Resolve => Needs::Root,
            Self::Auth(AuthQuestion::Status | AuthQuestion::Users | AuthQuestion::Roles)
            | Self::AuthChange(_)
            | Self::Operate
            | Self::Follow { .. }
            | Self::MemberChange(_)
            | Self::Alarm
            | Self::Snapshot
            | Self::SnapshotPart
            | Self::OwnSnapshot
            | Self::Connections
            | Self::Sessions
            | Self::EndSessions
            | Self::Faults => Needs::Root,
        }
    }

    /// Checks the operation against the limits of the protocol.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let checked = match self {
            Self::Write(op) => op.check(),
            Self::Wait(request) => request.check(),
            Self::TtlEvents(request) => request.check(),
            Self::Commit(transaction, None) => transaction.check(),
            Self::Commit(transaction, Some(options)) => transaction.check_with(options),
            Self::Get(key) | Self::Versions(key) => check_key(key),
            Self::Range(keys) | Self::Watch(keys) | Self::Read(keys) | Self::Changes(keys) => keys.check(),
            Self::AuthChange(change) => return change.check_as(),
            // The HTTP server has checked them against its settings.
            Self::ReadTxn(_) | Self::WriteTxn(_) => Ok(()),
            Self::OpenSession
            | Self::CloseSession
            | Self::Resolve
            | Self::Renew(_)
            | Self::Leases(_)
            | Self::Auth(_)
            | Self::Authenticate(_)
            | Self::Operate
            | Self::Follow { .. }
            | Self::MemberChange(_)
            | Self::Alarm
            | Self::Snapshot
            | Self::SnapshotPart
            | Self::OwnSnapshot
            | Self::Connections
            | Self::Sessions
            | Self::EndSessions
            | Self::Quotas
            | Self::Faults => Ok(()),
        };
        Ok(checked?)
    }
}

/// Returns whether a transaction only does what [`WriteOp::Put`] does.
fn is_plain_put(txn: &Txn) -> bool {
    txn.compare.is_empty()
        && matches!(txn.success[..], [Op::Put(Put { value: Some(_), lease: Some(0), previous: false, .. })])
}
