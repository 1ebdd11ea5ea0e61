//! State of the requests: their client with its store, and what all of them share, which is the status of the node
//! and the number of open writes and watches.

use std::future::Future;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kv_client::api::{
    Attach, AuthChange, AuthChanged, Caller, ChangeError, Changed, ChangesReply, ChangesRequest, Consistency,
    Expect, KeyRange, KvError, Login, MemberChange, Operation, ReadReply, ReadRequest, Resolved, Status,
    TTL_MS_MIN, Terms, Transaction, Wanted,
};
use kv_client::{CommitOutcome, Outcome, Refusal, Token, WriteError};
use rpc_core::rpc::CallError;
use rpc_core::runtime::{BoxFuture, Instant, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::budget::{Account, Budget};
use crate::config::{Compactions, DataSize, EventClusters, LocalRead, Metrics};
use crate::deadline::Deadline;
use crate::feeds::Feeds;
use crate::guard::Guard;
use crate::leader::Leader;
use crate::limits::Limits;
use crate::members::Members;
use crate::settling::Settling;
use crate::store::Store;
use crate::traffic::Traffic;
use crate::users::Users;

mod logins;

/// State of the requests of one client.
#[derive(Clone)]
pub(crate) struct Gateway<S> {
    /// Store, which decides what the client may do.
    pub(crate) store: S,
    pub(crate) login: Login,
    /// Token with which the client has proven its login.
    pub(crate) token: Option<Arc<str>>,
    /// Address of the client, if the node has an audit log or the client logs in.
    address: Option<SocketAddr>,
    /// Deadline of the request, if it is a call of gRPC.
    pub(crate) deadline: Option<Deadline>,
    /// Charges for the input of the request. A write keeps them until it is settled.
    pub(crate) account: Option<Arc<Account>>,
    shared: Arc<Shared<S>>,
}

impl<S> Deref for Gateway<S> {
    type Target = Shared<S>;

    fn deref(&self) -> &Shared<S> {
        &self.shared
    }
}

/// Shared state of all requests.
pub(crate) struct Shared<S> {
    /// Store for requests of the port itself, which may do everything.
    own: S,
    pub(crate) runtime: Runtime,
    pub(crate) site: Site,
    pub(crate) budget: Budget,
    feeds: Feeds,
    pub(crate) members: Members<S>,
    pub(crate) leader: Leader,
    pub(crate) traffic: Traffic,
    /// Revision of the last compaction at this port. The node may learn of it later.
    compacted: AtomicU64,
    /// Last known status, with the time of the request for it.
    status: Mutex<Option<(Instant, Arc<Status>)>>,
    /// Locked by the request that asks for the status.
    asking: tokio::sync::Mutex<()>,
    writes: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    watches_max: usize,
    closing: watch::Receiver<bool>,
}

/// Configuration that requests need.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) guard: Guard,
    /// URL of this port.
    pub(crate) url: String,
    pub(crate) metrics: Option<Metrics>,
    pub(crate) data_size: Option<DataSize>,
    pub(crate) local_read: Option<LocalRead>,
    pub(crate) event_clusters: Option<EventClusters>,
    pub(crate) folder: Option<PathBuf>,
    pub(crate) compactions: Option<Arc<dyn Compactions>>,
    pub(crate) users: Option<Arc<dyn Users>>,
    pub(crate) starting: Arc<AtomicBool>,
}

impl<S: Store> Gateway<S> {
    /// Creates the state for clients that have not said who they are. Streams end when `closing` becomes true.
    pub(crate) fn new(
        store: S,
        runtime: Runtime,
        site: Site,
        limits: Limits,
        closing: watch::Receiver<bool>,
    ) -> Self {
        let shared = Shared {
            members: Members::new(store.clone(), runtime.clone()),
            leader: Leader::new(),
            traffic: Traffic::new(),
            feeds: Feeds::default(),
            own: store.clone(),
            budget: Budget::new(runtime.clone(), limits.memory),
            runtime,
            site,
            compacted: AtomicU64::new(0),
            status: Mutex::default(),
            asking: tokio::sync::Mutex::default(),
            writes: Arc::new(Semaphore::new(limits.writes)),
            watches: Arc::new(Semaphore::new(limits.watches)),
            watches_max: limits.watches,
            closing,
        };
        let login = Login::from(Caller::Anyone);
        Self {
            store: store.acting_for(&login, None),
            login,
            token: None,
            address: None,
            deadline: None,
            account: None,
            shared: Arc::new(shared),
        }
    }

    /// Returns the state for another client.
    pub(crate) fn acting_for(&self, login: impl Into<Login>, address: Option<SocketAddr>) -> Self {
        let login = login.into();
        let store = self.own.acting_for(&login, address);
        Self {
            store,
            login,
            token: None,
            address,
            deadline: None,
            account: None,
            shared: Arc::clone(&self.shared),
        }
    }

    /// Returns the state for work that goes on after the request has ended.
    pub(crate) fn without_deadline(&self) -> Self {
        Self { deadline: None, ..self.clone() }
    }

    /// Returns the time for which a write that begins now is settled, or `None` if that is the default.
    pub(crate) fn write_time(&self) -> Option<Duration> {
        self.deadline?.time_left(self.runtime.now())
    }

    /// Changes the membership or the leader.
    pub(crate) async fn change_members(
        &self,
        change: MemberChange,
    ) -> Result<Changed, CallError<ChangeError>> {
        let store = self.write_time().map(|time| self.store.with_timeout(time));
        store.as_ref().unwrap_or(&self.store).member_change(change).await
    }

    /// Adds a request to the audit log of the node, if there is one, that this port has refused because of its client.
    pub(crate) async fn audit_refused(&self, request: &str, reason: &impl ToString) {
        if let (Some(users), Some(address)) = (&self.site.users, self.address) {
            users.audit_refused((&self.login.caller, address), request.to_owned(), reason.to_string()).await;
        }
    }

    /// Returns whether requests need a user, as far as the node knows.
    pub(crate) fn requires_users(&self) -> bool {
        self.site.users.as_ref().is_some_and(|users| users.are_required())
    }

    /// Returns whether the client is a user, who may not be allowed to do everything.
    pub(crate) fn is_user(&self) -> bool {
        matches!(self.login.caller, Caller::User(_)) && self.requires_users()
    }

    /// Changes users or roles.
    pub(crate) async fn change_auth(&self, change: AuthChange) -> Result<AuthChanged, WriteError> {
        self.write(move |store| async move { store.change_auth(change).await }).await
    }

    /// Checks that the client may make requests of operators that this port serves itself.
    ///
    /// # Errors
    /// Fails if it may not.
    pub(crate) async fn check_operator(&self) -> Result<(), KvError> {
        match &self.site.users {
            Some(users) => {
                let checked =
                    users.check_operator(self.login.caller.clone()).await.and_then(|()| self.check_login());
                if let Err(error) = &checked {
                    self.audit_refused("operate", error).await;
                }
                checked
            }
            None => Ok(()),
        }
    }

    /// Returns the token of a write of unknown outcome as the client gets it.
    pub(crate) fn write_token(&self, token: Token) -> String {
        match &self.site.users {
            Some(users) => users.write_token(&self.login.caller, &token),
            None => token.to_string(),
        }
    }

    /// Returns the status of the node, which is at most [`STATUS_AGE_MAX`] old if the node answers. Otherwise
    /// returns the last known one.
    ///
    /// # Errors
    /// Fails if the node has never answered.
    pub(crate) async fn status(&self) -> Result<Arc<Status>, Refusal> {
        match self.known_status(STATUS_AGE_ASKED) {
            Some(status) => Ok(status),
            // Boxed because it is large, and few requests need it.
            None => Box::pin(self.ask_status()).await,
        }
    }

    async fn ask_status(&self) -> Result<Arc<Status>, Refusal> {
        let _asking = match (self.asking.try_lock(), self.known_status(STATUS_AGE_MAX)) {
            (Ok(asking), _) => asking,
            // One request asks. The others need not wait for that.
            (Err(_), Some(status)) => return Ok(status),
            (Err(_), None) => self.asking.lock().await,
        };
        if let Some(status) = self.known_status(STATUS_AGE_ASKED) {
            return Ok(status);
        }
        let begun = self.runtime.now();
        let answer = self.own.status().await;
        let mut known = self.status.lock().unwrap_or_else(PoisonError::into_inner);
        match (answer, known.as_ref()) {
            (Ok(mut status), last) => {
                if status.leader.is_none() {
                    // A node that is cut off may start elections, each in a new term. Clients that compare
                    // terms would then take the other nodes for outdated.
                    status.term = last.map_or(0, |(_, last)| last.term);
                }
                let status = Arc::new(status);
                *known = Some((begun, Arc::clone(&status)));
                Ok(status)
            }
            (Err(_), Some((_, status))) => Ok(Arc::clone(status)),
            (Err(refusal), None) => Err(refusal),
        }
    }

    /// Returns whether the node hears from a leader.
    pub(crate) async fn has_leader(&self) -> bool {
        self.status().await.is_ok_and(|status| status.ready)
    }

    /// Returns the last known status if it is not older than `age_max`.
    fn known_status(&self, age_max: Duration) -> Option<Arc<Status>> {
        let known = self.status.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, status) = known.as_ref()?;
        (self.runtime.now() - *at < age_max).then(|| Arc::clone(status))
    }

    /// Reads a page of keys.
    pub(crate) async fn read(&self, request: ReadRequest) -> Result<ReadReply, Refusal> {
        let reply = self.read_from(&self.store, &self.login.caller, request).await?;
        // A read at the node of this port names only the user.
        self.check_login()?;
        Ok(reply)
    }

    async fn read_from(
        &self,
        store: &S,
        caller: &Caller,
        request: ReadRequest,
    ) -> Result<ReadReply, Refusal> {
        let local = match (&self.site.users, &self.site.local_read) {
            (Some(users), _) => users.read(caller.clone(), request.clone()),
            (None, Some(read)) => read(request.clone()),
            (None, None) => None,
        };
        if let Some(answer) = local
            && let Ok(reply) = answer.await
        {
            return Ok(reply);
        }
        // Boxed because it is large, and the port of the leader does not need it.
        Box::pin(store.read(request)).await
    }

    pub(crate) async fn commit(&self, transaction: Transaction) -> CommitOutcome {
        self.write(move |store| async move { store.commit(transaction).await }).await
    }

    /// As [`Gateway::commit`], for a transaction that puts one key with a new lease, which belongs to the key.
    pub(crate) async fn commit_bound(&self, transaction: Transaction) -> CommitOutcome {
        self.write(move |store| async move { store.commit_bound(transaction).await }).await
    }

    /// As [`Gateway::commit`], with terms.
    pub(crate) async fn commit_with(&self, transaction: Transaction, terms: Terms) -> CommitOutcome {
        self.write(move |store| async move { store.commit_with(transaction, terms).await }).await
    }

    /// Sets a key, whether it exists or not.
    pub(crate) async fn put(&self, key: Bytes, value: Bytes) -> Outcome {
        self.write(move |store| async move { store.put(key, value).await }).await
    }

    /// Sets a key if the condition holds.
    pub(crate) async fn replace(&self, key: Bytes, expect: Expect, value: Bytes) -> Outcome {
        self.write(move |store| async move { store.replace(key, expect, value).await }).await
    }

    /// Gives a store without changes its first revisions. Clients of etcd watch from the revision of a read
    /// on, and there it is never 0: that means "from now on", and what changed since the read would be
    /// missed.
    pub(crate) async fn begin_revisions(&self) {
        let store = self.own.clone();
        let begun = async move {
            // If this process ends between the two, the key goes with its lease.
            let put = Operation::put_with(&[0][..], "", Attach::New);
            let put = Transaction { grant_ms: Some(TTL_MS_MIN), ..Transaction::default().then(put) };
            if let CommitOutcome::Committed(performed) = store.commit(put).await
                && let Some(lease) = performed.lease
            {
                let remove = Transaction::default().then(Operation::Revoke { lease });
                return matches!(store.commit(remove).await, CommitOutcome::Committed(_));
            }
            false
        };
        if !self.settle(begun).await {
            tracing::debug!("the first revisions were not made");
        }
    }

    /// As [`Gateway::settle`], for a write to the store that may take until the deadline of the request.
    fn write<F: Future<Output: Send + 'static> + Send>(
        &self,
        write: impl FnOnce(S) -> F + Send + 'static,
    ) -> impl Future<Output = F::Output> + Send {
        let store = self.store.clone();
        let runtime = self.runtime.clone();
        let deadline = self.deadline;
        self.settle(async move {
            // The write has its place now, for which it may have waited.
            let store = match deadline.and_then(|deadline| deadline.time_left(runtime.now())) {
                Some(time) => store.with_timeout(time),
                None => store,
            };
            write(store).await
        })
    }

    /// Performs a write. It is settled even if the HTTP client disconnects.
    pub(crate) fn settle<O: Send + 'static>(
        &self,
        write: impl Future<Output = O> + Send + 'static,
    ) -> impl Future<Output = O> + Send {
        // Each async function around a future stores it again.
        let account = self.account.clone();
        self.settle_boxed(Box::pin(write.inspect(move |_| drop(account))))
    }

    async fn settle_boxed<O: Send + 'static>(&self, write: BoxFuture<O>) -> O {
        // The semaphore is never closed.
        let slot = Arc::clone(&self.writes).acquire_owned().await.ok();
        Settling::new(&self.runtime, write, slot).await
    }

    /// Compacts the revisions before `revision`, for clients of etcd. It has no effect as long as a member
    /// runs a version without compactions.
    pub(crate) async fn compact(&self, revision: u64) -> Result<(), KvError> {
        let Some(compactions) = &self.site.compactions else { return Ok(()) };
        match compactions.compact(revision).await {
            Ok(()) => {
                self.compacted.fetch_max(revision, Ordering::Relaxed);
                Ok(())
            }
            Err(KvError::Denied { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the revision of the last compaction; 0 if there was none.
    pub(crate) fn compacted(&self) -> u64 {
        let known = self.site.compactions.as_ref().map_or(0, |compactions| compactions.last());
        known.max(self.compacted.load(Ordering::Relaxed))
    }

    /// Settles a write of unknown outcome, which belongs to the client. All clients share the sessions of the port.
    pub(crate) async fn resolve(&self, token: Token) -> Result<Resolved, Refusal> {
        self.own.resolve(token).await
    }

    /// Reads the present revision.
    pub(crate) async fn present(&self) -> Result<ReadReply, Refusal> {
        // The cheapest request whose answer has it.
        let request = ReadRequest {
            keys: KeyRange::of_key(&[0][..]),
            at: None,
            limit: 1,
            what: Wanted::Count,
            consistency: Consistency::Linearizable,
        };
        // Everyone may know the revision, which is in all answers.
        self.read_from(&self.own, &Caller::Root, request).await
    }

    /// Reads the present revision for a watch of `keys`, which the client must be allowed to read.
    pub(crate) async fn open_watch(&self, keys: KeyRange) -> Result<ReadReply, Refusal> {
        if !self.is_user() {
            return self.present().await;
        }
        self.check_token().await?;
        let consistency = Consistency::Linearizable;
        self.read(ReadRequest { keys, at: None, limit: 1, what: Wanted::Count, consistency }).await
    }

    /// Returns the next changes for a watch, or none after some time.
    pub(crate) async fn changes(&self, request: ChangesRequest) -> Result<ChangesReply, Refusal> {
        self.feeds.changes((&self.store, &self.login), request, self.runtime.now()).await
    }

    /// Returns whether a read at `revision` was refused because that revision does not exist yet.
    pub(crate) async fn is_future(&self, revision: Option<u64>, refusal: &Refusal) -> bool {
        match (revision, refusal) {
            (None, _) | (_, Refusal::Unreachable { .. } | Refusal::Node(KvError::Compacted { .. })) => false,
            (Some(revision), _) => self.present().await.is_ok_and(|present| revision > present.revision),
        }
    }

    /// Reserves a place for a watch; `None` if there are too many.
    pub(crate) fn reserve_watch(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.watches).try_acquire_owned().ok()
    }

    /// Returns the number of open watches.
    pub(crate) fn watches(&self) -> usize {
        self.watches_max - self.watches.available_permits()
    }

    /// Completes when the port is closed.
    pub(crate) fn closing(&self) -> impl Future<Output = ()> + Send + 'static {
        closed(self.closing.clone())
    }
}

/// Completes when `closing` becomes true.
pub(crate) async fn closed(mut closing: watch::Receiver<bool>) {
    // An error means that the server has ended.
    let _ = closing.wait_for(|closing| *closing).await;
}

/// Age at which the status of the node is requested again.
const STATUS_AGE_ASKED: Duration = Duration::from_millis(35);
/// Maximum age of the status in an answer. Clients compare the terms in the answers of different nodes, so
/// that it must be less than the time of an election.
const STATUS_AGE_MAX: Duration = Duration::from_millis(50);
/// Pause before a read that was not answered is repeated.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum time for which a node may hold a request for changes.
pub(crate) const WAIT_MS: u32 = 2_500;
