//! Processes a request from its arrival to its answer: decoding, policy checks, execution in its scope,
//! metrics, encoding.
//!
//! [`start`] polls a request's handler for the first time, and returns a future if it has to wait.
//! [`Ended::answer`] builds the response. A request without metadata to a method without limits goes directly
//! to its handler.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use rpc_core_runtime::{BoxFuture, Instant, Runtime, panic_message};
use rpc_core_transport::endpoint::Form;
use rpc_core_transport::wire::status;

use super::codec;
use super::context::Ctx;
use super::envelope::{self, Reservation, Unpacked};
use super::error::{CallOutcome, Code, Failure, RpcError};
use super::interceptor::{Execution, Incoming, Interceptors, NextServe};
use super::limits::Holder;
use super::meta::{HOPS_MAX, Trace};
use super::metrics::End;
use super::observe::{self, Watch};
use super::policy::Policy;
use super::registry::Served;
use super::scope::{Entered, Guard, Scope};

/// Request for a method of this peer.
pub(crate) struct Arrived {
    pub(crate) served: Arc<Served>,
    pub(crate) ctx: Ctx,
    pub(crate) form: Form,
    pub(crate) body: Bytes,
    /// Time of arrival.
    pub(crate) at: Instant,
    /// Whether the caller supports compressed bodies.
    pub(crate) caller_inflates: bool,
}

/// Response to a request.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u64,
    pub(crate) form: Form,
    pub(crate) body: Bytes,
}

impl Response {
    /// Creates the response to a refused call.
    pub(crate) fn refusal(error: &RpcError) -> Self {
        let status = status::CODE_BASE + u64::from(u16::from(error.code));
        Self { status, form: Form::default(), body: codec::encode(error).unwrap_or_default() }
    }
}

/// Decodes a request and starts its method. Most methods complete at the first poll; the others continue as a
/// future.
pub(crate) fn start(policy: &Policy, arrived: Arrived, cx: &mut Context<'_>) -> Result<Ended, Serving> {
    let Arrived { served, mut ctx, form, mut body, at, caller_inflates } = arrived;
    served.metrics.on_start();
    let mut scope = Some(Scope::new(ctx.deadline, None));
    let mut refusal = None;
    let mut reservation = None;
    if form != Form::default() {
        match open(policy, &served, form, std::mem::take(&mut body)) {
            Ok(unpacked) => {
                (body, reservation, ctx.meta) = (unpacked.body, unpacked.reservation, unpacked.meta);
                scope = Some(Scope::new(ctx.deadline, ctx.trace().map(|trace| carried_on(trace, &served))));
            }
            Err(error) => refusal = Some(error),
        }
    }
    let watch = observe::serving(&served.name, ctx.call, ctx.address, ctx.trace());
    let compress = caller_inflates && served.method.policy.compress.unwrap_or(policy.compress);
    let record = Record { served, at, compress, watch };
    if let Some(error) = refusal {
        return Ok(record.end(Err(error.into()), scope));
    }
    let polled = {
        let _span = record.watch.enter();
        let _exit = Entered::new(&mut scope);
        catch_unwind(AssertUnwindSafe(|| {
            let mut work = first_step(policy, &record.served, ctx, body);
            match work.as_mut().poll(cx) {
                Poll::Ready(answer) => Ok(answer),
                Poll::Pending => Err(work),
            }
        }))
    };
    let panic_messages = policy.panic_messages;
    match polled {
        Ok(Ok(answer)) => Ok(record.end(answer, scope)),
        Ok(Err(work)) => {
            Err(Serving { work, scope, record: Some(record), panic_messages, _reservation: reservation })
        }
        Err(panic) => {
            let error = panicked(&record.served, &*panic, panic_messages);
            Ok(record.end(Err(error.into()), scope))
        }
    }
}

/// Decodes a message and checks its metadata.
fn open(policy: &Policy, served: &Served, form: Form, message: Bytes) -> Result<Unpacked, RpcError> {
    let unpacked = envelope::unpack(form, message, &policy.space)
        .map_err(|(code, message)| RpcError::not_executed(code, message))?;
    if unpacked.meta.as_ref().is_some_and(|meta| meta.key.is_some()) && !served.method.policy.keyed {
        let message = format!("`{}` keeps no table of idempotency keys", served.name);
        return Err(RpcError::not_executed(Code::BadRequest, message));
    }
    Ok(unpacked)
}

/// Returns the trace for calls made by the handler of `served`.
fn carried_on(trace: &Trace, served: &Served) -> Arc<Trace> {
    let mut trace = trace.clone();
    // A full trace stays as it is: the next call is refused where it is made.
    if trace.hops.len() <= HOPS_MAX {
        trace.hops.push(served.id);
    }
    Arc::new(trace)
}

fn first_step(policy: &Policy, served: &Arc<Served>, ctx: Ctx, body: Bytes) -> BoxFuture<Execution> {
    let bare = policy.interceptors.is_empty() && served.method.policy.gates().is_empty();
    // Methods that a reserved method starts for the caller are guarded at that point.
    if bare || served.is_reserved() {
        (served.method.handler)(ctx, body)
    } else {
        guarded(&policy.interceptors, served, ctx, envelope::to_be_kept(body))
    }
}

/// Runs the interceptors, then the gates, then the handler.
pub(crate) fn guarded(
    chain: &Interceptors,
    served: &Arc<Served>,
    ctx: Ctx,
    body: Bytes,
) -> BoxFuture<Execution> {
    let (chain, served) = (Arc::clone(chain), Arc::clone(served));
    // The interceptors' own code also runs within the first poll.
    Box::pin(async move {
        if chain.is_empty() {
            return behind_gates(served, ctx, body).await;
        }
        let method = Arc::clone(&served.name);
        let last = Box::new(move |request: Incoming| behind_gates(served, request.ctx, request.body));
        NextServe::new(chain, method, last).run(Incoming { ctx, body }).await
    })
}

/// Passes the gates of the method, then runs its handler. Behind an exclusive gate the handler runs until the
/// deadline at most.
fn behind_gates(served: Arc<Served>, mut ctx: Ctx, body: Bytes) -> BoxFuture<Execution> {
    if served.method.policy.gates().is_empty() {
        return (served.method.handler)(ctx, body);
    }
    Box::pin(async move {
        let runtime = ctx.runtime.clone();
        let mut permits = Vec::with_capacity(served.method.policy.gates().len());
        let mut lease = None;
        for gate in served.method.policy.gates() {
            let permit = gate.enter(&runtime, holder(&served, &ctx), &body).await?;
            if gate.is_exclusive() {
                ctx.fence = permit.fence();
                lease = Some(ctx.deadline);
            }
            permits.push(permit);
        }
        let Some(lease) = lease else { return (served.method.handler)(ctx, body).await };
        let work = (served.method.handler)(ctx, body);
        runtime.timeout_at(lease, work).await.unwrap_or_else(|_| {
            let message = "the deadline passed while it held exclusive access: the handler was stopped";
            Err(RpcError::new(Code::Timeout, CallOutcome::Unknown, message).into())
        })
    })
}

fn holder(served: &Served, ctx: &Ctx) -> Holder {
    Holder {
        address: ctx.address,
        client_id: ctx.client_id,
        method: Arc::clone(&served.name),
        since: ctx.runtime.now(),
        deadline: ctx.deadline,
        fence: 0,
    }
}

/// Request being served. Dropping it before its end cancels the calls that its handler made.
pub(crate) struct Serving {
    work: BoxFuture<Execution>,
    scope: Option<Scope>,
    /// `None` after the end.
    record: Option<Record>,
    panic_messages: bool,
    /// Space reserved for the decompressed body.
    _reservation: Option<Reservation>,
}

impl Future for Serving {
    type Output = Ended;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended> {
        let this = &mut *self;
        let Some(record) = &this.record else { return Poll::Pending };
        let polled = {
            let _span = record.watch.enter();
            let _exit = Entered::new(&mut this.scope);
            // The work is not polled again after a panic.
            catch_unwind(AssertUnwindSafe(|| this.work.as_mut().poll(cx)))
        };
        let answer = match polled {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(answer)) => answer,
            Err(panic) => Err(panicked(&record.served, &*panic, this.panic_messages).into()),
        };
        let Some(record) = this.record.take() else { return Poll::Pending };
        Poll::Ready(record.end(answer, this.scope.take()))
    }
}

/// Creates the error for the caller after a panic. The log contains the panic message.
fn panicked(served: &Served, panic: &(dyn Any + Send), tell: bool) -> RpcError {
    let words = panic_message(panic);
    let error_id = Runtime::current().map_or(0, |runtime| runtime.random_u64());
    let method = &*served.name;
    tracing::error!(method, error_id = format_args!("{error_id:016x}"), panic = words, "handler panicked");
    let mut message = format!("the handler of `{method}` panicked, error id {error_id:016x}");
    if tell {
        message.push_str(": ");
        message.push_str(words);
    }
    RpcError::new(Code::Internal, CallOutcome::Unknown, message)
}

impl Drop for Serving {
    fn drop(&mut self) {
        let Some(record) = self.record.take() else { return };
        record.served.metrics.on_given_up();
        record.watch.given_up();
        let Some(scope) = self.scope.take() else { return };
        match scope.continuation() {
            Some(runtime) => {
                let work = std::mem::replace(&mut self.work, Box::pin(std::future::pending()));
                runtime.spawn("abandoned handler", scope.enter(work));
            }
            None => scope.stop(),
        }
    }
}

/// Data of a request other than its answer.
struct Record {
    served: Arc<Served>,
    at: Instant,
    compress: bool,
    watch: Watch,
}

impl Record {
    fn end(self, answer: Execution, scope: Option<Scope>) -> Ended {
        Ended { record: self, answer, kept: scope.and_then(Scope::into_kept) }
    }
}

/// Request that was served and is ready to be answered.
pub(crate) struct Ended {
    record: Record,
    answer: Execution,
    kept: Option<Guard>,
}

/// Body of an answer with the guard that its handler left. Both are dropped when the body is no longer
/// needed.
struct Guarded {
    body: Bytes,
    _guard: Guard,
}

impl AsRef<[u8]> for Guarded {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Ended {
    /// Returns the response. `now` is the time of the answer in the metrics.
    pub(crate) fn answer(self, now: Instant) -> Response {
        let Self { record: Record { served, at, compress, watch }, answer, kept } = self;
        let end = match &answer {
            Ok(_) => End::Result,
            Err(Failure::Method(_)) => End::MethodError,
            Err(Failure::Rpc(error)) => End::Error(error.code),
        };
        let latency = now.saturating_since(at);
        served.metrics.on_end(end, latency);
        watch.ended(&served.metrics, &answer, latency);
        let (status, body) = match answer {
            Ok(body) => (status::OK, body),
            Err(Failure::Method(body)) => (status::METHOD_ERROR, body),
            Err(Failure::Rpc(error)) => return Response::refusal(&error),
        };
        // Packing cannot fail without metadata.
        let (form, body) = envelope::pack(None, body, compress).unwrap_or_default();
        let body = match kept {
            Some(guard) => Bytes::from_owner(Guarded { body, _guard: guard }),
            None => body,
        };
        Response { status, form, body }
    }
}
