//! Requests from another thread of this process: that of the HTTP port.
//!
//! They are served on the thread of the node, as those of all clients. Waking a task on another thread takes a
//! system call each time. So requests and answers cross in batches.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use kv_client::api::{
    Caller, ChangesReply, ChangesRequest, CommitAnswer, CommitRequest, Kv, KvError, KvStore, ReadReply,
    ReadRequest, Terms, WriteAnswer, WriteRequest,
};
use kv_client::{LocalAnswer, LocalCall, LocalNode};
use rpc_core::endpoint::CallId;
use rpc_core::rpc::{Ctx, context};
use rpc_core::runtime::{BoxFuture, Runtime};
use rpc_core::security::Identity;
use tokio::sync::{mpsc, oneshot};

use super::Server;

/// Ways to the thread of the node and back.
pub(super) struct Crossing {
    requests: Queue,
    answers: Queue,
    /// The port as the caller of requests: a program with the cluster's key.
    caller: Arc<context::Caller>,
}

/// Work that one thread has for another one. It has no limit of its own: the port limits its requests.
#[derive(Clone)]
struct Queue {
    /// Gone with the tasks of the first thread.
    batch: Weak<Mutex<Batch>>,
    /// Tells the task that sends a batch that there is one.
    begun: mpsc::UnboundedSender<()>,
}

/// Jobs that were not sent yet.
struct Batch {
    jobs: Vec<Job>,
    to: mpsc::UnboundedSender<Vec<Job>>,
}

type Job = Box<dyn FnOnce() + Send>;

/// Number of jobs that are sent without waiting for more. With larger batches, the two threads would take turns
/// instead of working side by side.
const BATCH_COUNT_MAX: usize = 16;

impl Queue {
    fn start(from: &Runtime, to: &Runtime) -> Self {
        let (begun, mut beginnings) = mpsc::unbounded_channel();
        let (sender, mut batches) = mpsc::unbounded_channel();
        let batch = Arc::new(Mutex::new(Batch { jobs: Vec::new(), to: sender }));
        let queue = Self { batch: Arc::downgrade(&batch), begun };
        from.spawn("local sender", async move {
            while beginnings.recv().await.is_some() {
                // The other tasks that are ready add their jobs first.
                tokio::task::yield_now().await;
                while beginnings.try_recv().is_ok() {}
                lock(&batch).send();
            }
        });
        to.spawn("local receiver", async move {
            while let Some(batch) = batches.recv().await {
                batch.into_iter().for_each(|job| job());
            }
        });
        queue
    }

    /// Adds a job. It is dropped if one of the threads has ended.
    fn push(&self, job: impl FnOnce() + Send + 'static) {
        let Some(batch) = self.batch.upgrade() else { return };
        let mut batch = lock(&batch);
        batch.jobs.push(Box::new(job));
        if batch.jobs.len() >= BATCH_COUNT_MAX {
            batch.send();
        } else if batch.jobs.len() == 1 {
            let _ = self.begun.send(());
        }
    }
}

impl Batch {
    fn send(&mut self) {
        if !self.jobs.is_empty() {
            let _ = self.to.send(mem::take(&mut self.jobs));
        }
    }
}

fn lock(batch: &Mutex<Batch>) -> MutexGuard<'_, Batch> {
    batch.lock().unwrap_or_else(PoisonError::into_inner)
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
        let crossing = Crossing {
            requests: Queue::start(runtime, &self.runtime),
            answers: Queue::start(&self.runtime, runtime),
            caller,
        };
        Self { crossing: Some(Arc::new(crossing)), ..self.clone() }
    }

    /// As [`Server::read_locally`], for a client of the port.
    pub fn read_locally_for(
        &self,
        caller: Caller,
        request: ReadRequest,
    ) -> Option<BoxFuture<Result<ReadReply, KvError>>> {
        if self.node.other_leader().is_some() {
            return None;
        }
        let service = Arc::clone(&self.service);
        Some(
            self.on_node(
                KvError::Draining,
                move || async move { service.read_locally(caller, request).await },
            ),
        )
    }

    /// Performs a request on the thread of the node. It fails with `stopped` if the node drops its tasks.
    ///
    /// The future is made there, so that its memory stays with one processor.
    pub(super) fn on_node<T, F>(
        &self,
        stopped: KvError,
        request: impl FnOnce() -> F + Send + 'static,
    ) -> BoxFuture<Result<T, KvError>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, KvError>> + Send + 'static,
    {
        let Some(crossing) = &self.crossing else {
            let answer = self.runtime.spawn("local request", request());
            return Box::pin(async move { answer.await.unwrap_or(Err(stopped)) });
        };
        let (runtime, answers) = (self.runtime.clone(), crossing.answers.clone());
        let (sender, answer) = oneshot::channel();
        crossing.requests.push(move || {
            runtime.spawn("local request", async move {
                let answer = request().await;
                answers.push(move || drop(sender.send(answer)));
            });
        });
        Box::pin(async move { answer.await.unwrap_or(Err(stopped)) })
    }

    /// Returns the context of a call; `None` without [`Server::called_from`].
    fn context(&self, call: LocalCall) -> Option<Ctx> {
        let caller = Arc::clone(&self.crossing.as_ref()?.caller);
        let mut ctx = Ctx::new(caller, CallId(0), self.runtime.now() + call.timeout);
        ctx.meta = Some(Arc::new(call.meta));
        Some(ctx)
    }
}

impl LocalNode for Server {
    fn write(&self, call: LocalCall, request: WriteRequest) -> Option<LocalAnswer<WriteAnswer>> {
        let (ctx, service) = (self.context(call)?, Arc::clone(&self.service));
        Some(self.on_node(KvError::Unknown, move || async move { service.write(ctx, request).await }))
    }

    fn commit(
        &self,
        call: LocalCall,
        request: CommitRequest,
        terms: Option<Terms>,
    ) -> Option<LocalAnswer<CommitAnswer>> {
        let (ctx, service) = (self.context(call)?, Arc::clone(&self.service));
        Some(
            self.on_node(
                KvError::Unknown,
                move || async move { service.commit_on(&ctx, request, terms).await },
            ),
        )
    }

    fn changes(&self, call: LocalCall, request: ChangesRequest) -> Option<LocalAnswer<ChangesReply>> {
        let (ctx, service) = (self.context(call)?, Arc::clone(&self.service));
        // A node has a limited number of watches, so this one ends with its caller.
        let (waits, has_left) = oneshot::channel::<()>();
        let answer = self.on_node(KvError::Draining, move || async move {
            tokio::select! {
                biased;
                answer = service.changes(ctx, request) => answer,
                _ = has_left => Err(KvError::Deadline),
            }
        });
        Some(Box::pin(async move {
            let _waits = waits;
            answer.await
        }))
    }
}
