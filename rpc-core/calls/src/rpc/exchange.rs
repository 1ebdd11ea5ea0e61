//! Runs a call from its options to its answer: transmission, retries where they are safe, and exactly one
//! outcome.
//!
//! Most calls are answered at their first transmission. For them an [`Exchange`] is sufficient: it starts the
//! transmission at its first poll and receives the answer. Everything else continues as a separate future:
//! calls made by a handler, which end with it, calls with interceptors, and retries.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::{BoxFuture, Instant};
use rpc_core_transport::endpoint::Lane;

use super::channel::{Answer, Attempt, Channel, SlowLink, Ticket};
use super::error::{CallOutcome, Code, Failure, Origin, RpcError};
use super::handle::Cargo;
use super::meta::{HOPS_MAX, Meta, Trace};
use super::metrics::CallCounters;
use super::observe::{self, Called};
use super::path::MethodId;
use super::retry::Attempts;
use super::scope::Scope;

/// Default limit on the duration of a call.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct CallOptions {
    pub(super) timeout: Duration,
    /// Overrides the timeout.
    pub(super) deadline: Option<Instant>,
    pub(super) slow_link: Option<SlowLink>,
    pub(super) lane: Lane,
    pub(super) idempotent: bool,
    pub(super) retry: bool,
    pub(super) compress: Option<bool>,
    pub(super) detached: bool,
    pub(super) meta: Option<Box<Meta>>,
}

impl Default for CallOptions {
    fn default() -> Self {
        Self {
            timeout: TIMEOUT_DEFAULT,
            deadline: None,
            slow_link: None,
            lane: Lane::Normal,
            idempotent: false,
            retry: true,
            compress: None,
            detached: false,
            meta: None,
        }
    }
}

impl CallOptions {
    pub(super) fn meta(&mut self) -> &mut Meta {
        self.meta.get_or_insert_default()
    }

    /// Returns the scope of the call. Must be called where the call is made, not where it is polled.
    pub(super) fn scope(&self) -> Option<Scope> {
        if self.detached { None } else { Scope::current() }
    }
}

/// Request to a peer: the method with its name, and the encoded body with its handles.
pub(super) struct Question {
    pub(super) method: MethodId,
    pub(super) name: Arc<str>,
    pub(super) body: Bytes,
    pub(super) cargo: Cargo,
}

/// Call in flight. Dropping it before its end cancels the call.
pub(super) struct Exchange {
    channel: Arc<dyn Channel>,
    stage: Stage,
}

enum Stage {
    /// Nothing has been sent yet.
    Start {
        question: Question,
        options: CallOptions,
    },
    /// The first transmission is in flight.
    First {
        request: Attempt,
        retry: bool,
        ticket: Ticket,
    },
    /// All other cases.
    Long(BoxFuture<Answer>),
    Ended,
}

impl Exchange {
    /// Creates a call in `scope`: the scope in which it was made, not the one in which it is polled.
    pub(super) fn new(
        channel: Arc<dyn Channel>,
        question: Question,
        options: CallOptions,
        scope: Option<Scope>,
    ) -> Self {
        let stage = match scope {
            None => Stage::Start { question, options },
            Some(scope) => Stage::Long(Box::pin(in_scope(Arc::clone(&channel), question, options, scope))),
        };
        Self { channel, stage }
    }

    pub(super) const fn channel(&self) -> &Arc<dyn Channel> {
        &self.channel
    }

    /// Sends the call, without a separate future if possible.
    fn start(&mut self, question: Question, options: CallOptions, cx: &mut Context<'_>) -> Poll<Answer> {
        let now = self.channel.runtime().now();
        let deadline = options.deadline.unwrap_or(now + options.timeout);
        let retry = options.retry;
        let request = request(&*self.channel, question, options, deadline);
        let watched = observe::calling(self.channel.runtime(), &request);
        if watched.is_none() && self.channel.interception().is_none() {
            match self.channel.begin(&request, now, cx.waker()) {
                Some(Ok(ticket)) => {
                    count(&*self.channel);
                    self.stage = Stage::First { request, retry, ticket };
                    // The end of the transmission wakes this task, so there is nothing to poll yet.
                    return Poll::Pending;
                }
                Some(Err(error)) => {
                    count(&*self.channel);
                    return self.go_on(request, retry, error, cx);
                }
                None => {}
            }
        }
        let channel = Arc::clone(&self.channel);
        self.go_long(Box::pin(watch(channel, request, retry, watched)), cx)
    }

    /// Handles the end of the first transmission.
    fn end_first(&mut self, answer: Answer, cx: &mut Context<'_>) -> Poll<Answer> {
        match (std::mem::replace(&mut self.stage, Stage::Ended), answer) {
            (Stage::First { request, retry, .. }, Err(Failure::Rpc(error))) => {
                self.go_on(request, retry, error, cx)
            }
            (_, answer) => Poll::Ready(answer),
        }
    }

    fn go_on(
        &mut self,
        request: Attempt,
        retry: bool,
        error: RpcError,
        cx: &mut Context<'_>,
    ) -> Poll<Answer> {
        self.go_long(Box::pin(repeat_after(Arc::clone(&self.channel), request, retry, error)), cx)
    }

    fn go_long(&mut self, mut long: BoxFuture<Answer>, cx: &mut Context<'_>) -> Poll<Answer> {
        let polled = long.as_mut().poll(cx);
        self.stage = Stage::Long(long);
        polled
    }
}

impl Future for Exchange {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        let this = &mut *self;
        match &mut this.stage {
            Stage::First { request, ticket, .. } => {
                let answer = ready!(this.channel.poll_end(cx, request, ticket));
                return this.end_first(answer, cx);
            }
            Stage::Long(long) => return long.as_mut().poll(cx),
            Stage::Start { .. } | Stage::Ended => {}
        }
        match std::mem::replace(&mut this.stage, Stage::Ended) {
            Stage::Start { question, options } => this.start(question, options, cx),
            _ => Poll::Pending,
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if let Stage::First { ticket, .. } = std::mem::replace(&mut self.stage, Stage::Ended) {
            self.channel.give_up(ticket);
        }
    }
}

/// Builds the first transmission of a call with these options.
fn request(channel: &dyn Channel, question: Question, options: CallOptions, deadline: Instant) -> Attempt {
    let Question { method, name, body, cargo } = question;
    let mut meta = options.meta;
    if let Some(trace) = meta.as_mut().and_then(|meta| meta.trace.as_mut()) {
        trace.span = channel.runtime().random_u64();
    }
    let keyed = meta.as_ref().is_some_and(|meta| meta.key.is_some());
    Attempt {
        method,
        name,
        lane: options.lane,
        deadline,
        slow_link: options.slow_link,
        idempotent: options.idempotent || keyed,
        meta: meta.map(Arc::from),
        compress: options.compress,
        body,
        cargo,
    }
}

/// Makes a call on behalf of the call served in `scope`.
async fn in_scope(
    channel: Arc<dyn Channel>,
    question: Question,
    mut options: CallOptions,
    scope: Scope,
) -> Answer {
    let deadline = options.deadline.unwrap_or_else(|| channel.runtime().now() + options.timeout);
    // Nothing outlasts the deadline of the served call.
    options.slow_link = None;
    carry_on(&mut options.meta, scope.trace())?;
    let retry = options.retry;
    let request = request(&*channel, question, options, deadline.min(scope.deadline()));
    let watched = observe::calling(channel.runtime(), &request);
    let call = Box::pin(watch(channel, request, retry, watched));
    unless_stopped(call, &scope).await
}

/// Makes a call, through the interceptors if there are any, and reports its result to the observer.
async fn watch(channel: Arc<dyn Channel>, request: Attempt, retry: bool, watched: Option<Called>) -> Answer {
    let repeated = Arc::clone(&channel);
    let answer = match channel.interception() {
        Some(around) => {
            let next =
                Box::new(move |request| -> BoxFuture<Answer> { Box::pin(repeat(repeated, request, retry)) });
            around.call(request, next).await
        }
        None => repeat(repeated, request, retry).await,
    };
    if let Some(watched) = watched {
        watched.ended(channel.runtime(), channel.address(), &answer);
    }
    answer
}

/// Adds the trace of the served call to the metadata of a call that its handler makes.
fn carry_on(meta: &mut Option<Box<Meta>>, trace: Option<&Trace>) -> Result<(), RpcError> {
    let Some(trace) = trace else { return Ok(()) };
    if trace.hops.len() > HOPS_MAX {
        let message = format!("a traced call was called on {HOPS_MAX} times: it runs in a circle");
        return Err(RpcError::not_executed(Code::BadRequest, message));
    }
    meta.get_or_insert_default().trace.get_or_insert_with(|| trace.clone());
    Ok(())
}

/// Cancels a call when the handler that made it is stopped, wherever the call is polled.
async fn unless_stopped(mut call: BoxFuture<Answer>, scope: &Scope) -> Answer {
    let mut stopped = pin!(scope.stopped());
    poll_fn(|cx| {
        if let Poll::Ready(answer) = call.as_mut().poll(cx) {
            return Poll::Ready(answer);
        }
        stopped.as_mut().poll(cx).map(|()| {
            let message = "the call that this one belongs to was cancelled";
            Err(RpcError::new(Code::Cancelled, CallOutcome::Unknown, message).into())
        })
    })
    .await
}

/// Counts a call towards the retry budget of its remote.
fn count(channel: &dyn Channel) {
    if let Some(budget) = channel.budget() {
        budget.on_call();
    }
}

/// Transmits a call until it ends. Retries it after *not executed* if that may succeed, and after *unknown*
/// if the call is idempotent. It never exceeds the deadline or the retry budget of the remote. The outcome of
/// the last error is the worst over all transmissions.
async fn repeat(channel: Arc<dyn Channel>, request: Attempt, retry: bool) -> Answer {
    count(&*channel);
    match attempt(&channel, request.clone()).await {
        Err(Failure::Rpc(error)) => repeat_after(channel, request, retry, error).await,
        settled => settled,
    }
}

/// Continues [`repeat`] after the first transmission ended in `error`.
async fn repeat_after(
    channel: Arc<dyn Channel>,
    request: Attempt,
    retry: bool,
    mut error: RpcError,
) -> Answer {
    let mut worst = CallOutcome::NotExecuted;
    let mut attempts = channel.retries().attempts(request.deadline);
    loop {
        let safe = request.idempotent || error.outcome == CallOutcome::NotExecuted;
        worst = worst.max(error.outcome);
        error.outcome = worst;
        let pause = if retry && safe && error.code.is_transient() {
            next_try(&*channel, &mut attempts, &error)
        } else {
            None
        };
        let Some(pause) = pause else {
            let origin = || Origin { address: channel.address(), method: request.name.to_string() };
            error.origin.get_or_insert_with(|| Box::new(origin()));
            return Err(error.into());
        };
        channel.runtime().sleep(pause).await;
        error = match attempt(&channel, request.clone()).await {
            Err(Failure::Rpc(error)) => error,
            settled => return settled,
        };
    }
}

/// Returns the pause before the next retry of a call; `None` if there is no retry.
fn next_try(channel: &dyn Channel, attempts: &mut Attempts, error: &RpcError) -> Option<Duration> {
    let runtime = channel.runtime();
    let counters = channel.counters();
    let count = |pick: fn(&CallCounters) -> &AtomicU64| {
        if let Some(counters) = counters {
            pick(counters).fetch_add(1, Ordering::Relaxed);
        }
    };
    let now = runtime.now();
    let pause = error.retry_after.unwrap_or_default() + attempts.pause(runtime);
    if !attempts.has_time(now + pause) {
        count(|counters| &counters.retries_past_deadline);
        return None;
    }
    if !channel.budget().is_none_or(|budget| budget.take(now)) {
        count(|counters| &counters.retries_over_budget);
        return None;
    }
    count(|counters| &counters.retries);
    Some(pause)
}

fn attempt(channel: &Arc<dyn Channel>, request: Attempt) -> BoxFuture<Answer> {
    match channel.interception() {
        Some(around) => {
            let channel = Arc::clone(channel);
            around.attempt(request, Box::new(move |request| channel.attempt(request)))
        }
        None => channel.attempt(request),
    }
}
