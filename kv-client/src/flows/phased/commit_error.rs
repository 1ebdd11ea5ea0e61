//! Reasons why a phased commit was not made.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ballot::Aborted;

/// Reason why a phased commit was not made, by party.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct CommitError {
    /// Names of the parties that did not vote yes, with their reasons. Empty if the worker that asked them
    /// has died, or if the function no longer waited for them.
    pub parties: Vec<(String, PartyError)>,
}

/// Reason why one party did not vote yes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PartyError {
    /// It refused the change, for this reason.
    Refused(String),
    /// It did not answer in time. Contains the error of the last attempt.
    Silent(String),
}

impl fmt::Display for PartyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(reason) => f.write_str(reason),
            Self::Silent(error) => write!(f, "no answer in time: {error}"),
        }
    }
}

impl From<CommitError> for Aborted {
    fn from(error: CommitError) -> Self {
        let reasons = error.parties.into_iter().map(|(name, reason)| (name, reason.to_string()));
        Self { reasons: reasons.collect() }
    }
}

impl fmt::Display for CommitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Aborted::from(self.clone()).fmt(f)
    }
}
