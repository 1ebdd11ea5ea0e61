//! Scatter and gather: calls to many peers at once, with a rule that determines when the result is complete.
//!
//! [`all`], [`any`], [`quorum`], [`first`], [`until`] and [`hedged`] are such rules. They can be combined:
//! `scatter(calls).until(&runtime, deadline).hedged(&runtime, pause).quorum(2)`. A [`Scatter`] is also a
//! stream of results in order of arrival. The caller polls everything: there is no task, and nothing runs
//! unless it is awaited.
//!
//! The outcome of a call is never guessed. A call that is still open at the end is dropped, which cancels it.
//! It is reported as [`PeerReply::Cancelled`] (outcome *unknown*), or as [`PeerReply::NotStarted`] if nothing
//! was passed to the transport.
//!
//! ```
//! # use rpc_core::rpc::{CallError, Never};
//! # async fn add(peer: u64) -> Result<u64, CallError<Never>> { Ok(peer + 2) }
//! # futures_util::FutureExt::now_or_never(async {
//! use rpc_core::gather;
//!
//! // In a program: remotes.iter().map(|remote| CalcClient::new(remote.clone()).add(1, 2))
//! let replies = gather::quorum(2, [1, 2, 3].map(add)).await.expect("two of three answer");
//! assert!(replies.values().count() >= 2);
//! # }).expect("done at once");
//! ```

use std::collections::VecDeque;
use std::fmt;
use std::ops::Index;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use rpc_core_calls::rpc::{CallError, CallOutcome};
use rpc_core_runtime::{BoxFuture, Instant, Runtime};

/// Waits for every call.
pub async fn all<I, C, T, E>(calls: I) -> Replies<T, E>
where
    I: IntoIterator<Item = C>,
    C: IntoFuture<Output = Result<T, E>>,
{
    scatter(calls).all().await
}

/// Returns the first success, with the position of its call.
///
/// # Errors
/// Contains all errors if every call failed.
pub async fn any<I, C, T, E>(calls: I) -> Result<(usize, T), Short<T, E>>
where
    I: IntoIterator<Item = C>,
    C: IntoFuture<Output = Result<T, E>>,
{
    scatter(calls).any().await
}

/// Waits for `wanted` successes.
///
/// # Errors
/// Fails as soon as `wanted` successes are no longer possible. Contains the reply of each peer.
pub async fn quorum<I, C, T, E>(wanted: usize, calls: I) -> Result<Replies<T, E>, Short<T, E>>
where
    I: IntoIterator<Item = C>,
    C: IntoFuture<Output = Result<T, E>>,
{
    scatter(calls).quorum(wanted).await
}

/// Waits for the first `wanted` successes. Returns fewer if all calls have ended.
pub async fn first<I, C, T, E>(wanted: usize, calls: I) -> Replies<T, E>
where
    I: IntoIterator<Item = C>,
    C: IntoFuture<Output = Result<T, E>>,
{
    scatter(calls).first(wanted).await
}

/// Returns the replies of all calls until `deadline`.
pub async fn until<I, C, T, E>(runtime: &Runtime, deadline: Instant, calls: I) -> Replies<T, E>
where
    I: IntoIterator<Item = C>,
    C: IntoFuture<Output = Result<T, E>>,
{
    scatter(calls).until(runtime, deadline).all().await
}

/// Returns the first success. Each call after the first starts only when the previous one has taken `pause`
/// or failed.
///
/// # Errors
/// Contains all errors if every call failed.
pub async fn hedged<I, C, T, E>(
    runtime: &Runtime,
    pause: Duration,
    calls: I,
) -> Result<(usize, T), Short<T, E>>
where
    I: IntoIterator<Item = C>,
    C: IntoFuture<Output = Result<T, E>>,
{
    scatter(calls).hedged(runtime, pause).any().await
}

/// Prepares calls. They start when the result is awaited or polled as a stream.
pub fn scatter<I, C>(calls: I) -> Scatter<C::IntoFuture>
where
    I: IntoIterator<Item = C>,
    C: IntoFuture,
{
    let waiting: VecDeque<_> = calls.into_iter().map(|call| Box::pin(call.into_future())).collect();
    let (count, running) = (waiting.len(), FuturesUnordered::new());
    Scatter { count, waiting, running, deadline: None, over: false, hedge: None }
}

/// Calls to many peers. As a stream it returns `(position of the call, result)` in order of arrival, and ends
/// when all calls have ended or the deadline is reached. Dropping it cancels the open calls.
#[must_use = "calls start when they are awaited"]
pub struct Scatter<F> {
    count: usize,
    waiting: VecDeque<Pin<Box<F>>>,
    running: FuturesUnordered<Running<F>>,
    deadline: Option<BoxFuture<()>>,
    /// Set when the deadline was reached.
    over: bool,
    hedge: Option<Hedge>,
}

/// Call that may run.
struct Running<F> {
    position: usize,
    /// Set after the first poll: data may have been sent.
    started: bool,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for Running<F> {
    type Output = (usize, F::Output);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.started = true;
        let position = self.position;
        self.future.as_mut().poll(cx).map(|output| (position, output))
    }
}

/// Rule for starting further calls while others are open.
struct Hedge {
    runtime: Runtime,
    pause: Duration,
    /// Minimum number of open calls, as long as there are calls left.
    open_min: usize,
    sleep: Option<BoxFuture<()>>,
}

impl<F, T, E> Scatter<F>
where
    F: Future<Output = Result<T, E>>,
{
    /// Sets the deadline. Calls that are open then are cancelled.
    pub fn until(mut self, runtime: &Runtime, deadline: Instant) -> Self {
        self.deadline = Some(runtime.sleep_until(deadline));
        self
    }

    /// Starts only as many calls as needed. Another one starts whenever a call fails, or `pause` has passed
    /// since the last start.
    pub fn hedged(mut self, runtime: &Runtime, pause: Duration) -> Self {
        self.hedge = Some(Hedge { runtime: runtime.clone(), pause, open_min: 1, sleep: None });
        self
    }

    /// Waits for every call.
    pub async fn all(mut self) -> Replies<T, E> {
        let mut replies = Replies::open(self.count);
        self.need(self.count);
        while let Some((position, result)) = self.next().await {
            replies.0[position] = result.into();
        }
        self.end(replies)
    }

    /// Waits for one success.
    ///
    /// # Errors
    /// Contains all errors if no call succeeded.
    pub async fn any(self) -> Result<(usize, T), Short<T, E>> {
        let Replies(replies) = self.quorum(1).await?;
        let success = replies.into_iter().enumerate().find_map(|(position, reply)| match reply {
            PeerReply::Ok(value) => Some((position, value)),
            _ => None,
        });
        Ok(success.expect("a quorum of one has a success"))
    }

    /// Waits for `wanted` successes. If `wanted` is 0, no call is started.
    ///
    /// # Errors
    /// Fails as soon as `wanted` successes are no longer possible, or at the deadline. Contains the reply of
    /// each peer.
    pub async fn quorum(self, wanted: usize) -> Result<Replies<T, E>, Short<T, E>> {
        let (replies, succeeded) = self.successes(wanted, true).await;
        if succeeded >= wanted { Ok(replies) } else { Err(Short { wanted, replies }) }
    }

    /// Waits for `wanted` successes, or for the end of all calls.
    pub async fn first(self, wanted: usize) -> Replies<T, E> {
        self.successes(wanted, false).await.0
    }

    /// Waits for `wanted` successes, or for the end of all calls. With `give_up`, it ends as soon as that
    /// many are no longer possible. Returns the replies and the number of successes.
    async fn successes(mut self, wanted: usize, give_up: bool) -> (Replies<T, E>, usize) {
        let (mut replies, mut succeeded) = (Replies::open(self.count), 0);
        // Calls that are waiting or running can still succeed.
        let may_succeed = |scatter: &Self, succeeded| {
            !give_up || succeeded + scatter.waiting.len() + scatter.running.len() >= wanted
        };
        while succeeded < wanted && may_succeed(&self, succeeded) {
            self.need(wanted - succeeded);
            let Some((position, result)) = self.next().await else { break };
            succeeded += usize::from(result.is_ok());
            replies.0[position] = result.into();
        }
        (self.end(replies), succeeded)
    }

    /// Sets the number of calls that a hedge keeps open.
    fn need(&mut self, count: usize) {
        if let Some(hedge) = &mut self.hedge {
            hedge.open_min = count;
        }
    }

    /// Starts calls: all of them, or as many as the hedge allows.
    fn start(&mut self) {
        let open_min = self.hedge.as_ref().map_or(usize::MAX, |hedge| hedge.open_min);
        while self.running.len() < open_min && self.start_one() {}
    }

    fn start_one(&mut self) -> bool {
        let position = self.count - self.waiting.len();
        let Some(future) = self.waiting.pop_front() else { return false };
        self.running.push(Running { position, started: false, future });
        if let Some(hedge) = &mut self.hedge {
            hedge.sleep = Some(hedge.runtime.sleep(hedge.pause));
        }
        true
    }

    /// Cancels the open calls and marks them as cancelled.
    fn end(self, mut replies: Replies<T, E>) -> Replies<T, E> {
        for running in &self.running {
            if running.started {
                replies.0[running.position] = PeerReply::Cancelled;
            }
        }
        replies
    }
}

impl<F, T, E> Stream for Scatter<F>
where
    F: Future<Output = Result<T, E>>,
{
    type Item = (usize, F::Output);

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        while !this.over {
            this.start();
            match this.running.poll_next_unpin(cx) {
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Ready(ended) => return Poll::Ready(ended),
                Poll::Pending => {}
            }
            if this.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(cx).is_ready()) {
                this.over = true;
                break;
            }
            let Some(hedge) = &mut this.hedge else { return Poll::Pending };
            let Some(sleep) = &mut hedge.sleep else { return Poll::Pending };
            if sleep.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            hedge.sleep = None;
            if !this.start_one() {
                return Poll::Pending;
            }
        }
        Poll::Ready(None)
    }
}

impl<F> fmt::Debug for Scatter<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scatter")
            .field("count", &self.count)
            .field("waiting", &self.waiting.len())
            .field("running", &self.running.len())
            .finish_non_exhaustive()
    }
}

/// Result of the call to one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerReply<T, E> {
    /// The call succeeded.
    Ok(T),
    /// The call failed. The error contains the outcome.
    Failed(E),
    /// The call was open at the end and was cancelled. It may have been executed.
    Cancelled,
    /// The call was never started.
    NotStarted,
}

impl<T, E> From<Result<T, E>> for PeerReply<T, E> {
    fn from(result: Result<T, E>) -> Self {
        result.map_or_else(Self::Failed, Self::Ok)
    }
}

impl<T, E> PeerReply<T, CallError<E>> {
    /// Returns the outcome of the method at this peer.
    pub fn outcome(&self) -> CallOutcome {
        match self {
            Self::Ok(_) => CallOutcome::Executed,
            Self::Failed(error) => error.outcome(),
            Self::Cancelled => CallOutcome::Unknown,
            Self::NotStarted => CallOutcome::NotExecuted,
        }
    }
}

impl<T, E: fmt::Display> fmt::Display for PeerReply<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok(_) => f.write_str("succeeded"),
            Self::Failed(error) => error.fmt(f),
            Self::Cancelled => f.write_str("cancelled (unknown)"),
            Self::NotStarted => f.write_str("not started"),
        }
    }
}

/// Replies in the order of the calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replies<T, E>(Vec<PeerReply<T, E>>);

impl<T, E> Replies<T, E> {
    fn open(count: usize) -> Self {
        Self(std::iter::repeat_with(|| PeerReply::NotStarted).take(count).collect())
    }

    /// Returns all replies, in the order of the calls.
    pub fn iter(&self) -> std::slice::Iter<'_, PeerReply<T, E>> {
        self.0.iter()
    }

    /// Returns the values of the successful calls, with their positions.
    pub fn values(&self) -> impl Iterator<Item = (usize, &T)> {
        self.iter().enumerate().filter_map(|(position, reply)| match reply {
            PeerReply::Ok(value) => Some((position, value)),
            _ => None,
        })
    }

    /// Returns the errors of the failed calls, with their positions.
    pub fn failures(&self) -> impl Iterator<Item = (usize, &E)> {
        self.iter().enumerate().filter_map(|(position, reply)| match reply {
            PeerReply::Failed(error) => Some((position, error)),
            _ => None,
        })
    }
}

impl<T, E> Index<usize> for Replies<T, E> {
    type Output = PeerReply<T, E>;

    fn index(&self, position: usize) -> &PeerReply<T, E> {
        &self.0[position]
    }
}

impl<T, E> IntoIterator for Replies<T, E> {
    type Item = PeerReply<T, E>;
    type IntoIter = std::vec::IntoIter<PeerReply<T, E>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, T, E> IntoIterator for &'a Replies<T, E> {
    type Item = &'a PeerReply<T, E>;
    type IntoIter = std::slice::Iter<'a, PeerReply<T, E>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// Error: fewer calls succeeded than wanted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Short<T, E> {
    /// Required number of successes.
    pub wanted: usize,
    /// Replies of all calls. The successful ones were executed.
    pub replies: Replies<T, E>,
}

impl<T, E: fmt::Display> fmt::Display for Short<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let succeeded = self.replies.values().count();
        write!(f, "{succeeded} of {} calls succeeded, {} wanted", self.replies.0.len(), self.wanted)?;
        for (position, reply) in self.replies.iter().enumerate() {
            write!(f, "; {position}: {reply}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
