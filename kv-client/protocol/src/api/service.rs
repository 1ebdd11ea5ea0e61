//! All methods below `kv`, by topic. `#[rpc_core::service]` generates a typed client and a table of methods from each trait.
//!
//! The wire has only the names of the methods, so one can move to another trait.

use rpc_core::rpc::{Ctx, Never};

use super::{
    AuditReply, AuditRequest, AuthAnswer, AuthChangeRequest, AuthChanged, AuthQuestion, AuthToken,
    BackupStatus, ChangeError, Changed, ChangesReply, ChangesRequest, CloseRequest, CommitAnswer,
    CommitRequest, CommitWithRequest, Connections, ConnectionsRequest, Credentials, EndSessions, FaultsReply,
    FaultsRequest, FollowOrder, FollowStatus, GetReply, GetRequest, Health, HistoryReply, HttpAddress,
    IncrementAnswer, IncrementRequest, IncrementWithRequest, InspectRequest, Inspected, JoinReply,
    JoinRequest, KeyUse, KvError, Learners, LeaseKeysReply, LeaseKeysRequest, LeasesReply, LeasesRequest,
    MemberChange, MemberFaults, MemberFaultsRequest, MemberLoad, OpenRequest, Opened, PartReply, PartRequest,
    PastReply, PastRequest, QuotasReply, RangeReply, RangeRequest, ReadReply, ReadRequest, RenewRequest,
    Renewed, ResizeRequest, Resized, ResolveRequest, Resolved, Roster, RosterChange, RosterError,
    SessionTable, SessionsEnded, SessionsRequest, SnapshotBytes, SnapshotOffer, SnapshotPart, SpaceReply,
    SpaceRequest, Status, TraceRequest, TraceSplits, Traced, TtlEventsReply, TtlEventsRequest, Version,
    VersionsReply, VersionsRequest, WaitReply, WaitRequest, WatchReply, WatchRequest, WriteAnswer,
    WriteRequest,
};

/// Keys, transactions, leases and watches. Any node accepts all requests.
#[rpc_core::service(name = "kv")]
pub trait Kv {
    /// Opens a session.
    async fn open_session(&self, ctx: Ctx, request: OpenRequest) -> Result<Opened, KvError>;

    /// Closes a session. It is not an error if the session is not open. The node answers immediately and
    /// closes the session in the background, even if the caller has disconnected. If it fails, the session
    /// expires.
    async fn close_session(&self, ctx: Ctx, request: CloseRequest) -> Result<(), KvError>;

    /// Writes exactly once, however often the request is sent. A node that is not the leader forwards it
    /// once.
    async fn write(&self, ctx: Ctx, request: WriteRequest) -> Result<WriteAnswer, KvError>;

    /// Commits a transaction exactly once, however often the request is sent. `kv.resolve` settles its
    /// outcome.
    async fn commit(&self, ctx: Ctx, request: CommitRequest) -> Result<CommitAnswer, KvError>;

    /// As [`Kv::commit`], with conditions on ranges or the id of its lease.
    async fn commit_with(&self, ctx: Ctx, request: CommitWithRequest) -> Result<CommitAnswer, KvError>;

    /// As [`Kv::commit`], with increments.
    #[rpc(idempotent)]
    async fn increment(&self, ctx: Ctx, request: IncrementRequest) -> Result<IncrementAnswer, KvError>;

    /// As [`Kv::increment`], with bounds or a time to live.
    #[rpc(idempotent)]
    async fn increment_with(
        &self,
        ctx: Ctx,
        request: IncrementWithRequest,
    ) -> Result<IncrementAnswer, KvError>;

    /// Settles the outcome of a write.
    async fn resolve(&self, ctx: Ctx, request: ResolveRequest) -> Result<Resolved, KvError>;

    /// Reads a key.
    #[rpc(idempotent)]
    async fn get(&self, ctx: Ctx, request: GetRequest) -> Result<GetReply, KvError>;

    /// Reads a page of keys with their metadata, at the present or an earlier revision.
    #[rpc(idempotent)]
    async fn read(&self, ctx: Ctx, request: ReadRequest) -> Result<ReadReply, KvError>;

    /// As [`Kv::read`], without metadata, for clients of 0.1.5.
    #[rpc(idempotent)]
    async fn range(&self, ctx: Ctx, request: RangeRequest) -> Result<RangeReply, KvError>;

    /// Returns the kept versions of a key.
    #[rpc(idempotent)]
    async fn versions(&self, ctx: Ctx, request: VersionsRequest) -> Result<VersionsReply, KvError>;

    /// As [`Kv::versions`], with the writer of each version.
    #[rpc(idempotent)]
    async fn history(&self, ctx: Ctx, request: VersionsRequest) -> Result<HistoryReply, KvError>;

    /// Returns the space that the keys below a prefix take.
    #[rpc(idempotent)]
    async fn space(&self, ctx: Ctx, request: SpaceRequest) -> Result<SpaceReply, KvError>;

    /// Returns the changes of keys after a revision, or waits for one. A node that has not heard from a
    /// leader for a while refuses.
    #[rpc(idempotent)]
    async fn changes(&self, ctx: Ctx, request: ChangesRequest) -> Result<ChangesReply, KvError>;

    /// As [`Kv::changes`], but it does not wait, and may end within a revision.
    #[rpc(idempotent)]
    async fn changes_part(&self, ctx: Ctx, request: PartRequest) -> Result<PartReply, KvError>;

    /// As [`Kv::changes`], without metadata, for clients of 0.1.5.
    #[rpc(idempotent)]
    async fn watch(&self, ctx: Ctx, request: WatchRequest) -> Result<WatchReply, KvError>;

    /// Returns the changes of keys after a revision without their values, or waits for one. Fails with
    /// [`KvError::Compacted`] if some are no longer kept.
    #[rpc(idempotent)]
    async fn audit(&self, ctx: Ctx, request: AuditRequest) -> Result<AuditReply, KvError>;

    /// Changes a wait set, or waits for it. Returns `None` if the node does not have the set at that version.
    #[rpc(idempotent)]
    async fn wait(&self, ctx: Ctx, request: WaitRequest) -> Result<Option<WaitReply>, KvError>;

    /// Returns for each change whether it was an expiry, or has removed the time to live of its key.
    #[rpc(idempotent)]
    async fn ttl_events(&self, ctx: Ctx, request: TtlEventsRequest) -> Result<TtlEventsReply, KvError>;

    /// Extends a lease.
    #[rpc(idempotent)]
    async fn renew(&self, ctx: Ctx, request: RenewRequest) -> Result<Renewed, KvError>;

    /// Returns leases.
    #[rpc(idempotent)]
    async fn leases(&self, ctx: Ctx, request: LeasesRequest) -> Result<LeasesReply, KvError>;

    /// Returns a page of the keys of a lease. Each page shows the state at its own time.
    #[rpc(idempotent)]
    async fn lease_keys(&self, ctx: Ctx, request: LeaseKeysRequest) -> Result<LeaseKeysReply, KvError>;
}

/// Users, roles and logins.
#[rpc_core::service(name = "kv")]
pub trait KvAuth {
    /// Returns users, roles, or whether authentication is on.
    #[rpc(idempotent)]
    async fn auth(&self, ctx: Ctx, question: AuthQuestion) -> Result<AuthAnswer, KvError>;

    /// Changes users or roles exactly once, however often the request is sent.
    async fn auth_change(&self, ctx: Ctx, request: AuthChangeRequest) -> Result<AuthChanged, KvError>;

    /// Returns a token for a user with a password. It is valid on every node until it was not used for a day.
    #[rpc(idempotent)]
    async fn authenticate(&self, ctx: Ctx, credentials: Credentials) -> Result<AuthToken, KvError>;
}

/// State of the asked node, and its view of the cluster.
#[rpc_core::service(name = "kv")]
pub trait KvNode {
    /// Returns the version of the asked node. It is also the cheapest check that the node responds.
    #[rpc(idempotent)]
    async fn version(&self, ctx: Ctx) -> Result<Version, Never>;

    /// Returns the status of the asked node and its cluster.
    #[rpc(idempotent)]
    async fn status(&self, ctx: Ctx) -> Result<Status, Never>;

    /// Returns whether the asked process and its disk work.
    #[rpc(idempotent)]
    async fn health_local(&self, ctx: Ctx) -> Result<Health, Never>;

    /// Returns whether the asked node reaches a leader that a majority follows, so that it can settle the
    /// writes that it holds.
    #[rpc(idempotent)]
    async fn reaches_quorum(&self, ctx: Ctx) -> Result<bool, Never>;

    /// Returns the address of the asked node's HTTP port.
    #[rpc(idempotent)]
    async fn http_address(&self, ctx: Ctx) -> Result<HttpAddress, Never>;

    /// Returns the names of the keys that the asked node accepts, and the clients that depend on the old one.
    #[rpc(idempotent)]
    async fn key_use(&self, ctx: Ctx) -> Result<KeyUse, Never>;

    /// Returns the lines that the key file of a user has for each key of the asked node, the old one first.
    #[rpc(idempotent)]
    async fn user_keys(&self, ctx: Ctx) -> Result<String, Never>;

    /// Returns the quotas of this node whose prefixes the client may read, with their use in its applied state.
    #[rpc(idempotent)]
    async fn quotas(&self, ctx: Ctx) -> Result<QuotasReply, KvError>;

    /// Returns the clients, prefixes and times of this node in the last minute. Only for operators.
    #[rpc(idempotent)]
    async fn last_minute(&self, ctx: Ctx) -> Result<MemberLoad, KvError>;

    /// Returns the steps of a trace that the asked node still has.
    #[rpc(idempotent)]
    async fn trace(&self, ctx: Ctx, request: TraceRequest) -> Result<Traced, Never>;

    /// Returns the parts of the proposals in a trace.
    #[rpc(idempotent)]
    async fn trace_splits(&self, ctx: Ctx, request: TraceRequest) -> Result<TraceSplits, Never>;

    /// Returns the connections of the asked node. Closes those with one peer first, if requested (admin).
    async fn connections(&self, ctx: Ctx, request: ConnectionsRequest) -> Result<Connections, KvError>;

    /// Sets the link faults of the asked node (admin, only if enabled).
    async fn faults(&self, ctx: Ctx, request: FaultsRequest) -> Result<FaultsReply, KvError>;

    /// Changes the faults of this node's links to other members, and returns them. Needs `--enable-faults`.
    async fn member_faults(&self, ctx: Ctx, request: MemberFaultsRequest) -> Result<MemberFaults, KvError>;
}

/// Members, sessions and snapshots, for operators.
#[rpc_core::service(name = "kv")]
pub trait KvCluster {
    /// Returns the members. A node that has a leader includes every change that was answered before, and any other
    /// node answers from its own state.
    #[rpc(idempotent)]
    async fn roster(&self, ctx: Ctx) -> Result<Roster, KvError>;

    /// Returns the progress of members that receive the state: those without a vote, and voters that receive
    /// a snapshot. A node that is not the leader asks the leader.
    #[rpc(idempotent)]
    async fn learners(&self, ctx: Ctx) -> Result<Learners, KvError>;

    /// Changes the membership or the leader (admin).
    async fn member_change(&self, ctx: Ctx, change: MemberChange) -> Result<Changed, ChangeError>;

    /// Adds, promotes, updates or removes a member, and returns its id (admin).
    async fn roster_change(&self, ctx: Ctx, change: RosterChange) -> Result<Changed, RosterError>;

    /// Returns the size of the session table, and some of the sessions (admin).
    #[rpc(idempotent)]
    async fn sessions(&self, ctx: Ctx, request: SessionsRequest) -> Result<SessionTable, KvError>;

    /// Ends sessions, whichever client opened them, until the deadline of the call (admin). Their writes can
    /// no longer be resolved. A client that still uses one opens another.
    #[rpc(idempotent)]
    async fn end_sessions(&self, ctx: Ctx, which: EndSessions) -> Result<SessionsEnded, KvError>;

    /// Returns a snapshot on the asked node that contains every write that was answered before (admin).
    #[rpc(idempotent)]
    async fn snapshot(&self, ctx: Ctx) -> Result<SnapshotOffer, KvError>;

    /// Returns a part of a snapshot that the asked node offered (admin).
    #[rpc(idempotent)]
    async fn snapshot_part(&self, ctx: Ctx, request: SnapshotPart) -> Result<SnapshotBytes, KvError>;
}

/// Size of a cluster whose members have their addresses from a pattern.
#[rpc_core::service(name = "kv")]
pub trait KvSize {
    /// Stores the size, and removes the members whose numbers are not below it (admin). Does not wait for the nodes
    /// that are missing: each of them calls `take_place`. Only the leader answers these two.
    async fn resize(&self, ctx: Ctx, request: ResizeRequest) -> Result<Resized, ChangeError>;

    /// Makes a node the voter with its number, if the size includes that number (admin).
    async fn take_place(&self, ctx: Ctx, request: JoinRequest) -> Result<JoinReply, ChangeError>;
}

/// Continuous backups, and keys as they were earlier.
#[rpc_core::service(name = "kv")]
pub trait KvBackup {
    /// Returns the state of the backups as the asked node knows it; `None` if it has no `backup_to`. Only the leader
    /// uploads, so only its answer is current. The others verify.
    #[rpc(idempotent)]
    async fn backup_status(&self, ctx: Ctx) -> Result<Option<BackupStatus>, KvError>;

    /// Returns a page of the keys with a prefix as they were at a point, from the history or else from the backups.
    /// The caller needs the right to read them.
    #[rpc(idempotent)]
    async fn past_keys(&self, ctx: Ctx, request: PastRequest) -> Result<PastReply, KvError>;
}

/// Following a source, and switching over from it. Any node accepts all requests. One that cannot succeed as it is fails
/// with [`KvError::Denied`] and a sentence.
#[rpc_core::service(name = "kv")]
pub trait KvStandby {
    /// Returns the state. It needs neither a right nor a quorum. With `asks_leader`, it is the leader's if that answers,
    /// because only the leader knows why the work fails.
    #[rpc(idempotent)]
    async fn follow_status(&self, ctx: Ctx, asks_leader: bool) -> Result<FollowStatus, KvError>;

    /// Commits an order, and returns the state after it. The leader carries it out afterwards. Repeating an order does
    /// no harm.
    #[rpc(idempotent)]
    async fn follow_order(&self, ctx: Ctx, order: FollowOrder) -> Result<FollowStatus, KvError>;

    /// Looks at a page of the keys of a source, and changes nothing. It fails with [`KvError::Compacted`] if their
    /// revision has left a history meanwhile.
    #[rpc(idempotent)]
    async fn follow_inspect(&self, ctx: Ctx, request: InspectRequest) -> Result<Inspected, KvError>;
}
