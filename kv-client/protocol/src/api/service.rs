//! Service trait. `#[rpc_core::service]` generates the typed client and the table of methods from it.

use rpc_core::rpc::{Ctx, Never};

use super::{
    ChangeError, Changed, CloseRequest, Connections, ConnectionsRequest, FaultsReply, FaultsRequest,
    GetReply, GetRequest, Health, KvError, MemberChange, OpenRequest, Opened, RangeReply, RangeRequest,
    ResolveRequest, Resolved, SnapshotBytes, SnapshotOffer, SnapshotPart, Status, TraceRequest, Traced,
    Version, WatchReply, WatchRequest, WriteAnswer, WriteRequest,
};

/// Service for clients, below `kv`. Any node accepts all requests.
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

    /// Settles the outcome of a write.
    async fn resolve(&self, ctx: Ctx, request: ResolveRequest) -> Result<Resolved, KvError>;

    /// Reads a key.
    #[rpc(idempotent)]
    async fn get(&self, ctx: Ctx, request: GetRequest) -> Result<GetReply, KvError>;

    /// Reads a page of a range of keys.
    #[rpc(idempotent)]
    async fn range(&self, ctx: Ctx, request: RangeRequest) -> Result<RangeReply, KvError>;

    /// Returns the changes of keys after a revision, or waits for one. A node that has not heard from a
    /// leader for a while refuses.
    #[rpc(idempotent)]
    async fn watch(&self, ctx: Ctx, request: WatchRequest) -> Result<WatchReply, KvError>;

    /// Returns the status of the asked node and its cluster.
    #[rpc(idempotent)]
    async fn status(&self, ctx: Ctx) -> Result<Status, Never>;

    /// Returns the steps of a trace that the asked node still has.
    #[rpc(idempotent)]
    async fn trace(&self, ctx: Ctx, request: TraceRequest) -> Result<Traced, Never>;

    /// Returns whether the asked process and its disk work.
    #[rpc(idempotent)]
    async fn health_local(&self, ctx: Ctx) -> Result<Health, Never>;

    /// Changes the membership or the leader (admin).
    async fn member_change(&self, ctx: Ctx, change: MemberChange) -> Result<Changed, ChangeError>;

    /// Returns a snapshot on the asked node that contains every write that was answered before (admin).
    #[rpc(idempotent)]
    async fn snapshot(&self, ctx: Ctx) -> Result<SnapshotOffer, KvError>;

    /// Returns a part of a snapshot that the asked node offered (admin).
    #[rpc(idempotent)]
    async fn snapshot_part(&self, ctx: Ctx, request: SnapshotPart) -> Result<SnapshotBytes, KvError>;

    /// Returns the connections of the asked node. Closes those with one peer first, if requested (admin).
    async fn connections(&self, ctx: Ctx, request: ConnectionsRequest) -> Result<Connections, KvError>;

    /// Sets the link faults of the asked node (admin, only if enabled).
    async fn faults(&self, ctx: Ctx, request: FaultsRequest) -> Result<FaultsReply, KvError>;

    /// Returns the version of the asked node. It is also the cheapest check that the node responds.
    #[rpc(idempotent)]
    async fn version(&self, ctx: Ctx) -> Result<Version, Never>;
}

/// Service for clients that wait for the answer to a write. It is separate from [`Kv`], which other programs
/// implement.
#[rpc_core::service(name = "kv")]
pub trait KvQuorum {
    /// Returns whether the asked node reaches a leader that a majority follows, so that it can settle the
    /// writes that it holds.
    #[rpc(idempotent)]
    async fn reaches_quorum(&self, ctx: Ctx) -> Result<bool, Never>;
}
