//! Following another cluster, and switching over from it.

use std::fmt;

use bytes::Bytes;
use rpc_core::rpc::{Call, Ctx};
use serde::{Deserialize, Serialize};

use crate::api::{Credentials, Denial, KvError};

/// Kind of a source. Part of the log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceKind {
    /// etcd, at the URLs for its clients.
    Etcd,
    /// Another cluster of this store, at the UDP addresses of its nodes.
    Cluster,
}

/// Addresses of a source, and the secrets for them. The follower keeps them in its replicated state until the switch.
/// Part of the log format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceConfig {
    /// Kind of the source.
    pub kind: SourceKind,
    /// `http://HOST:PORT` or `https://HOST:PORT` for etcd, and `HOST:PORT` for a cluster of this store.
    pub endpoints: Vec<String>,
    /// Certificate authorities of etcd, in PEM.
    pub authorities: Option<Bytes>,
    /// Client certificate for etcd, in PEM.
    pub certificate: Option<Bytes>,
    /// Private key of that certificate, in PEM.
    pub private_key: Option<Bytes>,
    /// User of the source with the role `root`.
    pub user: Option<String>,
    /// Password of that user.
    pub password: Option<String>,
    /// Content of the key file of a cluster of this store; `None` if it has the same key as the follower.
    pub key_file: Option<String>,
}

impl SourceConfig {
    /// Creates the configuration of a source without secrets.
    pub fn new(kind: SourceKind, endpoints: Vec<String>) -> Self {
        Self {
            kind,
            endpoints,
            authorities: None,
            certificate: None,
            private_key: None,
            user: None,
            password: None,
            key_file: None,
        }
    }
}

impl SourceKind {
    /// Names a source in a sentence, as in "etcd at `https://a:2379`".
    pub fn at(self, endpoints: &[String]) -> String {
        let kind = match self {
            Self::Etcd => "etcd",
            Self::Cluster => "the cluster",
        };
        format!("{kind} at {}", endpoints.join(","))
    }
}

/// Shows no secrets.
impl fmt::Debug for SourceConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind.at(&self.endpoints))
    }
}

/// Login for the calls of `follow` at a UDP port that is for members only and has no key. Each call carries it,
/// because following can turn authentication on or replace the users between two calls.
impl Credentials {
    /// Maximum size in bytes of name and password together. The metadata of a call has 1 KiB.
    pub const IN_CALL_SIZE_MAX: usize = 900;
    const NAME_ENTRY: u64 = 68;
    const PASSWORD_ENTRY: u64 = 69;

    /// Adds the credentials to the metadata of a call.
    pub fn add_to<T, E>(&self, call: Call<T, E>) -> Call<T, E> {
        call.extra(Self::NAME_ENTRY, self.name.clone().into())
            .extra(Self::PASSWORD_ENTRY, self.password.clone().into())
    }

    /// Returns the credentials in the metadata of a call, if it has any.
    pub fn of_call(ctx: &Ctx) -> Option<Self> {
        let text = |entry| String::from_utf8(ctx.extra(entry)?.to_vec()).ok();
        Some(Self { name: text(Self::NAME_ENTRY)?, password: text(Self::PASSWORD_ENTRY)? })
    }
}

/// Order of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FollowOrder {
    /// Follows a source. For the present source, this sets its addresses and secrets, and ends a halt.
    Start {
        /// Source to follow.
        source: Box<SourceConfig>,
        /// Gives up the keys, leases and users that the cluster has.
        replace: bool,
    },
    /// Begins a switch, which leads through [`FollowPhase::Switching`] to [`FollowPhase::Ready`].
    Switch,
    /// Ends a switch, and lifts the fence of the source.
    Abort,
    /// Makes a cluster that is [`FollowPhase::Ready`] independent. If the source is etcd, the operator must have
    /// confirmed that it is stopped for good, and the order is refused while one of its members answers.
    Finish,
    /// Makes the cluster independent with the last revision that it has, and skips revisions. It is refused while a
    /// member of the source answers.
    Force,
    /// Lifts the fence of this cluster, whose follower is lost for good.
    Unfence,
}

/// Step in which a follower is. Part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FollowPhase {
    /// It copies the source, or applies its revisions.
    Following,
    /// It fences the source, catches up, copies leases and users, and verifies.
    Switching,
    /// It has all that the fenced source has, and waits for [`FollowOrder::Finish`].
    Ready,
    /// It keeps what it has, and waits for the operator. The text says why, and names no key.
    Halted(String),
}

impl FollowPhase {
    /// Returns the phase as one word.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Following => "following",
            Self::Switching => "switching",
            Self::Ready => "ready",
            Self::Halted(_) => "halted",
        }
    }
}

/// Relations of a cluster to other clusters. Most have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowStatus {
    /// Revision that the node has applied.
    pub revision: u64,
    /// Number of orders that it has applied. Of two answers, the one with more is the later.
    pub order_count: u64,
    /// Set while the cluster follows a source.
    pub following: Option<Following>,
    /// Id of the follower for whose switch this cluster is fenced.
    pub fenced_for: Option<u128>,
    /// Set once the cluster has switched over, until it follows again.
    pub switched: Option<Switched>,
    /// An earlier release has copied changes of users from behind the fence of etcd, which checks no rights for them.
    pub has_unchecked_access: bool,
}

/// State of a follower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Following {
    /// Kind of the source.
    pub kind: SourceKind,
    /// Id of the source's cluster.
    pub cluster: u128,
    /// Addresses of the source.
    pub endpoints: Vec<String>,
    /// Present step.
    pub phase: FollowPhase,
    /// The source may have the fence of this follower.
    pub is_fencing: bool,
    /// The cluster has a whole copy, and serves reads from it.
    pub has_copy: bool,
    /// Number of the source's keys that a new copy has passed; `None` unless one is being made.
    pub copied_keys: Option<u64>,
    /// Newest revision that the source is known to have.
    pub source_revision: u64,
    /// Milliseconds since the node last had all that the source had; `None` if it has not since its start.
    pub lag_ms: Option<u64>,
    /// Reason why the last attempt to reach or follow the source failed, until one succeeds.
    pub error: Option<String>,
}

/// Result of a switch. Part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switched {
    /// Id of the source's cluster.
    pub cluster: u128,
    /// Last revision that came from the source.
    pub revision: u64,
    /// The source was gone, so its later revisions are lost.
    pub was_forced: bool,
}

/// Request of [`KvStandby::follow_inspect`](crate::api::KvStandby::follow_inspect).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectRequest {
    /// Source to check for what this cluster could not hold. `None` compares this cluster with the source that it
    /// follows.
    pub source: Option<SourceConfig>,
    /// `None` for the first page.
    pub next: Option<NextPage>,
}

/// Place at which an inspection continues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextPage {
    /// Revision of all pages.
    pub revision: u64,
    /// First key of the page.
    pub from: Bytes,
    /// Number of the source's keys before it.
    pub key_count: u64,
    /// Size in bytes of these keys.
    pub keys_size: u64,
    /// Size in bytes of their values.
    pub values_size: u64,
}

/// Result of the inspection of a page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspected {
    /// Keys, users and other items that do not fit, or differ.
    pub findings: Vec<Finding>,
    /// Place after this page, with the totals so far.
    pub next: NextPage,
    /// There is no further page.
    pub is_last: bool,
}

/// Something that does not fit into this cluster, or differs from the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Beginning of the name of the key, user or role; empty if it is about the whole source.
    pub name: Bytes,
    /// Sentence without the name.
    pub problem: String,
    /// Following works in spite of it, as when a user needs a new password.
    pub is_warning: bool,
}

/// Reason why a cluster leaves a request to another one. On the wire, it is the beginning of the sentence of a
/// [`KvError::Denied`], which released clients can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standby {
    /// It follows a source.
    Follows,
    /// It is fenced, because its follower takes over.
    Fenced,
}

impl Standby {
    /// Returns the error whose sentence continues with `rest`.
    pub fn error(self, rest: impl fmt::Display) -> KvError {
        KvError::Denied { reason: format!("{} {rest}", self.beginning()) }
    }

    /// Returns the reason for which [`Standby::error`] has made an error, if it has.
    pub fn of(error: &KvError) -> Option<Self> {
        let Denial::Standby(standby) = Denial::of(error)? else { return None };
        Some(standby)
    }

    /// Returns the first words of its errors.
    pub fn beginning(self) -> &'static str {
        match self {
            Self::Follows => "this cluster follows",
            Self::Fenced => "this cluster is fenced",
        }
    }
}
