//! Methods for keys, transactions, leases and watches.

use kv_client_protocol::api::{
    AuditReply, AuditRequest, BOUND_LEASE, ChangesReply, ChangesRequest, CloseRequest, CommitAnswer,
    CommitRequest, CommitWithRequest, GetReply, GetRequest, HistoryReply, Increment, IncrementAnswer,
    IncrementRequest, IncrementWithRequest, Increments, KeyRange, Kv, KvError, LeaseKeysReply,
    LeaseKeysRequest, LeasesReply, LeasesRequest, OpenRequest, Opened, PartReply, PartRequest, RangeReply,
    RangeRequest, ReadReply, ReadRequest, RenewRequest, Renewed, ResolveRequest, Resolved, SpaceReply,
    SpaceRequest, TtlEventsReply, TtlEventsRequest, TxnOptions, VersionsReply, VersionsRequest, WaitReply,
    WaitRequest, WatchReply, WatchRequest, WriteAnswer, WriteRequest,
};
use kv_server_machine::native_txn::Commit;
use rpc_core::rpc::Ctx;

use crate::service::admit::admission::Load;
use crate::service::admit::admitted::Admitted;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::{Origin, WriteId};
use crate::service::admit::requests;
use crate::service::keys::commit::NativeTxn;
use crate::service::keys::{hash, read, sessions, space};
use crate::service::leases::{lease_keys, list, ttl_events};
use crate::service::{Running, Service, aside, read_aside};
use crate::types::history::KeysHash;
use crate::types::{Error, RENEWALS_MAX, RequestContext};

impl Kv for Service {
    async fn open_session(&self, ctx: Ctx, request: OpenRequest) -> Result<Opened, KvError> {
        Ok(self.open_session_for((&ctx).into(), request).await?)
    }

    async fn close_session(&self, ctx: Ctx, request: CloseRequest) -> Result<(), KvError> {
        let admitted = self.admit(&ctx, Operation::CloseSession).await?;
        let running = admitted.running;
        let owned = self.keys.owners.check_request(&admitted, request.session).await;
        let work = async {
            owned?;
            Ok::<_, Error>(sessions::close_session(&self.runtime, &self.keys, running, request).await?)
        };
        admitted.serve(work).await
    }

    async fn write(&self, ctx: Ctx, request: WriteRequest) -> Result<WriteAnswer, KvError> {
        let WriteRequest { cluster, session, sequence, floor, op } = request;
        Ok(self.write_for((&ctx).into(), &WriteId { cluster, session, sequence, floor }, op).await?)
    }

    async fn commit(&self, ctx: Ctx, request: CommitRequest) -> Result<CommitAnswer, KvError> {
        Ok(self.commit_call(&ctx, request, None, Vec::new()).await?.answer)
    }

    async fn commit_with(&self, ctx: Ctx, request: CommitWithRequest) -> Result<CommitAnswer, KvError> {
        Ok(self.commit_call(&ctx, request.request, Some(request.options), Vec::new()).await?.answer)
    }

    async fn increment(&self, ctx: Ctx, request: IncrementRequest) -> Result<IncrementAnswer, KvError> {
        let IncrementWithRequest { request, options, increments } = request.into();
        self.commit_call(&ctx, request, options, increments).await
    }

    async fn increment_with(
        &self,
        ctx: Ctx,
        request: IncrementWithRequest,
    ) -> Result<IncrementAnswer, KvError> {
        self.commit_call(&ctx, request.request, request.options, request.increments).await
    }

    async fn resolve(&self, ctx: Ctx, request: ResolveRequest) -> Result<Resolved, KvError> {
        Ok(self.resolve_for((&ctx).into(), request).await?)
    }

    async fn get(&self, ctx: Ctx, request: GetRequest) -> Result<GetReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Get(&request.key)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let read = move || read::get(running, request.clone(), deadline);
        admitted.serve_as(self.admission.turns.serve(deadline, read), requests::read).await
    }

    async fn read(&self, ctx: Ctx, request: ReadRequest) -> Result<ReadReply, KvError> {
        Ok(self.read_for((&ctx).into(), request).await?)
    }

    async fn range(&self, ctx: Ctx, request: RangeRequest) -> Result<RangeReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Range(&request.keys)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let load = Load::of_read(&request.keys);
        let read =
            move || read_aside(&self.workers, load, read::range(running.clone(), request.clone(), deadline));
        admitted.serve_as(self.admission.turns.serve(deadline, read), requests::read).await
    }

    async fn versions(&self, ctx: Ctx, request: VersionsRequest) -> Result<VersionsReply, KvError> {
        Ok(self.history_for((&ctx).into(), request).await?.versions)
    }

    async fn history(&self, ctx: Ctx, request: VersionsRequest) -> Result<HistoryReply, KvError> {
        Ok(self.history_for((&ctx).into(), request).await?)
    }

    async fn space(&self, ctx: Ctx, request: SpaceRequest) -> Result<SpaceReply, KvError> {
        Ok(self.space_for((&ctx).into(), request).await?)
    }

    async fn changes(&self, ctx: Ctx, request: ChangesRequest) -> Result<ChangesReply, KvError> {
        Ok(self.changes_for((&ctx).into(), request).await?)
    }

    async fn changes_part(&self, ctx: Ctx, request: PartRequest) -> Result<PartReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Changes(&request.keys)).await?;
        self.watches(admitted.running).serve_part((&ctx).into(), admitted, request).await
    }

    async fn watch(&self, ctx: Ctx, request: WatchRequest) -> Result<WatchReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Watch(&request.keys)).await?;
        let watches = self.watches(admitted.running);
        Ok(watches.serve_changes((&ctx).into(), admitted, request.into_changes()).await?.into_watch())
    }

    async fn audit(&self, ctx: Ctx, request: AuditRequest) -> Result<AuditReply, KvError> {
        let admitted = self.admit(&ctx, Operation::Changes(&request.keys)).await?;
        self.watches(admitted.running).serve_audit((&ctx).into(), admitted, request).await
    }

    async fn wait(&self, ctx: Ctx, request: WaitRequest) -> Result<Option<WaitReply>, KvError> {
        let admitted = self.admit(&ctx, Operation::Wait(&request)).await?;
        self.watches(admitted.running).serve_wait(&ctx, admitted, request).await
    }

    async fn ttl_events(&self, ctx: Ctx, request: TtlEventsRequest) -> Result<TtlEventsReply, KvError> {
        let admitted = self.admit(&ctx, Operation::TtlEvents(&request)).await?;
        let load = if request.changes.len() <= 1 { Load::Key } else { Load::Range };
        let login = admitted.access.login.clone();
        let find = ttl_events::find(admitted.running.clone(), login, request, admitted.deadline);
        admitted.serve(read_aside(&self.workers, load, find)).await
    }

    async fn renew(&self, ctx: Ctx, request: RenewRequest) -> Result<Renewed, KvError> {
        let times = self.renew_for((&ctx).into(), Some(request.cluster), &[request.lease]).await?;
        Ok(Renewed { ttl_ms: times.first().copied().flatten() })
    }

    async fn leases(&self, ctx: Ctx, request: LeasesRequest) -> Result<LeasesReply, KvError> {
        Ok(self.leases_for((&ctx).into(), request).await?)
    }

    async fn lease_keys(&self, ctx: Ctx, request: LeaseKeysRequest) -> Result<LeaseKeysReply, KvError> {
        Ok(self.lease_keys_for((&ctx).into(), request).await?)
    }
}

impl Service {
    /// Commits the transaction of any of the four methods that carry one.
    async fn commit_call(
        &self,
        ctx: &Ctx,
        request: CommitRequest,
        options: Option<TxnOptions>,
        increments: Vec<Increment>,
    ) -> Result<IncrementAnswer, KvError> {
        let is_bound = ctx.meta.as_ref().is_some_and(|meta| meta.extra.contains_key(&BOUND_LEASE));
        let CommitRequest { cluster, session, sequence, floor, transaction } = request;
        let id = WriteId { cluster, session, sequence, floor };
        let commit = Commit { transaction, options, is_bound, increments: Increments(increments) };
        let mut settled = self.write_for(ctx.into(), &id, NativeTxn::new(commit)?).await?;
        let values = settled.take_values();
        let leader = self.running.get().and_then(Running::other_leader);
        Ok(IncrementAnswer { answer: CommitAnswer { reply: settled.into_reply(), leader }, values })
    }

    /// Reads a page of keys.
    pub(crate) async fn read_for(
        &self,
        origin: Origin<'_>,
        request: ReadRequest,
    ) -> Result<ReadReply, Error> {
        let admitted = self.admit(origin, Operation::Read(&request.keys)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let confirmed = admitted.access.confirm_read(&running.node, &request, deadline).await;
        let read = || read::read(running.clone(), request.clone(), deadline);
        let work = async {
            confirmed?;
            match origin {
                Origin::Call(_) => {
                    self.admission
                        .turns
                        .serve(deadline, || read_aside(&self.workers, Load::of_read(&request.keys), read()))
                        .await
                }
                // The HTTP server has its own limit for the answers that it is sending.
                Origin::Local { .. } => read().await,
            }
        };
        admitted.serve_as(work, requests::read).await
    }

    /// Returns the versions of a key with their writers.
    pub(crate) async fn history_for(
        &self,
        origin: Origin<'_>,
        request: VersionsRequest,
    ) -> Result<HistoryReply, Error> {
        let admitted = self.admit(origin, Operation::Versions(&request.key)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let read = move || read::versions(running, request.clone(), deadline);
        admitted.serve_as(self.admission.turns.serve(deadline, read), requests::read).await
    }

    /// Returns the space below a prefix, in one attempt.
    pub(crate) async fn space_for(
        &self,
        origin: Origin<'_>,
        request: SpaceRequest,
    ) -> Result<SpaceReply, Error> {
        let range = KeyRange::of_prefix(request.prefix.clone());
        let admitted = self.admit(origin, Operation::Range(&range)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let login = admitted.access.login.clone();
        let work = async {
            let reply = aside(&self.workers, space::count(running.clone(), request, deadline)).await?;
            let quotas = self.space(running).quotas_around(&login, &range.from).await?;
            Ok::<_, Error>(SpaceReply { quotas, ..reply })
        };
        admitted.serve(work).await
    }

    /// Returns the hash of the keys at `revision`, or at the one that this node has applied. Returns `None` if the
    /// revision does not exist yet. The time limit of `context` applies to each page.
    pub(crate) async fn hash_for(
        &self,
        context: &RequestContext,
        revision: Option<u64>,
    ) -> Result<Option<KeysHash>, Error> {
        let origin = Origin::Local { context, deadline: self.runtime.now() + context.timeout };
        let mut admitted = self.admit(origin, Operation::Operate).await?;
        drop(admitted.permit.take());
        let Admitted { running, deadline, .. } = admitted;
        let work = hash::hash(&self.runtime, &self.admission, running, context, revision, deadline);
        admitted.serve(work).await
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

    /// Extends at most [`RENEWALS_MAX`] leases, in one attempt. Returns the time to live of each in
    /// milliseconds, or `None` if it has ended. `cluster` is the one that the client has named.
    pub(crate) async fn renew_for(
        &self,
        origin: Origin<'_>,
        cluster: Option<u128>,
        leases: &[u64],
    ) -> Result<Vec<Option<u64>>, Error> {
        assert!(leases.len() <= RENEWALS_MAX, "the renewals of a request fit into one entry");
        let admitted = self.admit(origin, Operation::Renew(leases)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let login = admitted.access.login.clone();
        let work = async {
            if let Some(cluster) = cluster {
                running.check_lineage(cluster)?;
            }
            self.leases.renew(&self.runtime, running, &login, leases, deadline).await
        };
        admitted.serve(work).await
    }

    /// Returns a page of leases.
    pub(crate) async fn leases_for(
        &self,
        origin: Origin<'_>,
        request: LeasesRequest,
    ) -> Result<LeasesReply, Error> {
        let admitted = self.admit(origin, Operation::Leases(&request)).await?;
        let Admitted { running, deadline, .. } = admitted;
        admitted.serve(list::list(running, request, deadline)).await
    }

    /// Returns a page of the keys of a lease. It needs the same rights as a list with this lease and its keys.
    pub(crate) async fn lease_keys_for(
        &self,
        origin: Origin<'_>,
        request: LeaseKeysRequest,
    ) -> Result<LeaseKeysReply, Error> {
        let LeaseKeysRequest { lease, after, consistency, .. } = request;
        let listing = LeasesRequest { from: lease, limit: 1, keys: true, consistency };
        let admitted = self.admit(origin, Operation::Leases(&listing)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let read = async {
            let read = running
                .read(consistency.into(), deadline, |rows| lease_keys::page(rows, lease, &after))
                .await;
            read.map(|read| read.value)
        };
        admitted.serve(read).await
    }
}
