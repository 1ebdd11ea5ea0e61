//! One request, sent to one node after the other until an answer ends it or its deadline passes.
//!
//! All requests of this service may be sent twice: reads change nothing, and writes contain (session,
//! sequence). But a busy cluster has many waiting clients, and must not do more for them than they need:
//!
//! - A node has the request to itself for a while, which [`patience`] decides. Then another one is asked as
//!   well, and the first answer counts.
//! - A request that is still waiting for its connection moves to the next node, instead of being copied.
//! - After a refusal, the request pauses. It ends if there is no time for another attempt.
//! - An attempt outlasts the deadline while its transfer makes progress. But a node refuses a request that is still
//!   arriving at the deadline that it was told, so such a write is sent again, and names a late one. The first attempt
//!   cannot do that: a node without a quorum would not refuse it in time, and its outcome would be unknown.
//!
//! The retries of `rpc_core` are off here (`once`), because they repeat a call to one peer, while any node
//! can serve these requests.

mod patience;

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rpc_core::rpc::retry::{Attempts, Backoff};
use rpc_core::rpc::{CallError, SlowLink};
use rpc_core::runtime::{Instant, Runtime};

use super::inner::Inner;
use super::ledger::Retry;
pub(crate) use patience::Kind;
use patience::{Advice, HEARD_MAX, Patience};

/// Maximum number of nodes that are asked at the same time.
const ATTEMPTS_MAX: usize = 4;
/// Pauses after refusals. An election takes several times the longest one.
pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(160));
/// Minimum remaining time for another attempt. An attempt that is cut off by the deadline would make the
/// outcome of a write unknown that is certainly not committed.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(50);
/// Time for a connection to a node that never answered. It is longer for each further one.
const CONNECTING: Backoff = Backoff::new(Duration::from_millis(130), Duration::from_secs(2));
/// Interval at which a pending name lookup is checked.
const NAMES_PAUSE: Duration = Duration::from_millis(20);
/// Delay of a timer that shows that this process is busy. Answers may then have arrived that it has not read.
const LATE: Duration = Duration::from_millis(10);
/// Time for which a node accepts the parts of a write that was too slow for its timeout.
const UPLOAD_TIME_MAX: Duration = Duration::from_hours(1);

/// Time limit of one attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    pub(crate) answer_by: Instant,
    pub(crate) slow_link: Option<SlowLink>,
}

/// Sends a request until `judge` ends it with a result for an answer. Returns `None` when there are no open
/// attempts and no further ones are possible: after a [`Retry::Never`], or because there is no time for one.
/// `judge` has then received every answer.
///
/// `call` starts an attempt at an address, which must end within the given limit.
pub(crate) async fn send_with_retries<R, E, O, A: Future<Output = Result<R, CallError<E>>> + Unpin>(
    inner: &Arc<Inner>,
    kind: Kind,
    deadline: Instant,
    call: impl Fn(SocketAddr, Limit) -> A,
    mut judge: impl FnMut(Result<R, CallError<E>>) -> ControlFlow<O, Retry>,
) -> Option<O> {
    let runtime = inner.runtime();
    let mut retry_loop = RetryLoop {
        inner,
        kind,
        timeout: deadline - runtime.now(),
        deadline,
        attempts: Attempts::new(deadline, BACKOFF),
        connecting: CONNECTING,
        upload_time: Duration::ZERO,
        open: Vec::new(),
    };
    // No further attempt has another result, or none has enough time.
    let mut is_last = false;
    // Start of the next attempt. While there is none, the newest one is checked.
    let mut next = Some(runtime.now());
    loop {
        let now = runtime.now();
        let may_begin = !is_last && retry_loop.attempts.has_time(now) && retry_loop.open.len() < ATTEMPTS_MAX;
        next = next.filter(|_| may_begin);
        if next.is_some_and(|start| start <= now) {
            next = retry_loop.ask_another(now, &call);
        }
        if retry_loop.open.is_empty() && next.is_none() {
            return None;
        }
        let newest = retry_loop.open.last().filter(|_| may_begin);
        let check = newest.map(|newest| newest.patience.check_at.max(now));
        if let Some((asked, answer)) = first_answer(runtime, next.or(check), &mut retry_loop.open).await {
            inner.observe(asked.address, &answer);
            let start = match judge(answer) {
                ControlFlow::Break(output) => return Some(output),
                ControlFlow::Continue(retry) => retry_loop.next_start(&asked, retry),
            };
            is_last |= start.is_none();
            next = next.into_iter().chain(start).min();
        } else if next.is_none() {
            next = retry_loop.check_newest();
        }
    }
}

/// One request and the nodes that may still answer it.
struct RetryLoop<'a, A> {
    inner: &'a Arc<Inner>,
    kind: Kind,
    timeout: Duration,
    deadline: Instant,
    attempts: Attempts,
    connecting: Backoff,
    /// Zero until an attempt has failed during a slow transfer.
    upload_time: Duration,
    open: Vec<Asked<A>>,
}

/// Node that was asked and has not answered yet.
struct Asked<A> {
    address: SocketAddr,
    answer: A,
    patience: Patience,
}

impl<A> RetryLoop<'_, A> {
    /// Starts an attempt at the next node. If no address is known yet and no attempt is open, returns the
    /// time at which to try again.
    fn ask_another(&mut self, now: Instant, call: impl Fn(SocketAddr, Limit) -> A) -> Option<Instant> {
        let Self { inner, kind, deadline, .. } = *self;
        let busy: Vec<_> = self.open.iter().map(|asked| asked.address).collect();
        // The router's lock is released at the end of this statement, before the attempt starts.
        let Some(address) = inner.router().choose(now, &busy) else {
            return self.open.is_empty().then(|| deadline.min(now + NAMES_PAUSE));
        };
        self.open.retain(|asked| match kind {
            // A write that may have been sent needs every answer.
            Kind::Write => true,
            // The silent node would keep this request open for as long as it may hold it.
            Kind::Watching(_) => !inner.router().is_avoided(asked.address, now),
            _ => inner.is_connected(asked.address),
        });
        inner.router().asked(address, now);
        let is_new = !inner.router().was_heard(address);
        let patience = Patience::new(kind, now, is_new.then(|| self.connecting.pause(inner.runtime())));
        let answer_by = match kind {
            // Until there is a connection, the deadline ends the attempt.
            Kind::Watching(wait) if wait > HEARD_MAX && inner.is_connected(address) => deadline + wait,
            _ => deadline,
        };
        // A watch would ask for the same changes again and again.
        let may_outlast = !inner.is_timeout_strict() || matches!(kind, Kind::Watching(_));
        let slow_link = SlowLink { stall_timeout: self.timeout, upload_time: self.upload_time };
        let limit = Limit { answer_by, slow_link: may_outlast.then_some(slow_link) };
        // Most requests have one attempt, and the first push would make room for four.
        self.open.reserve_exact(1);
        self.open.push(Asked { address, answer: call(address, limit), patience });
        self.attempts.require(ATTEMPT_TIME_MIN);
        None
    }

    /// Returns the start of the next attempt after one that failed, or `None` if there is none.
    fn next_start(&mut self, asked: &Asked<A>, retry: Retry) -> Option<Instant> {
        let Retry::Again { after, elsewhere } = retry else { return None };
        let now = self.inner.runtime().now();
        let is_first_upload = self.kind == Kind::Write && self.upload_time.is_zero();
        if is_first_upload && asked.patience.was_transferring(now) && !self.inner.is_timeout_strict() {
            self.upload_time = UPLOAD_TIME_MAX;
            self.prolong(now);
            return Some(now + after.unwrap_or_default());
        }
        if after.is_some() {
            // The request waited for its turn in vain, and with less time it would again.
            self.attempts.require(now - asked.patience.due);
        }
        if elsewhere {
            self.inner.router().detour(asked.address, now);
        }
        let pause = self.attempts.pause(self.inner.runtime());
        Some(now + after.unwrap_or(pause)).filter(|start| self.attempts.has_time(*start))
    }

    /// Checks the node that was asked last. Returns the start of the next attempt if another node should be
    /// asked as well.
    fn check_newest(&mut self) -> Option<Instant> {
        let newest = self.open.last_mut()?;
        let (now, heard) = (self.inner.runtime().now(), self.inner.last_heard(newest.address));
        if newest.patience.note_progress(now, self.inner.last_progress(newest.address)) {
            if matches!(self.kind, Kind::Watching(_)) {
                self.prolong(now);
            }
            return None;
        }
        let signs = self.inner.router().signs(newest.address, heard, now);
        match newest.patience.check(now, self.deadline, signs) {
            Advice::Wait => {}
            Advice::Prolong => self.prolong(now),
            Advice::Probe => self.inner.probe(newest.address),
            Advice::AskAnother => return Some(now),
        }
        None
    }

    /// Makes the timeout count from `now`.
    fn prolong(&mut self, now: Instant) {
        self.deadline = now + self.timeout;
        self.attempts.prolong(self.deadline);
    }
}

/// Returns the first answer, or `None` if there is none until `wake`.
async fn first_answer<A: Future + Unpin>(
    runtime: &Runtime,
    wake: Option<Instant>,
    open: &mut Vec<Asked<A>>,
) -> Option<(Asked<A>, A::Output)> {
    let is_expected = !open.is_empty();
    let mut first = poll_fn(|cx| {
        for index in 0..open.len() {
            if let Poll::Ready(answer) = Pin::new(&mut open[index].answer).poll(cx) {
                return Poll::Ready((open.remove(index), answer));
            }
        }
        Poll::Pending
    });
    let Some(wake) = wake else { return Some(first.await) };
    if let Ok(answer) = runtime.timeout_at(wake, &mut first).await {
        return Some(answer);
    }
    let late = runtime.now() - wake;
    if late < LATE || !is_expected {
        return None;
    }
    runtime.timeout(late, first).await.ok()
}
