//! Errors of changes of the members, with the codes and texts that etcd's clients compare.

use kv_client::api::{ChangeError, RosterError};
use kv_server_node::types::MemberError;

use crate::etcd::wire::fault::{Code, Fault};

/// Converts the error of a change to that of etcd.
pub(crate) fn of_change(error: MemberError) -> Fault {
    let text = match error {
        MemberError::Request(error) if !error.is_definite() => return unknown(),
        MemberError::Request(error) => return error.into(),
        MemberError::Change(ChangeError::UnknownMember { .. }) => return not_found(),
        MemberError::Change(ChangeError::AlreadyMember { .. }) => "Peer URLs already exists".to_owned(),
        MemberError::Change(ChangeError::QuorumAtRisk { .. }) => {
            "re-configuration failed due to not enough started members".to_owned()
        }
        MemberError::Change(error @ ChangeError::Unreachable { .. }) => {
            format!("{error}: start it with --join first")
        }
        MemberError::Change(ChangeError::Unfinished { .. }) => return unknown(),
        MemberError::Change(error) => error.to_string(),
    };
    Fault::new(Code::FailedPrecondition, format!("etcdserver: {text}"))
}

/// Returns the error for a change that may have been made.
pub(super) fn unknown() -> Fault {
    let text = "etcdserver: the change may be under way or done: see the list of members";
    Fault::new(Code::DeadlineExceeded, text).of_unknown_outcome()
}

/// Converts the leader's reason against a change of the roster.
pub(super) fn of_roster(error: RosterError) -> Fault {
    match error {
        RosterError::Change(error) => of_change(MemberError::Change(error)),
        RosterError::NotLearner { .. } => {
            Fault::new(Code::FailedPrecondition, "etcdserver: can only promote a learner member")
        }
        RosterError::NotInSync { .. } => Fault::new(
            Code::FailedPrecondition,
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        error => Fault::invalid(format!("etcdserver: {error}")),
    }
}

pub(super) fn not_found() -> Fault {
    Fault::new(Code::NotFound, "etcdserver: member not found")
}

pub(super) fn invalid_urls() -> Fault {
    Fault::invalid("etcdserver: given member URLs are invalid")
}
