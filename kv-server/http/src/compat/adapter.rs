//! [`Node`] over a client and the hooks of the [`Config`].

use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{Either, try_join_all};
use kv_client::api::{
    AuthAnswer, AuthChange, AuthChanged, AuthError, AuthQuestion, AuthToken, BackupStatus, Caller,
    ChangeError, Changed, CommitReply, Consistency, Credentials, FollowStatus, Health, HistoryReply,
    KeyRange, KvError, LeaseKeysReply, LeaseKeysRequest, LeasesReply, LeasesRequest, Login, MemberChange,
    ReadReply, ReadRequest, RenewRequest, Resolved, Roster, RosterChange, RosterError, SpaceReply,
    SpaceRequest, Status, VersionsRequest, Wanted, WriteOp, WriteReply,
};
use kv_client::{Client, Refusal, Token};
use kv_port::history::{Compaction, KeysHash};
use kv_port::txn::{self, Listing, Op, Rest, Txn, TxnError};
use kv_port::watch::Subscription;
use kv_port::{
    Answer, Commit, Credential, Error, Grant, MemberError, Node, RequestContext, Snapshot, Soon, View,
    WriteError, Written, now,
};
use parking_lot::Mutex;
use rpc_core::rpc::{CallError, CallOutcome};
use rpc_core::runtime::{BoxFuture, Instant, Runtime};

use super::long_polls::{Changes, LongPolls};
use super::store::Store;
use super::{snapshot, wire};
use crate::config::Config;

/// Node that is reached with a client. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Adapter<S> {
    store: S,
    shared: Arc<Shared>,
}

struct Shared {
    hooks: Config,
    runtime: Runtime,
    /// Revision of the last compaction at this port. The node may learn of it later.
    compacted: AtomicU64,
    /// Last answer about the node.
    seen: Mutex<Option<Seen>>,
    /// Locked by the request that asks for a newer one.
    asking: tokio::sync::Mutex<()>,
    /// Last number that a subscription has given to its changes.
    last_feed: Arc<AtomicU64>,
}

#[derive(Clone, Copy)]
struct Seen {
    asked: Instant,
    view: View,
    revision: u64,
}

impl<S: Store> Adapter<S> {
    pub(crate) fn new(store: S, hooks: Config, runtime: Runtime) -> Self {
        let shared = Shared {
            hooks,
            compacted: AtomicU64::new(0),
            runtime,
            seen: Mutex::default(),
            asking: tokio::sync::Mutex::default(),
            last_feed: Arc::default(),
        };
        Self { store, shared: Arc::new(shared) }
    }

    fn hooks(&self) -> &Config {
        &self.shared.hooks
    }

    /// Returns the store for the requests of a client.
    fn store_for(&self, context: &RequestContext) -> S {
        let is_audited = self.hooks().users.as_ref().is_some_and(|users| users.are_audited());
        self.store
            .acting_for(&context.login, context.address.filter(|_| is_audited))
            .with_timeout(context.timeout)
    }

    /// Makes a request for a client.
    fn ask<T, F>(&self, context: &RequestContext, request: impl FnOnce(S) -> F) -> Answer<T>
    where
        F: Future<Output = Result<T, Refusal>> + Send + 'static,
    {
        let answer = request(self.store_for(context));
        Box::pin(async move { answer.await.map_err(wire::error) })
    }

    fn seen(&self) -> Option<Seen> {
        *self.shared.seen.lock()
    }

    /// Returns the last view if it is not older than `age_max`.
    fn known_view(&self, age_max: Duration) -> Option<View> {
        self.seen().filter(|seen| self.shared.runtime.now() - seen.asked < age_max).map(|seen| seen.view)
    }

    /// Asks the node for its view. Returns the last known one if it does not answer.
    async fn ask_view(self) -> Result<View, Error> {
        let _asking = match (self.shared.asking.try_lock(), self.known_view(VIEW_AGE_MAX)) {
            (Ok(asking), _) => asking,
            // One request asks. The others need not wait for that.
            (Err(_), Some(view)) => return Ok(view),
            (Err(_), None) => self.shared.asking.lock().await,
        };
        if let Some(view) = self.known_view(VIEW_AGE_ASKED) {
            return Ok(view);
        }
        let asked = self.shared.runtime.now();
        let status = match self.store.status().await {
            Ok(status) => status,
            Err(refusal) => return self.seen().map(|seen| seen.view).ok_or_else(|| wire::error(refusal)),
        };
        let cluster = status.cluster.ok_or(KvError::NotMember { phase: status.phase })?;
        let term = match status.leader {
            Some(_) => status.term,
            None => self.seen().map_or(0, |seen| seen.view.term),
        };
        let view = View { cluster, id: status.id, term };
        let seen = Seen { asked, view, revision: status.revision };
        *self.shared.seen.lock() = Some(seen);
        Ok(view)
    }

    async fn compact_by_hook(self, context: RequestContext, revision: u64) -> Result<Compaction, WriteError> {
        let runtime = &self.shared.runtime;
        let deadline = runtime.now() + context.timeout;
        self.check_operator(context).await?;
        let keys = KeyRange::of_key(&[0][..]);
        let any = ReadRequest {
            keys,
            at: None,
            limit: 1,
            what: Wanted::Count,
            consistency: Consistency::Linearizable,
        };
        let present = self.read(RequestContext::port(), any).await?.revision;
        if revision > present {
            return Ok(Compaction::Future);
        }
        if (1..=self.compacted()).contains(&revision) {
            return Ok(Compaction::Passed);
        }
        let Some(hook) = &self.hooks().compactions else { return Ok(Compaction::Done { present }) };
        match hook.compact(revision).await {
            Ok(()) => {}
            // The hook has no client, so the only denial is that of a cluster in which compactions have no effect.
            Err(KvError::Denied { .. }) => return Ok(Compaction::Done { present }),
            Err(KvError::Unknown) => {
                // The first attempt may still be applied, so no refusal of a later one is an answer.
                let repeated = async {
                    while hook.compact(revision).await.is_err() {
                        runtime.sleep(COMPACTION_PAUSE).await;
                    }
                };
                runtime.timeout_at(deadline, repeated).await.map_err(|_| WriteError::Interrupted)?;
            }
            Err(error) => return Err(error.into()),
        }
        self.shared.compacted.fetch_max(revision, Ordering::Relaxed);
        Ok(Compaction::Done { present })
    }

    fn is_starting(&self) -> bool {
        self.hooks().starting.load(Ordering::Relaxed)
    }

    /// Waits until the node has opened its data. Before, it knows nothing about users.
    async fn wait_for_start(&self) -> Result<(), Error> {
        let runtime = &self.shared.runtime;
        let deadline = runtime.now() + START_WAIT;
        while self.is_starting() {
            if runtime.now() >= deadline {
                return Err(KvError::NoQuorum.into());
            }
            runtime.sleep(START_PAUSE).await;
        }
        Ok(())
    }
}

impl<S: Store> Node for Adapter<S> {
    fn view(&self) -> Soon<View> {
        match self.known_view(VIEW_AGE_ASKED) {
            Some(view) => now(Ok(view)),
            None => Either::Right(Box::pin(self.clone().ask_view())),
        }
    }

    fn revision(&self) -> u64 {
        self.seen().map_or(0, |seen| seen.revision)
    }

    fn status(&self) -> Answer<Status> {
        self.ask(&RequestContext::port(), |store| async move { store.status().await })
    }

    fn counted_status(&self) -> Answer<Status> {
        self.status()
    }

    fn health(&self) -> Answer<Health> {
        if self.is_starting() {
            return Box::pin(ready(Ok(Health { healthy: true, reason: None })));
        }
        self.ask(&RequestContext::port(), |store| async move { store.health().await })
    }

    fn alarms(&self) -> Answer<Vec<u64>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn is_removed(&self) -> bool {
        false
    }

    fn removed(&self) -> BoxFuture<()> {
        Box::pin(pending())
    }

    fn metrics(&self) -> String {
        self.hooks().metrics.as_ref().map_or_else(String::new, |metrics| metrics())
    }

    fn data_size(&self) -> Option<u64> {
        self.hooks().data_size.as_ref().and_then(|size| size())
    }

    fn member(&self, address: String) -> Answer<(Status, Option<String>)> {
        self.ask(&RequestContext::port(), |store| async move { store.member(&address).await })
    }

    fn follow_status(&self, _: bool) -> Answer<FollowStatus> {
        Box::pin(ready(Ok(FollowStatus::default())))
    }

    fn backup_status(&self, _: Option<String>) -> Answer<Option<BackupStatus>> {
        Box::pin(ready(Ok(None)))
    }

    fn change_members(
        &self,
        context: RequestContext,
        change: MemberChange,
    ) -> BoxFuture<Result<Changed, MemberError>> {
        let store = self.store_for(&context);
        Box::pin(async move {
            store.member_change(change).await.map_err(|error| match error {
                CallError::Method(ChangeError::Refused(error)) => MemberError::Request(wire::error(error)),
                CallError::Method(error) => MemberError::Change(error),
                CallError::Rpc(error) if error.outcome == CallOutcome::NotExecuted => {
                    MemberError::Request(Error::Unreachable(error.message))
                }
                CallError::Rpc(_) => MemberError::Request(KvError::Unknown.into()),
            })
        })
    }

    fn roster(&self) -> Answer<Roster> {
        let status = self.status();
        Box::pin(async move { Ok(status.await?.roster()) })
    }

    fn member_id(&self, node: u64) -> u64 {
        node
    }

    fn change_roster(&self, _: RequestContext, _: RosterChange) -> Answer<Result<Changed, RosterError>> {
        let reason = "only the port of a node can add learners and update members".to_owned();
        Box::pin(ready(Err(KvError::Denied { reason }.into())))
    }

    fn check_operator(&self, context: RequestContext) -> Answer<()> {
        let node = self.clone();
        Box::pin(async move {
            let Some(users) = &node.hooks().users else { return Ok(()) };
            let checked = users.check_operator(context.login.caller.clone()).await;
            if let Err(error) = &checked {
                node.audit_refused(context, "operate".to_owned(), error.to_string()).await;
            }
            checked.map_err(wire::error)
        })
    }

    /// A client cannot ask for it, and the node reuses its space by itself.
    fn defragment(&self, context: RequestContext) -> Answer<()> {
        self.check_operator(context)
    }

    fn snapshot(&self, context: RequestContext) -> Answer<Snapshot> {
        let node = self.clone();
        Box::pin(async move {
            let store = node.store_for(&context);
            node.check_operator(context).await?;
            snapshot::write(store, &node.shared.runtime, node.hooks().folder.clone()).await
        })
    }

    fn read(&self, context: RequestContext, request: ReadRequest) -> Answer<ReadReply> {
        let local = match (&self.hooks().users, &self.hooks().local_read) {
            (Some(users), _) => users.read(context.login.caller.clone(), request.clone()),
            (None, Some(read)) => read(request.clone()),
            (None, None) => None,
        };
        self.ask(&context, |store| async move {
            if let Some(answer) = local
                && let Ok(reply) = answer.await
            {
                return Ok(reply);
            }
            store.read(request).await
        })
    }

    fn txn(&self, context: RequestContext, txn: Txn) -> BoxFuture<Result<txn::Performed, TxnError>> {
        // The translation reads some ranges only after its commit, which must not happen if they are forbidden.
        let mut checks = Vec::new();
        if matches!(context.login.caller, Caller::User(_)) && !txn.is_read_only() {
            for keys in ranges_in(&txn) {
                let consistency = Consistency::Linearizable;
                checks.push(self.read(
                    context.clone(),
                    ReadRequest { keys, at: None, limit: 1, what: Wanted::Count, consistency },
                ));
            }
        }
        Box::pin(async move {
            for check in checks {
                check.await?;
            }
            Err(TxnError::NeedsTranslation)
        })
    }

    fn read_rest(&self, _: RequestContext, _: Rest) -> BoxFuture<Result<Listing, TxnError>> {
        // No answer of `txn` has a list.
        Box::pin(ready(Err(TxnError::RevisionLost)))
    }

    fn history(&self, context: RequestContext, request: VersionsRequest) -> Answer<HistoryReply> {
        self.ask(&context, |store| async move { store.history(request).await })
    }

    fn space(&self, _: RequestContext, _: SpaceRequest) -> Answer<SpaceReply> {
        Box::pin(ready(Err(Error::Unsupported("this port cannot count the space: run `kv-client du`"))))
    }

    fn compact(&self, context: RequestContext, revision: u64) -> Written<Compaction> {
        Box::pin(self.clone().compact_by_hook(context, revision))
    }

    /// A client can only ask for the hash of the whole state, which has sessions and time in it too.
    fn hash(&self, context: RequestContext, revision: Option<u64>) -> Answer<Option<KeysHash>> {
        let node = self.clone();
        Box::pin(async move {
            node.check_operator(context).await?;
            if revision.is_some() {
                return Err(Error::Unsupported("this port has only the hash of the present state"));
            }
            let Status { state_hash, revision, .. } = node.status().await?;
            let compacted = Some(node.compacted()).filter(|compacted| *compacted > 0);
            Ok(Some(KeysHash { hash: state_hash as u32, revision, present: revision, compacted }))
        })
    }

    fn compacted(&self) -> u64 {
        let known = self.hooks().compactions.as_ref().map_or(0, |compactions| compactions.last());
        known.max(self.shared.compacted.load(Ordering::Relaxed))
    }

    /// The hooks do not tell whether a token is still valid.
    fn subscribe(&self, context: RequestContext, _: Option<Arc<str>>) -> Answer<Box<dyn Subscription>> {
        let (adapter, client) = (self.clone(), context.clone());
        let changes: Changes = Arc::new(move |request| {
            adapter.ask(&client, |store| async move { store.changes(request).await })
        });
        let (runtime, last_feed) = (self.shared.runtime.clone(), Arc::clone(&self.shared.last_feed));
        let polls = LongPolls::new(Arc::new(self.clone()), context, changes, runtime, last_feed);
        Box::pin(ready(Ok(Box::new(polls) as Box<dyn Subscription>)))
    }

    fn names_event_clusters(&self) -> bool {
        self.hooks().event_clusters.as_ref().is_none_or(|is_named| is_named())
    }

    fn write(&self, context: RequestContext, op: WriteOp) -> Written<WriteReply> {
        let store = self.store_for(&context);
        Box::pin(async move { wire::written(store.write(op).await) })
    }

    fn commit(&self, context: RequestContext, commit: Commit) -> Written<CommitReply> {
        let store = self.store_for(&context);
        Box::pin(async move {
            let Commit { transaction, terms, is_bound, .. } = commit;
            let chosen = terms.as_ref().and_then(|terms| terms.lease);
            let committed = wire::committed(match terms {
                Some(terms) => store.commit_with(transaction, terms).await,
                None if is_bound => store.commit_bound(transaction).await,
                None => store.commit(transaction).await,
            });
            // The protocol has no fixed sentence for this reason.
            if let (Err(WriteError::Refused(Error::Store(KvError::Denied { .. }))), Some(lease)) =
                (&committed, chosen)
                && has_lease(&store, lease).await
            {
                return Err(Error::LeaseExists(lease).into());
            }
            committed
        })
    }

    fn increment(&self, _context: RequestContext, _commit: Commit) -> Written<(CommitReply, Vec<i64>)> {
        // Other programs implement the released trait of the store, so it cannot get a method.
        Box::pin(async { Err(Error::Unsupported("this store has no increments").into()) })
    }

    fn write_name(&self, caller: &Caller, token: &Token) -> String {
        match &self.hooks().users {
            Some(users) => users.write_token(caller, token),
            None => token.to_string(),
        }
    }

    fn own_write(&self, context: RequestContext, name: String) -> Answer<Token> {
        let node = self.clone();
        Box::pin(async move {
            let Some(users) = node.hooks().users.as_ref().filter(|users| users.are_required()) else {
                // A proof that was given to a user has no meaning now.
                return name.split('.').next().unwrap_or_default().parse().map_err(Error::NoToken);
            };
            let owned = users.own_write(&context.login.caller, &name);
            if let Err(error) = &owned {
                node.audit_refused(context, "resolve".to_owned(), error.to_string()).await;
            }
            owned.map_err(wire::error)
        })
    }

    fn resolve(&self, token: Token) -> Answer<Resolved> {
        self.ask(&RequestContext::port(), |store| async move { store.resolve(token).await })
    }

    fn renew(&self, context: RequestContext, leases: Vec<u64>) -> Answer<Vec<Option<u64>>> {
        let view = self.view();
        let store = self.store_for(&context);
        Box::pin(async move {
            let cluster = view.await?.cluster;
            let renewals = leases.into_iter().map(|lease| store.renew(RenewRequest { cluster, lease }));
            let renewed = try_join_all(renewals).await.map_err(wire::error)?;
            Ok(renewed.into_iter().map(|renewed| renewed.ttl_ms).collect())
        })
    }

    fn grant(&self, context: RequestContext, grant: Grant) -> Written<CommitReply> {
        if grant.id < 0 {
            let refused = KvError::Denied { reason: "the ID of a lease must not be negative".to_owned() };
            return Box::pin(ready(Err(WriteError::Refused(refused.into()))));
        }
        self.commit(context, grant.into())
    }

    fn lease_keys(&self, _: RequestContext, _: LeaseKeysRequest) -> Answer<LeaseKeysReply> {
        Box::pin(ready(Err(Error::Unsupported("this port cannot list so many keys; ask the port of a node"))))
    }

    fn leases(&self, context: RequestContext, request: LeasesRequest) -> Answer<LeasesReply> {
        self.ask(&context, |store| async move { store.leases(request).await })
    }

    fn requires_users(&self) -> bool {
        self.hooks().users.as_ref().is_some_and(|users| users.are_required())
    }

    fn identify(&self, credential: Credential<'_>) -> Soon<Login> {
        let Some(users) = self.hooks().users.clone() else { return now(Ok(Caller::Anyone.into())) };
        let token = match credential {
            Credential::Nothing => None,
            Credential::Token(token) => Some(token.to_owned()),
            Credential::Certificate(name) => return now(Ok(Caller::User(name.to_owned()).into())),
        };
        let node = self.clone();
        Either::Right(Box::pin(async move {
            node.wait_for_start().await?;
            if !users.are_required() {
                return Ok(Caller::Anyone.into());
            }
            let name = users.of_token(token.ok_or(AuthError::UserEmpty)?).await.map_err(wire::error)?;
            Ok(Caller::User(name).into())
        }))
    }

    /// The hooks do not tell. The next request of a stream is refused.
    fn user_removed(&self, _: Login, _: Option<Arc<str>>) -> BoxFuture<Error> {
        Box::pin(pending())
    }

    fn authenticate(&self, context: RequestContext, credentials: Credentials) -> Answer<AuthToken> {
        // The node limits the guesses of each address.
        let store = self.store.acting_for(&context.login, context.address);
        Box::pin(async move { store.authenticate(credentials).await.map_err(wire::error) })
    }

    fn auth(&self, context: RequestContext, question: AuthQuestion) -> Answer<AuthAnswer> {
        self.ask(&context, |store| async move { store.auth(question).await })
    }

    fn change_auth(&self, context: RequestContext, change: AuthChange) -> Written<AuthChanged> {
        let store = self.store_for(&context);
        Box::pin(async move {
            store.change_auth(change).await.map_err(|error| match error {
                kv_client::WriteError::NotCommitted(reason) => wire::refused(reason),
                kv_client::WriteError::Unknown(token) => WriteError::Unknown(token),
            })
        })
    }

    fn audit_refused(&self, context: RequestContext, request: String, reason: String) -> BoxFuture<()> {
        match (self.hooks().users.as_ref().filter(|users| users.are_audited()), context.address) {
            (Some(users), Some(address)) => {
                users.audit_refused((&context.login.caller, address), request, reason)
            }
            _ => Box::pin(ready(())),
        }
    }

    fn client(&self, context: RequestContext) -> Option<Client> {
        self.store_for(&context).client()
    }
}

async fn has_lease(store: &impl Store, lease: u64) -> bool {
    let request =
        LeasesRequest { from: lease, limit: 1, keys: false, consistency: Consistency::Linearizable };
    store
        .leases(request)
        .await
        .is_ok_and(|page| page.leases.first().is_some_and(|first| first.lease == lease))
}

/// Age at which the view of the node is requested again.
const VIEW_AGE_ASKED: Duration = Duration::from_millis(35);
/// Maximum age of the view in an answer. Clients compare the terms in the answers of different nodes, so it must be less
/// than the time of an election.
const VIEW_AGE_MAX: Duration = Duration::from_millis(50);
/// Maximum time for which a request waits for a node that is starting.
const START_WAIT: Duration = Duration::from_secs(5);
/// Time between two looks at whether it has started.
const START_PAUSE: Duration = Duration::from_millis(20);
/// Pause before a compaction of unknown outcome is repeated.
const COMPACTION_PAUSE: Duration = Duration::from_millis(100);

/// Returns the keys of the ranges in all branches of a transaction.
fn ranges_in(txn: &Txn) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    for op in txn.ops() {
        match op {
            Op::Range(range) => ranges.push(range.keys.clone()),
            Op::Txn(nested) => ranges.extend(ranges_in(nested)),
            Op::Put(_) | Op::Delete(_) => {}
        }
    }
    ranges
}
