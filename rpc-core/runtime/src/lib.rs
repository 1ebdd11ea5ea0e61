//! Time, randomness and tasks for everything above the drivers.
//!
//! Product code has no clock, no spawner and no random generator of its own: it holds a [`Runtime`]. On a
//! real machine that is [`crate::driver::system::runtime`]; in a test it is a node of [`crate::sim::World`],
//! where the same calls run in virtual time from one seed. A task that was spawned through a runtime gets it
//! with [`Runtime::current`]. Libraries with static runtime traits (openraft) rely on that.

mod boot_time;
mod current;
pub mod driver;
pub mod random;
pub mod sim;
mod timeout;

use std::any::Any;
use std::fmt;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::oneshot;

use self::current::Within;
use self::timeout::{Limit, Timeout};

pub use boot_time::BootTime;

/// A boxed future that may move between threads.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A point on one node's monotonic clock: nanoseconds since an origin that only that node knows.
///
/// Two nodes' instants must not be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// Returns the instant `nanos` nanoseconds after the clock's origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the clock's origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the microseconds since the clock's origin, rounded down.
    pub const fn as_micros(self) -> u64 {
        self.0 / 1_000
    }

    /// Returns the time since `earlier`; zero if `earlier` is later.
    #[inline]
    pub const fn saturating_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    /// Saturates at the end of the clock (584 years).
    #[inline]
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    /// Saturates at the clock's origin.
    #[inline]
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    /// Saturates at zero, as [`Instant::saturating_since`] does.
    #[inline]
    fn sub(self, earlier: Self) -> Duration {
        self.saturating_since(earlier)
    }
}

/// Functions that a [`Runtime`] needs, implemented once for real machines and once for the simulated world.
pub trait Backend: Send + Sync + 'static {
    /// Returns the time of the node's monotonic clock.
    fn now(&self) -> Instant;

    /// Returns the time of the node's boot clock, which also runs while the machine is suspended. The default
    /// is the monotonic clock, which does not notice suspensions.
    fn boot_time(&self) -> BootTime {
        BootTime::new(Duration::from_nanos(self.now().as_nanos()))
    }

    /// Returns the milliseconds since the Unix epoch by the node's wall clock, which may jump.
    fn wall_ms(&self) -> u64;

    /// Completes at or after `deadline` on the node's monotonic clock.
    fn sleep_until(&self, deadline: Instant) -> BoxFuture<()>;

    /// Runs `task` until it ends or is aborted through the returned handle.
    fn spawn(&self, name: &'static str, task: BoxFuture<()>) -> Abort;

    /// Runs `task`, which may block on a disk, on a thread of its own (in simulation: as an ordinary task).
    fn spawn_thread(&self, name: &'static str, task: BoxFuture<()>);

    /// Fills `bytes` with random bytes: from the system on a real machine, from the seed in simulation.
    fn fill_random(&self, bytes: &mut [u8]);

    /// Returns a random number from the processor, if it has a generator.
    #[doc(hidden)]
    fn hardware_random(&self) -> Option<u64> {
        None
    }

    /// Returns a number that rises after the whole process has stood still for more than 2 s, if that can be told from a
    /// blocked thread.
    #[doc(hidden)]
    fn pause_count(&self) -> Option<u64> {
        None
    }

    /// Records an event in the trace of a simulation. Real machines have no trace: the default does nothing.
    fn trace(&self, _event: &dyn Fn() -> String) {}
}

/// Stops a task at its next suspension point; a second call does nothing.
pub type Abort = Box<dyn Fn() + Send + Sync>;

/// Access to time, randomness and tasks. Cheap to clone.
#[derive(Clone)]
pub struct Runtime {
    backend: Arc<dyn Backend>,
}

impl Runtime {
    /// Creates a runtime with this backend.
    pub fn new(backend: Arc<dyn Backend>) -> Self {
        Self { backend }
    }

    /// Returns the runtime through which the current task of this thread was spawned or entered, if any.
    pub fn current() -> Option<Self> {
        current::get()
    }

    /// Returns the time of the node's monotonic clock.
    #[inline]
    pub fn now(&self) -> Instant {
        self.backend.now()
    }

    /// Returns the time of the node's boot clock, which also runs while the machine is suspended.
    pub fn boot_time(&self) -> BootTime {
        self.backend.boot_time()
    }

    /// Returns the milliseconds since the Unix epoch by the node's wall clock, which may jump. It suits
    /// times that people read or that machines exchange, never the length of a time.
    pub fn wall_ms(&self) -> u64 {
        self.backend.wall_ms()
    }

    /// Completes `duration` from now.
    pub fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.sleep_until(self.now() + duration)
    }

    /// Completes at or after `deadline`.
    pub fn sleep_until(&self, deadline: Instant) -> BoxFuture<()> {
        self.backend.sleep_until(deadline)
    }

    /// Runs `future` for at most `duration`. After that it is dropped, and [`Elapsed`] is returned.
    pub fn timeout<F: Future>(
        &self,
        duration: Duration,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        Timeout { future: Some(future), timer: self.timer(Limit::After(duration)) }
    }

    /// Runs `future` until `deadline`. After that it is dropped, and [`Elapsed`] is returned.
    pub fn timeout_at<F: Future>(
        &self,
        deadline: Instant,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        Timeout { future: Some(future), timer: self.timer(Limit::At(deadline)) }
    }

    /// Sleeps from the first poll on, so that a future that is ready at once costs no timer.
    async fn timer(&self, limit: Limit) {
        let sleep = match limit {
            Limit::After(duration) => self.sleep(duration),
            Limit::At(deadline) => self.sleep_until(deadline),
        };
        sleep.await;
    }

    /// Starts a task in which [`Runtime::current`] returns this runtime. It continues if the returned
    /// [`Task`] is dropped.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> Task<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_boxed(name, Box::pin(future))
    }

    /// Compiled once for each type of output, instead of once for each task.
    fn spawn_boxed<T: Send + 'static>(&self, name: &'static str, future: BoxFuture<T>) -> Task<T> {
        let (sender, result) = oneshot::channel();
        let task = Within::new(self, future.map(move |output| drop(sender.send(output))));
        Task { result, abort: self.backend.spawn(name, Box::pin(task)) }
    }

    /// As [`Runtime::spawn`], for a frequent task whose end nobody awaits. It saves two allocations and a channel.
    #[doc(hidden)]
    pub fn spawn_detached(
        &self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Abort {
        self.backend.spawn(name, Box::pin(Within::new(self, future)))
    }

    /// Starts a task that may block on a disk: on a thread of its own, in simulation as an ordinary task.
    pub fn spawn_thread<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.backend.spawn_thread(name, Box::pin(self.enter(future)));
    }

    /// Starts `work` as [`Runtime::spawn_thread`] does, and returns its result; `None` if it panics or gets no thread.
    /// The work continues if the future is dropped.
    pub fn on_thread<T, F>(&self, name: &'static str, work: F) -> impl Future<Output = Option<T>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.spawn_thread(name, async move { drop(sender.send(work())) });
        result.map(Result::ok)
    }

    /// Makes this runtime the current one whenever `future` is polled.
    pub fn enter<F: Future>(&self, future: F) -> Entered<F> {
        Entered { within: Within::new(self, Box::pin(future)) }
    }

    /// Fills `bytes` with random bytes.
    pub fn fill_random(&self, bytes: &mut [u8]) {
        self.backend.fill_random(bytes);
    }

    /// Returns a random number.
    pub fn random_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill_random(&mut bytes);
        u64::from_be_bytes(bytes)
    }

    /// Returns a random number.
    pub fn random_u128(&self) -> u128 {
        let mut bytes = [0; 16];
        self.fill_random(&mut bytes);
        u128::from_be_bytes(bytes)
    }

    /// Returns a number that differs between copies of this process. Cheaper than [`Runtime::random_u64`], but not for secrets.
    #[doc(hidden)]
    pub fn nonce(&self) -> u64 {
        self.backend.hardware_random().unwrap_or_else(|| self.random_u64())
    }

    /// As [`Backend::pause_count`]. Pauses before the first call may not count.
    #[doc(hidden)]
    pub fn pause_count(&self) -> Option<u64> {
        self.backend.pause_count()
    }

    /// Records an event in the trace of a simulation; `event` is not called on a real machine.
    pub fn trace(&self, event: impl Fn() -> String) {
        self.backend.trace(&event);
    }
}

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Runtime")
    }
}

/// The deadline passed before the future was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("deadline has elapsed")]
pub struct Elapsed;

/// Running task. Awaiting it returns its output; if it is dropped, the task continues.
pub struct Task<T> {
    result: oneshot::Receiver<T>,
    abort: Abort,
}

impl<T> Task<T> {
    /// Stops the task at its next suspension point; awaiting it then returns [`Aborted`].
    pub fn abort(&self) {
        (self.abort)();
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, Aborted>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.result).poll(cx).map(|result| result.map_err(|_| Aborted))
    }
}

impl<T> fmt::Debug for Task<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Task")
    }
}

/// The task was aborted or panicked, or its node crashed, before it had a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("task ended without a result")]
pub struct Aborted;

/// Returns the message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// A future that is polled with its runtime as the current one.
#[derive(Debug)]
pub struct Entered<F> {
    within: Within<Pin<Box<F>>>,
}

impl<F: Future> Future for Entered<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        Pin::new(&mut self.within).poll(cx)
    }
}

impl<F> Drop for Entered<F> {
    fn drop(&mut self) {
        Pin::new(&mut self.within).end();
    }
}
