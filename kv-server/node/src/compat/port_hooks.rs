//! Methods with which programs connected an HTTP port to this node before `kv_port::Node`. The node's own port does not
//! use them.

#![allow(deprecated, reason = "these methods use each other")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::{
    AuthError, Caller, ChangesReply, ChangesRequest, CommitAnswer, CommitRequest, Kv, KvError, KvStore,
    Login, ReadReply, ReadRequest, Terms, WriteAnswer, WriteRequest,
};
use kv_client_requests::{LocalAnswer, LocalCall, LocalNode, TIMEOUT_DEFAULT, Token};
use kv_port::{Error, RequestContext};
use rpc_core::endpoint::CallId;
use rpc_core::rpc::{Ctx, context};
use rpc_core::runtime::{BoxFuture, Runtime};
use rpc_core::security::Identity;

use crate::replica::workers::WhileAwaited;
use crate::server::Server;
use crate::service::admit::origin::Origin;
use crate::service::{Running, Service};

impl Server {
    /// Returns the same node for requests from the tasks of another runtime.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    #[must_use]
    pub fn called_from(&self, _runtime: &Runtime) -> Self {
        let address = self.peer.local_addr();
        let caller = Arc::new(context::Caller {
            address,
            client_id: 0,
            identity: Identity::SharedKey,
            caller: self.peer.remote(address),
            runtime: self.runtime.clone(),
        });
        Self { local_caller: Some(caller), ..self.clone() }
    }

    /// Returns the context of a call of the port that begins now. The port is a program with the cluster's key.
    fn local_ctx(&self, call: LocalCall) -> Option<Ctx> {
        let mut ctx = Ctx::new(self.local_caller.clone()?, CallId(0), self.runtime.now() + call.timeout);
        ctx.meta = Some(Arc::new(call.meta));
        Some(ctx)
    }

    /// Reads a page of keys for the HTTP port in this process, without a connection. Returns `None` if
    /// another node is the leader, which answers sooner. A read that fails can be repeated with a client.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn read_locally(&self, request: ReadRequest) -> Option<BoxFuture<Result<ReadReply, KvError>>> {
        self.read_locally_for(Caller::Root, request)
    }

    /// As [`Server::read_locally`], for a client of the port.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn read_locally_for(
        &self,
        caller: Caller,
        request: ReadRequest,
    ) -> Option<BoxFuture<Result<ReadReply, KvError>>> {
        let deadline = self.runtime.now() + READ_TIME_MAX;
        let read = move |service: Arc<Service>| async move {
            service.read_for(Origin::Port { context: &RequestContext::new(caller), deadline }, request).await
        };
        self.node.other_leader().is_none().then(|| self.on_node(read))
    }

    /// Compacts all revisions up to `revision` for clients of etcd's API, whose requests for them are then
    /// refused. Repeating a compaction of unknown outcome does no harm.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn compact(&self, revision: u64) -> BoxFuture<Result<(), KvError>> {
        let deadline = self.runtime.now() + TIMEOUT_DEFAULT;
        self.on_node(move |service| async move {
            service.compact(Origin::Port { context: &RequestContext::port(), deadline }, revision).await
        })
    }

    /// Returns the last revision that is compacted for clients of etcd's API, as far as this node knows; 0 if
    /// there is none.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn compacted(&self) -> u64 {
        self.service.running().map_or(0, Running::compacted)
    }

    /// Returns whether the HTTP ports of all members know ids of events that name the cluster.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn names_event_clusters(&self) -> bool {
        self.service.running().is_some_and(Running::names_event_clusters)
    }

    /// Returns whether requests need a user, as far as this node knows.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn requires_users(&self) -> bool {
        self.service.running().is_some_and(Running::requires_users)
    }

    /// Returns the user to whom a token was given. Fails with [`KvError::Denied`] if the token is not valid.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn user_of(&self, token: String) -> BoxFuture<Result<String, KvError>> {
        self.on_node(move |service| async move {
            match service.logins().identify(&token).await {
                Ok(Login { caller: Caller::User(name), .. }) => Ok(name),
                Err(error) if error.auth().is_none() => Err(error),
                _ => Err(AuthError::InvalidToken.into()),
            }
        })
    }

    /// Checks that a client may make requests of operators that the port serves itself.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn check_operator(&self, caller: Caller) -> BoxFuture<Result<(), KvError>> {
        let deadline = self.runtime.now() + READ_TIME_MAX;
        self.on_node(move |service| async move {
            service.check_operator(Origin::Port { context: &RequestContext::new(caller), deadline }).await
        })
    }

    /// Returns the token of a write of unknown outcome as its client gets it. That of a user has a proof that the
    /// write is the user's, because nobody else may settle it.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn write_token(&self, caller: &Caller, token: &Token) -> String {
        self.service.logins().write_name(caller, token)
    }

    /// Returns the token in the output of [`Server::write_token`].
    ///
    /// # Errors
    /// [`KvError::Denied`] if it is none, or if the write belongs to another user.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn own_write(&self, caller: &Caller, text: &str) -> Result<Token, KvError> {
        Ok(self.service.logins().own_write(caller, text)?)
    }

    /// Returns whether this node has an audit log.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn is_audited(&self) -> bool {
        self.service.admission.is_audited()
    }

    /// Adds a request that the port has refused to the audit log. `caller` is [`Caller::Anyone`] if the port does not
    /// know the client.
    #[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
    pub fn audit_refused(
        &self,
        (caller, address): (&Caller, SocketAddr),
        request: String,
        reason: String,
    ) -> BoxFuture<()> {
        let (service, user) = (Arc::clone(&self.service), caller.name().map(str::to_owned));
        Box::pin(async move { service.admission.audit_refused(address, user, request, reason).await })
    }

    /// Performs a request on the thread of the node.
    fn on_node<T, F>(
        &self,
        request: impl FnOnce(Arc<Service>) -> F + Send + 'static,
    ) -> BoxFuture<Result<T, KvError>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        or_else(self.runtime.spawn("local request", request(Arc::clone(&self.service))), KvError::Draining)
    }
}

/// Needs [`Server::called_from`].
impl LocalNode for Server {
    fn write(&self, call: LocalCall, request: WriteRequest) -> Option<LocalAnswer<WriteAnswer>> {
        let ctx = self.local_ctx(call)?;
        let service = Arc::clone(&self.service);
        let answer = self.runtime.spawn("local request", async move { service.write(ctx, request).await });
        Some(or_else(answer, KvError::Unknown))
    }

    fn commit(
        &self,
        call: LocalCall,
        request: CommitRequest,
        terms: Option<Terms>,
    ) -> Option<LocalAnswer<CommitAnswer>> {
        let ctx = self.local_ctx(call)?;
        let service = Arc::clone(&self.service);
        let answer =
            self.runtime.spawn("local request", async move { service.commit_on(&ctx, request, terms).await });
        Some(or_else(answer, KvError::Unknown))
    }

    fn changes(&self, call: LocalCall, request: ChangesRequest) -> Option<LocalAnswer<ChangesReply>> {
        // A node has a limited number of watches, so this one ends with its caller.
        let ctx = self.local_ctx(call)?;
        let service = Arc::clone(&self.service);
        let answer = self.runtime.spawn("local request", async move { service.changes(ctx, request).await });
        Some(or_else(WhileAwaited::new(answer), KvError::Draining))
    }
}

/// Returns the answer of a request, or `stopped` if it ends without one.
fn or_else<T, E: Into<KvError>, Ended>(
    answer: impl Future<Output = Result<Result<T, E>, Ended>> + Send + 'static,
    stopped: KvError,
) -> BoxFuture<Result<T, KvError>> {
    Box::pin(async move { answer.await.map_or(Err(stopped), |answer| answer.map_err(Into::into)) })
}

/// Maximum time of a read. Clients wait as long for a node that is alive before they ask another one as well.
const READ_TIME_MAX: Duration = Duration::from_secs(1);
