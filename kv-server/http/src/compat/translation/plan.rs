//! Transactions: from etcd's form to that of the store, and back. This module has no I/O.
//!
//! In etcd, the ranges of a transaction see the changes before them. In the store, all reads see the state
//! before the transaction. A range after a change of its keys is therefore read from the history afterwards,
//! at the revision of the transaction. If its keys are changed once more after it, it is read at both
//! revisions: a key that was changed before the range has its state after the transaction, because no key is
//! put twice.

use std::vec;

use bytes::Bytes;
use kv_client::api::{
    Attach, Branch, Condition, KeyRange, KvError, Operation, OperationResult, PAGE_KEYS_MAX, Performed,
    Relation, TXN_KEYS_MAX, Terms, Test, Transaction,
};

use super::kept::{KEY_CHANGED, KEY_MISSING, Kept, LEASE_NEGATIVE, Value};
use super::scan::{Query, Scan};
use super::touched::Touched;
use crate::etcd::message::compare::{CompareResult, CompareTarget};
use crate::etcd::message::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};
use crate::etcd::wire::convert::{int, key_range, known};
use crate::etcd::wire::fault::{Code, Fault};

/// Transaction for the store, with what is needed to answer in etcd's form.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) transaction: Transaction,
    /// Terms that only some transactions need.
    pub(crate) terms: Option<Terms>,
    branches: Branches,
}

#[derive(Clone, Debug)]
struct Branches {
    success: Vec<PlannedOperation>,
    failure: Vec<PlannedOperation>,
}

/// One operation in etcd's form. `previous` requests the keys as they were before.
#[derive(Clone, Debug)]
enum PlannedOperation {
    Range { query: Query, sees: Sees },
    Put { keys: KeyRange, previous: Option<Query> },
    Delete { keys: KeyRange, previous: Option<Query> },
    Nested(Branches),
}

/// State that a range sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sees {
    /// State before the transaction. The transaction reads its first page.
    Before,
    /// State after the transaction.
    After,
    /// State between two changes of the transaction.
    Between,
    /// State at the revision in the query.
    Earlier,
}

impl Plan {
    /// Translates a request. `kept` has the state that its operations need.
    ///
    /// # Errors
    /// Fails if etcd would refuse the request, or if the store cannot perform it.
    pub(crate) fn new(request: TxnRequest, kept: &Kept) -> Result<Self, Fault> {
        let count = longest(&request);
        if count > TXN_KEYS_MAX {
            return Err(KvError::TooManyKeys { count: count as u64, max: TXN_KEYS_MAX as u64 }.into());
        }
        let name = (0u32..).map(u32::to_be_bytes).find(|name| !has_key(&request, name)).unwrap_or_default();
        let mut sources = Sources { kept, name, ranges: Vec::new(), removes_again: false };
        let around = Around::default();
        let (transaction, branches) = translate(request, &around, &mut sources)?;
        let needs_terms = sources.removes_again || !sources.ranges.is_empty();
        let terms = Terms { ranges: sources.ranges, lease: None };
        transaction.check_with(&terms).map_err(|error| match error {
            KvError::Denied { reason } => Fault::invalid(format!("etcdserver: {reason}")),
            error => error.into(),
        })?;
        Ok(Self { transaction, terms: needs_terms.then_some(terms), branches })
    }

    /// Translates the result of the transaction.
    ///
    /// # Errors
    /// Fails if the result does not belong to this transaction.
    pub(crate) fn answer(&self, performed: Performed) -> Result<TxnAnswer, Fault> {
        let mut results = Results { seen: performed.seen, revision: performed.revision, changed: Vec::new() };
        results.branch(&self.branches, performed.branch)
    }
}

/// Returns the length of the longest list of comparisons or operations, which is what etcd limits.
fn longest(request: &TxnRequest) -> usize {
    let operations = request.success.iter().chain(&request.failure);
    let nested = operations.filter_map(|operation| operation.request_txn.as_ref()).map(longest);
    let own = [request.compare.len(), request.success.len(), request.failure.len()];
    own.into_iter().chain(nested).fold(0, usize::max)
}

/// Returns whether the key of a comparison or a put begins with `name`. The conditions for the store have
/// these keys.
fn has_key(request: &TxnRequest, name: &[u8]) -> bool {
    let in_operation = |it: &RequestOp| {
        it.request_put.as_ref().is_some_and(|put| put.key.starts_with(name))
            || it.request_txn.as_ref().is_some_and(|txn| has_key(txn, name))
    };
    request.compare.iter().any(|it| it.key.starts_with(name))
        || request.success.iter().chain(&request.failure).any(in_operation)
}

/// Earlier states and terms that the operations of a transaction need.
struct Sources<'a> {
    kept: &'a Kept,
    /// Beginning of the names of ranges. No key of a condition has it.
    name: [u8; 4],
    /// Ranges that it compares, by name.
    ranges: Vec<(Bytes, KeyRange)>,
    /// A key may be removed twice.
    removes_again: bool,
}

/// Keys that are changed before and after an operation.
#[derive(Clone, Debug, Default)]
struct Around {
    before: Touched,
    after: Touched,
}

fn translate(
    request: TxnRequest,
    around: &Around,
    sources: &mut Sources<'_>,
) -> Result<(Transaction, Branches), Fault> {
    let condition = |compare| condition(compare, sources);
    let when = request.compare.into_iter().map(condition).collect::<Result<_, _>>()?;
    let (then, success) = operations(request.success, around, sources)?;
    let (otherwise, failure) = operations(request.failure, around, sources)?;
    let transaction = Transaction { when, then, otherwise: Some(otherwise), grant_ms: None };
    Ok((transaction, Branches { success, failure }))
}

fn condition(compare: Compare, sources: &mut Sources<'_>) -> Result<Condition, Fault> {
    let key = if compare.range_end.is_empty() {
        compare.key
    } else {
        let name = Bytes::from([sources.name, (sources.ranges.len() as u32).to_be_bytes()].concat());
        sources.ranges.push((name.clone(), key_range(compare.key, compare.range_end)?));
        name
    };
    // The store has no numbers from 2^63 on. A negative one becomes one of them, with the opposite relation.
    let mut is_negative = false;
    let mut number = |number: i64| {
        is_negative = number < 0;
        number as u64
    };
    let test = match known(compare.target)? {
        CompareTarget::Version => Test::Version(number(compare.version)),
        CompareTarget::Create => Test::Created(number(compare.create_revision)),
        CompareTarget::Mod => Test::Modified(number(compare.mod_revision)),
        CompareTarget::Value => Test::Value(compare.value),
        CompareTarget::Lease => Test::Lease(number(compare.lease)),
    };
    let relation = match known(compare.result)? {
        CompareResult::Equal => Relation::Equal,
        CompareResult::NotEqual => Relation::NotEqual,
        CompareResult::Greater if is_negative => Relation::Less,
        CompareResult::Less if is_negative => Relation::Greater,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
    };
    Ok(Condition { key, relation, test })
}

/// Translates one branch. The store refuses a transaction that puts a key twice, or puts and removes it, and
/// so does etcd.
fn operations(
    requests: Vec<RequestOp>,
    around: &Around,
    sources: &mut Sources<'_>,
) -> Result<(Vec<Operation>, Vec<PlannedOperation>), Fault> {
    let touched = requests.iter().map(Touched::by).collect::<Result<Vec<_>, _>>()?;
    let (mut operations, mut steps) = (Vec::new(), Vec::new());
    let mut before = Touched::default();
    for (index, request) in requests.into_iter().enumerate() {
        if before.conflicts(&touched[index]) {
            return Err(Fault::invalid("etcdserver: duplicate key given in txn request"));
        }
        sources.removes_again |= before.meets(&touched[index]);
        let step = match request {
            RequestOp { request_range: None, request_txn: None, .. } => {
                step(request, around, &mut operations, sources)?
            }
            // Only these depend on the changes around them, which are many in a long transaction.
            _ => {
                let mut around = around.clone();
                around.before.add(&before);
                touched[index + 1..].iter().for_each(|later| around.after.add(later));
                step(request, &around, &mut operations, sources)?
            }
        };
        steps.push(step);
        before.add(&touched[index]);
    }
    Ok((operations, steps))
}

fn step(
    request: RequestOp,
    around: &Around,
    operations: &mut Vec<Operation>,
    sources: &mut Sources<'_>,
) -> Result<PlannedOperation, Fault> {
    let RequestOp { request_range, request_put, request_delete_range, request_txn } = request;
    match (request_range, request_put, request_delete_range, request_txn) {
        (Some(range), None, None, None) => {
            let query = Query::try_from(range)?;
            let sees = sees(&query, around);
            match sees {
                Sees::Before => operations.push(first_page(&query)),
                Sees::After | Sees::Between => {}
                Sees::Earlier => {
                    let guard = query.revision.and_then(|revision| sources.kept.unreadable.get(&revision));
                    operations.extend(guard.map(|guard| refuse(query.keys.from.clone(), *guard)));
                }
            }
            Ok(PlannedOperation::Range { query, sees })
        }
        (None, Some(put), None, None) => put_step(put, sources.kept, operations),
        (None, None, Some(delete), None) => delete_step(delete, operations),
        (None, None, None, Some(txn)) => {
            let (transaction, branches) = translate(txn, around, sources)?;
            operations.push(Operation::Nested(transaction));
            Ok(PlannedOperation::Nested(branches))
        }
        _ => Err(Fault::invalid("etcdserver: each operation of a transaction must have exactly one request")),
    }
}

fn sees(query: &Query, around: &Around) -> Sees {
    if query.revision.is_some() {
        return Sees::Earlier;
    }
    match (around.before.overlaps(&query.keys), around.after.overlaps(&query.keys)) {
        (false, _) => Sees::Before,
        (true, false) => Sees::After,
        (true, true) => Sees::Between,
    }
}

fn first_page(query: &Query) -> Operation {
    let limit = if query.is_plain() { query.limit.min(PAGE_KEYS_MAX.into()) as u32 } else { PAGE_KEYS_MAX };
    Operation::Get { keys: query.keys.clone(), limit }
}

fn put_step(
    request: PutRequest,
    kept: &Kept,
    operations: &mut Vec<Operation>,
) -> Result<PlannedOperation, Fault> {
    let lease = match (request.ignore_lease, request.lease) {
        (true, 0) => Attach::Keep,
        (true, _) => return Err(Fault::invalid("etcdserver: lease is provided")),
        (false, 0) => Attach::None,
        (false, lease) => Attach::To(u64::try_from(lease).unwrap_or(LEASE_NEGATIVE)),
    };
    let keys = key_range(request.key.clone(), <_>::default())?;
    let previous = request.prev_kv.then(|| Query::all(keys.clone()));
    operations.extend(previous.as_ref().map(first_page));
    let (key, value) = (request.key, request.value);
    let put = |value| Operation::put_with(key.clone(), value, lease);
    operations.push(if request.ignore_value {
        if !value.is_empty() {
            return Err(Fault::invalid("etcdserver: value is provided"));
        }
        match kept.values.get(&key).cloned().flatten() {
            Some(Value { value, modified }) => {
                let is_unchanged = Condition::equal(key.clone(), Test::Modified(modified));
                either(is_unchanged, put(value), refuse(key, KEY_CHANGED))
            }
            None => refuse(key, KEY_MISSING),
        }
    } else if request.ignore_lease {
        let exists = Condition { key: key.clone(), relation: Relation::Greater, test: Test::Created(0) };
        either(exists, put(value), refuse(key, KEY_MISSING))
    } else {
        put(value)
    });
    Ok(PlannedOperation::Put { keys, previous })
}

/// Makes the store refuse the whole transaction if the operation is performed. `guard` tells why.
fn refuse(key: Bytes, guard: u64) -> Operation {
    Operation::put_with(key, "", Attach::To(guard))
}

/// Performs `then` if the condition holds, and `otherwise` if not.
fn either(condition: Condition, then: Operation, otherwise: Operation) -> Operation {
    Operation::Nested(Transaction::default().when(condition).then(then).or_else(otherwise))
}

fn delete_step(
    request: DeleteRangeRequest,
    operations: &mut Vec<Operation>,
) -> Result<PlannedOperation, Fault> {
    let keys = key_range(request.key, request.range_end)?;
    let previous = request.prev_kv.then(|| Query::all(keys.clone()));
    operations.extend(previous.as_ref().map(first_page));
    operations.push(Operation::Delete { keys: keys.clone() });
    Ok(PlannedOperation::Delete { keys, previous })
}

/// Answer whose ranges may have more pages. [`TxnAnswer::scans`] returns them to be completed.
#[derive(Clone, Debug)]
pub(crate) struct TxnAnswer {
    succeeded: bool,
    parts: Vec<Part>,
}

#[derive(Clone, Debug)]
enum Part {
    /// Range, with the revision of the newest state that the transaction could read then.
    /// `changed` has those keys that are read at another revision.
    Range {
        scan: Box<Scan>,
        changed: Option<Box<Scan>>,
        revision: u64,
    },
    Put {
        previous: Option<Box<Scan>>,
    },
    Delete {
        count: u64,
        previous: Option<Box<Scan>>,
    },
    Nested(TxnAnswer),
}

/// Progress in the results of a transaction.
#[derive(Clone, Debug)]
struct Results {
    /// Revision of the state before the transaction.
    seen: u64,
    /// Revision of its changes.
    revision: u64,
    /// Keys that it has changed so far.
    changed: Vec<KeyRange>,
}

impl Results {
    fn branch(&mut self, branches: &Branches, branch: Branch) -> Result<TxnAnswer, Fault> {
        let steps = if branch.held { &branches.success } else { &branches.failure };
        let mut results = branch.results.into_iter();
        let parts = steps.iter().map(|step| self.part(step, &mut results)).collect::<Result<_, _>>()?;
        Ok(TxnAnswer { succeeded: branch.held, parts })
    }

    fn part(
        &mut self,
        step: &PlannedOperation,
        results: &mut vec::IntoIter<OperationResult>,
    ) -> Result<Part, Fault> {
        let previous = |query: &Option<Query>, results: &mut _| {
            let query = query.as_ref().map(|query| query.within(&self.changed, false));
            query.map(|query| self.page(query, results)).transpose()
        };
        match step {
            PlannedOperation::Range { query, sees } => {
                let (query, revision) = (query.clone(), self.revision);
                let at = |query, revision| Box::new(Scan::at(query, revision));
                let (scan, changed, revision) = match sees {
                    Sees::Before => (self.page(query, results)?, None, self.seen),
                    Sees::After => (at(query, revision), None, revision),
                    Sees::Between => {
                        let changed = at(query.within(&self.changed, true), revision);
                        (at(query.within(&self.changed, false), self.seen), Some(changed), revision)
                    }
                    Sees::Earlier => (Box::new(Scan::new(query)), None, revision),
                };
                Ok(Part::Range { scan, changed, revision })
            }
            PlannedOperation::Put { keys, previous: query } => {
                let previous = previous(query, results)?;
                self.changed.push(keys.clone());
                match results.next() {
                    // A put with a condition of its own is a nested transaction.
                    Some(OperationResult::Put { .. } | OperationResult::Nested(_)) => {
                        Ok(Part::Put { previous })
                    }
                    _ => Err(foreign()),
                }
            }
            PlannedOperation::Delete { keys, previous: query } => {
                let previous = previous(query, results)?;
                self.changed.push(keys.clone());
                match results.next() {
                    Some(OperationResult::Deleted { count }) => Ok(Part::Delete { count, previous }),
                    _ => Err(foreign()),
                }
            }
            PlannedOperation::Nested(branches) => match results.next() {
                Some(OperationResult::Nested(branch)) => Ok(Part::Nested(self.branch(branches, branch)?)),
                _ => Err(foreign()),
            },
        }
    }

    /// Returns the range that the next result begins.
    fn page(&self, query: Query, results: &mut vec::IntoIter<OperationResult>) -> Result<Box<Scan>, Fault> {
        let mut scan = Box::new(Scan::at(query, self.seen));
        match results.next() {
            Some(OperationResult::Got { items, more }) => scan.take_first(items, more)?,
            // Reading the history again fails with the reason.
            Some(OperationResult::Compacted) => {}
            _ => return Err(foreign()),
        }
        Ok(scan)
    }
}

fn foreign() -> Fault {
    Fault::new(Code::Internal, "the results of the node do not belong to the operations")
}

impl TxnAnswer {
    /// Returns the ranges of the answer.
    pub(crate) fn scans(&mut self) -> Vec<&mut Scan> {
        let mut scans = Vec::new();
        for part in &mut self.parts {
            match part {
                Part::Range { scan, changed, .. } => {
                    scans.push(&mut **scan);
                    scans.extend(changed.as_deref_mut());
                }
                Part::Put { previous } | Part::Delete { previous, .. } => {
                    scans.extend(previous.as_deref_mut());
                }
                Part::Nested(nested) => scans.extend(nested.scans()),
            }
        }
        scans
    }

    /// Returns the answer in etcd's form. The parts have a header with only the revision.
    pub(crate) fn response(self, header: Option<ResponseHeader>) -> TxnResponse {
        let at = |revision| Some(ResponseHeader { revision, ..ResponseHeader::default() });
        let part_header = at(header.unwrap_or_default().revision);
        let previous =
            |scan: Option<Box<Scan>>| scan.map(|scan| scan.response(part_header).kvs).unwrap_or_default();
        let respond = |part| match part {
            // Clients watch from this revision on to learn what the range does not show yet.
            Part::Range { mut scan, changed, revision } => {
                changed.into_iter().for_each(|changed| scan.join(*changed));
                let range = scan.response(at(int(revision)));
                ResponseOp { response_range: Some(range), ..ResponseOp::default() }
            }
            Part::Put { previous: scan } => {
                let put = PutResponse { header: part_header, prev_kv: previous(scan).pop() };
                ResponseOp { response_put: Some(put), ..ResponseOp::default() }
            }
            Part::Delete { count, previous: scan } => {
                let (deleted, prev_kvs) = (int(count), previous(scan));
                let delete = DeleteRangeResponse { header: part_header, deleted, prev_kvs };
                ResponseOp { response_delete_range: Some(delete), ..ResponseOp::default() }
            }
            Part::Nested(nested) => {
                let txn = nested.response(part_header);
                ResponseOp { response_txn: Some(txn), ..ResponseOp::default() }
            }
        };
        TxnResponse {
            header,
            succeeded: self.succeeded,
            responses: self.parts.into_iter().map(respond).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_client::api::Item;

    use super::*;

    fn plan(json: &str) -> Result<Plan, Fault> {
        Plan::new(serde_json::from_str(json).unwrap(), &Kept::default())
    }

    fn item(key: &'static str, value: &'static str) -> Item {
        let (key, value) = (Bytes::from(key), Some(Bytes::from(value)));
        Item { key, value, created: 1, modified: 2, version: 2, lease: None }
    }

    fn performed(held: bool, results: Vec<OperationResult>) -> Performed {
        Performed { revision: 8, seen: 7, branch: Branch { held, results }, lease: None }
    }

    /// The request of etcd's documentation, in camel case and without a relation.
    #[test]
    fn a_compare_and_swap_is_translated() {
        let plan = plan(
            r#"{"compare":[{"target":"CREATE","key":"Zm9v","createRevision":"2"},
                           {"target":"VALUE","result":"NOT_EQUAL","key":"Zm9v","value":"YmFy"}],
                "success":[{"requestPut":{"key":"Zm9v","value":"YmF6","lease":"5"}}],
                "failure":[{"request_delete_range":{"key":"Zm9v"}}]}"#,
        )
        .unwrap();
        let expected = Transaction {
            when: vec![
                Condition::equal("foo", Test::Created(2)),
                Condition {
                    key: "foo".into(),
                    relation: Relation::NotEqual,
                    test: Test::Value("bar".into()),
                },
            ],
            then: vec![Operation::put_with("foo", "baz", Attach::To(5))],
            otherwise: Some(vec![Operation::delete("foo")]),
            grant_ms: None,
        };
        assert_eq!(plan.transaction, expected);
        let answer = plan.answer(performed(false, vec![OperationResult::Deleted { count: 1 }])).unwrap();
        let response = answer.response(Some(ResponseHeader { revision: 8, ..ResponseHeader::default() }));
        assert_eq!(
            serde_json::to_string(&response).unwrap(),
            concat!(
                r#"{"header":{"revision":"8"},"responses":[{"response_delete_range":"#,
                r#"{"header":{"revision":"8"},"deleted":"1"}}]}"#
            )
        );
    }

    #[test]
    fn ranges_see_the_changes_before_them() {
        let plan = plan(
            r#"{"success":[{"request_range":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}},
                           {"request_range":{"key":"YQ=="}},{"request_range":{"key":"Yg==","revision":3}}]}"#,
        )
        .unwrap();
        let page = Operation::Get { keys: KeyRange::of_key("a"), limit: PAGE_KEYS_MAX };
        assert_eq!(plan.transaction.then, [page, Operation::put_with("a", "", Attach::None)]);
        let got = OperationResult::Got { items: vec![item("a", "old")], more: false };
        let results = vec![got, OperationResult::Put { existed: true }];
        let mut answer = plan.answer(performed(true, results)).unwrap();
        let reads = |scan: &mut Scan| scan.next().map(|next| (next.keys, next.at.unwrap().revision));
        let reads: Vec<_> = answer.scans().into_iter().map(reads).collect();
        assert_eq!(reads, [None, Some((KeyRange::of_key("a"), 8)), Some((KeyRange::of_key("b"), 3))]);
        let response = answer.response(Some(ResponseHeader { revision: 8, ..ResponseHeader::default() }));
        let revision = |part: &ResponseOp| {
            part.response_range.as_ref().and_then(|range| range.header).map_or(0, |header| header.revision)
        };
        assert_eq!(response.responses.iter().map(revision).collect::<Vec<_>>(), [7, 0, 8, 8]);
    }

    #[test]
    fn previous_keys_come_from_the_state_before() {
        let plan = plan(
            r#"{"success":[{"request_put":{"key":"YQ==","prev_kv":true}},
                           {"request_delete_range":{"key":"Yg==","range_end":"AA==","prev_kv":true}}]}"#,
        )
        .unwrap();
        let results = vec![
            OperationResult::Got { items: Vec::new(), more: false },
            OperationResult::Put { existed: false },
            OperationResult::Got { items: vec![item("b", "1")], more: true },
            OperationResult::Deleted { count: 2 },
        ];
        let mut answer = plan.answer(performed(true, results)).unwrap();
        let remaining = answer.scans()[1].next().unwrap();
        assert_eq!((remaining.keys.from.as_ref(), remaining.at.unwrap().revision), (&b"b\0"[..], 7));
        let response = answer.response(None);
        assert_eq!(response.responses[0].response_put.as_ref().unwrap().prev_kv, None);
        let delete = response.responses[1].response_delete_range.as_ref().unwrap();
        assert_eq!((delete.deleted, delete.prev_kvs.len()), (2, 1));
    }

    #[test]
    fn nested_transactions_answer_with_the_branch_that_was_performed() {
        let plan = plan(
            r#"{"compare":[{"key":"YQ=="}],
                "failure":[{"request_txn":{"compare":[{"key":"YQ==","target":"MOD","mod_revision":"2"}],
                            "success":[{"request_put":{"key":"YQ=="}}]}}]}"#,
        )
        .unwrap();
        let nested = Branch { held: true, results: vec![OperationResult::Put { existed: true }] };
        let answer = plan.answer(performed(false, vec![OperationResult::Nested(nested)])).unwrap();
        let response = serde_json::to_value(answer.response(None)).unwrap();
        assert_eq!(response.get("succeeded"), None);
        assert_eq!(response["responses"][0]["response_txn"]["succeeded"], true);
        let wrong = plan.answer(performed(false, vec![OperationResult::Put { existed: true }]));
        assert_eq!(wrong.unwrap_err().code, Code::Internal);
    }

    #[test]
    fn bad_transactions_are_refused_with_one_sentence() {
        let put = r#"{"request_put":{"key":"YQ=="}}"#;
        let delete = r#"{"request_delete_range":{"key":"YQ==","range_end":"AA=="}}"#;
        let many = vec![r#"{"request_range":{"key":"YQ=="}}"#; 129].join(",");
        let deep =
            (0..6).fold(put.to_owned(), |inner, _| format!(r#"{{"request_txn":{{"success":[{inner}]}}}}"#));
        for (operations, expected) in [
            (format!("{put},{put}"), "etcdserver: duplicate key given in txn request"),
            (format!("{put},{delete}"), "etcdserver: duplicate key given in txn request"),
            (
                format!(r#"{put},{{"request_txn":{{"failure":[{put}]}}}}"#),
                "etcdserver: duplicate key given in txn request",
            ),
            (r#"{"request_put":{"value":"YQ=="}}"#.to_owned(), "etcdserver: key is not provided"),
            (r#"{"request_range":{}}"#.to_owned(), "etcdserver: key is not provided"),
            (
                r#"{"request_put":{"key":"YQ==","lease":5,"ignore_lease":true}}"#.to_owned(),
                "etcdserver: lease is provided",
            ),
            ("{}".to_owned(), "exactly one request"),
            (many, "etcdserver: too many operations in txn request"),
            (deep, "at most 4 levels deep"),
        ] {
            let fault = plan(&format!(r#"{{"success":[{operations}]}}"#)).unwrap_err();
            assert!(fault.message.contains(expected), "{operations}: {}", fault.message);
            assert_eq!(fault.code, Code::InvalidArgument);
        }
    }

    /// etcd counts each list by itself.
    #[test]
    fn each_list_of_a_transaction_may_be_full() {
        let list = |item: &str| vec![item; TXN_KEYS_MAX].join(",");
        let (compare, get) = (list(r#"{"key":"YQ=="}"#), list(r#"{"request_range":{"key":"YQ=="}}"#));
        plan(&format!(r#"{{"compare":[{compare}],"success":[{get}],"failure":[{get}]}}"#)).unwrap();
    }

    /// Clusters with older members do not accept terms.
    #[test]
    fn only_ranges_and_repeated_removals_need_terms() {
        let delete = |end| format!(r#"{{"request_delete_range":{{"key":"YQ==","range_end":"{end}"}}}}"#);
        let plan = |compare, operations| {
            plan(&format!(r#"{{"compare":[{{{compare}}}],"success":[{operations}]}}"#)).unwrap()
        };
        let key = r#""key":"AAAAAA==""#;
        assert_eq!(plan(key, delete("Yg==")).terms, None);
        let again = plan(key, [delete(""), delete("Yg==")].join(","));
        assert_eq!(again.terms, Some(Terms::default()));
        // The name of the range is none of the keys.
        let range =
            plan(r#""key":"YQ==","range_end":"Yg==""#, r#"{"request_put":{"key":"AAAAAA=="}}"#.to_owned());
        let name = Bytes::from_static(&[0, 0, 0, 1, 0, 0, 0, 0]);
        assert_eq!(range.transaction.when[0].key, name);
        assert_eq!(range.terms.unwrap().ranges, [(name, KeyRange::of_prefix("a"))]);
    }
}
