//! Service for history, transactions and leases.

use rpc_core::rpc::Ctx;

use super::{
    ChangesReply, ChangesRequest, CommitAnswer, CommitRequest, KvError, LeasesReply, LeasesRequest,
    ReadReply, ReadRequest, RenewRequest, Renewed, VersionsReply, VersionsRequest,
};

/// Service for clients, below `kv` beside [`super::Kv`]. Any node accepts all requests. All methods except
/// [`KvStore::read`] of the present state fail with [`KvError::Denied`] until every member runs a version
/// that supports them.
#[rpc_core::service(name = "kv")]
pub trait KvStore {
    /// Reads a page of keys with their metadata, at the present or an earlier revision.
    #[rpc(idempotent)]
    async fn read(&self, ctx: Ctx, request: ReadRequest) -> Result<ReadReply, KvError>;

    /// Returns the kept versions of a key.
    #[rpc(idempotent)]
    async fn versions(&self, ctx: Ctx, request: VersionsRequest) -> Result<VersionsReply, KvError>;

    /// Returns the changes of keys after a revision, or waits for one. A node that has not heard from a
    /// leader for a while refuses.
    #[rpc(idempotent)]
    async fn changes(&self, ctx: Ctx, request: ChangesRequest) -> Result<ChangesReply, KvError>;

    /// Commits a transaction exactly once, however often the request is sent. `kv.resolve` settles its
    /// outcome.
    async fn commit(&self, ctx: Ctx, request: CommitRequest) -> Result<CommitAnswer, KvError>;

    /// Extends a lease.
    #[rpc(idempotent)]
    async fn renew(&self, ctx: Ctx, request: RenewRequest) -> Result<Renewed, KvError>;

    /// Returns leases.
    #[rpc(idempotent)]
    async fn leases(&self, ctx: Ctx, request: LeasesRequest) -> Result<LeasesReply, KvError>;
}
