//! Commands without a reply. Only the answer that the leader gives to another node is a message.

use crate::command::{Record, Reply, Verdict};
use crate::mvcc::Applied;
use crate::network::messages::{AppliedAt, AskAnswer};
use crate::outcome::{NodeRefusal, WriteOutcome};

/// Reason why a command has no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProposeError {
    /// The command was certainly not proposed.
    Refused(NodeRefusal),
    /// The command was proposed, and its outcome is unknown.
    Lost,
}

impl From<NodeRefusal> for ProposeError {
    fn from(refusal: NodeRefusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Returns the outcome as one word for the trace.
pub(crate) fn word_of(answer: &Result<Reply, ProposeError>) -> &'static str {
    match answer {
        Ok(_) => "answered",
        Err(ProposeError::Refused(NodeRefusal::Busy)) => "busy",
        Err(ProposeError::Refused(_)) => "refused",
        Err(ProposeError::Lost) => "unknown",
    }
}

impl From<Result<Reply, ProposeError>> for WriteOutcome {
    fn from(answer: Result<Reply, ProposeError>) -> Self {
        match answer {
            Ok(Reply::Settled(record)) => Self::Settled(record),
            Ok(Reply::SessionExpired) => Self::SessionExpired,
            Ok(Reply::Stale) => Self::Stale,
            Ok(Reply::RecordsFull) => Self::RecordsFull,
            Err(ProposeError::Refused(refusal)) => Self::Refused(refusal),
            Ok(_) | Err(ProposeError::Lost) => Self::Unknown,
        }
    }
}

impl AskAnswer {
    /// Returns the message for `answer`. `state` is what this node has applied since it got that answer.
    pub(crate) fn new(answer: Result<Reply, ProposeError>, state: Applied) -> Self {
        match answer {
            Ok(Reply::Opened { session }) => Self::Opened(session),
            Ok(Reply::SessionsFull) => Self::SessionsFull,
            Ok(Reply::Settled(Record { verdict, revision, detail })) => {
                let applied_at = state.index().map(|index| AppliedAt { index, revision: state.revision });
                Self::Settled { applied: verdict == Verdict::Applied, revision, detail, applied_at }
            }
            Ok(Reply::SessionExpired) => Self::SessionExpired,
            Ok(Reply::Stale) => Self::Stale,
            Ok(Reply::RecordsFull) => Self::RecordsFull,
            Ok(Reply::Closed) => Self::Closed,
            Err(ProposeError::Refused(refusal)) => Self::Refused(refusal),
            // The other replies are those to orders of a leader.
            Ok(_) | Err(ProposeError::Lost) => Self::Lost,
        }
    }
}

impl From<AskAnswer> for Result<Reply, ProposeError> {
    fn from(answer: AskAnswer) -> Self {
        Ok(match answer {
            AskAnswer::Opened(session) => Reply::Opened { session },
            AskAnswer::SessionsFull => Reply::SessionsFull,
            AskAnswer::Settled { applied, revision, detail, .. } => {
                let verdict = if applied { Verdict::Applied } else { Verdict::RolledBack };
                Reply::Settled(Record { verdict, revision, detail })
            }
            AskAnswer::SessionExpired => Reply::SessionExpired,
            AskAnswer::Stale => Reply::Stale,
            AskAnswer::RecordsFull => Reply::RecordsFull,
            AskAnswer::Closed => Reply::Closed,
            AskAnswer::Refused(refusal) => return Err(ProposeError::Refused(refusal)),
            AskAnswer::Lost => return Err(ProposeError::Lost),
        })
    }
}
