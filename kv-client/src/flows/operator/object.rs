//! Flows as JSON objects, which docs/reference/json.md describes. The command line and the HTTP port print them.

use serde::Serialize;

use super::info::{FlowInfo, FlowState, FoundFlow, StepInfo};
use crate::flows::state::record::Stuck;

/// Flow as a JSON object. A `D` is data of the user in JSON.
#[derive(Debug, Serialize)]
pub struct FlowObject<'a, D> {
    id: &'a str,
    kind: &'a str,
    state: &'static str,
    started_ms: u64,
    ended_ms: Option<u64>,
    trace: String,
    /// Done: the result. Undone: the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<D>,
    /// Stuck, abandoned: the step at which it stopped. In trouble: the step without a definite outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<&'a str>,
    /// Stuck, abandoned: the reason. In trouble: the error of the last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    /// Running: the step in which it sleeps, if it needs no worker until then.
    #[serde(skip_serializing_if = "Option::is_none")]
    sleeps_in: Option<&'a str>,
    /// As `sleeps_in`: the end of the sleep.
    #[serde(skip_serializing_if = "Option::is_none")]
    wakes_ms: Option<u64>,
    /// Only in a page of flows that have not ended: the step that began last.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_step: Option<&'a str>,
    /// Only for one flow.
    #[serde(skip_serializing_if = "Option::is_none")]
    steps: Option<Vec<StepObject<'a>>>,
}

#[derive(Debug, Serialize)]
struct StepObject<'a> {
    name: &'a str,
    state: &'static str,
    began_ms: u64,
    ended_ms: Option<u64>,
    undone_ms: Option<u64>,
    failures: u32,
    trouble: Option<&'a str>,
}

impl<'a, D> FlowObject<'a, D> {
    /// Returns the object of a flow. `decode` returns encoded data as JSON.
    pub fn new(flow: &'a FoundFlow, decode: impl Fn(&[u8]) -> D) -> Self {
        let FlowInfo { id, kind, state, trace, started_ms, ended_ms, trouble } = &flow.info;
        let result = match state {
            FlowState::Done(value) | FlowState::Undone(value) => Some(decode(value)),
            _ => None,
        };
        let (step, reason) = match (state, trouble) {
            (FlowState::Stuck(Stuck { step, reason }) | FlowState::Abandoned(Stuck { step, reason }), _) => {
                (step.as_deref(), Some(reason.as_str()))
            }
            (_, Some(step)) => (Some(step.name.as_str()), step.trouble.as_deref()),
            _ => (None, None),
        };
        Self {
            id,
            kind,
            state: state.status().as_str(),
            started_ms: *started_ms,
            ended_ms: *ended_ms,
            trace: format!("{trace:032x}"),
            result,
            step,
            reason,
            sleeps_in: flow.sleeps_in.as_deref(),
            wakes_ms: flow.wakes_ms,
            last_step: flow.last_step.as_deref(),
            steps: None,
        }
    }

    /// Adds the steps of the flow.
    #[must_use]
    pub fn with_steps(self, steps: &'a [StepInfo]) -> Self {
        Self { steps: Some(steps.iter().map(StepObject::new).collect()), ..self }
    }
}

impl<'a> StepObject<'a> {
    fn new(step: &'a StepInfo) -> Self {
        let StepInfo { name, state, failures, trouble, began_ms, ended_ms, undone_ms } = step;
        Self {
            name,
            state: state.as_str(),
            began_ms: *began_ms,
            ended_ms: *ended_ms,
            undone_ms: *undone_ms,
            failures: *failures,
            trouble: trouble.as_deref(),
        }
    }
}
