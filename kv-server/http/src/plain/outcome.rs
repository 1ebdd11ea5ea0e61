//! Outcomes of writes, and errors, as plain answers: the status, headers, and the JSON that `kv-client`
//! prints (docs/reference/json.md). This module has no I/O.

use hyper::StatusCode;
use hyper::header::{HeaderName, HeaderValue, RETRY_AFTER};
use kv_client::api::{CommitReply, KvError, Resolved, Unknowable, WriteReply};
use kv_client::json::{ErrorObject, WriteObject};
use kv_client::{CommitOutcome, Outcome, Reason, Refusal, Token};
use kv_server_machine::native_txn::Commit;
use kv_server_node::types::{Error, WriteError};

use crate::request::reply::{self, HttpReply, Type};

/// Header with the outcome of a write: `committed`, `not_committed` or `unknown`.
pub(super) const KV_OUTCOME: HeaderName = HeaderName::from_static("kv-outcome");
/// Header with the token of a write whose outcome is unknown.
pub(super) const KV_TOKEN: HeaderName = HeaderName::from_static("kv-token");
/// Header with the revision of the answer.
pub(super) const KV_REVISION: HeaderName = HeaderName::from_static("kv-revision");

/// Status of a write whose outcome is unknown. Tools and proxies repeat a request after a 5xx, 408 or 429, and some after
/// a 409, which would make a second write.
pub(super) const UNKNOWN: StatusCode = StatusCode::FAILED_DEPENDENCY;

/// Returns the answer to a put without conditions. `name` returns a token as the client gets it.
pub(super) fn put(outcome: Result<WriteReply, WriteError>, name: impl FnOnce(Token) -> String) -> HttpReply {
    match outcome.map(Outcome::from) {
        Ok(Outcome::Committed { revision, existed }) => committed(revision, existed, None),
        Ok(Outcome::NotCommitted(reason)) => not_committed(&reason),
        Ok(Outcome::Unknown(token)) => unknown(token, name(token)),
        Err(error) => unanswered(error, name),
    }
}

/// Returns the answer to a transaction. `name` returns a token as the client gets it.
pub(super) fn written(
    outcome: Result<CommitReply, WriteError>,
    name: impl FnOnce(Token) -> String,
) -> HttpReply {
    match outcome.map(CommitOutcome::from) {
        Ok(CommitOutcome::Committed(performed)) => {
            committed(performed.revision, performed.branch.existed(), performed.lease)
        }
        Ok(CommitOutcome::NotCommitted(reason)) => not_committed(&reason),
        Ok(CommitOutcome::Unknown(token)) => unknown(token, name(token)),
        Err(error) => unanswered(error, name),
    }
}

/// Returns the answer to an increment. `name` returns a token as the client gets it.
pub(super) fn incremented(
    outcome: Result<(CommitReply, Vec<i64>), WriteError>,
    commit: &Commit,
    name: impl FnOnce(Token) -> String,
) -> HttpReply {
    match outcome {
        Ok((CommitReply::Committed(performed), values)) => {
            let written = WriteObject {
                outcome: "committed",
                rev: Some(performed.revision),
                existed: Some(performed.branch.existed()),
                value: values.first().copied(),
                lease: performed.lease.map(lease_id),
                ..WriteObject::default()
            };
            settled(StatusCode::OK, &written)
        }
        Ok((CommitReply::ConditionFailed { revision, modified, number }, _)) => {
            let reason = Reason::ConditionFailed { revision, mod_revision: modified, number: Some(number) };
            let failed_bound = commit.increments.explain_failure(number, commit.transaction.when.len());
            not_committed_with(&reason, failed_bound.unwrap_or_else(|| reason.to_string()))
        }
        Err(WriteError::Refused(error @ Error::Increment(_))) => {
            settled(StatusCode::BAD_REQUEST, &WriteObject::not_sent(error.code(), error.to_string()))
        }
        other => written(other.map(|(reply, _)| reply), name),
    }
}

fn unanswered(error: WriteError, name: impl FnOnce(Token) -> String) -> HttpReply {
    match error {
        WriteError::Refused(error) => not_committed(&Reason::Refused(error.into())),
        WriteError::Unknown(token) => unknown(token, name(token)),
        WriteError::Interrupted => {
            let message = Some("the node has stopped, and the write may have been applied".to_owned());
            settled(UNKNOWN, &WriteObject { outcome: "unknown", message, ..WriteObject::default() })
        }
    }
}

/// Returns the answer to a request to settle a write. `name` is its token as the client sent it.
pub(super) fn resolved(token: Token, name: &str, answer: Result<Resolved, Error>) -> HttpReply {
    let reason = match answer {
        Ok(Resolved::Settled(WriteReply::Committed { revision, existed })) => {
            return committed(revision, existed, None);
        }
        Ok(Resolved::Settled(WriteReply::ConditionFailed { revision, mod_revision, number })) => {
            Reason::ConditionFailed { revision, mod_revision, number }
        }
        Ok(Resolved::Settled(WriteReply::RolledBack { revision })) => Reason::RolledBack { revision },
        Ok(Resolved::Settled(WriteReply::Rejected { revision })) => Reason::Rejected { revision },
        Ok(Resolved::Unknowable(why)) => return unknowable(why),
        Err(_) => return unknown(token, name.to_owned()),
    };
    not_committed(&reason)
}

/// Returns the id of a lease as hexadecimal text, as in the keys of locks. Many programs read numbers in JSON
/// as floating point, which rounds large ids.
pub(super) fn lease_id(id: u64) -> String {
    format!("{id:x}")
}

fn committed(revision: u64, existed: bool, lease: Option<u64>) -> HttpReply {
    let (rev, existed, lease) = (Some(revision), Some(existed), lease.map(lease_id));
    settled(
        StatusCode::OK,
        &WriteObject { outcome: "committed", rev, existed, lease, ..WriteObject::default() },
    )
}

fn not_committed(reason: &Reason) -> HttpReply {
    not_committed_with(reason, reason.to_string())
}

fn not_committed_with(reason: &Reason, message: String) -> HttpReply {
    let status = match reason {
        Reason::ConditionFailed { .. } => StatusCode::PRECONDITION_FAILED,
        Reason::RolledBack { .. } => StatusCode::CONFLICT,
        Reason::Rejected { .. } => StatusCode::BAD_REQUEST,
        Reason::Refused(refusal) => status_of(refusal),
    };
    // The conditions of a request come from its headers, and have no numbers.
    let written = WriteObject { condition: None, ..WriteObject::not_committed(reason).saying(message) };
    settled(status, &written)
}

fn unknown(token: Token, name: String) -> HttpReply {
    let message =
        format!("the write may be applied now, later or never; settle it with POST /resolve/{name}");
    let written = WriteObject {
        outcome: "unknown",
        token: Some(name),
        expires_ms: Some(token.expires_ms),
        message: Some(message),
        ..WriteObject::default()
    };
    settled(UNKNOWN, &written)
}

fn unknowable(why: Unknowable) -> HttpReply {
    let reason = match why {
        Unknowable::SessionExpired => "session_expired",
        Unknowable::AnswerReceived => "answer_received",
        Unknowable::ForeignCluster => "foreign_cluster",
    };
    let message = Some(format!("the outcome can no longer be known: {why}"));
    settled(
        StatusCode::GONE,
        &WriteObject { outcome: "unknown", reason: Some(reason), message, ..WriteObject::default() },
    )
}

/// Creates an answer with the outcome in the headers as well.
fn settled(status: StatusCode, written: &WriteObject) -> HttpReply {
    let mut reply = reply::whole(status, Type::Json, reply::line(written));
    let headers = reply.headers_mut();
    headers.insert(KV_OUTCOME, HeaderValue::from_static(written.outcome));
    headers.extend(written.rev.map(|rev| (KV_REVISION, HeaderValue::from(rev))));
    let token = written.token.as_deref().and_then(|token| HeaderValue::from_str(token).ok());
    headers.extend(token.map(|token| (KV_TOKEN, token)));
    with_retry(reply)
}

/// Returns the answer to a request that was refused. It had no effect.
pub(super) fn refused(reason: &(impl Clone + Into<Refusal>)) -> HttpReply {
    let refusal: Refusal = reason.clone().into();
    error(status_of(&refusal), refusal.code(), &refusal.to_string())
}

/// Creates an answer that describes an error.
pub(crate) fn error(status: StatusCode, reason: &'static str, message: &str) -> HttpReply {
    with_retry(reply::whole(status, Type::Json, reply::line(&ErrorObject::new(reason, message.to_owned()))))
}

fn with_retry(mut reply: HttpReply) -> HttpReply {
    if reply.status() == StatusCode::SERVICE_UNAVAILABLE {
        reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    reply
}

fn status_of(refusal: &Refusal) -> StatusCode {
    match refusal {
        Refusal::Node(KvError::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
        Refusal::Node(KvError::EmptyKey | KvError::TooManyKeys { .. }) => StatusCode::BAD_REQUEST,
        Refusal::Node(KvError::Denied { .. }) => StatusCode::FORBIDDEN,
        Refusal::Node(KvError::Compacted { .. }) => StatusCode::GONE,
        Refusal::Node(KvError::DiskFull { .. }) => StatusCode::INSUFFICIENT_STORAGE,
        Refusal::Node(_) | Refusal::Unreachable { .. } => StatusCode::SERVICE_UNAVAILABLE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Token = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 };

    #[test]
    fn the_outcome_stands_in_the_status_and_in_a_header() {
        let resolved = |answer| resolved(TOKEN, &TOKEN.to_string(), answer);
        let written = |outcome| written(outcome, |token| token.to_string());
        let settled = |reply| resolved(Ok(Resolved::Settled(reply)));
        let refused = |error| written(Err(WriteError::Refused(Error::Store(error))));
        let failed = WriteReply::ConditionFailed { revision: 5, mod_revision: None, number: None };
        for (reply, status, outcome) in [
            (settled(WriteReply::Committed { revision: 5, existed: true }), 200, "committed"),
            (settled(failed), 412, "not_committed"),
            (settled(WriteReply::RolledBack { revision: 5 }), 409, "not_committed"),
            (refused(KvError::NoQuorum), 503, "not_committed"),
            (refused(KvError::EmptyKey), 400, "not_committed"),
            (refused(KvError::DiskFull { free: 1, reserve: 2 }), 507, "not_committed"),
            (written(Err(WriteError::Unknown(TOKEN))), 424, "unknown"),
            (resolved(Err(KvError::NoQuorum.into())), 424, "unknown"),
            (resolved(Ok(Resolved::Unknowable(Unknowable::SessionExpired))), 410, "unknown"),
        ] {
            assert_eq!(reply.status().as_u16(), status, "{outcome}");
            assert_eq!(reply.headers()[KV_OUTCOME], outcome, "{status}");
            let has_token = reply.headers().get(KV_TOKEN).is_some_and(|token| *token == TOKEN.to_string());
            assert_eq!(has_token, status == 424, "{status}");
        }
    }
}
