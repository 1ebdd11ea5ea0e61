//! Events of requests for the [audit log](crate::audit) of this node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{
    AuthChange, AuthError, Branch, Caller, KeyRange, KvError, Operation as Step, OperationResult,
    Transaction, WriteOp,
};
use kv_server_machine::txn::{Op, Txn};
use rpc_core::rpc::scope;
use rpc_core::runtime::{BoxFuture, Runtime};

use super::AdmissionState;
use super::operation::Operation;
use super::origin::Origin;
use super::requests::Answer;
use crate::audit::{AdminAction, AuditLog, Effect, Event, Fault, KeyChange, Record};
use crate::service::Running;
use crate::types::Error;
use crate::types::txn::Done;

/// Request whose end may be an event.
pub(crate) struct Audited {
    log: Arc<dyn AuditLog>,
    address: SocketAddr,
    request: &'static str,
    user: Option<String>,
    subject: Subject,
}

/// Part of a request that an event needs.
enum Subject {
    Write(WriteOp),
    Commit(Transaction),
    Txn(Txn),
    Rights(AuthChange),
    /// All keys are given up for those of a source.
    Replace,
    Admin(AdminAction),
    /// The request has an event only if it is denied.
    Other,
}

impl AdmissionState {
    /// Returns whether there is an audit log.
    pub(crate) fn is_audited(&self) -> bool {
        self.audit_log.is_some()
    }

    /// Returns the reason why the audit log does not write its events, if there is one.
    pub(crate) fn audit_fault(&self) -> Option<Fault> {
        self.audit_log.as_ref()?.fault()
    }

    /// Returns what the audit log may need of a request of `caller`, if that is known, or `None` if there is no audit log.
    pub(crate) fn audited(
        &self,
        running: Option<&Running>,
        origin: Origin<'_>,
        caller: Option<&Caller>,
        operation: &Operation<'_>,
    ) -> Option<Box<Audited>> {
        let log = Arc::clone(self.audit_log.as_ref()?);
        let subject = match operation {
            Operation::Write(op) => Subject::Write((*op).clone()),
            Operation::Commit(transaction, _) => Subject::Commit((*transaction).clone()),
            Operation::WriteTxn(txn) => Subject::Txn((*txn).clone()),
            Operation::AuthChange(change) => Subject::Rights((*change).clone()),
            Operation::Follow { replaces: true } => Subject::Replace,
            Operation::MemberChange(action) => Subject::Admin((*action).clone()),
            Operation::Snapshot | Operation::OwnSnapshot => Subject::Admin(AdminAction::Snapshot),
            _ => Subject::Other,
        };
        let user = match (caller, operation) {
            // The name is not proven, but it is the one that somebody tries.
            (_, Operation::Authenticate(name)) => Some((*name).to_owned()),
            (Some(Caller::Root), _) if !running.is_some_and(Running::requires_users) => None,
            (caller, _) => caller.and_then(Caller::name).map(str::to_owned),
        };
        Some(Box::new(Audited {
            log,
            address: origin.client_address(),
            request: operation.method(),
            user,
            subject,
        }))
    }

    /// Adds an event for a request that the HTTP port in this process has refused.
    pub(crate) async fn audit_refused(
        &self,
        address: SocketAddr,
        user: Option<String>,
        request: String,
        reason: String,
    ) {
        if let Some(log) = self.audit_log.as_ref() {
            let (time_ms, request) = (self.runtime.wall_ms(), request.into());
            log.write(Event { time_ms, address, user, request, effect: Effect::Denied { reason } }).await;
        }
    }
}

impl Audited {
    /// Ensures that an admitted request can get its event: it now runs to its end even if its caller leaves, as the
    /// port's writes always do.
    ///
    /// # Errors
    /// [`KvError::Disk`] while the log is blocked, so that the client asks another node.
    pub(crate) fn begin(&self, runtime: &Runtime) -> Result<(), KvError> {
        if matches!(self.subject, Subject::Other) {
            return Ok(());
        }
        if let Some(fault @ Fault::Blocked(_)) = self.log.fault() {
            return Err(KvError::Disk { reason: fault.to_string() });
        }
        scope::run_to_end(runtime);
        Ok(())
    }

    /// Adds the event of the request, if its end is one.
    ///
    /// # Errors
    /// As [`wait_unless_blocked`]. The error replaces the answer.
    pub(crate) async fn end(self, runtime: Runtime, answer: Result<Answer<'_>, &Error>) -> Result<(), Error> {
        let Self { log, address, user, request, subject } = self;
        let time_ms = runtime.wall_ms();
        let write = |effect| {
            log.write(Event { time_ms, address, user: user.clone(), request: request.into(), effect })
        };
        let written = match (subject, answer) {
            (_, Err(Error::Auth { error, details })) if is_denial(*error) => {
                let reason =
                    details.as_ref().map_or_else(|| error.to_string(), |it| format!("{error}: {it}"));
                write(Effect::Denied { reason }).await;
                None
            }
            (Subject::Admin(action), answer) => {
                let is_certain = match answer {
                    Ok(answer) if answer.code == Answer::OK.code => true,
                    Ok(Answer { is_unfinished: true, .. }) | Err(Error::Store(KvError::Unknown)) => false,
                    _ => return Ok(()),
                };
                Some(log.write_record(Record::Admin { time_ms, address, user, request, action, is_certain }))
            }
            (subject, Err(Error::Store(KvError::Unknown))) => subject.effect(&Answer::OK).map(write),
            (_, Err(_)) => None,
            (subject, Ok(answer)) => answer.revision.and_then(|_| subject.effect(&answer)).map(write),
        };
        match written {
            Some(written) => wait_unless_blocked(&runtime, &*log, written).await,
            None => Ok(()),
        }
    }
}

/// Waits until an event is written.
///
/// # Errors
/// [`KvError::Unknown`] once the log is blocked, so that the client asks another node, which logs the outcome too. The
/// event keeps waiting. [`Audited::begin`] lets no further ones pile up.
async fn wait_unless_blocked(
    runtime: &Runtime,
    log: &dyn AuditLog,
    mut written: BoxFuture<()>,
) -> Result<(), Error> {
    while runtime.timeout(BLOCKED_CHECK_INTERVAL, &mut written).await.is_err() {
        if let Some(Fault::Blocked(_)) = log.fault() {
            runtime.spawn("blocked audit event", written);
            return Err(KvError::Unknown.into());
        }
    }
    Ok(())
}

const BLOCKED_CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Subject {
    /// Returns the effect of a request. Its answer has the revision and the results of a transaction, if they are known.
    fn effect(self, answer: &Answer<'_>) -> Option<Effect> {
        let Answer { revision, branch, txn_branch, .. } = *answer;
        let changes = match self {
            Self::Rights(change) => return Some(Effect::Rights { revision, change }),
            Self::Write(WriteOp::Put { key, .. } | WriteOp::Cas { key, .. }) => vec![KeyChange::Put(key)],
            Self::Write(WriteOp::Delete { key }) => vec![KeyChange::Delete(KeyRange::of_key(key))],
            Self::Write(WriteOp::Txn(txn)) => {
                let change = |(key, value): (_, Option<_>)| match value {
                    Some(_) => KeyChange::Put(key),
                    None => KeyChange::Delete(KeyRange::of_key(key)),
                };
                txn.changes.into_iter().map(change).collect()
            }
            Self::Commit(transaction) => {
                let mut changes = Vec::new();
                collect(transaction, branch, &mut changes);
                changes
            }
            Self::Txn(txn) => {
                let mut changes = Vec::new();
                collect_txn(&txn, txn_branch, &mut changes);
                changes
            }
            Self::Replace => vec![KeyChange::Delete(KeyRange::of_prefix(Bytes::new()))],
            Self::Admin(_) | Self::Other => Vec::new(),
        };
        (!changes.is_empty()).then_some(Effect::Changed { revision, changes })
    }
}

/// Collects the changes of the branch that was performed, or of both if that is not known.
fn collect(transaction: Transaction, branch: Option<&Branch>, changes: &mut Vec<KeyChange>) {
    let Transaction { then, otherwise, .. } = transaction;
    let (then, otherwise) = match branch {
        Some(Branch { held: true, .. }) => (then, None),
        Some(Branch { held: false, .. }) => (Vec::new(), otherwise),
        None => (then, otherwise),
    };
    let steps = then.into_iter().chain(otherwise.into_iter().flatten());
    for (index, step) in steps.enumerate() {
        match step {
            Step::Get { .. } => {}
            Step::Put { key, .. } => changes.push(KeyChange::Put(key)),
            Step::Delete { keys } => changes.push(KeyChange::Delete(keys)),
            Step::Revoke { lease } => changes.push(KeyChange::Revoke(lease)),
            Step::Nested(nested) => {
                let result = branch.and_then(|branch| branch.results.get(index));
                let performed = match result {
                    Some(OperationResult::Nested(performed)) => Some(performed),
                    _ => None,
                };
                collect(nested, performed, changes);
            }
        }
    }
}

/// As [`collect`], for a transaction with etcd's semantics.
fn collect_txn(txn: &Txn, branch: Option<&crate::types::txn::Branch>, changes: &mut Vec<KeyChange>) {
    let ops: Vec<_> = match branch {
        Some(branch) => txn.branch(branch.held).iter().collect(),
        None => txn.ops().collect(),
    };
    for (index, op) in ops.into_iter().enumerate() {
        match (op, branch.and_then(|branch| branch.results.get(index))) {
            (Op::Range(_), _) => {}
            (Op::Put(put), _) => changes.push(KeyChange::Put(put.key.clone())),
            (Op::Delete(delete), _) => changes.push(KeyChange::Delete(delete.keys.clone())),
            (Op::Txn(nested), Some(Done::Txn(performed))) => collect_txn(nested, Some(performed), changes),
            (Op::Txn(nested), _) => collect_txn(nested, None, changes),
        }
    }
}

/// Returns whether a request was refused because of who made it.
fn is_denial(error: AuthError) -> bool {
    matches!(
        error,
        AuthError::PermissionDenied | AuthError::UserEmpty | AuthError::Failed | AuthError::InvalidToken
    )
}

#[cfg(test)]
mod tests {
    use kv_client_protocol::api::Condition;
    use kv_server_machine::txn::Put;

    use super::*;

    #[test]
    fn a_transaction_of_etcd_has_the_changes_of_its_branches() {
        let put = |key: &'static str| Op::Put(Put { key: key.into(), ..Put::default() });
        let nested = Txn { failure: vec![put("b")], ..Txn::of(put("a")) };
        let whole = Txn { failure: vec![put("c")], ..Txn::of(Op::Txn(nested)) };
        let failed = Done::Txn(crate::types::txn::Branch { held: false, results: Vec::new() });
        let held = crate::types::txn::Branch { held: true, results: vec![failed] };
        for (txn_branch, expected) in [(Some(&held), &["b"][..]), (None, &["a", "b", "c"])] {
            let effect = Subject::Txn(whole.clone()).effect(&Answer { txn_branch, ..Answer::OK });
            let Some(Effect::Changed { changes, .. }) = effect else { panic!("{effect:?}") };
            assert!(changes.into_iter().eq(expected.iter().map(|key| KeyChange::Put((*key).into()))));
        }
    }

    #[test]
    fn a_transaction_has_the_changes_of_its_branches() {
        let (put, delete) =
            (|key: &str| Step::put(key.to_owned(), "v"), |key: &str| Step::delete(key.to_owned()));
        let nested = Transaction::default().when(Condition::absent("x")).then(put("a")).or_else(delete("b"));
        let whole = Transaction::default()
            .then(put("c"))
            .then(Step::Nested(nested))
            .or_else(Step::Revoke { lease: 7 });
        let branch = |held, results| Branch { held, results };
        let nested = OperationResult::Nested(branch(false, vec![OperationResult::Deleted { count: 1 }]));
        let held = branch(true, vec![OperationResult::Put { existed: false }, nested]);
        let (a, b) = (KeyChange::Put("a".into()), KeyChange::Delete(KeyRange::of_key("b")));
        let (c, revoked) = (KeyChange::Put("c".into()), KeyChange::Revoke(7));
        for (branch, expected) in [
            (Some(held), vec![c.clone(), b.clone()]),
            (Some(branch(false, Vec::new())), vec![revoked.clone()]),
            (None, vec![c, a, b, revoked]),
        ] {
            let effect = Subject::Commit(whole.clone()).effect(&Answer {
                revision: Some(3),
                branch: branch.as_ref(),
                ..Answer::OK
            });
            let Some(Effect::Changed { revision: Some(3), changes }) = effect else { panic!("{effect:?}") };
            assert_eq!(changes, expected);
        }
        let read = Transaction::default().then(Step::get("a"));
        assert!(Subject::Commit(read).effect(&Answer { revision: Some(3), ..Answer::OK }).is_none());
    }
}
