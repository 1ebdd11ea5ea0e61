//! State of the requests: their client, and what all of them share, which is the node and the number of open watches.

use std::future::{Future, pending};
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kv_client::api::{
    AuthAnswer, AuthChange, AuthChanged, AuthQuestion, Caller, Change, Changed, CommitReply, Consistency,
    HistoryReply, KeyRange, KvError, LeasesReply, LeasesRequest, Login, MemberChange, ReadReply, ReadRequest,
    RenewRequest, Status, VersionsRequest, Wanted, WriteOp, WriteReply,
};
use kv_client::{TIMEOUT_DEFAULT, Token};
use kv_server_cluster::server::LocalServer;
use kv_server_machine::native_txn::Commit;
use kv_server_node::local::Subscription;
use kv_server_node::types::answers::Reader;
use kv_server_node::types::watch::{Selection, Update, Watch};
use kv_server_node::types::{Answer, Error, MemberError, RequestContext, WriteError};
use rpc_core::runtime::{BoxFuture, Runtime};
use tokio::sync::SetOnce;

use super::deadline::Deadline;
use super::events::PageCache;
use super::guard::Guard;
use super::horizon::Horizon;
use super::leader::Leader;
use super::settling::Settling;
use crate::memory::budget::{Account, Budget, Charge, Share};
use crate::memory::limits::{Limits, WATCH_COST};
use crate::metrics::members::Members;
use crate::metrics::traffic::Traffic;

/// State of the requests of one client.
#[derive(Clone)]
pub(crate) struct Gateway {
    pub(crate) login: Login,
    /// Token with which the client has proven its login.
    pub(crate) token: Option<Arc<str>>,
    /// Address of the client; `None` for work of the port itself.
    address: Option<SocketAddr>,
    /// Memory for the answers on the client's connection; `None` for work of the port itself.
    pub(crate) reader: Option<Reader>,
    /// Deadline of the request, if it is a call of gRPC.
    pub(crate) deadline: Option<Deadline>,
    /// Charges for the input of the request. A write keeps them until it is settled.
    pub(crate) account: Option<Arc<Account>>,
    /// [`RequestContext::has_task`].
    pub(crate) has_task: bool,
    /// Side of the client; `None` if it gets all URLs of the members.
    pub(crate) horizon: Option<Horizon>,
    shared: Arc<Shared>,
}

impl Deref for Gateway {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// Shared state of all requests.
pub(crate) struct Shared {
    /// Node of the port, which decides what each client may do.
    pub(crate) node: LocalServer,
    pub(crate) runtime: Runtime,
    pub(crate) site: Site,
    pub(crate) budget: Budget,
    pub(crate) page_cache: Arc<PageCache>,
    pub(crate) members: Members,
    pub(crate) leader: Leader,
    pub(crate) traffic: Traffic,
    watch_count: Arc<AtomicUsize>,
    closing: Arc<SetOnce<()>>,
}

/// Configuration that requests need.
#[derive(Clone)]
pub(crate) struct Site {
    /// Rules for the addresses without TLS, and for those with it. Both have the same token.
    pub(crate) plain_guard: Guard,
    pub(crate) tls_guard: Guard,
    /// URL of this port.
    pub(crate) url: String,
    /// [`Config::max_txn_ops`](crate::Config::max_txn_ops).
    pub(crate) txn_ops_max: usize,
    /// [`Config::max_request_bytes`](crate::Config::max_request_bytes).
    pub(crate) request_size_max: usize,
    /// Time between two notices of progress for a quiet watch.
    pub(crate) progress_interval: Duration,
    /// [`Config::strict_auth`](crate::Config::strict_auth).
    pub(crate) strict_auth: bool,
    /// [`Config::split_horizon`](crate::Config::split_horizon).
    pub(crate) split_horizon: bool,
}

/// Memory of a watch. The watch counts as open until this is dropped.
pub(crate) struct WatchPermit {
    watch_count: Arc<AtomicUsize>,
    _charge: Charge,
}

impl Drop for WatchPermit {
    fn drop(&mut self) {
        self.watch_count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Gateway {
    /// Creates the state for clients that have not said who they are. Streams end when `closing` is set.
    pub(crate) fn new(
        node: LocalServer,
        runtime: Runtime,
        site: Site,
        limits: Limits,
        traffic: Traffic,
        closing: Arc<SetOnce<()>>,
    ) -> Self {
        let budget = Budget::new(runtime.clone(), limits.memory);
        let shared = Shared {
            members: Members::new(node.clone(), runtime.clone()),
            leader: Leader::new(),
            traffic,
            page_cache: Arc::new(PageCache::new(&budget, limits.memory / 8)),
            node,
            budget,
            runtime,
            site,
            watch_count: Arc::default(),
            closing,
        };
        let login = Caller::Anyone.into();
        Self {
            login,
            token: None,
            address: None,
            reader: None,
            deadline: None,
            account: None,
            has_task: false,
            horizon: None,
            shared: Arc::new(shared),
        }
    }

    /// Returns the state for another client.
    pub(crate) fn acting_for(&self, login: impl Into<Login>, address: Option<SocketAddr>) -> Self {
        let shared = Arc::clone(&self.shared);
        Self {
            login: login.into(),
            token: None,
            address,
            reader: None,
            deadline: None,
            account: None,
            has_task: false,
            horizon: None,
            shared,
        }
    }

    /// Returns the state for work that goes on after the request has ended.
    pub(crate) fn without_deadline(&self) -> Self {
        Self { deadline: None, ..self.clone() }
    }

    /// Returns the client for a request to the node that waits for the default time.
    pub(crate) fn context(&self) -> RequestContext {
        RequestContext {
            login: self.login.clone(),
            address: self.address,
            reader: self.reader.clone(),
            timeout: TIMEOUT_DEFAULT,
            has_task: self.has_task,
        }
    }

    /// As [`Gateway::context`], for a write that begins now. It may take until the deadline of the request.
    pub(crate) fn writer(&self) -> RequestContext {
        RequestContext { timeout: self.write_time().unwrap_or(TIMEOUT_DEFAULT), ..self.context() }
    }

    /// Returns the time for which a write that begins now is settled, or `None` if that is the default.
    pub(crate) fn write_time(&self) -> Option<Duration> {
        self.deadline?.time_left(self.runtime.now())
    }

    /// Returns the status of the node, without its counters.
    pub(crate) fn status(&self) -> Answer<Status> {
        self.node.status()
    }

    /// Returns whether the node hears from a leader.
    pub(crate) async fn has_leader(&self) -> bool {
        self.status().await.is_ok_and(|status| status.ready)
    }

    /// Changes the membership or the leader.
    pub(crate) fn change_members(&self, change: MemberChange) -> BoxFuture<Result<Changed, MemberError>> {
        self.node.change_members(self.writer(), change)
    }

    /// Checks that the client may make the requests of operators.
    pub(crate) fn check_operator(&self) -> Answer<()> {
        self.node.check_operator(self.context())
    }

    /// Completes with the reason when the user of the request is removed. Until then, its token counts as used.
    pub(crate) fn user_removed(&self) -> impl Future<Output = Error> + Send + 'static + use<> {
        let is_user = matches!(self.login.caller, Caller::User(_));
        // An answer that has begun outlasts a new password.
        let login = || Login { ends_with_password: false, ..self.login.clone() };
        let removed = is_user.then(|| self.node.user_removed(login(), self.token.clone()));
        async move {
            match removed {
                Some(removed) => removed.await,
                None => pending().await,
            }
        }
    }

    /// Returns users, roles, or whether authentication is on.
    pub(crate) fn auth(&self, question: AuthQuestion) -> Answer<AuthAnswer> {
        self.node.auth(self.context(), question)
    }

    /// Changes users or roles.
    pub(crate) async fn change_auth(&self, change: AuthChange) -> Result<AuthChanged, WriteError> {
        self.settle_with(|writer| self.node.change_auth(writer, change)).await
    }

    /// Reads a page of keys.
    pub(crate) fn read(&self, request: ReadRequest) -> Answer<ReadReply> {
        self.node.read(self.context(), request)
    }

    /// Returns the versions of a key with their writers.
    pub(crate) fn history(&self, request: VersionsRequest) -> Answer<HistoryReply> {
        self.node.history(self.context(), request)
    }

    /// Extends a lease.
    pub(crate) fn renew(&self, request: RenewRequest) -> Answer<Vec<Option<u64>>> {
        self.node.renew(self.context(), vec![request.lease])
    }

    /// Returns a page of leases.
    pub(crate) fn leases(&self, request: LeasesRequest) -> Answer<LeasesReply> {
        self.node.leases(self.context(), request)
    }

    /// Writes exactly once.
    pub(crate) async fn write(&self, op: WriteOp) -> Result<WriteReply, WriteError> {
        self.settle_with(|writer| self.node.write(writer, op)).await
    }

    /// Commits a transaction of the store's own API exactly once.
    pub(crate) async fn commit(&self, commit: impl Into<Commit>) -> Result<CommitReply, WriteError> {
        self.settle_with(|writer| self.node.commit(writer, commit.into())).await
    }

    /// As [`Gateway::commit`], with the new values of the increments.
    pub(crate) async fn increment(&self, commit: Commit) -> Result<(CommitReply, Vec<i64>), WriteError> {
        self.settle_with(|writer| self.node.increment(writer, commit)).await
    }

    /// Returns the token of a write of unknown outcome as the client gets it.
    pub(crate) fn write_token(&self, token: Token) -> String {
        self.node.write_name(&self.login.caller, &token)
    }

    /// As [`Gateway::settle_with`], for a write with a time limit of its own.
    pub(crate) fn settle<O: Send + 'static>(
        &self,
        write: impl Future<Output = O> + Send + 'static,
    ) -> impl Future<Output = O> + Send {
        let write: BoxFuture<O> = Box::pin(write);
        self.settle_with(|_| write)
    }

    /// Performs the write that `begin` returns for the client. If the client disconnects, the write keeps its charges
    /// until it is settled.
    pub(crate) async fn settle_with<O: Send + 'static>(
        &self,
        begin: impl FnOnce(RequestContext) -> BoxFuture<O>,
    ) -> O {
        Settling::new(&self.runtime, begin(self.writer()), self.account.clone()).await
    }

    /// Reads the present revision.
    pub(crate) fn present(&self) -> Answer<ReadReply> {
        // The cheapest request whose answer has it.
        let request = ReadRequest {
            keys: KeyRange::of_key(&[0][..]),
            at: None,
            limit: 1,
            what: Wanted::Count,
            consistency: Consistency::Linearizable,
        };
        // Everyone may know the revision, which is in all answers.
        self.node.read(RequestContext::internal(), request)
    }

    /// Returns a subscription without watches for the client.
    pub(crate) fn subscribe(&self) -> Answer<Subscription> {
        self.node.subscribe(self.context(), self.token.clone())
    }

    /// Waits for the next changes of `keys` after a revision, however long that takes, and returns the first of them.
    pub(crate) async fn next_changes(
        &self,
        keys: KeyRange,
        after: u64,
        selection: Selection,
    ) -> Result<Vec<Change>, Error> {
        // The wait is a part of a request that has begun, so it outlasts the token.
        let mut subscription = self.node.subscribe(self.context(), None).await?;
        subscription.add(0, Watch { keys, start: Some(after.saturating_add(1)), selection }).await?;
        loop {
            match subscription.update().await {
                Update::Changes { pages, .. } => return subscription.read(&pages[0]).await,
                Update::Ended { error, .. } => return Err(error),
                Update::Progress(_) => {}
            }
        }
    }

    /// Returns the memory for the answers to the client.
    pub(crate) fn answer_memory(&self) -> Reader {
        self.reader.clone().unwrap_or_else(|| self.budget.reader())
    }

    /// Returns whether a read at `revision` was refused because that revision does not exist yet.
    pub(crate) async fn is_future(&self, revision: Option<u64>, error: &Error) -> bool {
        match (revision, error) {
            (Some(revision), Error::Store(KvError::Denied { .. })) => {
                self.present().await.is_ok_and(|present| revision > present.revision)
            }
            _ => false,
        }
    }

    /// Reserves the memory for a watch of the client; `None` if the budget has no room for it.
    pub(crate) fn reserve_watch(&self, keys: &KeyRange) -> Option<WatchPermit> {
        // The node keeps the bounds once more, as those of its rows.
        let size = WATCH_COST + 2 * (keys.from.len() + keys.to.as_ref().map_or(0, |to| to.len()));
        let charge = self.budget.take(Share::Connections, self.address?, size).ok()?;
        self.watch_count.fetch_add(1, Ordering::Relaxed);
        Some(WatchPermit { watch_count: Arc::clone(&self.watch_count), _charge: charge })
    }

    /// Returns the number of open watches.
    pub(crate) fn watches(&self) -> usize {
        self.watch_count.load(Ordering::Relaxed)
    }

    /// Completes when the port is closed.
    pub(crate) fn closing(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        let closing = Arc::clone(&self.closing);
        async move { *closing.wait().await }
    }
}

/// Pause before a read that was not answered is repeated.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);
