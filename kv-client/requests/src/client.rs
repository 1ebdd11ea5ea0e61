//! Client with three outcomes of a write: committed, not committed, or unknown.
//!
//! This module builds the requests. The choice of a node and the retries belong to `request`.

pub(crate) mod audit;
mod auth;
mod cas;
pub(crate) mod commit;
pub(crate) mod increment;
mod large_cas;
mod large_revision;
mod lobbies;
mod poll_time;
mod quorum;
mod results;
pub(crate) mod resumable;
mod space;
pub(crate) mod store;
pub(crate) mod ttl;
mod ttl_events;
mod waiting;
pub(crate) mod watcher;

use std::future::Future;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raft_types::Token;
use rpc_core::driver::names::Resolver;
use rpc_core::peer::Peer;
use rpc_core::rpc::{Call, CallError, CallOutcome, Calling, Code, Never, Remote, RpcError};
use rpc_core::runtime::{Instant, Runtime};
use serde::de::DeserializeOwned;

use self::lobbies::Lobbies;
use self::waiting::Waiting;
use crate::api::{
    self, ADDRESS, Caller, ChangeError, Changed, Consistency, Denial, Expect, GetReply, GetRequest, Hint,
    KvClient, KvClusterClient, KvError, KvNodeClient, Login, MemberChange, OpenRequest, ResolveRequest,
    Resolved, Roster, RosterChange, RosterError, Version, WriteAnswer, WriteOp, WriteReply, WriteRequest,
};
use crate::endpoint::{Endpoint, NoNames};
use crate::into_bytes::IntoBytes;
use crate::outcome::{Outcome, Reason, Refusal, WriteError};
use crate::request::inner::{Inner, Parts};
use crate::request::ledger::{Ledger, Retry};
use crate::request::retry::{Kind, Limit, send_with_retries};
use crate::request::session::{Full, SessionId, WriteEnd, id_of, resolved_end};

/// Default timeout of a request.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// Time for which a write is sent again while the leader's disk is full. A leader with a full disk lets the
/// next member lead within half a second, so five members have led by then. Each of them hands over at most
/// once in half a minute.
const HAND_OVERS_TIME: Duration = Duration::from_secs(2);

/// Time for which a request is sent again that the nodes refuse because they do not know the key of its user.
const NEW_KEY_TIME: Duration = Duration::from_secs(1);

/// Client of one cluster. Cheap to clone. Many tasks may share it, and their writes are pipelined in one
/// session. Writes that run at the same time take effect in any order.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<Inner>,
    waiting: Arc<Waiting>,
    lobbies: Arc<Lobbies>,
    timeout: Duration,
    trace: Option<u128>,
    /// Client for which the requests are made.
    login: Login,
    /// Address of that client, if it is not this one.
    address: Option<SocketAddr>,
}

/// Builder for [`Client`].
pub struct Builder {
    pub(crate) parts: Parts,
    timeout: Duration,
}

impl Client {
    /// Creates a builder for a client that sends its requests through `peer`.
    pub fn builder(runtime: Runtime, peer: Peer) -> Builder {
        let (endpoints, resolver) = (Vec::new(), Arc::new(NoNames));
        let parts = Parts {
            runtime,
            peer,
            endpoints,
            resolver,
            follow_leader: true,
            is_timeout_strict: false,
            owns_peer: false,
        };
        Builder { parts, timeout: TIMEOUT_DEFAULT }
    }

    /// Returns the same client with another timeout per request, which includes retries.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns the same client with this trace id on its requests. The nodes keep the steps of these requests
    /// for a while ([`api::KvNode::trace`]).
    #[must_use]
    pub fn with_trace(&self, trace: u128) -> Self {
        Self { trace: Some(trace), ..self.clone() }
    }

    /// Returns the same client, whose requests are those of another client: the nodes allow what that one may
    /// do. For a program that has the cluster's key and serves others, such as the HTTP port.
    #[must_use]
    pub fn acting_for(&self, caller: Caller) -> Self {
        self.acting_as(caller.into())
    }

    /// As [`Client::acting_for`], for a client whose requests must not count for a later user of the same name.
    #[must_use]
    pub fn acting_as(&self, login: Login) -> Self {
        Self { login, ..self.clone() }
    }

    /// As [`Client::acting_for`], with the address of the other client for the audit logs of the nodes.
    #[must_use]
    pub fn acting_from(&self, address: SocketAddr) -> Self {
        Self { address: Some(address), ..self.clone() }
    }

    /// Returns the timeout of a request.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sets a key, whether it exists or not. The key loses its TTL.
    pub async fn put<K, V>(&self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Outcome {
        self.write(WriteOp::Put { key: key.into_bytes(), value: value.into_bytes() }).await
    }

    /// Removes a key. The outcome contains whether it existed.
    pub async fn delete<K>(&self, key: impl IntoBytes<K>) -> Outcome {
        self.write(WriteOp::Delete { key: key.into_bytes() }).await
    }

    /// Sets a key if the condition holds. The key keeps its TTL or lease; [`Client::cas_with`] changes or removes it.
    pub async fn cas<K, V>(
        &self,
        key: impl IntoBytes<K>,
        expect: Expect,
        value: impl IntoBytes<V>,
    ) -> Outcome {
        self.write(WriteOp::Cas { key: key.into_bytes(), expect, value: value.into_bytes() }).await
    }

    /// Writes exactly once, however often the request has to be sent. A key that is put keeps its lease if a
    /// condition is about it.
    pub async fn write(&self, op: WriteOp) -> Outcome {
        if let Err(error) = op.check() {
            return Outcome::NotCommitted(Reason::Refused(error.into()));
        }
        if let Some(transaction) = cas::as_transaction(&op) {
            return cas::outcome_of(&op, self.commit(transaction).await);
        }
        let written = self.in_session(|write| write.send_checked(&op)).await;
        written.map_or_else(Outcome::from, Outcome::from)
    }

    /// Sends a write with `send`. If its session no longer exists, or a copy of this process uses it, the write
    /// is certainly not committed, and is sent again in a new session.
    pub(crate) async fn in_session<R, F: Future<Output = Result<R, WriteError>>>(
        &self,
        send: impl Fn(Write) -> F,
    ) -> Result<R, WriteError> {
        let deadline = self.deadline();
        loop {
            let write = self.begin_by(deadline).await?;
            let token = write.token;
            match send(write).await {
                Err(error)
                    if error.needs_another_session(&token) && self.inner.runtime().now() < deadline => {}
                settled => return settled,
            }
        }
    }

    /// Reserves a (session, sequence) for one write, so that its token is known before anything is sent. The
    /// client's timeout starts now.
    ///
    /// # Errors
    /// Fails if no session could be opened in time.
    pub async fn begin(&self) -> Result<Write, Refusal> {
        let mut write = self.begin_by(self.deadline()).await?;
        write.is_token_known = true;
        Ok(write)
    }

    /// Settles the outcome of a write: it was committed, it is rolled back permanently, or its outcome can no
    /// longer be determined.
    ///
    /// # Errors
    /// Fails if no quorum answered in time. The call can be repeated.
    pub async fn resolve(&self, token: &Token) -> Result<Resolved, Refusal> {
        let id = SessionId { cluster: token.cluster, session: token.session };
        let inner = &self.inner;
        let call = |node: &KvClient| {
            let floor = inner.sessions().floor(id);
            node.resolve(ResolveRequest {
                cluster: token.cluster,
                session: token.session,
                sequence: token.sequence,
                floor,
            })
        };
        let resolved = self.ask(Kind::Proposal, call).await?;
        if let Resolved::Settled(reply) = &resolved {
            inner.sessions().end(id, token.sequence, resolved_end(reply));
            inner.room.notify_waiters();
        }
        Ok(resolved)
    }

    /// Reads a key. The result reflects every write that was answered before.
    ///
    /// # Errors
    /// Fails if the read was not served in time. The result is never stale.
    pub async fn get<K>(&self, key: impl IntoBytes<K>) -> Result<GetReply, Refusal> {
        self.get_with(key.into_bytes(), Consistency::Linearizable).await
    }

    /// Reads a key from the state that one node has applied. The result contains its maximum age.
    ///
    /// # Errors
    /// Fails if no node answered in time.
    pub async fn get_stale<K>(&self, key: impl IntoBytes<K>) -> Result<GetReply, Refusal> {
        self.get_with(key.into_bytes(), Consistency::Stale).await
    }

    /// Changes the membership or the leader.
    ///
    /// # Errors
    /// Fails if the change was refused, or is not known to be made. It can be repeated.
    pub async fn member_change(&self, change: MemberChange) -> Result<Changed, CallError<ChangeError>> {
        let deadline = self.deadline();
        self.find_quorum().await;

        let mut last = None;
        let judge = |answer: Result<Changed, CallError<ChangeError>>| {
            let retry = match &answer {
                Err(CallError::Method(ChangeError::Refused(error))) if error.is_definite() => {
                    self.inner.follow(error.leader());
                    Retry::from(error)
                }
                Err(CallError::Rpc(error)) if error.outcome == CallOutcome::NotExecuted => Retry::from(error),
                // If the change may have been made, no later refusal may hide that.
                _ => return ControlFlow::Break(answer),
            };
            last = answer.err();
            ControlFlow::Continue(retry)
        };
        let call = self.remotely(|node: &KvClusterClient| node.member_change(change.clone()));
        let changed = send_with_retries(&self.inner, Kind::Question, deadline, call, judge).await;
        changed.unwrap_or_else(|| {
            Err(last.unwrap_or(CallError::Method(ChangeError::Refused(KvError::Deadline))))
        })
    }

    /// Returns the members with their names and URLs.
    ///
    /// # Errors
    /// Fails if no member answers in time.
    pub async fn roster(&self) -> Result<Roster, Refusal> {
        let mut ledger = Ledger::default();
        let call = self.remotely(KvClusterClient::roster);
        let judge = |answer: Result<Roster, CallError<KvError>>| match answer.map_err(deny_missing_method) {
            Ok(roster) if !roster.members.is_empty() => ControlFlow::Break(roster),
            Ok(_) => {
                let empty = KvError::NotMember { phase: "it knows no members".to_owned() };
                ControlFlow::Continue(ledger.note(CallError::Method(empty)))
            }
            Err(error) => ControlFlow::Continue(ledger.note(error)),
        };
        let answer = send_with_retries(&self.inner, Kind::Question, self.deadline(), call, judge).await;
        answer.ok_or_else(|| ledger.refusal(&self.tried_endpoints()))
    }

    /// Adds, promotes, updates or removes a member, and returns its id.
    ///
    /// # Errors
    /// Fails if the change was refused, or is not known to be made.
    pub async fn roster_change(&self, change: RosterChange) -> Result<Changed, CallError<RosterError>> {
        let deadline = self.deadline();
        self.find_quorum().await;

        let mut last = None;
        let judge = |answer: Result<Changed, CallError<RosterError>>| {
            let retry = match &answer {
                Err(CallError::Method(RosterError::Change(ChangeError::Refused(error))))
                    if error.is_definite() =>
                {
                    self.inner.follow(error.leader());
                    Retry::from(error)
                }
                Err(CallError::Rpc(error)) if error.outcome == CallOutcome::NotExecuted => Retry::from(error),
                // If the change may have been made, no later refusal may hide that.
                _ => return ControlFlow::Break(answer),
            };
            last = answer.err();
            ControlFlow::Continue(retry)
        };
        let call = self.remotely(|node: &KvClusterClient| node.roster_change(change.clone()));
        let changed = send_with_retries(&self.inner, Kind::Question, deadline, call, judge).await;
        changed.unwrap_or_else(|| Err(last.unwrap_or_else(|| CallError::Method(KvError::Deadline.into()))))
    }

    /// Returns the configured endpoints.
    pub fn endpoints(&self) -> &[Endpoint] {
        self.inner.endpoints()
    }

    /// Returns the endpoints that a request has tried which fails now. If none had an address, these are all.
    pub fn tried_endpoints(&self) -> Vec<Endpoint> {
        let now = self.inner.runtime().now();
        // A request may end somewhat after its deadline.
        let is_recent = |asked: Instant| now - asked <= self.timeout.saturating_mul(2);
        let router = self.inner.router();
        let tried = self
            .endpoints()
            .iter()
            .enumerate()
            .filter(|(it, _)| router.last_asked(*it).is_some_and(is_recent));
        let tried: Vec<Endpoint> = tried.map(|(_, endpoint)| endpoint.clone()).collect();
        if tried.is_empty() { self.endpoints().to_vec() } else { tried }
    }

    /// Resolves `name` (`host:port`) to the addresses that this client's socket can reach.
    ///
    /// # Errors
    /// Fails if the name cannot be resolved.
    pub async fn addresses(&self, name: &str) -> std::io::Result<Vec<SocketAddr>> {
        self.inner.resolve(name).await
    }

    /// Returns the service for the state of one node, without routing and retries.
    pub fn node(&self, address: SocketAddr) -> KvNodeClient {
        self.inner.service(address)
    }

    /// Returns any service of one node, without routing and retries. `C` is the client of a service, such as
    /// [`api::KvClusterClient`].
    pub fn service<C: From<Remote>>(&self, address: SocketAddr) -> C {
        self.inner.service(address)
    }

    /// Closes the client's sessions on the servers, except for those with a write of unknown outcome, whose
    /// tokens must stay valid. Waits for the answers for at most `patience`. Later writes use new sessions.
    ///
    /// A client that is dropped does this in the background, unless it has handed out a token. Call this before the runtime ends.
    pub async fn close(&self, patience: Duration) {
        let sessions = self.inner.sessions().take_settled();
        let deadline = self.inner.runtime().now() + patience;
        for id in sessions {
            self.inner.close_session(id, deadline).await;
        }
    }

    /// Closes the session of `token` on the servers, whichever client opened it. None of its writes can be
    /// resolved afterwards. Waits for the answer for at most `patience`.
    pub async fn close_session(&self, token: Token, patience: Duration) {
        let id = SessionId { cluster: token.cluster, session: token.session };
        self.inner.close_session(id, self.inner.runtime().now() + patience).await;
    }

    /// Waits until a node answers.
    pub(crate) async fn reach(&self) -> Result<(), Refusal> {
        let mut ledger = Ledger::default();
        let judge = |answer: Result<Version, CallError<Never>>| match answer {
            Ok(_) => ControlFlow::Break(()),
            Err(CallError::Method(never)) => match never {},
            Err(CallError::Rpc(error)) => ControlFlow::Continue(ledger.note(error.into())),
        };
        let call = self.remotely(KvNodeClient::version);
        let answer = send_with_retries(&self.inner, Kind::Question, self.deadline(), call, judge).await;
        answer.ok_or_else(|| ledger.refusal(&self.tried_endpoints()))
    }

    /// Returns the runtime of its tasks and timers.
    pub fn runtime(&self) -> &Runtime {
        self.inner.runtime()
    }

    pub(crate) fn lobbies(&self) -> &Lobbies {
        &self.lobbies
    }

    /// Uses the leader named in an answer from now on.
    pub(crate) fn follow_hint(&self, leader: Option<&Hint>) {
        self.inner.follow(leader);
    }

    /// Returns a random number below `limit`, which must not be 0.
    pub fn random_below(&self, limit: u32) -> u32 {
        (self.inner.runtime().random_u64() % u64::from(limit)) as u32
    }

    /// Returns a function that sends the request of `call` to an address, once, with the trace and the caller.
    fn remotely<C, R, E>(
        &self,
        call: impl Fn(&C) -> Call<R, E>,
    ) -> impl Fn(SocketAddr, Limit) -> Calling<R, E>
    where
        C: From<Remote>,
        R: DeserializeOwned + Send + 'static,
        E: DeserializeOwned + Send + 'static,
    {
        move |address, limit| {
            let call = call(&self.inner.service(address));
            let call = match self.trace {
                Some(trace) => call.trace(trace),
                None => call,
            };
            let call = self.extras().fold(call, |call, (key, value)| call.extra(key, value));
            let call = match limit.slow_link {
                Some(slow_link) => call.slow_link(slow_link),
                None => call,
            };
            call.deadline(limit.answer_by).once().into_future()
        }
    }

    /// Returns the metadata that names the client for which the requests are made.
    fn extras(&self) -> impl Iterator<Item = (u64, Bytes)> {
        let address = self.address.map(|address| (ADDRESS, address.to_string().into()));
        self.login.to_entries().chain(address)
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.inner.runtime().now() + self.timeout
    }

    async fn get_with(&self, key: Bytes, consistency: Consistency) -> Result<GetReply, Refusal> {
        api::check_key(&key)?;
        let request = GetRequest { key, consistency };
        let reply = self.ask(Kind::Question, |node: &KvClient| node.get(request.clone())).await?;
        self.follow_hint(reply.leader.as_ref());
        Ok(reply)
    }

    async fn begin_by(&self, deadline: Instant) -> Result<Write, Refusal> {
        let inner = &self.inner;
        loop {
            // Created before the check, so that no later notification is missed.
            let room = inner.room.notified();
            match self.try_begin(deadline) {
                Ok(write) => return Ok(write),
                Err(Full::Wait) => {
                    let waited = inner.runtime().timeout_at(deadline, room).await;
                    waited.map_err(|_| Refusal::Node(KvError::RecordsFull))?;
                }
                Err(Full::Open) => {
                    let guard = inner.runtime().timeout_at(deadline, inner.opening.lock()).await;
                    let _guard = guard.map_err(|_| Refusal::Node(KvError::Deadline))?;
                    // The task that held the lock before may have opened a session.
                    match self.try_begin(deadline) {
                        Ok(write) => return Ok(write),
                        Err(Full::Open) => self.open(deadline).await?,
                        Err(Full::Wait) => {}
                    }
                }
            }
        }
    }

    fn try_begin(&self, deadline: Instant) -> Result<Write, Full> {
        let (runtime, mut sessions) = (self.inner.runtime(), self.inner.sessions());
        let now = runtime.boot_time();
        let (id, sequence) = sessions.reserve(now, runtime.nonce())?;
        let token = sessions.token(id, sequence, now, runtime.wall_ms());
        drop(sessions);
        Ok(Write {
            client: self.clone(),
            deadline,
            id,
            token,
            is_token_known: false,
            is_token_shared: AtomicBool::new(false),
            has_other_orders: false,
            end: WriteEnd::Unused,
        })
    }

    async fn open(&self, deadline: Instant) -> Result<(), Refusal> {
        let inner = &self.inner;
        let asked = inner.runtime().boot_time();
        let nonce = inner.sessions().nonce(asked, || inner.runtime().random_u128());
        let request = OpenRequest { nonce };
        let call = |node: &KvClient| node.open_session(request.clone());
        // All callers share the sessions of this client.
        let owner = self.acting_for(Caller::Root);
        let opened = owner.request(Kind::Proposal, deadline, owner.remotely(call)).await;
        let opened = opened.map_err(|ledger| match ledger.refusal(&self.tried_endpoints()) {
            // Only the session is in doubt. The write that needed it was never sent.
            Refusal::Node(KvError::Unknown) => Refusal::Node(KvError::Deadline),
            refusal => refusal,
        })?;
        inner.follow(opened.leader.as_ref());
        inner.sessions().add(nonce, id_of(&opened), Duration::from_millis(opened.lifetime_ms), asked);
        Ok(())
    }

    /// Repeats a request until a node serves it. It must be safe to send it several times.
    pub(crate) async fn ask<C, R>(
        &self,
        kind: Kind,
        call: impl Fn(&C) -> Call<R, KvError>,
    ) -> Result<R, Refusal>
    where
        C: From<Remote>,
        R: DeserializeOwned + Send + 'static,
    {
        let answer = self.request(kind, self.deadline(), self.remotely(call)).await;
        answer.map_err(|ledger| ledger.refusal(&self.tried_endpoints()))
    }

    /// As [`Client::ask`], until `deadline`. If no node serves the request, returns the failures.
    async fn request<R, A: Future<Output = Result<R, CallError<KvError>>> + Unpin>(
        &self,
        kind: Kind,
        deadline: Instant,
        call: impl Fn(SocketAddr, Limit) -> A,
    ) -> Result<R, Ledger> {
        let mut ledger = Ledger::default();
        if self.inner.runtime().now() >= deadline {
            ledger.note(CallError::Method(KvError::Deadline));
            return Err(ledger);
        }
        // Time until which a member whose disk has space may take the lead.
        let mut led_until = None;
        // Time until which a node may learn that a user has a new key.
        let mut known_until = None;
        // Number of attempts that have not failed. It is atomic only because two closures of this future share it.
        let open = AtomicUsize::new(0);
        let call = |address, limit| {
            open.fetch_add(1, Ordering::Relaxed);
            call(address, limit)
        };
        let judge = |answer: Result<R, CallError<KvError>>| match answer.map_err(deny_missing_method) {
            Ok(answer) => ControlFlow::Break(Some(answer)),
            Err(error) => {
                let are_others_open = open.fetch_sub(1, Ordering::Relaxed) > 1;
                if kind == Kind::Write && are_others_open && ends_all_attempts(&error) {
                    // Their nodes may be dead, and would be awaited until the deadline.
                    ledger.note(error);
                    ledger.note_abandoned();
                    return ControlFlow::Break(None);
                }
                if let CallError::Method(error) = &error {
                    self.inner.follow(error.leader());
                }
                let (now, is_full) = (self.inner.runtime().now(), is_disk_full(&error));
                if let CallError::Rpc(RpcError {
                    code: Code::Unauthorized,
                    outcome: CallOutcome::NotExecuted,
                    ..
                }) = &error
                {
                    let reason = Denial::UNKNOWN_KEY.to_owned();
                    ledger.note(CallError::Method(KvError::Denied { reason }));
                    let may_be_new = now < *known_until.get_or_insert(now + NEW_KEY_TIME);
                    let again = Retry::Again { after: None, elsewhere: true };
                    return ControlFlow::Continue(if may_be_new { again } else { Retry::Never });
                }
                let retry = ledger.note(error);
                let is_over = is_full && now >= *led_until.get_or_insert(now + HAND_OVERS_TIME);
                ControlFlow::Continue(if is_over { Retry::Never } else { retry })
            }
        };
        let answer = send_with_retries(&self.inner, kind, deadline, call, judge).await;
        answer.flatten().ok_or(ledger)
    }
}

/// One write with its (session, sequence). If it is dropped after it was sent and before its outcome is
/// known, the outcome stays unknown, and its token can be resolved. If it is dropped earlier, it was never
/// sent.
#[derive(Debug)]
pub struct Write {
    client: Client,
    deadline: Instant,
    id: SessionId,
    token: Token,
    /// The application may have the token before the write has ended.
    is_token_known: bool,
    /// The token has left this client, so another process may have sent the write.
    is_token_shared: AtomicBool,
    /// The write has several conditions or changes. In another order, the nodes take them for a different write.
    has_other_orders: bool,
    /// End that the session records when this is dropped.
    end: WriteEnd,
}

impl Write {
    /// Returns the token that identifies the write permanently.
    ///
    /// Another process may send the write with it. So after this call, a refused write is *not committed* only if it can
    /// be rolled back, and otherwise *unknown*.
    pub fn token(&self) -> Token {
        self.is_token_shared.store(true, Ordering::Relaxed);
        self.token
    }

    /// As [`Write::token`], for a caller that keeps the token to itself until the write has ended.
    pub fn name(&self) -> Token {
        self.token
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// As [`Client::write`], as this write.
    pub async fn send(self, op: WriteOp) -> Outcome {
        if let Err(error) = op.check() {
            return Outcome::NotCommitted(Reason::Refused(error.into()));
        }
        if let Some(transaction) = cas::as_transaction(&op) {
            return cas::outcome_of(&op, self.commit(transaction).await);
        }
        self.send_checked(&op).await.map_or_else(Outcome::from, Outcome::from)
    }

    async fn send_checked(self, op: &WriteOp) -> Result<WriteReply, WriteError> {
        let request = |WriteId { cluster, session, sequence, floor }| WriteRequest {
            cluster,
            session,
            sequence,
            floor,
            op: op.clone(),
        };
        let call = |node: &KvClient, write_id| node.write(request(write_id));
        let answer = self.settle(call, |answer: &WriteAnswer| answer.leader.as_ref()).await?;
        Ok(answer.reply)
    }

    /// Sends the request that `call` creates, as often as needed. `leader` returns the leader that an answer names.
    ///
    /// # Errors
    /// Fails if no answer settled the write.
    pub(crate) async fn settle<C, R>(
        mut self,
        call: impl Fn(&C, WriteId) -> Call<R, KvError>,
        leader: fn(&R) -> Option<&Hint>,
    ) -> Result<R, WriteError>
    where
        C: From<Remote>,
        R: DeserializeOwned + Send + 'static,
    {
        let client = self.client.clone();
        let (inner, id, sequence) = (&client.inner, self.id, self.token.sequence);
        let write_id = || {
            let floor = inner.sessions().floor(id).clamp(1, sequence);
            WriteId { cluster: id.cluster, session: id.session, sequence, floor }
        };
        let call = client.remotely(|node: &C| call(node, write_id()));
        let begun = inner.runtime().boot_time();
        self.end = WriteEnd::Unknown;
        match client.request(Kind::Write, self.deadline, call).await {
            Ok(answer) => {
                inner.follow(leader(&answer));
                inner.sessions().used(id, begun);
                self.end = WriteEnd::Recorded;
                Ok(answer)
            }
            // Boxed because it is large, and few writes need it.
            Err(ledger) => Err(Box::pin(self.conclude(ledger)).await),
        }
    }

    /// Returns the outcome of a write that no attempt has settled.
    async fn conclude(&mut self, mut ledger: Ledger) -> WriteError {
        let not_committed = |error: &KvError| WriteError::from(Refusal::Node(error.clone()));
        let is_shared = *self.is_token_shared.get_mut();
        if is_shared {
            // The attempts of another process count like those whose answers were lost.
            ledger.note_abandoned();
        }

        if let Some(error) = ledger.last_refusal() {
            let is_stale = *error == KvError::Stale;
            let is_token_used = Denial::of(error) == Some(Denial::TokenUsed);
            if is_stale || is_token_used || not_committed(error).needs_another_session(&self.token) {
                self.client.inner.sessions().forget(self.id);
            }
            if is_token_used && !(is_shared && self.has_other_orders) {
                return not_committed(error);
            }
            // The number went to a write of another copy, so no attempt of this one had an effect (`crate::request::sequences`).
            // But a token that the application has may have been copied too, and then names that very write.
            if is_stale && self.token.has_stamp() && !self.is_token_known {
                return not_committed(error);
            }
        }

        // A refusal holds for one attempt, and no further one would be admitted to settle the others. So the write is
        // rolled back, unless it was applied.
        let unproven = if is_shared { ledger.last_refusal() } else { ledger.doubtful_denial() };
        if let Some(refusal) = unproven
            && let Some(end) = self.roll_back().await
        {
            self.end = end;
            return not_committed(refusal);
        }

        let error = ledger.conclude(self.token, &self.client.tried_endpoints());
        if matches!(error, WriteError::NotCommitted(_)) {
            self.end = WriteEnd::Unused;
        }
        error
    }

    /// Resolves the write. Returns its end if the log has rolled it back or rejected it.
    async fn roll_back(&self) -> Option<WriteEnd> {
        let Token { cluster, session, sequence, .. } = self.token;
        let floor = self.client.inner.sessions().floor(self.id);
        let call = |node: &KvClient| node.resolve(ResolveRequest { cluster, session, sequence, floor });
        // All callers share the sessions of this client.
        let owner = self.client.acting_for(Caller::Root);
        let resolved = owner.request(Kind::Proposal, self.deadline, owner.remotely(call)).await;
        let Ok(Resolved::Settled(reply)) = resolved else { return None };
        matches!(reply, WriteReply::RolledBack { .. } | WriteReply::Rejected { .. })
            .then(|| resolved_end(&reply))
    }
}

/// Identification of a write, as requests carry it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteId {
    pub(crate) cluster: u128,
    pub(crate) session: u64,
    pub(crate) sequence: u64,
    pub(crate) floor: u64,
}

impl Drop for Write {
    fn drop(&mut self) {
        let inner = &self.client.inner;
        if *self.is_token_shared.get_mut() || self.end == WriteEnd::Unknown {
            inner.sessions().note_shared_token(self.id);
        }
        inner.sessions().end(self.id, self.token.sequence, self.end);
        inner.room.notify_waiters();
    }
}

/// Returns whether a node has refused a write because of its client or its name, as every other node would.
fn ends_all_attempts(error: &CallError<KvError>) -> bool {
    let CallError::Method(error) = error else { return false };
    *error == KvError::Stale || matches!(Denial::of(error), Some(Denial::Auth { .. } | Denial::TokenUsed))
}

fn is_disk_full(error: &CallError<KvError>) -> bool {
    matches!(error, CallError::Method(KvError::DiskFull { .. }))
}

/// Makes the refusal of a peer without the requested method final.
fn deny_missing_method(error: CallError<KvError>) -> CallError<KvError> {
    match error {
        CallError::Rpc(error) if error.code == Code::MethodNotFound => {
            let reason = Denial::NO_METHOD.to_owned();
            CallError::Method(KvError::Denied { reason })
        }
        error => error,
    }
}

impl Builder {
    /// Sets the nodes to ask, in this order. One reachable node is sufficient.
    #[must_use]
    pub fn endpoints(mut self, endpoints: impl IntoIterator<Item = Endpoint>) -> Self {
        self.parts.endpoints = endpoints.into_iter().collect();
        self
    }

    /// Sets the resolver of names. Without one, endpoints must be IP addresses.
    #[must_use]
    pub fn resolver(mut self, resolver: Arc<dyn Resolver>) -> Self {
        self.parts.resolver = resolver;
        self
    }

    /// Sets the timeout of a request, which includes retries. Default: [`TIMEOUT_DEFAULT`]. A request takes longer
    /// while a large value is on its way, until that has made no progress for this time.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets whether the timeout also ends a transfer that makes progress, except that of a watch. Default: false.
    #[must_use]
    pub fn strict_timeout(mut self, is_strict: bool) -> Self {
        self.parts.is_timeout_strict = is_strict;
        self
    }

    /// Sets whether requests go to the leader named in answers (the default), or only to the given endpoints.
    #[must_use]
    pub fn follow_leader(mut self, follow_leader: bool) -> Self {
        self.parts.follow_leader = follow_leader;
        self
    }

    /// Makes the client close the peer when it is dropped.
    pub(crate) fn own_peer(mut self) -> Self {
        self.parts.owns_peer = true;
        self
    }

    /// Creates the client. It connects when it is first used.
    pub fn build(self) -> Client {
        let inner = Inner::start(self.parts);
        Client {
            inner,
            waiting: Arc::default(),
            lobbies: Arc::default(),
            timeout: self.timeout,
            trace: None,
            login: Caller::Root.into(),
            address: None,
        }
    }
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder").field("endpoints", &self.parts.endpoints).finish_non_exhaustive()
    }
}
