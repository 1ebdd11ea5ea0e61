//! Deletes and leases of any size, and ids of leases, since format level 7.

use kv_client_protocol::api::{Attach, KeyRange, Operation, Transaction, TxnOptions};
use rpc_core::random::SeededRandom;

use super::versioned::Versioned;
use super::*;
use crate::lease;
use crate::native_txn::{Rejection, TransactionAnswer};

fn state_at(level: u8) -> Versioned {
    let mut rows = Versioned::new();
    rows.moment.level = level;
    rows
}

fn commit(rows: &mut Versioned, transaction: Transaction, lease: Option<u64>) -> TransactionAnswer {
    let command = TransactionCommand::With(transaction, TxnOptions { lease, ..TxnOptions::default() });
    TransactionAnswer::decode(&rows.apply(&command)).unwrap()
}

/// Grants a lease, with a key if one is given. Returns its id, unless it was refused.
fn grant(rows: &mut Versioned, id: Option<u64>, key: Option<String>) -> Option<u64> {
    let then = key.map(|key| Operation::put_with(key, "x", Attach::New)).into_iter().collect();
    match commit(rows, Transaction { grant_ms: Some(60_000), then, ..Transaction::default() }, id) {
        TransactionAnswer::Performed { lease, .. } => lease,
        _ => None,
    }
}

fn perform(rows: &mut Versioned, operation: Operation) -> TransactionAnswer {
    commit(rows, Transaction::default().then(operation), None)
}

#[test]
fn small_transactions_have_the_same_results_as_before() {
    let mut random = SeededRandom::new(7);
    let (mut earlier, mut later) = (state_at(LEVEL_BULK - 1), state_at(LEVEL_BULK - 1));
    let leases = [1, 2, lease::BOUND.start];
    let mut performed = 0;
    for round in 0..2_000 {
        // The first leases have keys from before the switch.
        later.moment.level = if round < 50 { LEVEL_BULK - 1 } else { LEVEL_BULK };
        let lease = leases[random.below(3) as usize];
        let key = format!("k{}", random.below(10));
        let granted = [&mut earlier, &mut later].map(|rows| grant(rows, Some(lease), Some(key.clone())));
        assert_eq!(granted[0], granted[1]);

        let mut transaction = Transaction::default();
        for _ in 0..=random.below(3) {
            let [key, end] = [(); 2].map(|()| Bytes::from(format!("k{}", random.below(10))));
            transaction.then.push(match random.below(8) {
                0 => Operation::Revoke { lease },
                1 => Operation::delete(key),
                2 | 3 => Operation::Delete { keys: KeyRange { from: key, to: Some(end) } },
                4 => Operation::put(key, "x"),
                _ => Operation::put_with(key, "x", Attach::To(leases[random.below(3) as usize])),
            });
        }
        let command = match random.below(2) {
            0 => TransactionCommand::Transaction(transaction),
            _ => TransactionCommand::With(transaction, TxnOptions::default()),
        };
        let answers = [&mut earlier, &mut later].map(|rows| TransactionAnswer::decode(&rows.apply(&command)));
        match answers {
            // With several faults, either may be reported.
            [Some(TransactionAnswer::Refused(_)), Some(TransactionAnswer::Refused(_))] => {}
            [one, other] => {
                assert_eq!(one, other, "{command:?}");
                performed += 1;
            }
        }
        assert_eq!(earlier.leases_of_keys(), later.leases_of_keys(), "{command:?}");
        let exist = |rows: &Versioned| leases.map(|lease| lease::find(rows, lease).unwrap().is_some());
        assert_eq!(exist(&earlier), exist(&later), "{command:?}");
    }
    assert!(performed > 500, "{performed}");
    for lease in leases {
        perform(&mut later, Operation::Revoke { lease });
        assert!(
            lease::listed_keys(&later, lease).unwrap().is_empty(),
            "rows from before the switch are left"
        );
    }
}

#[test]
fn any_id_that_no_lease_has_can_be_chosen() {
    let mut rows = state_at(LEVEL_BULK);
    let given = grant(&mut rows, None, None).unwrap();
    assert_eq!([given, 0].map(|id| grant(&mut rows, Some(id), None)), [None, None]);
    perform(&mut rows, Operation::Revoke { lease: given });
    let negative = (-5_i64).cast_unsigned();
    for id in [given, 1, negative] {
        assert_eq!(grant(&mut rows, Some(id), None), Some(id));
    }

    let next_given = lease::GIVEN.start + rows.moment.entry + 2;
    assert_eq!(grant(&mut rows, Some(next_given), None), Some(next_given));
    assert!(grant(&mut rows, None, None).is_some_and(|id| id != next_given));

    // The rights of such a put are not checked.
    let refused = perform(&mut rows, Operation::put_with("k", "x", Attach::To(negative)));
    assert_eq!(refused, TransactionAnswer::Refused(Rejection::NoLease(negative)));
}

#[test]
fn ticks_end_the_bound_leases_whose_keys_a_large_delete_has_removed() {
    let mut rows = state_at(LEVEL_BULK);
    let [kept, chosen, first] = [0, 1, 2].map(|number| lease::BOUND.start + number);
    grant(&mut rows, Some(kept), Some("other".to_owned()));
    grant(&mut rows, Some(chosen), None);
    perform(&mut rows, Operation::put_with("k", "x", Attach::To(chosen)));
    rows.entry(|moment, rows| {
        for number in 0..=CHANGED_KEYS_MAX as u64 {
            let lease = if number < 1_100 { lease::grant(rows, moment, first + number, 60_000)? } else { 0 };
            keys::write(rows, format!("k{number}").as_bytes(), Some(bytes("x")), lease)?;
        }
        Ok(())
    });

    perform(&mut rows, Operation::Delete { keys: KeyRange::of_prefix("k") });
    assert_eq!(rows.leases_of_keys(), [(bytes("other"), kept)]);
    while KvMachine.due_ms(&rows).unwrap() == Some(0) {
        assert!(rows.tick() > 0);
    }
    let left: Vec<_> = lease::list(&rows, 0, usize::MAX).unwrap().into_iter().map(|(id, _)| id).collect();
    assert_eq!(left, [kept, chosen]);
}
