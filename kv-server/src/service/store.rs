//! Methods for history, transactions and leases.

use kv_client::api::{
    BOUND_LEASE, Caller, ChangesReply, ChangesRequest, CommitAnswer, CommitRequest, CommitWithRequest,
    KvError, KvStore, KvTerms, LeasesReply, LeasesRequest, ReadReply, ReadRequest, RenewRequest, Renewed,
    Terms, VersionsReply, VersionsRequest,
};
use rpc_core::rpc::Ctx;

use super::operation::Operation;
use super::{Service, access, leases, read, requests, watch, write};

impl KvStore for Service {
    async fn read(&self, ctx: Ctx, request: ReadRequest) -> Result<ReadReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Read(&request.keys)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let confirmed = admitted.access.confirm_read(&running.node, &request, deadline).await;
        let read = move || read::read(self, running, request.clone(), deadline);
        let work = async {
            confirmed?;
            self.turns.serve(deadline, read).await
        };
        admitted.serve(work).await
    }

    async fn versions(&self, ctx: Ctx, request: VersionsRequest) -> Result<VersionsReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Versions(&request.key)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let read = move || read::versions(self, running, request.clone(), deadline);
        admitted.serve(self.turns.serve(deadline, read)).await.map(|reply| reply.versions)
    }

    async fn changes(&self, ctx: Ctx, request: ChangesRequest) -> Result<ChangesReply, KvError> {
        let mut admitted = self.admit(&ctx, Operation::Changes(&request.keys)).await?;
        // A watch mostly waits, and the node limits the number of waiting watches.
        drop(admitted.permit.take());
        let (running, deadline) = (admitted.running, admitted.deadline);
        admitted.serve(watch::changes(self, running, request, deadline)).await
    }

    async fn commit(&self, ctx: Ctx, request: CommitRequest) -> Result<CommitAnswer, KvError> {
        self.commit_on(&ctx, request, None).await
    }

    async fn renew(&self, ctx: Ctx, request: RenewRequest) -> Result<Renewed, KvError> {
        let admitted = self.admit(&ctx, Operation::Renew(request.lease)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        admitted.serve(leases::renew(self, running, request, deadline)).await
    }

    async fn leases(&self, ctx: Ctx, request: LeasesRequest) -> Result<LeasesReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Leases(&request)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        admitted.serve(leases::list(self, running, request, deadline)).await
    }
}

impl KvTerms for Service {
    async fn commit_with(&self, ctx: Ctx, request: CommitWithRequest) -> Result<CommitAnswer, KvError> {
        self.commit_on(&ctx, request.request, Some(request.terms)).await
    }
}

impl Service {
    /// Commits a transaction, with terms if there are any.
    pub(crate) async fn commit_on(
        &self,
        ctx: &Ctx,
        request: CommitRequest,
        terms: Option<Terms>,
    ) -> Result<CommitAnswer, KvError> {
        let admitted = self.admit(ctx, Operation::Commit(&request.transaction, terms.as_ref())).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let is_bound = ctx.meta.as_ref().is_some_and(|meta| meta.extra.contains_key(&BOUND_LEASE));
        let login = admitted.access.login.clone();
        let owned = self.check_session(&admitted, request.session).await;
        let work = async {
            owned?;
            // Only a user may not be allowed to learn all results.
            let written = matches!(login.caller, Caller::User(_)).then(|| request.transaction.clone());
            let terms = (terms, is_bound);
            let mut answer = write::commit(self, running, request, terms, &login, deadline).await?;
            if let Some(written) = written {
                access::hide_committed(&running.node, &login, &written, &mut answer.reply);
            }
            Ok(answer)
        };
        admitted.serve_as(work, |answer| requests::committed(&answer.reply)).await
    }
}
