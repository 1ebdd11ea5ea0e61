//! Descriptions of flows and their steps, for operators.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

use crate::api::Item;
use crate::flows::state::record::{Active, EndedFlow, FlowEnd, StepEnd, StepRecord, Stuck, unpack};
use crate::flows::state::report::Unsettled;

/// Description of a flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlowInfo {
    /// Id.
    pub id: String,
    /// Name of its kind.
    pub kind: String,
    /// Present state.
    pub state: FlowState,
    /// Id of the trace with the requests of the flow.
    pub trace: u128,
    /// Wall clock at the start, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// Wall clock when it ended or got stuck.
    pub ended_ms: Option<u64>,
    /// Step that has had no definite outcome for several attempts, or whose compensation has none. Of
    /// several, the one for which that was noticed first.
    pub trouble: Option<StepInfo>,
}

/// State of a flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FlowState {
    /// No worker has taken it yet, or its worker has died.
    Waiting,
    /// Its function runs.
    Running,
    /// Its steps are being undone.
    Undoing,
    /// It has ended with this encoded result.
    Done(Bytes),
    /// All its steps were undone because of this encoded error.
    Undone(Bytes),
    /// It waits for an operator.
    Stuck(Stuck),
    /// An operator has ended it.
    Abandoned(Stuck),
}

/// Description of a step that has begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepInfo {
    /// Name.
    pub name: String,
    /// State.
    pub state: StepState,
    /// Number of attempts without a definite outcome. While the step runs, up to 3 are not counted, and later
    /// ones only at each power of two.
    pub failures: u32,
    /// Error of the last such attempt.
    pub trouble: Option<String>,
    /// Wall clock at its begin, in milliseconds since the Unix epoch.
    pub began_ms: u64,
    /// Wall clock when its outcome was saved.
    pub ended_ms: Option<u64>,
    /// Wall clock when it was undone.
    pub undone_ms: Option<u64>,
}

/// State of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepState {
    /// Its outcome is not known yet.
    Running,
    /// It took effect.
    Done,
    /// It has no effect.
    Failed,
    /// It took effect, and was undone.
    Undone,
}

/// Flow with all that a search tells of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FoundFlow {
    /// Description.
    pub info: FlowInfo,
    /// Step in which the flow sleeps, or waits for a key or another flow, if it needs no worker until then.
    pub sleeps_in: Option<String>,
    /// Wall clock at the end of this sleep, in milliseconds since the Unix epoch. Only [`Flows::inspect`] and
    /// [`Flows::page`] tell it, and not for a wait.
    ///
    /// [`Flows::inspect`]: crate::flows::Flows::inspect
    /// [`Flows::page`]: crate::flows::Flows::page
    pub wakes_ms: Option<u64>,
    /// Step that began last, if the flow has neither ended nor sleeps. Only [`Flows::page`](crate::flows::Flows::page)
    /// tells it.
    pub last_step: Option<String>,
    /// Lease of the timer, if the flow sleeps.
    pub(crate) timer: Option<u64>,
}

/// Word for the state of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum FlowStatus {
    /// As [`FlowState::Waiting`].
    Waiting,
    /// As [`FlowState::Running`].
    Running,
    /// [`FlowState::Running`], but the flow only sleeps or waits, and needs no worker until then.
    Sleeping,
    /// As [`FlowState::Undoing`].
    Undoing,
    /// As [`FlowState::Done`].
    Done,
    /// As [`FlowState::Undone`].
    Undone,
    /// As [`FlowState::Stuck`].
    Stuck,
    /// As [`FlowState::Abandoned`].
    Abandoned,
}

impl FlowStatus {
    /// All words, in the order in which most flows get them.
    pub const ALL: [Self; 8] = [
        Self::Waiting,
        Self::Running,
        Self::Sleeping,
        Self::Undoing,
        Self::Done,
        Self::Undone,
        Self::Stuck,
        Self::Abandoned,
    ];

    /// Returns the word.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Sleeping => "sleeping",
            Self::Undoing => "undoing",
            Self::Done => "done",
            Self::Undone => "undone",
            Self::Stuck => "stuck",
            Self::Abandoned => "abandoned",
        }
    }

    /// Returns whether the outcome of a flow with this status is final.
    pub(crate) fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Undone | Self::Abandoned)
    }
}

impl fmt::Display for FlowStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for FlowStatus {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|status| status.as_str() == text).ok_or_else(|| {
            let words = Self::ALL.map(Self::as_str).join(", ");
            format!("`{text}` is not a state of a flow, which are {words}")
        })
    }
}

impl FlowState {
    /// Returns the word for the state. It is never [`FlowStatus::Sleeping`].
    pub fn status(&self) -> FlowStatus {
        match self {
            Self::Waiting => FlowStatus::Waiting,
            Self::Running => FlowStatus::Running,
            Self::Undoing => FlowStatus::Undoing,
            Self::Done(_) => FlowStatus::Done,
            Self::Undone(_) => FlowStatus::Undone,
            Self::Stuck(_) => FlowStatus::Stuck,
            Self::Abandoned(_) => FlowStatus::Abandoned,
        }
    }
}

impl StepState {
    /// Returns the word for the state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Undone => "undone",
        }
    }
}

impl FoundFlow {
    /// Returns the word for the state of the flow.
    pub fn status(&self) -> FlowStatus {
        if self.sleeps_in.is_some() { FlowStatus::Sleeping } else { self.info.state.status() }
    }

    /// Returns the description of a flow that has not ended, with its claim.
    pub(crate) fn unfinished(id: &str, item: &Item, claim: Option<&Item>) -> Option<Self> {
        let flow: Active = unpack(item).ok()?;
        let state = match &flow.returned {
            _ if claim.is_none() => FlowState::Waiting,
            Some(Err(_)) => FlowState::Undoing,
            _ => FlowState::Running,
        };
        let step = claim.and_then(|claim| claim.value.as_deref());
        let step = step.filter(|step| !step.is_empty() && state == FlowState::Running);
        let sleeps_in = step.map(|step| String::from_utf8_lossy(step).trim_end_matches('/').to_owned());
        // After a slash, the lease is that of waits, whose end means nothing to an operator.
        let has_timer = step.is_some_and(|step| !step.ends_with(b"/"));
        let timer = claim.filter(|_| has_timer).and_then(|claim| claim.lease);
        Some(Self { sleeps_in, timer, ..Self::new(info(id, flow, state, None)) })
    }

    /// Returns the description of a flow that has ended or is stuck.
    pub(crate) fn ended(id: &str, ended: EndedFlow) -> Self {
        let EndedFlow { flow, ended_ms, end } = ended;
        let state = match end {
            FlowEnd::Done(result) => FlowState::Done(result),
            FlowEnd::Undone(error) => FlowState::Undone(error),
            FlowEnd::Stuck(stuck) => FlowState::Stuck(stuck),
            FlowEnd::Abandoned(stuck) => FlowState::Abandoned(stuck),
        };
        Self::new(info(id, flow, state, Some(ended_ms)))
    }

    fn new(info: FlowInfo) -> Self {
        Self { info, sleeps_in: None, wakes_ms: None, last_step: None, timer: None }
    }
}

fn info(id: &str, flow: Active, state: FlowState, ended_ms: Option<u64>) -> FlowInfo {
    let Active { kind, once: trace, started_ms, .. } = flow;
    FlowInfo { id: id.to_owned(), kind, state, trace, started_ms, ended_ms, trouble: None }
}

impl StepInfo {
    pub(crate) fn new(name: &str, step: StepRecord) -> Self {
        let state = match &step {
            StepRecord { undone_ms: Some(_), .. } => StepState::Undone,
            StepRecord { end: None, .. } => StepState::Running,
            StepRecord { end: Some(StepEnd { result: Ok(_), .. }), .. } => StepState::Done,
            StepRecord { end: Some(StepEnd { result: Err(_), .. }), .. } => StepState::Failed,
        };
        let StepRecord { failures, trouble, began_ms, end, undone_ms, .. } = step;
        let ended_ms = end.map(|end| end.ended_ms);
        Self { name: name.to_owned(), state, failures, trouble, began_ms, ended_ms, undone_ms }
    }

    /// Returns the description of a step that is attempted without success.
    pub(crate) fn unsettled(step: Unsettled) -> Self {
        let Unsettled { step: name, began_ms, took_effect, failures, trouble, .. } = step;
        let state = if took_effect { StepState::Done } else { StepState::Running };
        Self { name, state, failures, trouble: Some(trouble), began_ms, ended_ms: None, undone_ms: None }
    }
}
