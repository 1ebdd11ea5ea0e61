//! Transactions: leases, limits, records.

use kv_client_protocol::api::{
    Attach, Condition, KeyRange, Operation, Relation, Test, Transaction, TxnOptions,
};
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use super::versioned::Versioned;
use super::*;
use crate::lease;
use crate::native_txn::{Rejection, STEPS_MAX, TransactionAnswer};

fn put(key: &str, lease: Attach) -> Operation {
    Operation::put_with(key.to_owned(), "x", lease)
}

fn of(operations: impl IntoIterator<Item = Operation>) -> Transaction {
    operations.into_iter().fold(Transaction::default(), Transaction::then)
}

fn granting(transaction: Transaction) -> Transaction {
    Transaction { grant_ms: Some(5_000), ..transaction }
}

/// Grants a lease with `count` keys, whose names begin with `name`.
fn lease_of(rows: &mut Versioned, name: &str, count: usize) -> u64 {
    rows.entry(|moment, rows| {
        let lease = lease::grant(rows, moment, lease::given_id(moment), 5_000)?;
        for number in 0..count {
            keys::write(rows, format!("{name}{number:05}").as_bytes(), Some(bytes("x")), lease)?;
        }
        Ok(lease)
    })
}

/// Checks that leases and keys agree with each other.
fn check(rows: &Versioned) {
    let leases = lease::list(rows, 0, usize::MAX).unwrap();
    for (lease, found) in &leases {
        let own = rows.leases_of_keys().into_iter().filter(|(_, held)| held == lease);
        let own: Vec<_> = own.map(|(key, _)| key).collect();
        assert_eq!(lease::key_count(rows, *lease), own.len() as u64);
        if rows.moment.level < LEVEL_BULK {
            assert_eq!((found.listed as usize, lease::listed_keys(rows, *lease).unwrap()), (own.len(), own));
        }
    }
    for (key, held) in rows.leases_of_keys() {
        assert!(held == 0 || leases.iter().any(|(lease, _)| *lease == held), "{key:?} of {held}");
    }
    assert_eq!(lease::next_end(rows).unwrap().is_some(), !leases.is_empty());
}

#[test]
fn no_key_belongs_to_a_lease_that_ends_in_the_same_transaction() {
    let mut rows = Versioned::new();
    let lease = lease_of(&mut rows, "own", 1);
    let revoke = Operation::Revoke { lease };
    let refused = TransactionAnswer::Refused(Rejection::NoLease(lease));
    for put in [put("k", Attach::To(lease)), put("own00000", Attach::Keep)] {
        assert_eq!(rows.commit(of([put.clone(), revoke.clone()])), refused);
        assert_eq!(rows.commit(of([revoke.clone(), put])), refused);
    }
    let moved = put("own00000", Attach::None);
    for change in [moved, Operation::delete("own00000"), Operation::Delete { keys: KeyRange::default() }] {
        assert_eq!(rows.commit(of([change, revoke.clone()])), TransactionAnswer::Refused(Rejection::Twice));
    }
    // The number of this entry is not the id of a lease unless it grants one.
    let own = rows.moment.entry + 1;
    assert_eq!(
        rows.commit(of([put("k", Attach::To(own))])),
        TransactionAnswer::Refused(Rejection::NoLease(own))
    );
    check(&rows);
    assert!(matches!(rows.commit(of([revoke])), TransactionAnswer::Performed { .. }));
    assert_eq!(rows.leases_of_keys(), []);
}

#[test]
fn leases_and_keys_agree_after_random_transactions() {
    let mut random = SeededRandom::new(20_261_220);
    let mut rows = Versioned::new();
    let (mut performed, mut refused) = (0, 0);
    let rounds = sweep::pick(1_000, 3_000);
    for _ in 0..rounds {
        let leases = lease::list(&rows, 0, usize::MAX).unwrap();
        let mut lease = || match random.below(leases.len() as u64 + 1) as usize {
            0 => 1 << 40,
            number => leases[number - 1].0,
        };
        let leases = [lease(), lease(), lease()];
        let operations = leases.map(|lease| {
            let key = format!("k{}", random.below(20));
            match random.below(8) {
                0 => Operation::Revoke { lease },
                1 => Operation::delete(key),
                2 => Operation::Delete { keys: KeyRange::of_prefix(key) },
                3 => put(&key, Attach::None),
                4 => put(&key, Attach::Keep),
                5 => put(&key, Attach::New),
                6 => Operation::Nested(of([put(&key, Attach::New)])),
                _ => put(&key, Attach::To(lease)),
            }
        });
        let transaction = of(operations);
        match rows.commit(if random.below(2) == 0 { granting(transaction) } else { transaction }) {
            TransactionAnswer::Performed { .. } => performed += 1,
            _ => refused += 1,
        }
        rows.moment.clock_ms += random.below(400);
        if random.below(4) == 0 {
            rows.tick();
        }
        check(&rows);
    }
    assert!(performed > rounds / 6 && refused > rounds / 6, "{performed} performed, {refused} refused");
}

#[test]
fn ending_leases_counts_as_changing_their_keys() {
    let mut rows = Versioned::new();
    let half = CHANGED_KEYS_MAX / 2;
    let (one, other) = (lease_of(&mut rows, "a", half), lease_of(&mut rows, "b", half + 1));
    let revoke = |lease| Operation::Revoke { lease };
    let too_many = TransactionAnswer::Refused(Rejection::TooManyKeys);
    assert_eq!(rows.commit(of([revoke(one), revoke(other)])), too_many);
    let others = (0..half).map(|number| Operation::delete(format!("b{number:05}")));
    let others: Vec<_> = others.take(100).chain([revoke(one)]).collect();
    assert!(matches!(rows.commit(of(others)), TransactionAnswer::Performed { .. }));
    assert_eq!(rows.leases_of_keys().len(), half + 1 - 100);
}

#[test]
fn a_full_lease_takes_new_values_for_its_keys_but_no_further_key() {
    let mut rows = Versioned::new();
    let lease = lease_of(&mut rows, "k", CHANGED_KEYS_MAX - 1);
    let puts = |names: &[&str]| of(names.iter().map(|name| put(name, Attach::To(lease))));
    let own = ["k00000", "k00001", "k00002"];
    assert!(matches!(rows.commit(puts(&own)), TransactionAnswer::Performed { existed: true, .. }));
    assert_eq!(rows.commit(puts(&["new", "newer"])), TransactionAnswer::Refused(Rejection::TooManyKeys));
    assert!(matches!(rows.commit(puts(&["new", "k00000"])), TransactionAnswer::Performed { .. }));
    assert!(matches!(rows.commit(puts(&own)), TransactionAnswer::Performed { .. }));
    assert_eq!(rows.commit(puts(&["newer"])), TransactionAnswer::Refused(Rejection::TooManyKeys));
}

#[test]
fn the_record_tells_whether_a_changed_key_existed() {
    let mut rows = Versioned::new();
    let mut existed = |transaction| match rows.commit(transaction) {
        TransactionAnswer::Performed { existed, .. } => existed,
        answer => panic!("{answer:?}"),
    };
    assert!(!existed(of([put("a", Attach::None)])));
    assert!(existed(of([put("b", Attach::None), put("a", Attach::None)])));
    assert!(!existed(of([Operation::get("a"), Operation::delete("c")])));
    assert!(existed(of([Operation::Delete { keys: KeyRange::default() }])));
}

#[test]
fn conditions_read_only_the_values_that_they_need() {
    let mut rows = Versioned::new();
    rows.moment.level = LEVEL_LARGE;
    let large = Bytes::from(vec![7; VALUE_SIZE_MAX]);
    let keys = ["a", "b", "c", "d", "e"];
    for key in keys {
        rows.commit(of([Operation::put(key, large.clone())]));
    }
    let compare = |relation| {
        let test = Test::Value(bytes("x"));
        let conditions = keys.map(|key| Condition { key: bytes(key), relation, test: test.clone() });
        let transaction = conditions.into_iter().fold(Transaction::default(), Transaction::when);
        transaction.or_else(Operation::get("a"))
    };
    for relation in [Relation::Equal, Relation::NotEqual] {
        assert!(matches!(rows.commit(compare(relation)), TransactionAnswer::Performed { .. }));
    }
    assert_eq!(rows.read.get(), 0);
    assert_eq!(rows.commit(compare(Relation::Less)), TransactionAnswer::Refused(Rejection::Limit));
    assert_eq!(rows.read.get(), 2 * VALUE_SIZE_MAX);
}

/// A program that does not know the level answers the same.
#[test]
fn large_values_and_compactions_need_format_level_4() {
    let mut rows = Versioned::new();
    let put = |size| of([Operation::put("k", vec![7; size])]);
    rows.commit(put(1));
    for level in [LEVEL_LARGE - 1, LEVEL_LARGE] {
        rows.moment.level = level;
        let size_max = if level == LEVEL_LARGE { VALUE_SIZE_MAX } else { SMALL_VALUE_SIZE_MAX };
        assert!(matches!(rows.commit(put(size_max)), TransactionAnswer::Performed { .. }));
        assert_eq!(rows.commit(put(size_max + 1)), TransactionAnswer::Refused(Rejection::Limit));
        let old = KeyCommand::Put { key: bytes("k"), value: vec![7; size_max + 1].into() }.encode().unwrap();
        let detail = rows.entry(|moment, rows| KvMachine.apply_versioned(moment, rows, &old));
        assert_eq!(CommandAnswer::decode(&detail), Some(CommandAnswer::Refused));

        let answer = rows.apply(&TransactionCommand::Compact(2));
        match level == LEVEL_LARGE {
            true => assert_eq!(TransactionAnswer::decode(&answer), Some(TransactionAnswer::Compacted)),
            false => assert_eq!(CommandAnswer::decode(&answer), Some(CommandAnswer::Refused)),
        }
        assert_eq!(compaction::compacted(&rows).unwrap(), if level == LEVEL_LARGE { 2 } else { 0 });
    }
    for (revision, expected) in [(1, 2), (3, 3), (u64::MAX, 3)] {
        rows.apply(&TransactionCommand::Compact(revision));
        assert_eq!(compaction::compacted(&rows).unwrap(), expected, "after {revision}");
    }
}

#[test]
fn the_number_of_steps_is_limited() {
    let mut rows = Versioned::new();
    let gets = |count| of((0..count).map(|_| Operation::get("k")));
    assert!(matches!(rows.commit(gets(STEPS_MAX)), TransactionAnswer::Performed { .. }));
    let nested = gets(STEPS_MAX / 2).then(Operation::Nested(gets(STEPS_MAX / 2)));
    assert_eq!(rows.commit(nested), TransactionAnswer::Refused(Rejection::Limit));
    let mut old = |count| {
        let changes = vec![(bytes("k"), None); count];
        let command = KeyCommand::Txn { conditions: Vec::new(), changes }.encode().unwrap();
        let detail = rows.entry(|moment, rows| KvMachine.apply_versioned(moment, rows, &command));
        CommandAnswer::decode(&detail).unwrap()
    };
    assert_eq!(old(STEPS_MAX), CommandAnswer::Written { existed: false });
    assert_eq!(old(STEPS_MAX + 1), CommandAnswer::Refused);
}

/// Commits a transaction with options at format level 2.
fn commit_with(rows: &mut Versioned, transaction: Transaction, options: TxnOptions) -> TransactionAnswer {
    rows.moment.level = LEVEL_TXN_OPTIONS;
    let detail = rows.apply(&TransactionCommand::With(transaction, options));
    TransactionAnswer::decode(&detail).unwrap()
}

/// Grants a lease with a chosen id. Returns whether it was free.
fn choose(rows: &mut Versioned, lease: u64) -> bool {
    let options = TxnOptions { lease: Some(lease), ..TxnOptions::default() };
    match commit_with(rows, granting(of([put("k", Attach::New)])), options) {
        TransactionAnswer::Performed { lease: Some(granted), .. } => granted == lease,
        TransactionAnswer::Refused(refused) => {
            assert_eq!(refused, Rejection::LeaseExists(lease));
            false
        }
        answer => panic!("{answer:?}"),
    }
}

/// A program that does not know the command answers the same.
#[test]
fn options_have_no_effect_before_format_level_2() {
    let mut rows = Versioned::new();
    rows.moment.level = 1;
    let command = TransactionCommand::With(of([put("k", Attach::None)]), TxnOptions::default());
    assert_eq!(CommandAnswer::decode(&rows.apply(&command)), Some(CommandAnswer::Refused));
    assert_eq!(rows.leases_of_keys(), []);
}

#[test]
fn a_chosen_lease_never_has_an_id_of_the_store() {
    let own = |number| (1 << 62) + number;
    for levels in [&[2][..], &[1, 2]] {
        let mut rows = Versioned::new();
        let mut given = Vec::new();
        for level in levels {
            rows.moment.level = *level;
            given.extend([lease_of(&mut rows, "a", 1), lease_of(&mut rows, "b", 0)]);
        }
        let low: &[u64] = if levels.len() == 1 { &[] } else { &[1, 2] };
        assert_eq!(given[..low.len()], *low);
        assert_eq!(given[low.len()..], [own(given.len() as u64 - 1), own(given.len() as u64)]);
        given.iter().for_each(|lease| drop(rows.commit(of([Operation::Revoke { lease: *lease }]))));
        check(&rows);
        // Also those that have ended, and those that the store will give.
        for taken in given.into_iter().chain([0, own(0), own(1_000), 1 << 63, u64::MAX]) {
            assert!(!choose(&mut rows, taken), "{taken}");
        }
        for free in [low.len() as u64 + 10, 1_234, own(0) - 1, own(1 << 50), i64::MAX as u64] {
            assert!(choose(&mut rows, free), "{free}");
            assert!(!choose(&mut rows, free), "{free} exists");
            assert_eq!(rows.leases_of_keys(), [(bytes("k"), free)]);
            rows.commit(of([Operation::Revoke { lease: free }]));
            assert!(choose(&mut rows, free), "{free} has ended");
            check(&rows);
        }
    }
}

#[test]
fn a_lease_of_one_key_ends_with_the_command_that_takes_its_last() {
    let (ours, k) = (lease::BOUND.start + 5, || put("k", Attach::None));
    let other = || put("other", Attach::To(ours));
    // Before level 4, older programs apply the same commands.
    for (level, operations, keeps) in [
        (3, vec![k()], true),
        (4, vec![k()], false),
        (4, vec![Operation::delete("k")], false),
        (4, vec![put("k", Attach::Keep)], true),
        (4, vec![other(), k()], true),
        (4, vec![k(), other()], true),
    ] {
        let mut rows = Versioned::new();
        assert!(choose(&mut rows, ours));
        rows.moment.level = level;
        rows.commit(of(operations.clone()));
        assert_eq!(lease::find(&rows, ours).unwrap().is_some(), keeps, "{level}: {operations:?}");
        check(&rows);
    }
    let change = KeyCommand::Put { key: bytes("k"), value: bytes("x") };
    for command in [change, KeyCommand::Delete { key: bytes("k") }] {
        let mut rows = Versioned::new();
        assert!(choose(&mut rows, ours) && choose(&mut rows, 7));
        assert_eq!(lease::find(&rows, ours).unwrap().map(|found| found.listed), Some(0), "at level 2");
        rows.commit(of([put("k", Attach::To(ours))]));
        rows.moment.level = 4;
        rows.entry(|moment, rows| KvMachine.apply_versioned(moment, rows, &command.encode().unwrap()));
        let left: Vec<_> = lease::list(&rows, 0, 9).unwrap().into_iter().map(|(lease, _)| lease).collect();
        assert_eq!(left, [7], "{command:?} ends only the lease of one key");
        check(&rows);
    }
}

#[test]
fn a_condition_on_a_range_must_hold_for_each_of_its_keys() {
    let mut rows = Versioned::new();
    let count = 200;
    for number in 1..=count {
        rows.commit(of([Operation::put(format!("k{number:03}"), "v")]));
    }
    let range = |prefix: &str| TxnOptions {
        ranges: vec![(bytes("name"), KeyRange::of_prefix(prefix.to_owned()))],
        ..TxnOptions::default()
    };
    for (prefix, relation, test, failure) in [
        ("k", Relation::Less, Test::Modified(count + 1), None),
        ("k", Relation::Less, Test::Modified(count), Some(Some(count))),
        ("k", Relation::Equal, Test::Created(0), Some(Some(1))),
        ("k", Relation::Equal, Test::Value(bytes("v")), None),
        ("none", Relation::Equal, Test::Created(0), None),
        ("none", Relation::NotEqual, Test::Value(bytes("v")), Some(None)),
    ] {
        let condition = Condition { key: bytes("name"), relation, test };
        // The other key is not in the range.
        let transaction = Transaction::default().when(Condition::absent("k")).when(condition.clone());
        let failed = match commit_with(&mut rows, transaction, range(prefix)) {
            TransactionAnswer::ConditionFailed { modified, number: 2 } => Some(modified),
            TransactionAnswer::Performed { .. } => None,
            answer => panic!("{answer:?}"),
        };
        assert_eq!(failed, failure, "{prefix} {condition:?}");
    }
}

#[test]
fn with_options_a_key_may_be_removed_twice_but_not_put_and_removed() {
    let mut rows = Versioned::new();
    rows.commit(of([put("a", Attach::None), put("b", Attach::None)]));
    let all = Operation::Delete { keys: KeyRange::default() };
    let twice = of([Operation::delete("a"), all.clone(), all.clone()]);
    let refused = TransactionAnswer::Refused(Rejection::Twice);
    assert_eq!(rows.commit(twice.clone()), refused);
    assert_eq!(commit_with(&mut rows, of([put("a", Attach::None), all]), TxnOptions::default()), refused);
    let TransactionAnswer::Performed { path, .. } = commit_with(&mut rows, twice, TxnOptions::default())
    else {
        panic!("refused")
    };
    assert_eq!((path.as_ref(), rows.leases_of_keys()), (&[1, 1, 1, 0][..], Vec::new()));
}

/// A change of these bytes needs a new format level.
#[test]
fn the_rows_of_leases_do_not_change() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let transaction = granting(Transaction::default())
        .when(Condition::absent("k"))
        .then(Operation::put_with("k", "v", Attach::New))
        .or_else(Operation::get("k"));
    let mut rows = Versioned::new();
    rows.commit(transaction);
    let found = rows.range(&[], None, usize::MAX).unwrap();
    let found: Vec<_> = found.iter().map(|(key, row)| [hex(key), hex(row)]).collect();
    let [one, end] = ["0000000000000001", "0000000000001388"];
    let expected = [
        [format!("02{one}"), format!("01{end}{end}00000001")],
        [format!("03{end}{one}"), String::new()],
        [format!("04{one}6b"), String::new()],
        ["06".to_owned(), format!("01{one}0000000000000000")],
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_restored_cluster_tells_the_time_at_which_a_lease_will_end() {
    let mut rows = Versioned::new();
    let lease = lease_of(&mut rows, "own", 1);
    rows.moment.restored_ms = 4_000;
    for (clock_ms, end_ms) in
        [(4_000, Some(9_000)), (5_000, Some(9_000)), (8_999, Some(9_000)), (9_000, None)]
    {
        rows.moment.clock_ms = clock_ms;
        rows.tick();
        let found = lease::find(&rows, lease).unwrap();
        assert_eq!(found.map(|found| found.end_since_ms(4_000)), end_ms, "{clock_ms}");
    }
}
