//! Transactions with etcd's semantics: what only the state machine decides. `tests/it/txn.rs` checks their answers.

use kv_client_protocol::api::{KeyRange, Relation};

use super::versioned::Versioned;
use super::*;
use crate::etcd_txn::{KEPT_SIZE_MAX, RANGE_DELETES_MAX, encoding};
use crate::native_txn::Path;
use crate::txn::{Checked, Compare, Delete, Op, Put, Range, Target, Txn};

fn at_level(level: u8) -> Versioned {
    let mut rows = Versioned::new();
    rows.moment.level = level;
    rows
}

fn apply(rows: &mut Versioned, txn: &Txn) -> Option<TransactionAnswer> {
    let command = encoding::encode(&[], txn);
    let detail = rows.entry(|moment, rows| KvMachine.apply_versioned(moment, rows, &command));
    assert!(detail.len() <= DETAIL_SIZE_MAX);
    TransactionAnswer::decode(&detail)
}

fn set(key: &str, value: impl Into<Bytes>) -> Op {
    Op::Put(Put { key: bytes(key), value: Some(value.into()), lease: Some(0), previous: true })
}

fn of(ops: impl IntoIterator<Item = Op>) -> Txn {
    Txn { success: ops.into_iter().collect(), ..Txn::default() }
}

#[test]
fn an_earlier_format_level_refuses_the_command_as_earlier_programs_do() {
    let mut rows = at_level(LEVEL_TXN - 1);
    assert_eq!(apply(&mut rows, &of([set("k", "v")])), None);
    assert_eq!(rows.leases_of_keys(), []);
}

#[test]
fn comparisons_of_many_keys_visit_only_those_that_changed_since_they_were_checked() {
    let mut rows = at_level(LEVEL_TXN);
    apply(&mut rows, &of((0..3_000).map(|number| set(&format!("k{number:04}"), "same"))));
    let holds = |rows: &mut Versioned, checked: Option<Checked>| {
        let target = Target::Value(bytes("same"));
        let compare = Compare { keys: KeyRange::of_prefix("k"), relation: Relation::Equal, target, checked };
        match apply(rows, &Txn { compare: vec![compare], ..of([set("guarded", "")]) }).unwrap() {
            TransactionAnswer::Performed { path, .. } => Ok(Path::numbers(&path).next() == Some(1)),
            refused => Err(refused),
        }
    };
    let checked = |rows: &Versioned, failing: Option<&str>| {
        Some(Checked { revision: rows.span().newest, failing: failing.map(bytes) })
    };
    let outpaced = Err(TransactionAnswer::Refused(Rejection::Outpaced));
    assert_eq!(holds(&mut rows, None), outpaced);
    let all_held = checked(&rows, None);
    rows.read.set(0);
    assert_eq!((holds(&mut rows, all_held.clone()), rows.read.get()), (Ok(true), 0));
    apply(&mut rows, &of([set("k0005", "else"), set("k2990", "else")]));
    assert_eq!(holds(&mut rows, all_held), Ok(false));
    let first_failed = checked(&rows, Some("k0005"));
    assert_eq!(holds(&mut rows, first_failed.clone()), Ok(false));
    // Nothing is known about the keys after the one that failed.
    apply(&mut rows, &of([set("k0005", "same")]));
    assert_eq!(holds(&mut rows, first_failed), outpaced);
    let last_failed = checked(&rows, Some("k2990"));
    apply(&mut rows, &of([set("k2990", "same")]));
    assert_eq!(holds(&mut rows, last_failed), Ok(true));
}

#[test]
fn a_refused_transaction_changes_nothing() {
    let mut rows = at_level(LEVEL_TXN);
    let large = Bytes::from(vec![0; VALUE_SIZE_MAX]);
    let names: Vec<_> = (0..=KEPT_SIZE_MAX / VALUE_SIZE_MAX).map(|number| format!("large{number}")).collect();
    for name in &names {
        apply(&mut rows, &of([set(name, large.clone())]));
    }
    rows.apply(&TransactionCommand::Compact(3));
    let keep = |key: &str| Op::Put(Put { key: bytes(key), ..Put::default() });
    let at = |revision| Op::Range(Range { revision: Some(revision), ..Range::of(KeyRange::of_key("k")) });
    let delete = Op::Delete(Delete { keys: KeyRange::of_prefix("large"), previous: false });
    let newest = rows.span().newest;
    for (op, expected) in [
        (keep("missing"), Rejection::KeyNotFound),
        (Op::Put(Put { key: bytes("missing"), lease: Some(9), ..Put::default() }), Rejection::NoLease(9)),
        (at(2), Rejection::Compacted),
        (at(newest + 1), Rejection::FutureRevision),
        (set("", "v"), Rejection::Limit),
        (Op::Txn(of(vec![delete; RANGE_DELETES_MAX + 1])), Rejection::TooManyRanges),
        (Op::Txn(of(names.iter().map(|name| keep(name)))), Rejection::KeepsTooMuch),
    ] {
        assert_eq!(apply(&mut rows, &of([set("k", "v"), op])), Some(TransactionAnswer::Refused(expected)));
        assert_eq!(rows.span().newest, newest);
    }
}
