//! The trait through which the HTTP port calls its node.

use std::fs::File;
use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::Either;
use kv_client_protocol::api::{
    AuthAnswer, AuthChange, AuthChanged, AuthQuestion, AuthToken, BackupStatus, Caller, Changed, CommitReply,
    Credentials, FollowStatus, Health, HistoryReply, LeaseKeysReply, LeaseKeysRequest, LeasesReply,
    LeasesRequest, Login, MemberChange, ReadReply, ReadRequest, Resolved, Roster, RosterChange, RosterError,
    SpaceReply, SpaceRequest, Status, Terms, Transaction, VersionsRequest, WriteOp, WriteReply,
};
use kv_client_requests::load::ClusterLoad;
use kv_client_requests::{Client, TIMEOUT_DEFAULT, Token};
use kv_server_machine::alarms::Raised;
use kv_server_machine::native_txn::Commit;
use kv_server_machine::txn::Txn;
use rpc_core::runtime::BoxFuture;

use crate::answers::Reader;
use crate::error::{Error, MemberError, WriteError};
use crate::history::{Compaction, KeysHash};
use crate::txn::{Listing, Performed, Rest, TxnError};
use crate::watch::Subscription;

/// Node to which a port belongs. The port has no other way to it.
///
/// A request with an [`RequestContext`] passes the node's admission, and is repeated over changes of the leader until its time
/// is over. It begins when its future is first polled. A write is then settled even if the future is dropped, and other
/// requests end. While the node is starting, requests wait for it.
pub trait Node: Send + Sync {
    /// Returns what the header of each answer says about the node.
    fn view(&self) -> Soon<View>;

    /// Returns the revision that the node has applied or answered a write with; 0 while it is starting.
    fn revision(&self) -> u64;

    /// Returns the status of the node. It may lack the counters.
    fn status(&self) -> Answer<Status>;

    /// Returns the status of the node with its counters.
    fn counted_status(&self) -> Answer<Status>;

    /// Returns whether the process and the disk of the node work. A node that is starting is healthy: to restart it
    /// would make the start longer.
    fn health(&self) -> Answer<Health>;

    /// Returns a sentence while the disk does not complete its syncs, or the audit file is blocked. [`Node::health`] passes
    /// then, because a restart would not help.
    fn disk_stall(&self) -> Option<String>;

    /// Checks that the node has had the cluster's data, and has not failed since. Reads check this themselves.
    ///
    /// # Errors
    /// Fails with a refusal that clients repeat.
    fn check_data(&self) -> Result<(), Error>;

    /// Returns the ids of the members for whose lack of space this node's writes are refused.
    fn alarms(&self) -> Answer<Vec<u64>>;

    /// Returns the alarms that last until they are disarmed, as far as the node knows.
    fn raised_alarms(&self) -> Vec<Raised>;

    /// Raises or disarms such an alarm, and returns whether that was a change. A repetition does no harm.
    fn change_alarm(&self, context: RequestContext, alarm: Raised, is_raised: bool) -> Answer<bool>;

    /// Returns a sentence for each member that runs, but that the node cannot reach.
    fn unreachable(&self) -> Vec<String>;

    /// Returns whether the cluster has removed the node.
    fn is_removed(&self) -> bool;

    /// Completes when the cluster has removed the node.
    fn removed(&self) -> BoxFuture<()>;

    /// Returns the metrics of the node in the text format of OpenMetrics, without the mark at its end.
    fn metrics(&self) -> String;

    /// Returns the size of the node's data on its disk in bytes, if that is known.
    fn data_size(&self) -> Option<u64>;

    /// Returns the status of the member at `address` (`host:port`), and the URL of its port if it has one.
    fn member(&self, address: String) -> Answer<(Status, Option<String>)>;

    /// Returns the last minute of all members. Only for operators.
    fn cluster_load(&self, context: RequestContext) -> Answer<ClusterLoad>;

    /// Returns the state of the backups as the member at `address` knows it, or this node without an address; `None` if
    /// it makes none.
    fn backup_status(&self, address: Option<String>) -> Answer<Option<BackupStatus>>;

    /// Returns the relations to other clusters: as the leader knows them if `asks_leader` and it answers.
    fn follow_status(&self, asks_leader: bool) -> Answer<FollowStatus>;

    /// Changes the membership or the leader.
    fn change_members(
        &self,
        context: RequestContext,
        change: MemberChange,
    ) -> BoxFuture<Result<Changed, MemberError>>;

    /// Returns the members. With a leader, that includes every change that was answered before.
    fn roster(&self) -> Answer<Roster>;

    /// Waits until the node has applied all that a quorum has committed. Fails if it reaches none.
    fn catch_up(&self) -> Answer<()>;

    /// Returns the id of the member to which a node belongs.
    fn member_id(&self, node: u64) -> u64;

    /// Changes the roster. The inner error is the leader's reason against the change. After an outer one, the change may
    /// have been made unless the error is definite.
    fn change_roster(
        &self,
        context: RequestContext,
        change: RosterChange,
    ) -> Answer<Result<Changed, RosterError>>;

    /// Checks that the client may make the requests of operators.
    fn check_operator(&self, context: RequestContext) -> Answer<()>;

    /// Gives the space of deleted keys back to the file system of the node.
    fn defragment(&self, context: RequestContext) -> Answer<()>;

    /// Writes one state of the store to a snapshot file of etcd.
    fn snapshot(&self, context: RequestContext) -> Answer<Snapshot>;

    /// Reads a page of keys.
    fn read(&self, context: RequestContext, request: ReadRequest) -> Answer<ReadReply>;

    /// Performs a transaction with etcd's semantics. One that only reads is served from the state of the node, and any
    /// other is committed exactly once.
    fn txn(&self, context: RequestContext, txn: Txn) -> BoxFuture<Result<Performed, TxnError>>;

    /// Reads the next page of a list in the answer of [`Node::txn`], once there is memory for it.
    fn read_rest(&self, context: RequestContext, rest: Rest) -> BoxFuture<Result<Listing, TxnError>>;

    /// Returns the versions of a key with their writers.
    fn history(&self, context: RequestContext, request: VersionsRequest) -> Answer<HistoryReply>;

    /// Returns the space that the keys below a prefix take.
    fn space(&self, context: RequestContext, request: SpaceRequest) -> Answer<SpaceReply>;

    /// Compacts the revisions before `revision`, exactly once.
    fn compact(&self, context: RequestContext, revision: u64) -> Written<Compaction>;

    /// Returns the hash of the node's keys at a revision, or at the one that it has applied; `None` if the revision does
    /// not exist yet. It takes as long as reading all keys.
    fn hash(&self, context: RequestContext, revision: Option<u64>) -> Answer<Option<KeysHash>>;

    /// Returns the revision of the last compaction, as far as the node knows; 0 if there was none.
    fn compacted(&self) -> u64;

    /// Returns a subscription without watches. It creates one only while `token` is valid, if the client has one.
    fn subscribe(&self, context: RequestContext, token: Option<Arc<str>>) -> Answer<Box<dyn Subscription>>;

    /// Writes exactly once.
    fn write(&self, context: RequestContext, op: WriteOp) -> Written<WriteReply>;

    /// Commits a transaction exactly once. Its results may have only the first keys of the ranges that it reads. A
    /// rejection by the state machine is a [`WriteError::Refused`].
    fn commit(&self, context: RequestContext, commit: Commit) -> Written<CommitReply>;

    /// As [`Node::commit`], with the new values of the increments.
    fn increment(&self, context: RequestContext, commit: Commit) -> Written<(CommitReply, Vec<i64>)>;

    /// Returns the name of a write of unknown outcome as its client gets it.
    fn write_name(&self, caller: &Caller, token: &Token) -> String;

    /// Returns the token in the output of [`Node::write_name`]. Fails if the write belongs to another user.
    fn own_write(&self, context: RequestContext, name: String) -> Answer<Token>;

    /// Settles a write of unknown outcome. The token must be one of [`Node::own_write`].
    fn resolve(&self, token: Token) -> Answer<Resolved>;

    /// Extends at most [`RENEWALS_MAX`] leases. Returns the time to live of each in milliseconds, or `None` if it has
    /// ended. Fails if the client may not extend one of them.
    fn renew(&self, context: RequestContext, leases: Vec<u64>) -> Answer<Vec<Option<u64>>>;

    /// Grants a lease exactly once, as [`Node::commit`] does. Its time to live has no limit.
    fn grant(&self, context: RequestContext, grant: Grant) -> Written<CommitReply>;

    /// Returns a page of the keys of a lease that has more than [`Node::leases`] returns.
    fn lease_keys(&self, context: RequestContext, request: LeaseKeysRequest) -> Answer<LeaseKeysReply>;

    /// Returns a page of leases.
    fn leases(&self, context: RequestContext, request: LeasesRequest) -> Answer<LeasesReply>;

    /// Returns whether requests need a user, as far as the node knows.
    fn requires_users(&self) -> bool;

    /// Returns whether the rights of a client are checked, as far as the node knows. Those of a user with a key always are.
    fn limits(&self, caller: &Caller) -> bool;

    /// Returns the client that shows a credential. Fails with [`Error::Auth`] if a user is needed and the credential
    /// names none, and with other errors if the node cannot tell now.
    fn identify(&self, credential: Credential<'_>) -> Soon<Login>;

    /// Waits until the user of a login is removed, and returns the reason for the client. Until then, the token counts
    /// as used.
    fn user_removed(&self, login: Login, token: Option<Arc<str>>) -> BoxFuture<Error>;

    /// Returns a token for a user whose password is right.
    fn authenticate(&self, context: RequestContext, credentials: Credentials) -> Answer<AuthToken>;

    /// Returns users, roles, or whether authentication is on.
    fn auth(&self, context: RequestContext, question: AuthQuestion) -> Answer<AuthAnswer>;

    /// Changes users or roles exactly once.
    fn change_auth(&self, context: RequestContext, change: AuthChange) -> Written<AuthChanged>;

    /// Adds a request that the port itself has refused to the audit log, if the node has one.
    fn audit_refused(&self, context: RequestContext, request: String, reason: String) -> BoxFuture<()>;

    /// Returns an ordinary client with the rights of `context`, for libraries such as the flows; `None` if there is none.
    fn client(&self, context: RequestContext) -> Option<Client>;
}

/// Maximum number of leases in one call of [`Node::renew`], and in one log entry. Other requests wait while it is applied.
pub const RENEWALS_MAX: usize = 250;

/// Answer to a request.
pub type Answer<T> = BoxFuture<Result<T, Error>>;

/// Answer of the state machine to a write.
pub type Written<T> = BoxFuture<Result<T, WriteError>>;

/// Answer that is mostly known at once, and then needs no allocation.
pub type Soon<T> = Either<Ready<Result<T, Error>>, Answer<T>>;

/// Returns an answer that is known at once.
pub fn now<T>(answer: Result<T, Error>) -> Soon<T> {
    Either::Left(ready(answer))
}

/// Client of a request, and the time that it waits.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// Client as it has proven who it is.
    pub login: Login,
    /// Address and port of the client, which also identify its connection; `None` for work of the port itself.
    pub address: Option<SocketAddr>,
    /// Memory for the answers on that connection; `None` for work of the port itself.
    pub reader: Option<Reader>,
    /// Time from the start of the request until it is answered, at the latest.
    pub timeout: Duration,
    /// The answer is awaited by a task of the workers that no slow client can hold up, so [`Node::txn`] needs none of its own. That
    /// task must poll a write to its end, even if the client has left.
    pub has_task: bool,
}

impl RequestContext {
    /// Returns a client without an address that waits for the default time.
    pub fn new(login: impl Into<Login>) -> Self {
        Self { login: login.into(), address: None, reader: None, timeout: TIMEOUT_DEFAULT, has_task: false }
    }

    /// Returns the port itself, which may do everything.
    pub fn port() -> Self {
        Self::new(Caller::Root)
    }
}

/// Proof of who a client is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential<'a> {
    /// The client has none.
    Nothing,
    /// Token from [`Node::authenticate`].
    Token(&'a str),
    /// Name in a certificate that the port has checked.
    Certificate(&'a str),
}

/// Member, as the headers of answers name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// Id of its cluster.
    pub cluster: u128,
    /// Id of the member, which stays when its node is replaced.
    pub id: u64,
    /// Last term in which the member knew a leader. A node that is cut off starts elections, each in a new term, and
    /// clients that compare terms would then take the other nodes for outdated.
    pub term: u64,
}

/// Request of etcd's API for a new lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Id that the client has chosen; 0 lets the store give one. The store's ids have the same bits without a sign.
    pub id: i64,
    /// Time to live in milliseconds.
    pub ttl_ms: u64,
}

impl From<Grant> for Commit {
    fn from(Grant { id, ttl_ms }: Grant) -> Self {
        let transaction =
            Transaction { grant_ms: Some(ttl_ms), otherwise: Some(Vec::new()), ..Transaction::default() };
        let terms = (id != 0).then(|| Terms { lease: Some(id.cast_unsigned()), ..Terms::default() });
        Self { transaction, terms, ..Self::default() }
    }
}

/// Snapshot in the format of etcd.
#[derive(Debug)]
pub struct Snapshot {
    /// File without a name, at its beginning.
    pub file: File,
    /// Revision of the state in it.
    pub revision: u64,
}
