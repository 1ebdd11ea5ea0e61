//! Typed errors and outcomes from those of a client. The UDP protocol has only sentences for some reasons, so this is the
//! one place where the port reads a reason from its text.

use kv_client::api::{CommitReply, Denial, KvError, WriteReply};
use kv_client::{CommitOutcome, Outcome, Reason, Refusal};
use kv_port::{Error, WriteError};

/// Returns the error that a node has meant.
pub(super) fn error(refusal: impl Into<Refusal>) -> Error {
    let error = match refusal.into() {
        Refusal::Node(error) => error,
        Refusal::Unreachable { detail } => return Error::Unreachable(detail),
    };
    match Denial::of(&error) {
        Some(Denial::NoLease(lease)) => Error::LeaseNotFound(lease),
        Some(Denial::Auth { error, details }) => Error::Auth { error, details: details.map(str::to_owned) },
        _ => Error::Store(error),
    }
}

pub(super) fn written(outcome: Outcome) -> Result<WriteReply, WriteError> {
    match outcome {
        Outcome::Committed { revision, existed } => Ok(WriteReply::Committed { revision, existed }),
        Outcome::NotCommitted(Reason::ConditionFailed { revision, mod_revision, number }) => {
            Ok(WriteReply::ConditionFailed { revision, mod_revision, number })
        }
        Outcome::NotCommitted(Reason::RolledBack { revision }) => Ok(WriteReply::RolledBack { revision }),
        Outcome::NotCommitted(Reason::Rejected { revision }) => Ok(WriteReply::Rejected { revision }),
        Outcome::NotCommitted(Reason::Refused(refusal)) => Err(error(refusal).into()),
        Outcome::Unknown(token) => Err(WriteError::Unknown(token)),
    }
}

pub(super) fn committed(outcome: CommitOutcome) -> Result<CommitReply, WriteError> {
    match outcome {
        CommitOutcome::Committed(performed) => Ok(CommitReply::Committed(performed)),
        CommitOutcome::NotCommitted(Reason::ConditionFailed { revision, mod_revision, number }) => {
            Ok(CommitReply::ConditionFailed { revision, modified: mod_revision, number: number.unwrap_or(1) })
        }
        CommitOutcome::NotCommitted(Reason::RolledBack { revision }) => {
            Ok(CommitReply::RolledBack { revision })
        }
        CommitOutcome::NotCommitted(reason) => Err(refused(reason)),
        CommitOutcome::Unknown(token) => Err(WriteError::Unknown(token)),
    }
}

/// Returns the error for a write that is not committed.
pub(super) fn refused(reason: Reason) -> WriteError {
    match reason {
        Reason::Refused(refusal) => error(refusal).into(),
        reason => KvError::Denied { reason: reason.to_string() }.into(),
    }
}
