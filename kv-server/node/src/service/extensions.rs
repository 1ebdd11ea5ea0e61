//! The service that takes every new method. Each one only calls the module that does its work.

use kv_client_protocol::api::{
    IncrementAnswer, IncrementRequest, IncrementWithRequest, KvError, KvExtensions, MemberFaults,
    MemberFaultsRequest, MemberLoad, PartReply, PartRequest, QuotasReply, SpaceReply, SpaceRequest,
    TraceRequest, TraceSplits, TtlEventsReply, TtlEventsRequest, WaitReply, WaitRequest,
};
use rpc_core::rpc::{Ctx, Never};

use super::Service;

impl KvExtensions for Service {
    async fn changes_part(&self, ctx: Ctx, request: PartRequest) -> Result<PartReply, KvError> {
        self.serve_changes_part(ctx, request).await
    }

    async fn increment(&self, ctx: Ctx, request: IncrementRequest) -> Result<IncrementAnswer, KvError> {
        self.increment_on(&ctx, request.into()).await
    }

    async fn increment_with(
        &self,
        ctx: Ctx,
        request: IncrementWithRequest,
    ) -> Result<IncrementAnswer, KvError> {
        self.increment_on(&ctx, request).await
    }

    async fn space(&self, ctx: Ctx, request: SpaceRequest) -> Result<SpaceReply, KvError> {
        Ok(self.space_for((&ctx).into(), request).await?)
    }

    async fn quotas(&self, ctx: Ctx) -> Result<QuotasReply, KvError> {
        Ok(QuotasReply { quotas: self.quotas_for((&ctx).into()).await? })
    }

    async fn last_minute(&self, ctx: Ctx) -> Result<MemberLoad, KvError> {
        Ok(self.last_minute_for((&ctx).into()).await?)
    }

    async fn member_faults(&self, ctx: Ctx, request: MemberFaultsRequest) -> Result<MemberFaults, KvError> {
        self.serve_member_faults(ctx, request).await
    }

    async fn trace_splits(&self, _ctx: Ctx, request: TraceRequest) -> Result<TraceSplits, Never> {
        Ok(self.running.wait().await.splits_of(request.trace))
    }

    async fn ttl_events(&self, ctx: Ctx, request: TtlEventsRequest) -> Result<TtlEventsReply, KvError> {
        self.serve_ttl_events(ctx, request).await
    }

    async fn wait(&self, ctx: Ctx, request: WaitRequest) -> Result<Option<WaitReply>, KvError> {
        self.serve_wait(ctx, request).await
    }
}
