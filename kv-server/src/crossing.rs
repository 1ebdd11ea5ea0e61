//! Way from one thread to another one and back, for requests and their answers.
//!
//! Waking a task on another thread takes a system call each time. So requests and answers cross in batches. One task
//! serves all requests, because a task for each costs as much as a short request does.

use std::mem;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::thread;

use futures_util::{FutureExt, StreamExt, stream};
use pin_project_lite::pin_project;
use rpc_core::runtime::{BoxFuture, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;

/// Number of requests or answers that are sent without waiting for more. With larger batches, the two threads would
/// take turns instead of working side by side.
const BATCH_COUNT_MAX: usize = 16;

/// Way to a thread that has a `C`. It has no limit of its own: its user limits the open requests.
pub(crate) struct Crossing<C> {
    /// Gone with the tasks of the first thread.
    batch: Weak<Mutex<Batch<C>>>,
    /// Tells the task that sends a batch that there is one.
    begun: mpsc::UnboundedSender<()>,
}

/// Requests that were not sent yet.
struct Batch<C> {
    requests: Vec<Request<C>>,
    to: mpsc::UnboundedSender<Vec<Request<C>>>,
}

// With aliases instead of these two types, the compiler cannot prove that `serve` is `Send`.
struct Request<C>(Box<dyn FnOnce(&C) -> Performing + Send>);
type Performing = BoxFuture<Option<Answer>>;
/// Hands an answer to its caller.
struct Answer(Box<dyn FnOnce() + Send>);

impl<C: Send + 'static> Crossing<C> {
    /// Starts the way for the tasks of `from`. Requests run in `to`, with `context`.
    pub(crate) fn start(from: &Runtime, to: &Runtime, context: C) -> Self {
        let (begun, mut beginnings) = mpsc::unbounded_channel();
        let (sender, requests) = mpsc::unbounded_channel();
        let (answers, mut answered) = mpsc::unbounded_channel();
        let batch = Arc::new(Mutex::new(Batch { requests: Vec::new(), to: sender }));
        let crossing = Self { batch: Arc::downgrade(&batch), begun };
        from.spawn("local sender", async move {
            while beginnings.recv().await.is_some() {
                // The other tasks that are ready add their requests first.
                yield_now().await;
                while beginnings.try_recv().is_ok() {}
                lock(&batch).send();
            }
        });
        to.spawn("local requests", serve(context, requests, answers));
        from.spawn("local answers", async move {
            while let Some(batch) = answered.recv().await {
                batch.into_iter().for_each(|Answer(answer)| answer());
            }
        });
        crossing
    }

    /// Performs a request on the other thread, even if the returned channel is dropped. The channel closes if the
    /// request panics, or if one of the threads has ended.
    ///
    /// The future is made there, so that its memory stays with one processor.
    pub(crate) fn perform<F>(
        &self,
        request: impl FnOnce(&C) -> F + Send + 'static,
    ) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (sender, answer) = oneshot::channel();
        self.push(Request(Box::new(move |context| {
            let request = AssertUnwindSafe(request(context)).catch_unwind();
            Box::pin(request.map(|ended| Some(Answer::new(sender, ended.ok()?))))
        })));
        answer
    }

    /// As [`Crossing::perform`], for a request that ends when the returned channel is dropped.
    pub(crate) fn perform_while_awaited<F>(
        &self,
        request: impl FnOnce(&C) -> F + Send + 'static,
    ) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (sender, answer) = oneshot::channel();
        self.push(Request(Box::new(move |context| {
            let request = AssertUnwindSafe(request(context)).catch_unwind();
            Box::pin(WhileAwaited { request, sender: Some(sender) })
        })));
        answer
    }

    fn push(&self, request: Request<C>) {
        let Some(batch) = self.batch.upgrade() else { return };
        let mut batch = lock(&batch);
        batch.requests.push(request);
        if batch.requests.len() >= BATCH_COUNT_MAX {
            batch.send();
        } else if batch.requests.len() == 1 {
            let _ = self.begun.send(());
        }
    }
}

impl Answer {
    fn new<T: Send + 'static>(sender: oneshot::Sender<T>, output: T) -> Self {
        Self(Box::new(move || drop(sender.send(output))))
    }
}

pin_project! {
    /// Request that ends when its caller has left. An async block would store the request twice.
    struct WhileAwaited<F, T> {
        #[pin]
        request: F,
        sender: Option<oneshot::Sender<T>>,
    }
}

impl<T: Send + 'static, F: Future<Output = thread::Result<T>>> Future for WhileAwaited<F, T> {
    type Output = Option<Answer>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        let this = self.project();
        if let Poll::Ready(ended) = this.request.poll(cx) {
            let answer = this.sender.take().zip(ended.ok());
            return Poll::Ready(answer.map(|(sender, output)| Answer::new(sender, output)));
        }
        match this.sender {
            Some(sender) => sender.poll_closed(cx).map(|()| None),
            None => Poll::Ready(None),
        }
    }
}

impl<C> Batch<C> {
    fn send(&mut self) {
        if !self.requests.is_empty() {
            let _ = self.to.send(mem::take(&mut self.requests));
        }
    }
}

fn lock<C>(batch: &Mutex<Batch<C>>) -> MutexGuard<'_, Batch<C>> {
    batch.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Performs all requests side by side, until no further one can come.
async fn serve<C: Send + 'static>(
    context: C,
    mut requests: mpsc::UnboundedReceiver<Vec<Request<C>>>,
    answers: mpsc::UnboundedSender<Vec<Answer>>,
) {
    let requests = stream::poll_fn(move |cx| requests.poll_recv(cx)).flat_map(stream::iter);
    let ended = requests.map(move |Request(request)| request(&context)).buffer_unordered(usize::MAX).boxed();
    let mut batches = ended.ready_chunks(BATCH_COUNT_MAX);
    // After tokio's budget for one task, each further request that is ready would be polled in vain.
    while let Some(batch) = unconstrained(batches.next()).await {
        let _ = answers.send(batch.into_iter().flatten().collect());
        // Requests that never pause must not keep the other tasks from running.
        yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use rpc_core::driver::system;

    use super::*;

    #[test]
    fn a_request_that_waits_or_panics_holds_up_no_other() {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let runtime = system::runtime(tokio.handle().clone());
        let crossing = Crossing::start(&runtime, &runtime, 100);
        tokio.block_on(async {
            let _waiting = crossing.perform(|_| pending::<()>());
            assert!(crossing.perform(|_| async { panic!("a bug") }).await.is_err());
            let count = 2 * BATCH_COUNT_MAX + 1;
            let sums: Vec<_> = (0..count).map(|n| crossing.perform(move |base| ready(base + n))).collect();
            for (n, sum) in sums.into_iter().enumerate() {
                assert_eq!(sum.await, Ok(100 + n));
            }
        });
    }
}
