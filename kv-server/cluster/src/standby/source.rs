//! Interface between a cluster that follows and its source. The HTTP crate implements it for etcd, and the node for
//! another cluster of this store.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kv_etcd_file::{Role, User};
use kv_server_machine::lease::SourceLease;
use kv_server_machine::record::{KeyVersion, Record};
use raft_types::Lineage;
use serde::{Deserialize, Serialize};

/// Answer of a source. It comes within seconds, unless its method says otherwise.
pub type Reply<'a, T> = BoxFuture<'a, Result<T, SourceError>>;

/// Store that a cluster follows. A method tries all endpoints before it fails. Only [`Source::set_fence`] changes the
/// source.
pub trait Source: Send + Sync {
    /// Returns the present state, linearizably.
    fn head(&self) -> Reply<'_, Head>;

    /// Returns the first revision from `revision` on whose keys can be read, and after which all changes are known.
    fn first_kept(&self, revision: u64) -> Reply<'_, u64>;

    /// Returns up to [`PAGE_KEYS_MAX`] keys at `revision`, from `from` on. A page has a few MiB.
    fn keys(&self, revision: u64, from: Bytes) -> Reply<'_, KeyPage>;

    /// Returns the changes after `revision`. They begin with those of `revision` itself, as far as the source has them,
    /// so that the standby notices another history under the same id.
    fn changes(&self, revision: u64) -> Box<dyn Feed + '_>;

    /// Returns the ids of all leases, including each one that was granted before this call.
    fn lease_ids(&self) -> Reply<'_, Vec<u64>>;

    /// Returns those of up to [`LEASES_MAX`] leases that the source still has, even if their time is over.
    fn leases(&self, ids: Vec<u64>) -> Reply<'_, Vec<SourceLease>>;

    /// Returns a number that changes with [`Source::access`], or `None` if the source has none.
    fn access_version(&self) -> Reply<'_, Option<u64>>;

    /// Returns users, roles, and whether they are required. For etcd, this takes as long as a snapshot.
    fn access(&self) -> Reply<'_, Access>;

    /// Returns the addresses of all members, in the form of endpoints.
    fn members(&self) -> Reply<'_, Vec<String>>;

    /// Returns a sentence if two of the members that answer have different states.
    fn disagreement(&self, depth: Depth) -> Reply<'_, Option<String>>;

    /// Raises or lifts the fence of this standby. A fenced source refuses writes and keeps its leases. `epoch` grows
    /// with each attempt, so that the source can ignore a late one.
    fn set_fence(&self, is_raised: bool, epoch: u64) -> Reply<'_, ()>;

    /// Returns whether the source has the fence of this standby.
    fn is_fenced(&self) -> Reply<'_, bool>;

    /// Returns whether a member of the source runs at an address. It needs no quorum.
    fn presence<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Presence>;
}

/// State of a member of a source, as seen from its standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Nothing runs at its address, or another cluster does.
    Absent,
    /// It does not answer, and may be paused or cut off.
    Silent,
    /// It answers.
    Running,
}

/// Extent to which the members of a source are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Revisions of keys and of users.
    Revisions,
    /// Also hashes, for which each member reads all its keys.
    Keys,
}

/// Changes of a source in their order. The source's history is the only queue: nothing is fetched far ahead.
pub trait Feed: Send {
    /// Waits for the next changes, for as long as its member answers other requests. The feed ends with its first error,
    /// and when this future is dropped.
    fn next(&mut self) -> Reply<'_, Changes>;
}

/// Present state of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Id of its cluster.
    pub cluster: u128,
    /// Revision of its last change.
    pub revision: u64,
    /// Number of the last log entry of a cluster of this store, which makes its lease ids of them; 0 for etcd.
    pub entry: u64,
    /// Branches of its log; empty for etcd.
    #[serde(default)]
    pub lineage: Lineage,
}

/// Page of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyPage {
    /// Keys, ascending.
    pub keys: Vec<KeyVersion>,
    /// First key of the next page; `None` after the last one.
    pub next: Option<Bytes>,
}

/// Part of a [`Feed`], of a few MiB at most.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// One [`Record::Revision`] before the first change of each revision, and [`Record::Key`] and [`Record::Deleted`]
    /// for the changes. A revision without changes is the last one of those that the source has skipped.
    pub records: Vec<Record>,
    /// The last revision so far has no further changes.
    pub is_whole: bool,
    /// As [`Head::lineage`], of a state that has these changes. It may be older than the present one.
    pub lineage: Lineage,
}

/// Users and roles of a source.
#[derive(Clone)]
pub enum Access {
    /// As a snapshot of etcd has them.
    Etcd {
        /// Requests need a user.
        is_on: bool,
        /// All roles.
        roles: Vec<Role>,
        /// All users.
        users: Vec<User>,
        /// Their [`Source::access_version`], which even a snapshot of etcd 3.4 has; `None` if no snapshot was needed.
        version: Option<u64>,
        /// While it is fenced, this version of etcd lets anyone change them.
        is_open_when_fenced: bool,
    },
    /// Keys and values of the rows of a cluster of this store.
    Rows(Vec<(Bytes, Bytes)>),
}

/// Reason why a source has not answered. The texts are sentences for operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SourceError {
    /// The revision has left its history.
    #[error("the source has compacted the revision")]
    Compacted,
    /// The endpoint belongs to the cluster with this id, which is not [`Pair::source`].
    #[error("the addresses of the source now belong to another cluster, {0:x}")]
    OtherCluster(u128),
    /// It refuses the request, for example because of a wrong password.
    #[error("{0}")]
    Refused(String),
    /// It cannot be reached, or has no quorum.
    #[error("{0}")]
    Unavailable(String),
}

impl SourceError {
    /// Names the endpoint in the text.
    #[must_use]
    pub fn at(self, endpoint: &str) -> Self {
        match self {
            Self::Refused(text) => Self::Refused(format!("{endpoint}: {text}")),
            Self::Unavailable(text) => Self::Unavailable(format!("{endpoint}: {text}")),
            Self::Compacted | Self::OtherCluster(_) => self,
        }
    }
}

/// Ids of a standby and its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    /// Cluster that follows.
    #[serde(rename = "follower")]
    pub standby: u128,
    /// Cluster from which every answer must come; `None` until it is known.
    pub source: Option<u128>,
}

impl Pair {
    /// Checks the id of the cluster that answers.
    ///
    /// # Errors
    /// [`SourceError::OtherCluster`] if it is not the source.
    pub fn check(self, cluster: u128) -> Result<(), SourceError> {
        if self.source.is_none_or(|source| source == cluster) {
            return Ok(());
        }
        Err(SourceError::OtherCluster(cluster))
    }
}

/// Endpoints of a source. Requests stay with one while it answers.
#[derive(Debug)]
pub struct Endpoints {
    names: Vec<String>,
    preferred: AtomicUsize,
}

impl Endpoints {
    /// Creates the list, which must not be empty.
    pub fn new(names: Vec<String>) -> Self {
        assert!(!names.is_empty(), "a source has an endpoint");
        Self { names, preferred: AtomicUsize::new(0) }
    }

    /// Returns the endpoint that has answered last, or the one to try next.
    pub fn preferred(&self) -> &str {
        &self.names[self.preferred.load(Ordering::Relaxed)]
    }

    /// Prefers the next endpoint.
    pub fn move_on(&self) {
        let next = (self.preferred.load(Ordering::Relaxed) + 1) % self.names.len();
        self.preferred.store(next, Ordering::Relaxed);
    }

    /// Makes a request at one endpoint after the other, until one answers.
    ///
    /// # Errors
    /// Fails with the most telling error if none does.
    pub async fn try_each<'a, T, F>(&'a self, request: impl Fn(&'a str) -> F) -> Result<T, SourceError>
    where
        F: Future<Output = Result<T, SourceError>>,
    {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for index in (first..self.names.len()).chain(0..first) {
            let name = &self.names[index];
            match request(name).await {
                Err(SourceError::Compacted) => return Err(SourceError::Compacted),
                Err(error) => errors.push(error.at(name)),
                Ok(answer) => return Ok(answer),
            }
            // At once, because the caller may not wait for all endpoints.
            self.preferred.store((index + 1) % self.names.len(), Ordering::Relaxed);
        }
        let telling = errors.iter().position(|error| !matches!(error, SourceError::Unavailable(_)));
        Err(errors.swap_remove(telling.unwrap_or(0)))
    }
}

/// Maximum number of leases in one request.
pub const LEASES_MAX: usize = 1_024;
/// Maximum number of keys in a page.
pub const PAGE_KEYS_MAX: usize = 4_096;
