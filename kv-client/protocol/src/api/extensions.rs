//! The service that takes every new method.

use rpc_core::rpc::{Ctx, Never};

use super::{
    IncrementAnswer, IncrementRequest, IncrementWithRequest, KvError, MemberFaults, MemberFaultsRequest,
    MemberLoad, PartReply, PartRequest, QuotasReply, SpaceReply, SpaceRequest, TraceRequest, TraceSplits,
    TtlEventsReply, TtlEventsRequest, WaitReply, WaitRequest,
};

/// Further methods below `kv`.
///
/// **This trait is open to additions**, so only `kv-server` may implement it. The other traits are closed, because other
/// programs implement them.
#[rpc_core::service(name = "kv")]
pub trait KvExtensions {
    /// As [`KvStore::changes`](crate::api::KvStore::changes), but it does not wait, and may end within a revision.
    #[rpc(idempotent)]
    async fn changes_part(&self, ctx: Ctx, request: PartRequest) -> Result<PartReply, KvError>;

    /// As [`KvStore::commit`](crate::api::KvStore::commit), with increments.
    #[rpc(idempotent)]
    async fn increment(&self, ctx: Ctx, request: IncrementRequest) -> Result<IncrementAnswer, KvError>;

    /// As [`KvExtensions::increment`], with bounds or a time to live.
    #[rpc(idempotent)]
    async fn increment_with(
        &self,
        ctx: Ctx,
        request: IncrementWithRequest,
    ) -> Result<IncrementAnswer, KvError>;

    /// Returns the space that the keys below a prefix take.
    #[rpc(idempotent)]
    async fn space(&self, ctx: Ctx, request: SpaceRequest) -> Result<SpaceReply, KvError>;

    /// Returns the quotas of this node whose prefixes the client may read, with their use in its applied state.
    #[rpc(idempotent)]
    async fn quotas(&self, ctx: Ctx) -> Result<QuotasReply, KvError>;

    /// Returns the clients, prefixes and times of this node in the last minute. Only for operators.
    #[rpc(idempotent)]
    async fn last_minute(&self, ctx: Ctx) -> Result<MemberLoad, KvError>;

    /// Changes the faults of this node's links to other members, and returns them. Needs `--enable-faults`.
    async fn member_faults(&self, ctx: Ctx, request: MemberFaultsRequest) -> Result<MemberFaults, KvError>;

    /// Returns the parts of the proposals in a trace.
    #[rpc(idempotent)]
    async fn trace_splits(&self, ctx: Ctx, request: TraceRequest) -> Result<TraceSplits, Never>;

    /// Returns for each change whether it was an expiry, or has removed the time to live of its key.
    #[rpc(idempotent)]
    async fn ttl_events(&self, ctx: Ctx, request: TtlEventsRequest) -> Result<TtlEventsReply, KvError>;

    /// Changes a wait set, or waits for it. Returns `None` if the node does not have the set at that version.
    #[rpc(idempotent)]
    async fn wait(&self, ctx: Ctx, request: WaitRequest) -> Result<Option<WaitReply>, KvError>;
}
