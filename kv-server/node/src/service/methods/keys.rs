//! Methods for compactions, hashes, past keys, sessions and space.

use kv_client_protocol::api::{
    BackupStatus, EndSessions, KeyRange, KvError, KvPast, KvSessions, PastReply, PastRequest, Point,
    QuotaStatus, SESSIONS_LISTED_MAX, SessionTable, SessionsEnded, SessionsRequest, SpaceReply, SpaceRequest,
};
use kv_port::history::KeysHash;
use kv_port::{Error, RequestContext};
use rpc_core::rpc::Ctx;

use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;
use crate::service::keys::{hash, past, sessions, space};
use crate::service::{Service, aside};

impl KvPast for Service {
    // As the status of the node, it needs neither a right nor a quorum.
    async fn backup_status(&self, _ctx: Ctx) -> Result<Option<BackupStatus>, KvError> {
        Ok(self.backups.get().map(|backups| backups.status()))
    }

    async fn past_keys(&self, ctx: Ctx, request: PastRequest) -> Result<PastReply, KvError> {
        let keys = KeyRange::of_prefix(request.prefix.clone());
        // As a request for changes, it may wait for long, and so takes no turn.
        let admitted = self.admit(&ctx, Operation::Changes(&keys)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let read = async {
            let is_time = matches!(request.point, Point::TimeMs(_));
            let reply =
                past::read_past(&self.runtime, &self.backups, running, request, &keys, deadline).await?;
            Ok::<_, KvError>(if is_time { past::unless_copied(running, reply) } else { reply })
        };
        admitted.serve(read).await
    }
}

impl KvSessions for Service {
    async fn sessions(&self, ctx: Ctx, request: SessionsRequest) -> Result<SessionTable, KvError> {
        let admitted = self.admit(&ctx, Operation::Sessions).await?;
        let (running, count) = (admitted.running, request.count.min(SESSIONS_LISTED_MAX) as usize);
        admitted.serve(async { Ok::<_, KvError>(running.node.sessions(count)) }).await
    }

    async fn end_sessions(&self, ctx: Ctx, which: EndSessions) -> Result<SessionsEnded, KvError> {
        let admitted = self.admit(&ctx, Operation::EndSessions).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        admitted.serve(sessions::end(running, which, deadline)).await
    }
}

impl Service {
    /// Returns the hash of the keys at `revision`, or at the one that this node has applied. Returns `None` if the
    /// revision does not exist yet. The time limit of `context` applies to each page.
    pub(crate) async fn hash_for(
        &self,
        context: &RequestContext,
        revision: Option<u64>,
    ) -> Result<Option<KeysHash>, Error> {
        let origin = Origin::Port { context, deadline: self.runtime.now() + context.timeout };
        let mut admitted = self.admit(origin, Operation::Operate).await?;
        drop(admitted.permit.take());
        let (running, deadline) = (admitted.running, admitted.deadline);
        let work = hash::hash(&self.runtime, &self.admission, running, context, revision, deadline);
        admitted.serve(work).await
    }

    /// Returns the space below a prefix, in one attempt.
    pub(crate) async fn space_for(
        &self,
        origin: Origin<'_>,
        request: SpaceRequest,
    ) -> Result<SpaceReply, Error> {
        let range = KeyRange::of_prefix(request.prefix.clone());
        let admitted = self.admit(origin, Operation::Range(&range)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let login = admitted.access.login.clone();
        let work = async {
            let reply = aside(&self.workers, space::count(running.clone(), request, deadline)).await?;
            let quotas = self.space(running).quotas_around(&login, &range.from).await?;
            Ok::<_, KvError>(SpaceReply { quotas, ..reply })
        };
        admitted.serve(work).await
    }

    /// Returns all quotas whose prefixes the client may read.
    pub(crate) async fn quotas_for(&self, origin: Origin<'_>) -> Result<Vec<QuotaStatus>, Error> {
        let admitted = self.admit(origin, Operation::Quotas).await?;
        let login = admitted.access.login.clone();
        let space = self.space(admitted.running);
        let work = space.quotas_around(&login, b"");
        admitted.serve(work).await
    }
}
