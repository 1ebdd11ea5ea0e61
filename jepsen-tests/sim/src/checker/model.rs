//! Models of a key: a function from a state and an operation to the next state.

use bytes::Bytes;

use crate::history::{Action, Completion, Shown};

/// Sequential behaviour of one key.
pub trait Model {
    /// Contents of the key.
    type State: Clone + Ord;

    /// Returns the state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after `action` took effect on `state`, or `None` if its answer is impossible there.
    /// An action of unknown outcome takes effect here; the checker handles the case that it never does.
    fn step(&self, state: &Self::State, action: &Action) -> Option<Self::State>;

    /// Returns whether `action` leaves the state unchanged wherever its answer is possible.
    fn observes_only(&self, action: &Action) -> bool;

    /// Formats the state for people.
    fn show(&self, state: &Self::State) -> String;
}

/// Register that is absent at first.
#[derive(Clone, Copy, Debug)]
pub struct Register;

impl Model for Register {
    type State = Option<Bytes>;

    fn initial(&self) -> Self::State {
        None
    }

    fn step(&self, state: &Self::State, action: &Action) -> Option<Self::State> {
        match action {
            Action::Get { outcome: Completion::Ok(value) } => (value == state).then(|| state.clone()),
            Action::Put { value, outcome: Completion::Ok(existed) } => {
                existed.is_none_or(|existed| existed == state.is_some()).then(|| Some(value.clone()))
            }
            Action::Put { value, outcome: Completion::Info } => Some(Some(value.clone())),
            Action::Cas { expect, outcome: Completion::Ok(false), .. } => {
                (expect != state).then(|| state.clone())
            }
            Action::Cas { expect, value, outcome: Completion::Ok(true) | Completion::Info } => {
                (expect == state).then(|| Some(value.clone()))
            }
            Action::Delete { outcome: Completion::Ok(existed) } => {
                existed.is_none_or(|existed| existed == state.is_some()).then_some(None)
            }
            Action::Delete { outcome: Completion::Info } => Some(None),
            Action::Append { value, outcome: Completion::Ok(()) | Completion::Info } => {
                let before = state.as_deref().unwrap_or_default();
                Some(Some([before, value].concat().into()))
            }
            Action::Get { outcome: Completion::Fail | Completion::Info }
            | Action::Put { outcome: Completion::Fail, .. }
            | Action::Cas { outcome: Completion::Fail, .. }
            | Action::Delete { outcome: Completion::Fail }
            | Action::Append { outcome: Completion::Fail, .. } => Some(state.clone()),
        }
    }

    fn observes_only(&self, action: &Action) -> bool {
        matches!(
            action,
            Action::Get { .. }
                | Action::Cas { outcome: Completion::Ok(false), .. }
                | Action::Delete { outcome: Completion::Ok(Some(false)) }
        )
    }

    fn show(&self, state: &Self::State) -> String {
        Shown(state.as_ref()).to_string()
    }
}

/// Text that is empty at first and can be appended to. An absent key reads as `""`.
#[derive(Clone, Copy, Debug)]
pub struct Text;

impl Model for Text {
    type State = Option<Bytes>;

    fn initial(&self) -> Self::State {
        Some(Bytes::new())
    }

    fn step(&self, state: &Self::State, action: &Action) -> Option<Self::State> {
        Register.step(state, action)
    }

    fn observes_only(&self, action: &Action) -> bool {
        Register.observes_only(action)
    }

    fn show(&self, state: &Self::State) -> String {
        Register.show(state)
    }
}
