//! Failed attempts of one request: what they prove about it, and whether another one may succeed.

use std::time::Duration;

use raft_types::Token;
use rpc_core::rpc::{CallError, Code, RpcError};

use super::session::Doubt;
use crate::api::{KvError, Standby};
use crate::endpoint::Endpoint;
use crate::outcome::{Reason, Refusal, WriteError};
use crate::plant;

/// Number of attempts in a row that a standby may refuse: more than it has nodes.
const FOLLOWERS_ASKED_MAX: usize = 7;

/// Failed attempts of one request so far.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    doubt: Doubt,
    /// Last refusal of a node.
    refusal: Option<KvError>,
    /// Last reason why a node did not answer.
    silence: Option<String>,
    /// Number of refusals by nodes that follow another cluster, since any other failure.
    follower_count: usize,
}

/// Advice for the next attempt after one that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// Another attempt may have a different result.
    Again {
        /// Pause that the node requested.
        after: Option<Duration>,
        /// Another node should be asked.
        elsewhere: bool,
    },
    /// No other attempt would have a different result.
    Never,
}

impl Ledger {
    /// Records the failure of one attempt.
    pub(crate) fn note(&mut self, error: CallError<KvError>) -> Retry {
        let is_follower =
            matches!(&error, CallError::Method(error) if Standby::of(error) == Some(Standby::Follows));
        self.follower_count = if is_follower { self.follower_count + 1 } else { 0 };
        match error {
            CallError::Method(error) => {
                // A client that knows only the standby gets its answer soon. One that also knows a fenced source waits for
                // the switch.
                let retry = if self.follower_count > FOLLOWERS_ASKED_MAX {
                    Retry::Never
                } else {
                    Retry::from(&error)
                };
                self.doubt.note_refusal(&error);
                // The last attempt has little time, and must not hide the cause.
                if error != KvError::Deadline || self.refusal != Some(KvError::NoQuorum) {
                    self.refusal = Some(error);
                }
                retry
            }
            CallError::Rpc(error) => {
                let retry = Retry::from(&error);
                self.doubt.note_silence(&error);
                self.silence = Some(error.message);
                retry
            }
        }
    }

    /// Records that an attempt was given up before its answer.
    pub(crate) fn note_abandoned(&mut self) {
        self.doubt.note_abandoned();
    }

    /// Returns the last refusal of a node.
    pub(crate) fn last_refusal(&self) -> Option<&KvError> {
        self.refusal.as_ref()
    }

    /// Returns the last refusal, if it denies the client a write that another attempt may have proposed.
    pub(crate) fn doubtful_denial(&self) -> Option<&KvError> {
        let denies = |refusal: &KvError| refusal.auth_error().is_some() || *refusal == KvError::Stale;
        self.refusal.as_ref().filter(|refusal| self.doubt.is_unknown() && denies(refusal))
    }

    /// Returns what is known about a write when there are no more attempts and none has settled it.
    pub(crate) fn conclude(self, token: Token, endpoints: &[Endpoint]) -> WriteError {
        if self.doubt.is_unknown() && !plant::FAIL_ON_TIMEOUT.is_planted() {
            return WriteError::Unknown(token);
        }
        WriteError::NotCommitted(Reason::Refused(self.refusal(endpoints)))
    }

    /// Returns the reason why a request to these endpoints was not served.
    pub(crate) fn refusal(self, endpoints: &[Endpoint]) -> Refusal {
        // The refusal of one node is more useful than the silence of another.
        if let Some(error) = self.refusal {
            return Refusal::Node(error);
        }
        let names: Vec<_> = endpoints.iter().map(Endpoint::as_str).collect();
        let names = names.join(", ");
        let detail = match self.silence {
            Some(last) => format!("no node answered (tried {names}): {last}"),
            // The time was over before the first attempt.
            None if endpoints.iter().any(|endpoint| endpoint.literal().is_some()) => {
                return KvError::Deadline.into();
            }
            None => format!("no address is known for {names}"),
        };
        Refusal::Unreachable { detail }
    }
}

impl From<&KvError> for Retry {
    fn from(error: &KvError) -> Self {
        match error {
            KvError::Busy { retry_after_ms } => {
                Self::Again { after: Some(Duration::from_millis(*retry_after_ms)), elsewhere: false }
            }
            // Another endpoint may belong to the other cluster.
            KvError::Denied { .. } if Standby::of(error).is_some() => Self::Again { after: None, elsewhere: true },
            KvError::RecordsFull | KvError::Unknown => Self::Again { after: None, elsewhere: false },
            KvError::NotLeader { .. }
            | KvError::NoQuorum
            | KvError::Draining
            | KvError::NotMember { .. }
            | KvError::Deadline
            | KvError::Disk { .. }
            | KvError::DiskFull { .. } => Self::Again { after: None, elsewhere: true },
            KvError::TooLarge { .. }
            | KvError::EmptyKey
            | KvError::TooManyKeys { .. }
            // A place in the session table becomes free after a minute at the earliest, which is longer than
            // a request waits.
            | KvError::SessionsFull
            | KvError::SessionExpired
            | KvError::Stale
            | KvError::ForeignCluster { .. }
            | KvError::Compacted { .. }
            | KvError::Denied { .. } => Self::Never,
        }
    }
}

impl From<&RpcError> for Retry {
    fn from(error: &RpcError) -> Self {
        match error.code {
            Code::BadRequest
            | Code::SchemaMismatch
            | Code::MethodNotFound
            | Code::TooLarge
            | Code::Version
            | Code::Unauthorized
            | Code::Forbidden => Self::Never,
            code => Self::Again { after: error.retry_after, elsewhere: code != Code::ServerBusy },
        }
    }
}

#[cfg(test)]
mod tests {
    use rpc_core::rpc::CallOutcome;

    use super::*;
    use crate::api::Limited;

    const TOKEN: Token = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 };

    type Failed = CallError<KvError>;

    fn transport(code: Code, outcome: CallOutcome) -> Failed {
        RpcError::new(code, outcome, "test").into()
    }

    fn definite() -> Vec<Failed> {
        let method = [
            KvError::NotLeader { leader: None },
            KvError::NoQuorum,
            KvError::Busy { retry_after_ms: 5 },
            KvError::TooLarge { what: Limited::Value, size: 2, max: 1 },
            KvError::EmptyKey,
            KvError::SessionsFull,
            KvError::SessionExpired,
            KvError::Stale,
            KvError::RecordsFull,
            KvError::Draining,
            KvError::NotMember { phase: "joining".to_owned() },
            KvError::ForeignCluster { cluster: 9 },
            KvError::Deadline,
            KvError::Denied { reason: "test".to_owned() },
            KvError::Disk { reason: "test".to_owned() },
        ];
        let mut all: Vec<Failed> = method.into_iter().map(CallError::Method).collect();
        all.push(transport(Code::ServerBusy, CallOutcome::NotExecuted));
        all.push(transport(Code::ConnectionLost, CallOutcome::NotExecuted));
        all.push(transport(Code::Timeout, CallOutcome::NotExecuted));
        all
    }

    fn indefinite() -> Vec<Failed> {
        vec![
            CallError::Method(KvError::Unknown),
            transport(Code::Timeout, CallOutcome::Unknown),
            transport(Code::ConnectionLost, CallOutcome::Unknown),
            transport(Code::Codec, CallOutcome::Executed),
            transport(Code::Internal, CallOutcome::Unknown),
        ]
    }

    /// Tests every sequence of up to three attempts: the outcome is unknown if that of any attempt is,
    /// whatever came before or after it.
    #[test]
    fn an_attempt_that_may_have_reached_a_proposer_is_never_forgotten() {
        let definite = definite();
        let all: Vec<Failed> = definite.iter().cloned().chain(indefinite()).collect();
        let is_definite = |index: usize| index < definite.len();
        for first in 0..all.len() {
            for second in 0..all.len() {
                for third in 0..all.len() {
                    let mut ledger = Ledger::default();
                    for index in [first, second, third] {
                        ledger.note(all[index].clone());
                    }
                    let outcome = ledger.conclude(TOKEN, &[]);
                    if [first, second, third].into_iter().all(is_definite) {
                        assert!(
                            matches!(outcome, WriteError::NotCommitted(Reason::Refused(_))),
                            "{outcome:?}"
                        );
                    } else {
                        assert_eq!(outcome, WriteError::Unknown(TOKEN), "{first} {second} {third}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_write_that_was_never_sent_is_not_committed() {
        assert!(matches!(Ledger::default().conclude(TOKEN, &[]), WriteError::NotCommitted(_)));
    }
}
