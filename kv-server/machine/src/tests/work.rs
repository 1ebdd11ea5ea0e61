//! Work of ticks, and reads beside it: how much they look at does not depend on how much was removed.

use std::collections::BTreeMap;

use kv_client_protocol::api::{KeyRange, Operation, Transaction, TxnOptions};
use rpc_core::random::SeededRandom;

use super::versioned::Versioned;
use super::*;
use crate::lease;
use crate::native_txn::{Commit, Rejection, TransactionAnswer, uses_plain};

#[test]
fn keys_are_moved_without_stepping_over_those_that_were_moved_before() {
    let mut rows = Versioned::default();
    for number in 0..3_000 {
        rows.add_plain(format!("k{number:04}").as_bytes(), bytes("v"));
    }
    let mut moved = 0;
    while rows.mark() != keys::ALL_ADOPTED {
        rows.steps.set(0);
        let count = rows.tick();
        assert!(rows.steps.get() <= count as usize + 1, "{} steps for {count} keys", rows.steps.get());
        moved += count;
        rows.steps.set(0);
        let (found, _) = keys::range(&rows, b"k2999", None, u64::MAX, 10, 1_000).unwrap();
        assert_eq!((found.len(), rows.steps.get() <= 1), (1, true));
    }
    assert_eq!(moved, 3_000);
    assert_eq!(rows.range(&[], None, usize::MAX).unwrap(), [], "nothing is left behind");
}

#[test]
fn pages_have_every_key_once_whatever_was_moved() {
    let mut random = SeededRandom::new(7);
    let mut rows = Versioned::default();
    let mut model = BTreeMap::new();
    for number in 0..1_500_u64 {
        let (key, value) = (format!("k{number:04}"), Bytes::from(vec![1; random.below(3_000) as usize]));
        rows.add_plain(key.as_bytes(), value.clone());
        model.insert(Bytes::from(key), value);
    }
    for _ in 0..4 {
        for _ in 0..200 {
            let key = format!("k{:04}", random.below(1_600));
            rows.commit(Transaction::default().then(Operation::put(key.clone(), "new")));
            model.insert(key.into(), bytes("new"));
        }
        for (limit, size_max) in [(1, 1), (7, 20_000), (100, 20_000), (usize::MAX, usize::MAX)] {
            let (mut from, mut listed) = (Some(Bytes::new()), Vec::new());
            while let Some(first) = from {
                rows.read.set(0);
                let page = keys::range(&rows, &first, None, u64::MAX, limit, size_max).unwrap();
                // The page ends with the row that reaches the size, and the next one tells where it goes on.
                assert!(rows.read.get() <= size_max.saturating_add(2 * 3_020), "{} bytes", rows.read.get());
                assert!(page.0.len() <= limit);
                listed.extend(page.0);
                from = page.1;
            }
            let listed = listed.into_iter().map(|it| (it.key.clone(), it.value(&rows).unwrap()));
            assert!(listed.eq(model.clone()), "limit {limit}, {size_max} bytes");
        }
        rows.tick();
    }
    assert_eq!(rows.mark(), keys::ALL_ADOPTED);
}

#[test]
fn a_range_is_removed_only_once_its_keys_were_moved() {
    let mut rows = Versioned::default();
    for key in ["a1", "a2", "b1"] {
        rows.add_plain(key.as_bytes(), Bytes::from(vec![1; 100_000]));
    }
    let delete = |prefix: &'static str| {
        Transaction::default().then(Operation::Delete { keys: KeyRange::of_prefix(prefix) })
    };
    let nested = Transaction::default().or_else(Operation::Nested(delete("a")));
    assert_eq!(
        [delete("a"), nested, delete("c")].map(|it| uses_plain(&rows, &it.into()).unwrap()),
        [true, true, false]
    );
    assert_eq!(rows.commit(delete("a")), TransactionAnswer::Refused(Rejection::PlainKeys));
    let options = |prefix: &'static str| TxnOptions {
        ranges: vec![(bytes("name"), KeyRange::of_prefix(prefix))],
        ..TxnOptions::default()
    };
    let compares =
        |prefix| uses_plain(&rows, &Commit { options: Some(options(prefix)), ..Commit::default() }).unwrap();
    assert_eq!([compares("a"), compares("c")], [true, false]);
    for transaction in [delete("c"), Transaction::default().then(Operation::delete("a1"))] {
        assert!(!uses_plain(&rows, &transaction.clone().into()).unwrap());
        assert!(matches!(rows.commit(transaction), TransactionAnswer::Performed { .. }));
    }
    rows.tick();
    assert!(!uses_plain(&rows, &delete("a").into()).unwrap());
    assert!(matches!(rows.commit(delete("a")), TransactionAnswer::Performed { existed: true, .. }));
    assert_eq!(rows.leases_of_keys(), [(bytes("b1"), 0)]);
}

#[test]
fn a_tick_does_not_step_over_the_ends_of_renewed_leases() {
    let mut rows = Versioned::new();
    let grant =
        |rows: &mut Versioned| rows.entry(|moment, rows| lease::grant(rows, moment, moment.entry, 10_000));
    let leases: Vec<u64> = (0..100).map(|_| grant(&mut rows)).collect();
    for _ in 0..60 {
        rows.moment.clock_ms += 500;
        assert_eq!(rows.tick(), 0);
        for lease in &leases {
            assert!(rows.entry(|moment, rows| lease::renew(rows, moment, *lease)));
        }
        rows.steps.set(0);
        assert_eq!(lease::next_end(&rows).unwrap(), Some(rows.moment.clock_ms + 1_000));
        rows.tick();
        // Each renewal leaves one row, and at most those of 1.5 s are looked at.
        assert!(rows.steps.get() <= 4 * leases.len(), "{} steps", rows.steps.get());
    }
    rows.moment.clock_ms += 9_500;
    assert_eq!(lease::next_end(&rows).unwrap(), Some(rows.moment.clock_ms + 500));
    rows.moment.clock_ms += 500;
    assert_eq!((rows.tick(), rows.tick()), (100, 0));
    assert_eq!(lease::next_end(&rows).unwrap(), None);

    for _ in 0..100 {
        let lease = grant(&mut rows);
        rows.entry(|_, rows| lease::end(rows, lease));
    }
    rows.moment.clock_ms += 20_000;
    rows.tick();
    grant(&mut rows);
    rows.steps.set(0);
    lease::next_end(&rows).unwrap();
    assert_eq!(rows.steps.get(), 0);
}

#[test]
fn a_tick_removes_no_more_keys_than_a_transaction_may_change() {
    let mut rows = Versioned::new();
    for (name, count) in [("a", CHANGED_KEYS_MAX - 1), ("b", 2), ("c", 1)] {
        rows.entry(|moment, rows| {
            let lease = lease::grant(rows, moment, moment.entry, 1_000)?;
            (0..count).try_for_each(|number| {
                keys::write(rows, format!("{name}{number}").as_bytes(), Some(bytes("x")), lease).map(drop)
            })
        });
    }
    rows.moment.clock_ms += 1_000;
    let mut left = || (rows.tick(), rows.leases_of_keys().len());
    assert_eq!([left(), left(), left()], [(1, 3), (2, 0), (0, 0)]);
}
