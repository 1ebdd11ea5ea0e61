//! Dispatches HTTP requests to the workers, and holds them while the node starts.

use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::KvError;
use rpc_core::runtime::{Instant, Runtime, Task};
use tokio::sync::SetOnce;

use super::repeat::{Failure, repeat};
use super::writer::{Write, Writer};
use crate::replica::while_awaited::WhileAwaited;
use crate::service::admit::origin::Origin;
use crate::service::{Running, Service};
use crate::types::{Answer, Error, RequestContext, WriteError, Written};

/// Node for callers in the same process. It exists before the node has started, and requests wait for that. Cheap to clone.
///
/// A request with a [`RequestContext`] passes the node's admission, and is repeated over changes of the leader until its time
/// is over. It begins when its future is first polled. A write is then settled even if the future is dropped, and other
/// requests end. The futures are boxed, so that they are compiled with this crate.
#[derive(Clone)]
pub struct LocalNode(pub(super) Arc<Shared>);

pub(super) struct Shared {
    /// Runtime of the HTTP server.
    pub(super) runtime: Runtime,
    started: SetOnce<Started>,
}

/// Node that has started.
pub(super) struct Started {
    pub(super) running: Running,
    inside: Arc<Inside>,
}

/// Thread on which a request is served.
#[derive(Clone, Copy)]
pub(super) enum Thread {
    /// Any worker. This is for the frequent requests.
    Worker,
    /// Thread of consensus. This is for requests about the node and its cluster, whose steps must not overlap with its own.
    Node,
}

/// Context of requests.
struct Inside {
    service: Arc<Service>,
    writer: Writer,
}

/// Request that is being served.
pub struct Call {
    inside: Arc<Inside>,
    pub(super) context: RequestContext,
    /// End of the client's time, on the clock of the node.
    pub(super) deadline: Instant,
}

impl LocalNode {
    /// Creates the node for callers whose tasks run in `runtime`. Requests wait for [`LocalNode::start`].
    pub fn new(runtime: Runtime) -> Self {
        Self(Arc::new(Shared { runtime, started: SetOnce::new() }))
    }

    /// Passes the requests to `service` from now on, which must have started. Only the first call has an effect.
    pub fn start(&self, service: &Arc<Service>) {
        let running = service.running().expect("the service has started").clone();
        let inside = Inside { service: Arc::clone(service), writer: Writer::new(Arc::clone(service)) };
        let _ = self.0.started.set(Started { running, inside: Arc::new(inside) });
    }

    /// Closes the sessions of the HTTP server within `timeout`, except for those with a write of unknown outcome.
    pub async fn close(&self, timeout: Duration) {
        if self.started().is_some() {
            let context = RequestContext { timeout, ..RequestContext::internal() };
            let closed = self.ask_node(context, |call| async move {
                call.writer().close(call.deadline).await;
                Ok(())
            });
            // A session that is not closed expires.
            let _ = self.0.runtime.timeout(timeout, closed).await;
        }
    }

    /// Returns the node if it has started.
    pub(super) fn started(&self) -> Option<&Started> {
        self.0.started.get()
    }

    /// Tells the node's budget that the HTTP server holds `size` bytes. Returns the number that it may hold.
    pub fn settle_memory(&self, size: usize) -> usize {
        let room = self.service().map(|service| service.memory.settle_with_http(size as u64));
        room.and_then(|room| usize::try_from(room).ok()).unwrap_or(usize::MAX)
    }

    /// Returns the service of the node if it has started.
    pub(super) fn service(&self) -> Option<&Service> {
        Some(self.started()?.service())
    }

    /// Waits for the start of the node, however long that takes.
    pub(super) async fn start_awaited(&self) -> &Started {
        self.0.started.wait().await
    }

    /// Waits for the start of the node, and takes the time for that from `timeout`.
    pub(super) async fn wait_for_start(&self, timeout: &mut Duration) -> Result<&Started, Error> {
        if let Some(started) = self.started() {
            return Ok(started);
        }
        let runtime = &self.0.runtime;
        let deadline = runtime.now() + *timeout;
        // Boxed because it is large, and few requests need it.
        let started = Box::pin(runtime.timeout_at(deadline, self.0.started.wait())).await;
        *timeout = deadline - runtime.now();
        started.map_err(|_| starting())
    }

    /// Performs a request on a worker. It ends if its answer is dropped.
    pub fn ask<T, F>(
        &self,
        context: RequestContext,
        request: impl FnOnce(Call) -> F + Send + 'static,
    ) -> Answer<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.ask_on(Thread::Worker, context, request)
    }

    /// As [`LocalNode::ask`], on the thread of consensus.
    pub fn ask_node<T, F>(
        &self,
        context: RequestContext,
        request: impl FnOnce(Call) -> F + Send + 'static,
    ) -> Answer<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.ask_on(Thread::Node, context, request)
    }

    fn ask_on<T, F>(
        &self,
        thread: Thread,
        mut context: RequestContext,
        request: impl FnOnce(Call) -> F + Send + 'static,
    ) -> Answer<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let node = self.clone();
        Box::pin(async move {
            let started = node.wait_for_start(&mut context.timeout).await?;
            let answer = WhileAwaited::new(started.spawn(thread, context, request));
            answer.await.unwrap_or(Err(Error::Store(KvError::Draining)))
        })
    }

    /// As [`LocalNode::ask`], for a request with an effect. It goes on if its answer is dropped. Returns `None` if the
    /// node stops while it has the request.
    pub(super) async fn perform<T, F>(
        &self,
        thread: Thread,
        mut context: RequestContext,
        request: impl FnOnce(Call) -> F + Send + 'static,
    ) -> Result<Option<T>, Error>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let started = self.wait_for_start(&mut context.timeout).await?;
        Ok(started.spawn(thread, context, request).await.ok())
    }

    /// As [`LocalNode::perform`], for a write through the [`Writer`].
    pub(super) fn settle<T, F>(
        &self,
        context: RequestContext,
        write: impl FnOnce(Call) -> F + Send + 'static,
    ) -> Written<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, WriteError>> + Send + 'static,
    {
        let node = self.clone();
        Box::pin(async move {
            node.perform(Thread::Worker, context, write).await?.unwrap_or(Err(WriteError::Interrupted))
        })
    }
}

/// Returns the refusal of a node that has not started yet.
pub(super) fn starting() -> Error {
    KvError::NotMember { phase: "it is starting".to_owned() }.into()
}

impl Started {
    pub(super) fn service(&self) -> &Service {
        &self.inside.service
    }

    /// Starts a request as a task of its own. As a part of its connection, it would keep its turn in the admission while a
    /// client that takes no answers holds that up.
    fn spawn<F>(
        &self,
        thread: Thread,
        context: RequestContext,
        request: impl FnOnce(Call) -> F,
    ) -> Task<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let service = self.service();
        let runtime = match thread {
            Thread::Worker => &service.workers,
            Thread::Node => service.runtime(),
        };
        runtime.spawn("port request", request(self.call(context)))
    }

    /// Begins a request.
    pub(super) fn call(&self, context: RequestContext) -> Call {
        let deadline = self.service().runtime().now() + context.timeout;
        Call { inside: Arc::clone(&self.inside), context, deadline }
    }
}

impl Call {
    /// Returns the service of the node.
    pub fn service(&self) -> &Service {
        &self.inside.service
    }

    pub(super) fn writer(&self) -> &Writer {
        &self.inside.writer
    }

    /// Returns a write that may take until the end of the client's time.
    pub(super) fn begin_write(&self) -> Write<'_> {
        self.writer().begin(self.deadline)
    }

    /// Returns the sender of the request, for its admission.
    pub fn origin(&self) -> Origin<'_> {
        Origin::Local { context: &self.context, deadline: self.deadline }
    }

    /// Repeats a request that the node cannot serve at the moment, until the end of the client's time.
    pub fn repeat<T, E: Into<Failure>, F: Future<Output = Result<T, E>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> impl Future<Output = Result<T, Error>> {
        repeat(self.service().runtime(), self.deadline, attempt)
    }
}
