//! Transactions that replace one key if it was last written at a known revision, and read it otherwise. So
//! Kubernetes updates its objects, and nodes renew their leases there. The store has a shorter request for
//! them than a transaction.

use bytes::Bytes;
use kv_client::api::{Expect, WriteOp};
use kv_client::{Outcome, Reason};

use super::calls::finish;
use super::scan::{Query, Scan};
use crate::etcd::call::identity;
use crate::etcd::message::compare::{CompareResult, CompareTarget};
use crate::etcd::message::{PutResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse};
use crate::etcd::wire::convert::int;
use crate::etcd::wire::fault::Fault;
use crate::request::gateway::Gateway;

/// Parsed transaction of this form.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Swap {
    key: Bytes,
    expect: Expect,
    value: Bytes,
    /// Request for the key if it was written at another revision.
    otherwise: Option<Query>,
}

impl Swap {
    /// Returns `None` if the transaction has another form, or if it is not valid.
    pub(crate) fn of(request: &TxnRequest) -> Option<Self> {
        let ([compare], [RequestOp { request_put: Some(put), .. }]) =
            (&request.compare[..], &request.success[..])
        else {
            return None;
        };
        let revision = u64::try_from(compare.mod_revision).ok()?;
        let compares_revision = compare.target == i32::from(CompareTarget::Mod)
            && compare.result == i32::from(CompareResult::Equal)
            && compare.range_end.is_empty();
        let is_plain = put.lease == 0 && !put.prev_kv && !put.ignore_value && !put.ignore_lease;
        let is_one = request.success[0].is_one_request();
        if !compares_revision || !is_plain || !is_one || put.key != compare.key || put.key.is_empty() {
            return None;
        }
        let otherwise = match &request.failure[..] {
            [] => None,
            [operation @ RequestOp { request_range: Some(range), .. }]
                if operation.is_one_request() && range.key == put.key && range.range_end.is_empty() =>
            {
                Some(Query::try_from(range.clone()).ok().filter(|query| query.revision.is_none())?)
            }
            _ => return None,
        };
        // A missing key has the revision 0.
        let expect = if revision == 0 { Expect::Absent } else { Expect::Revision(revision) };
        Some(Self { key: put.key.clone(), expect, value: put.value.clone(), otherwise })
    }

    /// Performs the transaction.
    pub(crate) async fn perform(self, gateway: &Gateway) -> Result<TxnResponse, Fault> {
        let identity = identity(gateway).await?;
        let swap = WriteOp::Cas { key: self.key, expect: self.expect, value: self.value };
        let outcome = Outcome::from(gateway.write(swap).await?);
        let identity = identity.renewed(gateway).await;
        let at = |revision| Some(ResponseHeader { revision: int(revision), ..ResponseHeader::default() });
        let (revision, succeeded, responses) = match outcome {
            Outcome::Committed { revision, .. } => {
                let put = PutResponse { header: at(revision), prev_kv: None };
                (revision, true, vec![ResponseOp { response_put: Some(put), ..ResponseOp::default() }])
            }
            Outcome::NotCommitted(Reason::ConditionFailed { revision, .. }) => {
                let mut responses = Vec::new();
                if let Some(query) = self.otherwise {
                    // The state in which the comparison failed. Boxed so that the frequent requests are small.
                    let mut scan = Box::new(Scan::at(query, revision));
                    Box::pin(finish(gateway, &mut scan)).await?;
                    let range = scan.response(at(revision));
                    responses.push(ResponseOp { response_range: Some(range), ..ResponseOp::default() });
                }
                (revision, false, responses)
            }
            Outcome::NotCommitted(reason) => return Err(reason.into()),
            Outcome::Unknown(token) => return Err(token.into()),
        };
        Ok(TxnResponse { header: identity.header(revision), succeeded, responses })
    }
}

impl RequestOp {
    /// Returns whether the operation has exactly one request.
    fn is_one_request(&self) -> bool {
        let Self { request_range, request_put, request_delete_range, request_txn } = self;
        let requests = [
            request_range.is_some(),
            request_put.is_some(),
            request_delete_range.is_some(),
            request_txn.is_some(),
        ];
        requests.into_iter().filter(|is_there| *is_there).count() == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn swap(compare: &str, success: &str, failure: &str) -> Option<Swap> {
        let request = format!(r#"{{"compare":[{compare}],"success":[{success}],"failure":[{failure}]}}"#);
        Swap::of(&serde_json::from_str(&request).unwrap())
    }

    const COMPARE: &str = r#"{"target":"MOD","key":"YQ==","mod_revision":"7"}"#;
    const PUT: &str = r#"{"request_put":{"key":"YQ==","value":"MQ=="}}"#;
    const GET: &str = r#"{"request_range":{"key":"YQ=="}}"#;

    #[test]
    fn an_update_of_kubernetes_replaces_a_key_at_a_revision() {
        let found = swap(COMPARE, PUT, GET).unwrap();
        assert_eq!(
            (&found.key[..], &found.expect, &found.value[..]),
            (&b"a"[..], &Expect::Revision(7), &b"1"[..])
        );
        assert!(found.otherwise.is_some());
        let created = swap(r#"{"target":"MOD","key":"YQ=="}"#, PUT, "").unwrap();
        assert_eq!((created.expect, created.otherwise), (Expect::Absent, None));
    }

    #[test]
    fn all_other_transactions_have_their_own_way() {
        for (compare, success, failure) in [
            (r#"{"target":"VERSION","key":"YQ==","version":"7"}"#, PUT, GET),
            (r#"{"target":"MOD","result":"GREATER","key":"YQ==","mod_revision":"7"}"#, PUT, GET),
            (r#"{"target":"MOD","key":"Yg==","mod_revision":"7"}"#, PUT, GET),
            (r#"{"target":"MOD","key":"YQ==","range_end":"Yg==","mod_revision":"7"}"#, PUT, GET),
            (r#"{"target":"MOD","key":"YQ==","mod_revision":"-7"}"#, PUT, GET),
            (COMPARE, r#"{"request_put":{"key":"YQ==","lease":"5"}}"#, GET),
            (COMPARE, r#"{"request_put":{"key":"YQ==","prev_kv":true}}"#, GET),
            (COMPARE, r#"{"request_put":{"key":"YQ==","ignore_value":true}}"#, GET),
            (COMPARE, r#"{"request_put":{"key":"YQ=="},"request_range":{"key":"YQ=="}}"#, GET),
            (COMPARE, PUT, r#"{"request_range":{"key":"Yg=="}}"#),
            (COMPARE, PUT, r#"{"request_range":{"key":"YQ==","revision":3}}"#),
            (COMPARE, PUT, PUT),
            (COMPARE, GET, PUT),
        ] {
            assert_eq!(swap(compare, success, failure), None, "{compare} {success} {failure}");
        }
    }
}
