//! Trace of requests on this node: the latest steps of traced requests, kept in memory.
//!
//! A step is recorded where the handler of a traced call performs it. For other calls this costs only one
//! check. Traces are requested manually, so a small number of steps is sufficient.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
pub use raft_types::TraceStep;
use rpc_core::rpc::meta::Trace;
use rpc_core::rpc::scope;
use rpc_core::runtime::{Instant, Runtime};

/// Maximum number of stored steps. Above it, the oldest one is removed.
pub const SPANS_MAX: usize = 1_024;

/// Latest steps of traced requests.
pub struct Spans {
    runtime: Runtime,
    ended: Mutex<VecDeque<Span>>,
}

/// One completed step of a traced request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Id of the trace, equal on all nodes.
    pub trace: u128,
    /// Number that the caller gave to the call being served.
    pub call: u64,
    /// Number of methods that passed the call on before this one; 0 for a client's call.
    pub hops: usize,
    /// Kind of the step.
    pub step: TraceStep,
    /// Start time on this node's clock.
    pub begun: Instant,
    /// Duration of the step.
    pub time: Duration,
    /// Outcome in one word: `answered`, `refused`, `busy`, `unknown`, `given up`.
    pub outcome: &'static str,
}

impl Spans {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Self { runtime, ended: Mutex::default() }
    }

    /// Starts a step of the call whose handler is being polled. It is recorded at its end if the call is
    /// traced.
    pub fn begin(&self, step: impl FnOnce() -> TraceStep) -> OpenSpan<'_> {
        let noted = scope::trace().map(|trace| Begun { trace, step: step(), begun: self.runtime.now() });
        OpenSpan { spans: self, noted }
    }

    /// Returns the steps of a trace in the order in which they ended.
    pub fn of(&self, trace: u128) -> Vec<Span> {
        self.lock().iter().filter(|span| span.trace == trace).cloned().collect()
    }

    fn note(&self, begun: Begun, outcome: &'static str) {
        let Begun { trace, step, begun } = begun;
        let hops = trace.hops.len().saturating_sub(1);
        let time = self.runtime.now() - begun;
        let mut ended = self.lock();
        if ended.len() >= SPANS_MAX {
            ended.pop_front();
        }
        ended.push_back(Span { trace: trace.id, call: trace.span, hops, step, begun, time, outcome });
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Span>> {
        self.ended.lock()
    }
}

impl fmt::Debug for Spans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Spans({})", self.lock().len())
    }
}

/// Step in progress. If it is dropped before its end, it is recorded as given up.
#[must_use = "dropped, it is a step that was given up"]
#[derive(Debug)]
pub struct OpenSpan<'a> {
    spans: &'a Spans,
    noted: Option<Begun>,
}

#[derive(Debug)]
struct Begun {
    /// Contains the served method as its last hop.
    trace: Trace,
    step: TraceStep,
    begun: Instant,
}

impl OpenSpan<'_> {
    /// Ends the step with this `outcome`.
    pub fn end(mut self, outcome: &'static str) {
        if let Some(begun) = self.noted.take() {
            self.spans.note(begun, outcome);
        }
    }
}

impl Drop for OpenSpan<'_> {
    fn drop(&mut self) {
        if let Some(begun) = self.noted.take() {
            self.spans.note(begun, "given up");
        }
    }
}
