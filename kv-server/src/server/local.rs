//! Requests from another thread of this process: that of the HTTP port. They are served on the thread of the node,
//! as those of all clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client::api::{
    ADDRESS, AuthToken, Caller, ChangesReply, ChangesRequest, CommitAnswer, CommitRequest, Credentials, Kv,
    KvAuth, KvError, KvStore, Login, ReadReply, ReadRequest, Terms, WriteAnswer, WriteRequest,
};
use kv_client::{LocalAnswer, LocalCall, LocalNode};
use rpc_core::endpoint::CallId;
use rpc_core::rpc::meta::Meta;
use rpc_core::rpc::{Ctx, context};
use rpc_core::runtime::{BoxFuture, Runtime};
use rpc_core::security::Identity;
use tokio::sync::oneshot;

use super::Server;
use super::crossing::Crossing;
use crate::service::Service;

/// Context of requests on the thread of the node. Only that thread clones its parts, because two processors that
/// count the same references wait for each other.
pub(super) struct Inside {
    service: Arc<Service>,
    /// The port as the caller of requests: a program with the cluster's key.
    caller: Arc<context::Caller>,
}

impl Server {
    /// Returns the same node for requests from tasks of `runtime`, which has a thread of its own.
    #[must_use]
    pub fn called_from(&self, runtime: &Runtime) -> Self {
        let address = self.peer.local_addr();
        let caller = Arc::new(context::Caller {
            address,
            client_id: 0,
            identity: Identity::SharedKey,
            caller: self.peer.remote(address),
            runtime: self.runtime.clone(),
        });
        let inside = Inside { service: Arc::clone(&self.service), caller };
        Self { crossing: Some(Arc::new(Crossing::start(runtime, &self.runtime, inside))), ..self.clone() }
    }

    /// As [`Server::read_locally`], for a client of the port.
    pub fn read_locally_for(
        &self,
        caller: Caller,
        request: ReadRequest,
    ) -> Option<BoxFuture<Result<ReadReply, KvError>>> {
        let read = move |service: Arc<Service>| async move { service.read_locally(caller, request).await };
        self.node.other_leader().is_none().then(|| self.on_node(KvError::Draining, read))
    }

    /// Returns a token for a client of the port at `address`. Returns `None` without [`Server::called_from`].
    #[doc(hidden)]
    pub fn log_in(
        &self,
        credentials: Credentials,
        address: SocketAddr,
    ) -> Option<BoxFuture<Result<AuthToken, KvError>>> {
        let mut meta = Meta::default();
        meta.extra.extend(Login::from(Caller::Anyone).to_entries());
        meta.extra.insert(ADDRESS, address.to_string().into());
        // No hash is computed for a client that has left.
        self.call_while_awaited(LOGIN_TIME_MAX, meta, |service, ctx| async move {
            service.authenticate(ctx, credentials).await
        })
    }

    /// Performs a request on the thread of the node. It fails with `stopped` if the node drops its tasks.
    pub(super) fn on_node<T, F>(
        &self,
        stopped: KvError,
        request: impl FnOnce(Arc<Service>) -> F + Send + 'static,
    ) -> BoxFuture<Result<T, KvError>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, KvError>> + Send + 'static,
    {
        match &self.crossing {
            Some(crossing) => {
                or_else(crossing.perform(|inside| request(Arc::clone(&inside.service))), stopped)
            }
            None => or_else(self.runtime.spawn("local request", request(Arc::clone(&self.service))), stopped),
        }
    }

    /// As [`Server::on_node`], with the context of a call. Returns `None` without [`Server::called_from`].
    fn call_on_node<T, F>(
        &self,
        timeout: Duration,
        meta: Meta,
        stopped: KvError,
        request: impl FnOnce(Arc<Service>, Ctx) -> F + Send + 'static,
    ) -> Option<LocalAnswer<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, KvError>> + Send + 'static,
    {
        let deadline = self.runtime.now() + timeout;
        let answer = self.crossing.as_ref()?.perform(move |Inside { service, caller }| {
            let mut ctx = Ctx::new(Arc::clone(caller), CallId(0), deadline);
            ctx.meta = Some(Arc::new(meta));
            request(Arc::clone(service), ctx)
        });
        Some(or_else(answer, stopped))
    }

    /// As [`Server::call_on_node`], for a request that ends when its answer is dropped.
    fn call_while_awaited<T, F>(
        &self,
        timeout: Duration,
        meta: Meta,
        request: impl FnOnce(Arc<Service>, Ctx) -> F + Send + 'static,
    ) -> Option<LocalAnswer<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, KvError>> + Send + 'static,
    {
        let (waits, has_left) = oneshot::channel::<()>();
        let answer = self.call_on_node(timeout, meta, KvError::Draining, |service, ctx| async move {
            tokio::select! {
                biased;
                answer = request(service, ctx) => answer,
                _ = has_left => Err(KvError::Deadline),
            }
        })?;
        Some(Box::pin(async move {
            let _waits = waits;
            answer.await
        }))
    }
}

/// Returns the answer of a request, or `stopped` if it ends without one.
fn or_else<T, E>(
    answer: impl Future<Output = Result<Result<T, KvError>, E>> + Send + 'static,
    stopped: KvError,
) -> BoxFuture<Result<T, KvError>> {
    Box::pin(async move { answer.await.unwrap_or(Err(stopped)) })
}

impl LocalNode for Server {
    fn write(&self, call: LocalCall, request: WriteRequest) -> Option<LocalAnswer<WriteAnswer>> {
        self.call_on_node(call.timeout, call.meta, KvError::Unknown, |service, ctx| async move {
            service.write(ctx, request).await
        })
    }

    fn commit(
        &self,
        call: LocalCall,
        request: CommitRequest,
        terms: Option<Terms>,
    ) -> Option<LocalAnswer<CommitAnswer>> {
        self.call_on_node(call.timeout, call.meta, KvError::Unknown, |service, ctx| async move {
            service.commit_on(&ctx, request, terms).await
        })
    }

    fn changes(&self, call: LocalCall, request: ChangesRequest) -> Option<LocalAnswer<ChangesReply>> {
        // A node has a limited number of watches, so this one ends with its caller.
        self.call_while_awaited(call.timeout, call.meta, |service, ctx| async move {
            service.changes(ctx, request).await
        })
    }
}

/// Maximum time of a login. Users with different passwords that log in at once wait for each other's hashes.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);
