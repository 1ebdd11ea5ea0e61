//! Service of the simulated nodes with history, transactions and leases.

use std::time::Duration;

use kv_client::api::{
    At, AuditReply, AuditRequest, BackupStatus, ChangesReply, ChangesRequest, CloseRequest, CommitAnswer,
    CommitReply, CommitRequest, CommitWithRequest, Consistency, GetReply, GetRequest, HistoryReply,
    IncrementAnswer, IncrementRequest, IncrementWithRequest, Item, KeyRange, Kv, KvBackup, KvError,
    LeaseKeysReply, LeaseKeysRequest, LeasesReply, LeasesRequest, OpenRequest, Opened, PartReply,
    PartRequest, PastKey, PastPage, PastReply, PastRequest, Performed, Point, RangeReply, RangeRequest,
    ReadReply, ReadRequest, RenewRequest, Renewed, ResolveRequest, Resolved, SpaceReply, SpaceRequest,
    TtlEventsReply, TtlEventsRequest, TxnOptions, VersionsReply, VersionsRequest, WaitReply, WaitRequest,
    Wanted, WatchReply, WatchRequest, WriteAnswer, WriteReply, WriteRequest,
};
use rpc_core::rpc::Ctx;
use rpc_core::runtime::Instant;

use crate::support::played::{Node, State, not_simulated};

/// Maximum number of entries in an answer.
const PAGE: usize = 2;

impl State {
    pub(crate) fn present(&self) -> At {
        At { cluster: Some(self.cluster), revision: self.revision }
    }

    /// Ends the leases whose time is over, each at a revision of its own.
    pub(crate) fn end_leases(&mut self, now: Instant) {
        while let Some((lease, _)) = self.keyspace.leases.iter().find(|(_, term)| term.end <= now) {
            self.revision += 1;
            self.keyspace.revoke(self.revision, *lease);
        }
    }

    pub(crate) fn commit(&mut self, now: Instant, request: &CommitRequest) -> Result<CommitReply, KvError> {
        if !self.sessions.contains_key(&request.session) {
            return Err(KvError::SessionExpired);
        }
        let id = (request.session, request.sequence);
        if let Some(answer) = self.answers.get(&id) {
            return Ok(answer.clone());
        }
        let reply =
            self.keyspace.commit(now, self.revision, PAGE, &request.transaction, &TxnOptions::default());
        if let CommitReply::Committed(Performed { revision, .. }) = reply {
            self.revision = revision;
            self.record(id, WriteReply::Committed { revision, existed: false });
        }
        if let CommitReply::ConditionFailed { revision, modified, number } = reply {
            self.record(
                id,
                WriteReply::ConditionFailed { revision, mod_revision: modified, number: Some(number) },
            );
        }
        self.answers.insert(id, reply.clone());
        Ok(reply)
    }
}

impl Node {
    /// Serves a request after the end of the leases whose time is over.
    pub(crate) async fn serve<T>(
        &self,
        ctx: &Ctx,
        method: &'static str,
        work: impl Fn(&mut State, Instant) -> Result<T, KvError>,
    ) -> Result<T, KvError> {
        let now = ctx.runtime.now();
        self.meet(ctx, method, |state| {
            state.end_leases(now);
            work(state, now)
        })
        .await
    }
}

impl Kv for Node {
    async fn open_session(&self, ctx: Ctx, request: OpenRequest) -> Result<Opened, KvError> {
        self.meet(&ctx, "open_session", |state| Ok(state.open(request.nonce))).await
    }

    async fn close_session(&self, ctx: Ctx, request: CloseRequest) -> Result<(), KvError> {
        self.meet(&ctx, "close_session", |state| {
            state.sessions.remove(&request.session);
            Ok(())
        })
        .await
    }

    async fn write(&self, ctx: Ctx, request: WriteRequest) -> Result<WriteAnswer, KvError> {
        self.meet(&ctx, "write", |state| {
            let reply = state.write(&request)?;
            Ok(WriteAnswer { reply, leader: state.leader.clone() })
        })
        .await
    }

    async fn commit(&self, ctx: Ctx, request: CommitRequest) -> Result<CommitAnswer, KvError> {
        self.serve(&ctx, "commit", |state, now| {
            Ok(CommitAnswer { reply: state.commit(now, &request)?, leader: state.leader.clone() })
        })
        .await
    }

    async fn commit_with(&self, _: Ctx, _: CommitWithRequest) -> Result<CommitAnswer, KvError> {
        Err(not_simulated())
    }

    async fn increment(&self, _: Ctx, _: IncrementRequest) -> Result<IncrementAnswer, KvError> {
        Err(not_simulated())
    }

    async fn increment_with(&self, _: Ctx, _: IncrementWithRequest) -> Result<IncrementAnswer, KvError> {
        Err(not_simulated())
    }

    async fn resolve(&self, ctx: Ctx, request: ResolveRequest) -> Result<Resolved, KvError> {
        self.meet(&ctx, "resolve", |state| Ok(state.resolve(&request))).await
    }

    async fn get(&self, ctx: Ctx, request: GetRequest) -> Result<GetReply, KvError> {
        self.meet(&ctx, "get", |state| Ok(state.get(&request.key))).await
    }

    async fn read(&self, ctx: Ctx, request: ReadRequest) -> Result<ReadReply, KvError> {
        self.serve(&ctx, "read", |state, _| {
            state.check_read(&request.keys)?;
            let reply = state.keyspace.read(state.present(), PAGE, &request)?;
            Ok(ReadReply { leader: state.leader.clone(), ..reply })
        })
        .await
    }

    async fn range(&self, _: Ctx, _: RangeRequest) -> Result<RangeReply, KvError> {
        unreachable!("the client reads ranges with `kv.read`")
    }

    async fn versions(&self, ctx: Ctx, request: VersionsRequest) -> Result<VersionsReply, KvError> {
        let work = |state: &mut State, _| Ok(state.keyspace.versions(state.present(), PAGE, &request));
        self.serve(&ctx, "versions", work).await
    }

    async fn history(&self, ctx: Ctx, request: VersionsRequest) -> Result<HistoryReply, KvError> {
        let versions = self.versions(ctx, request).await?;
        Ok(HistoryReply { writers: vec![None; versions.versions.len()], versions })
    }

    async fn space(&self, _: Ctx, _: SpaceRequest) -> Result<SpaceReply, KvError> {
        Err(not_simulated())
    }

    async fn changes(&self, ctx: Ctx, request: ChangesRequest) -> Result<ChangesReply, KvError> {
        let begun = ctx.runtime.now();
        let end = begun + Duration::from_millis(request.wait_ms.into());
        loop {
            let now = ctx.runtime.now();
            let work = |state: &mut State, _| {
                state.check_read(&request.keys)?;
                state.keyspace.changes(state.present(), &request)
            };
            let reply = self.serve(&ctx, "changes", work).await?;
            if !reply.changes.is_empty() || now >= end {
                return Ok(reply);
            }
            // A test that changes the table itself wakes nobody, so look again, less and less often.
            let pause = (now - begun).clamp(Duration::from_millis(10), Duration::from_secs(1));
            self.wait(&ctx.runtime, pause.min(end - now)).await;
        }
    }

    async fn changes_part(&self, _: Ctx, _: PartRequest) -> Result<PartReply, KvError> {
        Err(not_simulated())
    }

    async fn watch(&self, _: Ctx, _: WatchRequest) -> Result<WatchReply, KvError> {
        unreachable!("the client watches with `kv.changes`")
    }

    async fn audit(&self, _: Ctx, _: AuditRequest) -> Result<AuditReply, KvError> {
        Err(not_simulated())
    }

    async fn wait(&self, _: Ctx, _: WaitRequest) -> Result<Option<WaitReply>, KvError> {
        Err(not_simulated())
    }

    async fn ttl_events(&self, _: Ctx, _: TtlEventsRequest) -> Result<TtlEventsReply, KvError> {
        Err(not_simulated())
    }

    async fn renew(&self, ctx: Ctx, request: RenewRequest) -> Result<Renewed, KvError> {
        self.serve(&ctx, "renew", |state, now| Ok(state.keyspace.renew(now, request.lease))).await
    }

    async fn leases(&self, ctx: Ctx, request: LeasesRequest) -> Result<LeasesReply, KvError> {
        let work = |state: &mut State, now| Ok(state.keyspace.leases(now, state.present(), PAGE, &request));
        self.serve(&ctx, "leases", work).await
    }

    async fn lease_keys(&self, _: Ctx, _: LeaseKeysRequest) -> Result<LeaseKeysReply, KvError> {
        Err(not_simulated())
    }
}

/// The node has a history, but no backups.
impl KvBackup for Node {
    async fn backup_status(&self, _: Ctx) -> Result<Option<BackupStatus>, KvError> {
        Ok(None)
    }

    async fn past_keys(&self, ctx: Ctx, request: PastRequest) -> Result<PastReply, KvError> {
        let Point::Revision(revision) = request.point else { return Err(not_simulated()) };
        let all = KeyRange::of_prefix(request.prefix);
        let read = ReadRequest {
            keys: KeyRange { from: all.from.max(request.from), to: all.to },
            at: Some(At { cluster: None, revision }),
            limit: u32::MAX,
            what: Wanted::Values,
            consistency: Consistency::Linearizable,
        };
        let page = self.read(ctx, read).await?;
        let past_key = |Item { key, value, lease, .. }| PastKey {
            key,
            value: value.unwrap_or_default(),
            lease: lease.unwrap_or(0),
        };
        let keys = page.items.into_iter().map(past_key).collect();
        Ok(PastReply::Page(PastPage { revision, is_from_backup: false, keys, next: page.next }))
    }
}
