//! A compare-and-set above [`TXN_SIZE_MAX`](crate::api::TXN_SIZE_MAX) during a rolling upgrade.
//!
//! Nodes that support at most format level 10 take it only through `kv.write`, which cannot keep a lease.

use std::ops::ControlFlow;

use bytes::Bytes;
use rpc_core::rpc::{CallError, Never};

use crate::api::{
    Attach, Branch, CommitReply, Condition, Consistency, Expect, KeyRange, KvNodeClient, Operation,
    OperationResult, Performed, ReadRequest, Relation, Status, Test, Transaction, Wanted, WriteOp,
    WriteReply,
};
use crate::client::Client;
use crate::request::ledger::Ledger;
use crate::request::retry::{Kind, send_with_retries};

/// Format level from which on every member takes such a compare-and-set as a transaction.
const LEVEL_LARGE_CAS: u64 = 11;

impl Client {
    /// Returns the cas of `kv.write` with the effect of a transaction that some member may refuse for its size. There is
    /// none if the key has a lease to keep or to get, so that a refusal stands.
    pub(super) async fn cas_for_older_nodes(&self, transaction: &Transaction) -> Option<WriteOp> {
        let ([Condition { relation: Relation::Equal, test, .. }], [Operation::Put { key, value, lease }]) =
            (transaction.when.as_slice(), transaction.then.as_slice())
        else {
            return None;
        };
        let expect = match test {
            Test::Created(0) | Test::Modified(0) => Expect::Absent,
            Test::Modified(revision) => Expect::Revision(*revision),
            Test::Value(expected) => Expect::Value(expected.clone()),
            _ => return None,
        };
        if transaction.grant_ms.is_some() || self.format_level().await? >= LEVEL_LARGE_CAS {
            return None;
        }

        let ends_permanent = match lease {
            Attach::None | Attach::Auto => true,
            Attach::Keep => !self.has_lease(key).await?,
            Attach::To(_) | Attach::New => false,
        };
        ends_permanent.then(|| WriteOp::Cas { key: key.clone(), expect, value: value.clone() })
    }

    async fn has_lease(&self, key: &Bytes) -> Option<bool> {
        let keys = KeyRange::of_key(key.clone());
        let request = ReadRequest {
            keys,
            at: None,
            limit: 1,
            what: Wanted::Keys,
            consistency: Consistency::Linearizable,
        };
        let page = self.read(request).await.ok()?;
        Some(page.items.iter().any(|item| item.lease.is_some()))
    }

    /// Returns the format level of the cluster, as the first node that answers knows it.
    async fn format_level(&self) -> Option<u64> {
        let mut ledger = Ledger::default();
        let judge = |answer: Result<Status, CallError<Never>>| match answer {
            Ok(status) => ControlFlow::Break(status),
            Err(CallError::Method(never)) => match never {},
            Err(CallError::Rpc(error)) => ControlFlow::Continue(ledger.note(error.into())),
        };
        let call = self.remotely(KvNodeClient::status);
        let status = send_with_retries(&self.inner, Kind::Question, self.deadline(), call, judge).await?;
        status.counters.iter().find(|(name, _)| name == "format_level").map(|(_, level)| *level)
    }
}

/// Converts the reply to [`Client::cas_for_older_nodes`] to that of its transaction.
pub(super) fn commit_reply(reply: WriteReply) -> CommitReply {
    match reply {
        WriteReply::Committed { revision, existed } => {
            let branch = Branch { held: true, results: vec![OperationResult::Put { existed }] };
            CommitReply::Committed(Performed {
                revision,
                seen: revision.saturating_sub(1),
                branch,
                lease: None,
            })
        }
        WriteReply::ConditionFailed { revision, mod_revision, .. } => {
            CommitReply::ConditionFailed { revision, modified: mod_revision, number: 1 }
        }
        WriteReply::RolledBack { revision } => CommitReply::RolledBack { revision },
        WriteReply::Rejected { revision } => {
            CommitReply::Rejected { revision, reason: "the state machine refused the write".to_owned() }
        }
    }
}
