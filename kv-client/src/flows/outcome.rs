//! Outcomes of flows and of attempts.

use rpc_core::rpc::{CallError, Never};

use super::state::record::Stuck;
use crate::Refusal;

/// Outcome of a flow. It is the same however often it is asked for, except that an operator can continue a
/// flow that is stuck.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FlowOutcome<T, E> {
    /// The function returned this result, and all its steps took effect.
    Done(T),
    /// The function returned this error, and every step that took effect was undone.
    Undone(E),
    /// A step could be neither settled nor undone. Some steps may have taken effect.
    Stuck(Stuck),
}

/// Error for a flow that was not started, or whose outcome cannot be read. It says nothing of other flows,
/// and a flow that exists continues.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FlowError {
    /// The id breaks a rule, which is named.
    #[error("bad id of a flow: {0}")]
    Id(String),
    /// The name of the kind breaks a rule, which is named.
    #[error("bad name of a kind: {0}")]
    Kind(String),
    /// The input cannot be saved, for this reason.
    #[error("the input of the flow cannot be saved: {0}")]
    Input(String),
    /// The flow exists, and was started with another input.
    #[error("flow `{id}` exists already, with another input")]
    OtherInput {
        /// Id.
        id: String,
    },
    /// A flow of another kind has this id.
    #[error("flow `{id}` exists already, with the kind `{kind}`")]
    OtherKind {
        /// Id.
        id: String,
        /// Kind of the existing flow.
        kind: String,
    },
    /// The saved outcome does not fit the types of this program.
    #[error("the saved outcome of flow `{id}` does not fit its type: {reason}")]
    Outcome {
        /// Id.
        id: String,
        /// Error of the decoder.
        reason: String,
    },
    /// The store refuses the flow permanently.
    #[error("{0}")]
    Store(Refusal),
}

/// Error of one attempt of a step, of a compensation, or of an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepError<E> {
    /// No attempt with this token has an effect, now or ever. The step has failed.
    Failed(E),
    /// The attempt may have taken effect, or was not possible. It is repeated with the same token.
    Retry(String),
    /// The effect of the attempt cannot be determined. The flow waits for an operator.
    Stuck(String),
}

impl<E> StepError<E> {
    /// Converts the error of a step that has failed.
    pub(super) fn map<F>(self, convert: impl FnOnce(E) -> F) -> StepError<F> {
        match self {
            Self::Failed(error) => StepError::Failed(convert(error)),
            Self::Retry(reason) => StepError::Retry(reason),
            Self::Stuck(reason) => StepError::Stuck(reason),
        }
    }
}

/// Error that tells whether a step has failed or must be attempted again.
///
/// The error of a method of an RPC service is definite. Every other error of a call leads to a new attempt,
/// even if that call was certainly not executed, because an earlier one may have been.
pub trait AttemptError {
    /// Error of a step that has failed.
    type Failed;

    /// Converts the error.
    fn into_step_error(self) -> StepError<Self::Failed>;
}

impl<E> AttemptError for StepError<E> {
    type Failed = E;

    fn into_step_error(self) -> Self {
        self
    }
}

impl<E> AttemptError for CallError<E> {
    type Failed = E;

    fn into_step_error(self) -> StepError<E> {
        match self {
            Self::Method(error) => StepError::Failed(error),
            Self::Rpc(error) => StepError::Retry(error.to_string()),
        }
    }
}

/// A step can start another flow, and does not wait for it. It fails if that flow cannot be started.
impl AttemptError for FlowError {
    type Failed = String;

    fn into_step_error(self) -> StepError<String> {
        match self {
            Self::Store(refusal) => refusal.into(),
            Self::Outcome { .. } => StepError::Stuck(self.to_string()),
            Self::Id(_)
            | Self::Kind(_)
            | Self::Input(_)
            | Self::OtherInput { .. }
            | Self::OtherKind { .. } => StepError::Failed(self.to_string()),
        }
    }
}

/// A read that was not served is repeated.
impl AttemptError for Refusal {
    type Failed = Never;

    fn into_step_error(self) -> StepError<Never> {
        self.into()
    }
}

/// A read that was not served is repeated. If the user may not make it, the flow is stuck.
impl<E> From<Refusal> for StepError<E> {
    fn from(refusal: Refusal) -> Self {
        let reason = refusal.to_string();
        if refusal.is_denial() { Self::Stuck(reason) } else { Self::Retry(reason) }
    }
}
