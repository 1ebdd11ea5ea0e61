//! Methods for the state of the asked node.

use kv_client_protocol::api::{
    Connections, ConnectionsRequest, FaultsReply, FaultsRequest, Health, HttpAddress, KeyUse, KvError,
    KvNode, MemberFaults, MemberFaultsRequest, MemberLoad, PROTOCOL, QuotaStatus, QuotasReply, Status,
    TraceRequest, TraceSplits, Traced, Version,
};
use kv_client_requests::UserKey;
use rpc_core::rpc::{Ctx, Never};

use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;
use crate::service::cluster::{admin, keys, load};
use crate::service::{Service, answer_by, version};
use crate::types::Error;

impl KvNode for Service {
    async fn version(&self, _ctx: Ctx) -> Result<Version, Never> {
        Ok(Version { version: version(), protocol: PROTOCOL })
    }

    async fn status(&self, _ctx: Ctx) -> Result<Status, Never> {
        Ok(self.full_status(self.running.wait().await))
    }

    async fn health_local(&self, _ctx: Ctx) -> Result<Health, Never> {
        Ok(admin::health_local(&self.admission, self.running.wait().await))
    }

    async fn reaches_quorum(&self, ctx: Ctx) -> Result<bool, Never> {
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        match self.running.get() {
            Some(running) => Ok(running.node.is_led(deadline).await),
            None => Ok(false),
        }
    }

    async fn http_address(&self, _ctx: Ctx) -> Result<HttpAddress, Never> {
        // The URL is known when the node runs.
        self.running.wait().await;
        Ok(HttpAddress { url: self.cluster.http_url.clone() })
    }

    // This method and the next need no right and no quorum: the caller has proved a key, and learns no secret but that of all users.
    async fn key_use(&self, ctx: Ctx) -> Result<KeyUse, Never> {
        let running = self.running.wait().await;
        Ok(keys::key_use(&self.cluster.shown_keys, &self.workers, running, &ctx).await)
    }

    async fn user_keys(&self, _ctx: Ctx) -> Result<String, Never> {
        let keys = self.running.wait().await.peer.security().for_clients();
        Ok(keys.as_ref().map(UserKey::cluster_keys_text).unwrap_or_default())
    }

    async fn quotas(&self, ctx: Ctx) -> Result<QuotasReply, KvError> {
        Ok(QuotasReply { quotas: self.quotas_for((&ctx).into()).await? })
    }

    async fn last_minute(&self, ctx: Ctx) -> Result<MemberLoad, KvError> {
        Ok(self.last_minute_for((&ctx).into()).await?)
    }

    async fn trace(&self, _ctx: Ctx, request: TraceRequest) -> Result<Traced, Never> {
        Ok(admin::trace(&self.runtime, self.running.wait().await, request.trace))
    }

    async fn trace_splits(&self, _ctx: Ctx, request: TraceRequest) -> Result<TraceSplits, Never> {
        Ok(self.running.wait().await.splits_of(request.trace))
    }

    async fn connections(&self, ctx: Ctx, request: ConnectionsRequest) -> Result<Connections, KvError> {
        let admitted = self.admit(&ctx, Operation::Connections).await?;
        let running = admitted.running;
        let now = self.runtime.now();
        admitted.serve(async { Ok::<_, Error>(admin::connections(running, request, now)) }).await
    }

    async fn faults(&self, ctx: Ctx, request: FaultsRequest) -> Result<FaultsReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Faults).await?;
        admitted.serve(admin::faults(self.cluster.faults.as_ref(), request)).await
    }

    async fn member_faults(&self, ctx: Ctx, request: MemberFaultsRequest) -> Result<MemberFaults, KvError> {
        let admitted = self.admit(&ctx, Operation::Faults).await?;
        let node = &admitted.running.node;
        // A node without faults admits no such request.
        let change = || self.cluster.faults.as_ref().map(|it| it.change(&self.runtime, node, request));
        admitted.serve(async { Ok::<_, KvError>(change().unwrap_or_default()) }).await
    }
}

impl Service {
    /// Checks that a client of the HTTP server may make the requests of operators.
    pub(crate) async fn check_operator(&self, origin: Origin<'_>) -> Result<(), Error> {
        self.admit(origin, Operation::Operate).await.map(drop)
    }

    /// Returns all quotas whose prefixes the client may read.
    pub(crate) async fn quotas_for(&self, origin: Origin<'_>) -> Result<Vec<QuotaStatus>, Error> {
        let admitted = self.admit(origin, Operation::Quotas).await?;
        let login = admitted.access.login.clone();
        let space = self.space(admitted.running);
        let work = space.quotas_around(&login, b"");
        admitted.serve(work).await
    }

    /// Returns the last minute of this node to an operator.
    pub(crate) async fn last_minute_for(&self, origin: Origin<'_>) -> Result<MemberLoad, Error> {
        // The question is not counted, so that watching the load adds none.
        self.check_operator(origin).await?;
        let node = &self.running.wait().await.node;
        let minute = self.admission.last_minute(self.runtime.now());
        load::report(&self.workers, &self.watches, node, minute).await
    }

    /// Gives the space of deleted keys back to the file system.
    pub(crate) async fn defragment(&self, origin: Origin<'_>) -> Result<(), Error> {
        let admitted = self.admit(origin, Operation::Operate).await?;
        let node = &admitted.running.node;
        admitted.serve(async { node.defragment().await.map_err(Error::disk) }).await
    }
}
