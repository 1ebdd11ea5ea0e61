//! Methods for history, transactions and leases.

use kv_client_protocol::api::{
    BOUND_LEASE, Caller, ChangesReply, ChangesRequest, CommitAnswer, CommitRequest, CommitWithRequest,
    IncrementAnswer, IncrementWithRequest, Increments, KvError, KvStore, KvTerms, LeasesReply, LeasesRequest,
    ReadReply, ReadRequest, RenewRequest, Renewed, Terms, VersionsReply, VersionsRequest,
};
use kv_port::{Commit, Error};
use rpc_core::rpc::Ctx;

use super::admit::admission::Load;
use super::admit::operation::Operation;
use super::admit::origin::{Named, Origin, WriteId};
use super::admit::{access, requests};
use super::keys::results::{self, Settled};
use super::keys::{read, write};
use super::leases::list;
use super::{Running, Service, read_aside};

impl KvStore for Service {
    async fn read(&self, ctx: Ctx, request: ReadRequest) -> Result<ReadReply, KvError> {
        Ok(self.read_for((&ctx).into(), request).await?)
    }

    async fn versions(&self, ctx: Ctx, request: VersionsRequest) -> Result<VersionsReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Versions(&request.key)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let read = move || read::versions(&self.runtime, running, request.clone(), deadline);
        admitted
            .serve_as(self.admission.turns.serve(deadline, read), requests::read)
            .await
            .map(|reply| reply.versions)
    }

    async fn changes(&self, ctx: Ctx, request: ChangesRequest) -> Result<ChangesReply, KvError> {
        Ok(self.changes_for((&ctx).into(), request).await?)
    }

    async fn commit(&self, ctx: Ctx, request: CommitRequest) -> Result<CommitAnswer, KvError> {
        self.commit_on(&ctx, request, None).await
    }

    async fn renew(&self, ctx: Ctx, request: RenewRequest) -> Result<Renewed, KvError> {
        let times = self.renew_for((&ctx).into(), Some(request.cluster), &[request.lease]).await?;
        Ok(Renewed { ttl_ms: times.first().copied().flatten() })
    }

    async fn leases(&self, ctx: Ctx, request: LeasesRequest) -> Result<LeasesReply, KvError> {
        Ok(self.leases_for((&ctx).into(), request).await?)
    }
}

impl KvTerms for Service {
    async fn commit_with(&self, ctx: Ctx, request: CommitWithRequest) -> Result<CommitAnswer, KvError> {
        self.commit_on(&ctx, request.request, Some(request.terms)).await
    }
}

impl Service {
    /// Reads a page of keys.
    pub(crate) async fn read_for(
        &self,
        origin: Origin<'_>,
        request: ReadRequest,
    ) -> Result<ReadReply, Error> {
        let admitted = self.admit(origin, Operation::Read(&request.keys)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let confirmed = admitted.access.confirm_read(&running.node, &request, deadline).await;
        let read = || read::read(running.clone(), request.clone(), deadline);
        let work = async {
            confirmed?;
            if request.at.is_some() {
                running.require_versions(&self.runtime, deadline).await?;
            }
            match origin {
                Origin::Call(_) => {
                    self.admission
                        .turns
                        .serve(deadline, || read_aside(&self.workers, Load::of_read(&request.keys), read()))
                        .await
                }
                // The port has its own limit for the answers that it is sending.
                Origin::Port { .. } => read().await,
            }
        };
        admitted.serve_as(work, requests::read).await
    }

    /// Returns the changes after a revision, or waits for one.
    pub(crate) async fn changes_for(
        &self,
        origin: Origin<'_>,
        request: ChangesRequest,
    ) -> Result<ChangesReply, Error> {
        let admitted = self.admit(origin, Operation::Changes(&request.keys)).await?;
        self.watches(admitted.running).serve_changes(origin, admitted, request).await
    }

    /// Returns a page of leases.
    pub(crate) async fn leases_for(
        &self,
        origin: Origin<'_>,
        request: LeasesRequest,
    ) -> Result<LeasesReply, Error> {
        let admitted = self.admit(origin, Operation::Leases(&request)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        admitted.serve(list::list(&self.runtime, running, request, deadline)).await
    }

    /// Commits the transaction of a call, with terms if there are any.
    pub(crate) async fn commit_on(
        &self,
        ctx: &Ctx,
        request: CommitRequest,
        terms: Option<Terms>,
    ) -> Result<CommitAnswer, KvError> {
        let request = IncrementWithRequest { request, terms, increments: Vec::new() };
        Ok(self.increment_on(ctx, request).await?.answer)
    }

    /// Commits the transaction of a call with any number of increments.
    pub(super) async fn increment_on(
        &self,
        ctx: &Ctx,
        request: IncrementWithRequest,
    ) -> Result<IncrementAnswer, KvError> {
        let IncrementWithRequest { request, terms, increments } = request;
        let is_bound = ctx.meta.as_ref().is_some_and(|meta| meta.extra.contains_key(&BOUND_LEASE));
        let CommitRequest { cluster, session, sequence, floor, transaction } = request;
        let name = WriteId { cluster, session, sequence, floor };
        let commit = Commit { transaction, terms, is_bound, increments: Increments(increments) };
        let mut settled = self.commit_for(ctx.into(), &name, commit).await?;
        let values = settled.take_values();
        let leader = self.running.get().and_then(Running::other_leader);
        Ok(IncrementAnswer { answer: CommitAnswer { reply: settled.into_reply(), leader }, values })
    }

    /// Commits a transaction, in one attempt.
    pub(crate) async fn commit_for(
        &self,
        origin: Origin<'_>,
        name: &dyn Named,
        mut commit: Commit,
    ) -> Result<Settled, Error> {
        commit.increments.check(&commit.transaction, commit.terms.as_ref())?;
        if let Some(ttl_ms) = commit.increments.ttl_ms() {
            // The state machine grants this lease only if an increment creates its key.
            commit.transaction.grant_ms = Some(ttl_ms);
            commit.is_bound = true;
        }

        let spelled = commit.increments.spelled_out(&commit.transaction);
        let admitted = self.admit(origin, Operation::Commit(&spelled, commit.terms.as_ref())).await?;
        let id = name.id()?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let login = admitted.access.login.clone();
        let owned = self.keys.owners.check_request(&admitted, id.session).await;
        let work = async {
            owned?;
            // Only a user may not be allowed to learn all results.
            let written = matches!(login.caller, Caller::User(_)).then(|| commit.transaction.clone());
            let mut settled = write::commit(self.space(running), id, commit, &login, deadline).await?;
            if let (Some(written), Settled::Answered(reply, _)) = (written, &mut settled) {
                access::hide_committed(&running.node, &login, &written, reply);
            }
            Ok::<_, Error>(settled)
        };
        admitted.serve_as(work, results::committed).await
    }
}
