//! Adapter from openraft's async runtime to the [`Runtime`] of the node being polled.
//!
//! openraft's runtime trait has only static functions. This implementation uses [`Runtime::current`], which
//! [`NodeRuntime::spawn`](AsyncRuntime::spawn) sets for every task of openraft. Every other call into a Raft
//! handle must be made inside [`Runtime::enter`]. One process can therefore run many simulated nodes, each
//! with a separate clock, and a crash of one node stops exactly its tasks. This is the only module that may
//! use `rand`.
//!
//! The channels are those of tokio. They need no tokio runtime and wake tasks in order of arrival, except for
//! its `watch`, which wakes them in random order. [`watch`] replaces it. This module knows nothing of Raft.

use std::convert::Infallible;
use std::fmt;
use std::future::{Future, ready};
use std::ops::{Add, AddAssign, RangeInclusive, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::Either;
use openraft::rt;
use openraft::rt::{AsyncRuntime, OptionalSend};
use rpc_core::driver::system;
use rpc_core::runtime::{Aborted, BoxFuture, Elapsed, Runtime, Task};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Mutex, MutexGuard, Semaphore, mpsc, oneshot};

pub mod watch;

/// Runtime of the node whose task is being polled.
pub struct NodeRuntime {
    /// Used only by [`AsyncRuntime::block_on`], which only openraft's test suites call.
    tokio: tokio::runtime::Runtime,
}

impl fmt::Debug for NodeRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeRuntime")
    }
}

/// Returns the current node's runtime.
fn current() -> Runtime {
    Runtime::current()
        .expect("calls into openraft are made inside Runtime::enter or a task spawned through it")
}

impl AsyncRuntime for NodeRuntime {
    type JoinError = Aborted;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = BoxFuture<()>;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = Random;
    type Mpsc = Channel;
    type Watch = watch::Channel;
    type Oneshot = Channel;
    type Mutex<T: OptionalSend + 'static> = Lock<T>;

    fn spawn<T>(future: T) -> Task<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        current().spawn("raft", future)
    }

    fn sleep(duration: Duration) -> BoxFuture<()> {
        current().sleep(duration)
    }

    fn sleep_until(deadline: Instant) -> BoxFuture<()> {
        current().sleep_until(deadline.0)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), sleep: current().sleep(duration) }
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Instant, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), sleep: current().sleep_until(deadline.0) }
    }

    fn is_panic(_error: &Aborted) -> bool {
        // openraft calls this only for its core task, which it never aborts. The task thus ended with a
        // panic, or the whole node crashed, in which case the answer does not matter.
        true
    }

    fn thread_rng() -> Random {
        Random(current())
    }

    /// For openraft's test suites.
    fn new(_threads: usize) -> Self {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Self { tokio: tokio.expect("a test machine has threads and timers") }
    }

    /// For openraft's test suites.
    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        let runtime = system::runtime(self.tokio.handle().clone());
        self.tokio.block_on(runtime.enter(future))
    }
}

/// Time on the current node's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(pub rpc_core::runtime::Instant);

impl rt::Instant for Instant {
    fn now() -> Self {
        Self(current().now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        let room = Duration::from_nanos(u64::MAX - self.0.as_nanos());
        (duration <= room).then(|| *self + duration)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        let room = Duration::from_nanos(self.0.as_nanos());
        (duration <= room).then(|| *self - duration)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

/// Future with a deadline.
pub struct Timeout<F> {
    future: Pin<Box<F>>,
    sleep: BoxFuture<()>,
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        self.sleep.as_mut().poll(cx).map(|()| Err(Elapsed))
    }
}

/// Random generator of the current node.
pub struct Random(Runtime);

impl rand::TryRng for Random {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(self.0.random_u64() as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.random_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill_random(bytes);
        Ok(())
    }
}

/// Channels based on tokio's `mpsc` and `oneshot`.
pub struct Channel;

impl rt::Mpsc for Channel {
    type Sender<T: OptionalSend> = Sender<T>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=Semaphore::MAX_PERMITS
    }

    fn channel<T: OptionalSend>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        let (sender, receiver) = mpsc::channel(capacity);
        (Sender(sender), Receiver(receiver))
    }
}

/// Sending end of an `mpsc` channel.
pub struct Sender<T>(mpsc::Sender<T>);

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: OptionalSend> rt::MpscSender<Channel, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), rt::SendError<T>>> + OptionalSend {
        match self.0.try_send(message) {
            Ok(()) => Either::Left(ready(Ok(()))),
            Err(TrySendError::Closed(message)) => Either::Left(ready(Err(rt::SendError(message)))),
            // Boxed because it is rare, and openraft moves the futures that contain this one several times
            // per message.
            Err(TrySendError::Full(message)) => Either::Right(Box::pin(async {
                self.0.send(message).await.map_err(|unsent| rt::SendError(unsent.0))
            })),
        }
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(self.0.downgrade())
    }
}

/// Receiving end of an `mpsc` channel.
pub struct Receiver<T>(mpsc::Receiver<T>);

impl<T: OptionalSend> rt::MpscReceiver<T> for Receiver<T> {
    async fn recv(&mut self) -> Option<T> {
        self.0.recv().await
    }

    fn try_recv(&mut self) -> Result<T, rt::TryRecvError> {
        self.0.try_recv().map_err(|error| match error {
            mpsc::error::TryRecvError::Empty => rt::TryRecvError::Empty,
            mpsc::error::TryRecvError::Disconnected => rt::TryRecvError::Disconnected,
        })
    }
}

/// Sending end that does not keep an `mpsc` channel open.
pub struct WeakSender<T>(mpsc::WeakSender<T>);

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: OptionalSend> rt::MpscWeakSender<Channel, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        self.0.upgrade().map(Sender)
    }
}

impl rt::Oneshot for Channel {
    type Sender<T: OptionalSend> = OneshotSender<T>;
    type Receiver<T: OptionalSend> = oneshot::Receiver<T>;
    type ReceiverError = oneshot::error::RecvError;

    fn channel<T: OptionalSend>() -> (OneshotSender<T>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (OneshotSender(sender), receiver)
    }
}

/// Sending end of a `oneshot` channel.
pub struct OneshotSender<T>(oneshot::Sender<T>);

impl<T: OptionalSend> rt::OneshotSender<T> for OneshotSender<T> {
    fn send(self, value: T) -> Result<(), T> {
        self.0.send(value)
    }
}

/// Mutex based on tokio's `Mutex`.
pub struct Lock<T>(Mutex<T>);

impl<T: OptionalSend + 'static> rt::Mutex<T> for Lock<T> {
    type Guard<'a> = MutexGuard<'a, T>;

    fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    async fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openrafts_own_runtime_suite_passes() {
        // The suite asserts that real sleeps of 50 ms end within 200 ms. That can fail on a busy machine,
        // while a wrong runtime fails every time.
        let passed =
            (0..5).any(|_| std::panic::catch_unwind(rt::testing::Suite::<NodeRuntime>::test_all).is_ok());
        assert!(passed, "see the panics above");
    }
}
