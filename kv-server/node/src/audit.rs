//! Audit log of a node: changes of keys and of rights that clients made through it, and requests that were denied.
//! Each event has the address of its client. The audit file also gets the work of operators, and the names of all removed keys.

use std::borrow::Cow;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{AuthChange, KeyRange, MemberChange, RosterChange};
use rpc_core::runtime::BoxFuture;

/// Keeps the events of a node.
pub trait AuditLog: Send + Sync {
    /// Adds an event. Its client gets the answer afterwards, so a slow log slows clients down instead of losing
    /// events.
    fn write(&self, event: Event) -> BoxFuture<()>;

    /// As [`AuditLog::write`], for a record that [`Effect`] has no variant for. Programs match on all of its variants.
    fn write_record(&self, _record: Record) -> BoxFuture<()> {
        Box::pin(async {})
    }

    /// Returns the reason why events are not being written, if there is one.
    fn fault(&self) -> Option<Fault> {
        None
    }
}

/// Event in an audit log.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Event {
    /// Wall clock of the node, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Address of the client.
    pub address: SocketAddr,
    /// User who made the request. `None` if it had none, or while authentication is off.
    pub user: Option<String>,
    /// Method, or the path of a request that the HTTP port refused.
    pub request: Cow<'static, str>,
    /// Effect of the request.
    pub effect: Effect,
}

/// Effect of a request.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Keys were changed.
    Changed {
        /// Revision of the changes. `None` if the outcome is unknown: the changes may have been made.
        revision: Option<u64>,
        /// Changes in their order.
        changes: Vec<KeyChange>,
    },
    /// A user, a role or a permission was changed.
    Rights {
        /// As in [`Effect::Changed`].
        revision: Option<u64>,
        /// Change.
        change: AuthChange,
    },
    /// The request was denied, and has no effect.
    Denied {
        /// Reason in one sentence.
        reason: String,
    },
}

/// Change of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// The key was set.
    Put(Bytes),
    /// The keys were removed, if there were any.
    Delete(KeyRange),
    /// The lease was ended with its keys.
    Revoke(u64),
}

/// Entry of an audit log besides the [`Event`]s.
#[derive(Clone, Debug)]
pub enum Record {
    /// Request of an operator.
    Admin {
        /// As [`Event::time_ms`].
        time_ms: u64,
        /// As [`Event::address`].
        address: SocketAddr,
        /// As [`Event::user`].
        user: Option<String>,
        /// As [`Event::request`].
        request: &'static str,
        /// Effect of the request.
        action: AdminAction,
        /// The effect is known to have happened.
        is_certain: bool,
    },
    /// Keys were removed.
    Removed(Removal),
    /// The node cannot list the keys that the revisions after `after` and up to `until` have removed.
    Gap {
        /// Wall clock of the node.
        time_ms: u64,
        /// Last revision whose keys are listed.
        after: u64,
        /// Last revision of the gap.
        until: u64,
    },
}

/// Effect of an operator's request.
#[derive(Clone, Debug)]
pub enum AdminAction {
    /// The members or the leader have changed.
    Members(MemberChange),
    /// The roster has changed.
    Roster(RosterChange),
    /// The cluster has a new size.
    Resize {
        /// Number of members.
        size: u64,
    },
    /// The node with this number has become a member of a cluster that has a size.
    Join {
        /// Number of the node.
        number: u64,
    },
    /// A download of a snapshot has begun.
    Snapshot,
}

/// Keys that one revision has removed, through any node. A large revision has several of these.
#[derive(Clone, Debug)]
pub struct Removal {
    /// Revision of the removal.
    pub revision: u64,
    /// Wall clock of the leader at that revision.
    pub time_ms: u64,
    /// User who has removed them, if one is known.
    pub user: Option<String>,
    /// Their lease has expired.
    pub has_expired: bool,
    /// Keys.
    pub keys: Vec<RemovedKey>,
}

/// Key in a [`Removal`].
#[derive(Clone, Debug)]
pub struct RemovedKey {
    /// Key.
    pub key: Bytes,
    /// Lease that it had.
    pub lease: Option<u64>,
}

/// Reason why an audit log does not write its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A write has not returned for this time. The node refuses further changes.
    Blocked(Duration),
    /// Writes fail, and this many events were lost since the last success. The node keeps serving.
    Failing(u64),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blocked(time) => write!(f, "the audit file has been blocked for {} s", time.as_secs()),
            Self::Failing(lost) => write!(f, "the audit file cannot be written (lost lines: {lost})"),
        }
    }
}
