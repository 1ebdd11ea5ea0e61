//! Locks and elections between several clients, in virtual time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv_client::api::{Attach, KvError, Operation, Transaction};
use kv_client::{
    AcquireError, Client, Election, Lock, Reason, Refusal, TIMEOUT_DEFAULT, TTL_DEFAULT, WriteError,
};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::runtime::Runtime;

use crate::support::played::{CLIENT, Manner, world};

/// Waits for a condition. It must become true before a lease would end by time.
async fn until(runtime: &Runtime, is_true: impl Fn() -> bool) {
    let met = async {
        while !is_true() {
            runtime.sleep(Duration::from_millis(10)).await;
        }
    };
    runtime.timeout(TTL_DEFAULT / 3, met).await.expect("it becomes true");
}

#[test]
fn one_client_at_a_time_holds_a_lock_in_the_order_of_arrival() {
    let (world, table, clients) = world::<5>(1);
    let runtime = world.observer();
    world.run(async move {
        let held = Arc::new(Mutex::new(Vec::new()));
        let tasks: Vec<_> = (0..)
            .zip(clients)
            .map(|(number, client): (u64, Client)| {
                let (held, runtime, clock) = (Arc::clone(&held), runtime.clone(), runtime.clone());
                runtime.clone().spawn("contender", async move {
                    clock.sleep(Duration::from_millis(100 * number)).await;
                    let lock = Lock::new(&client, "jobs").acquire().await.unwrap();
                    let begun = runtime.now();
                    clock.sleep(Duration::from_secs(20)).await;
                    held.lock().unwrap().push((number, lock.fencing_token(), begun, runtime.now()));
                    lock.release().await.unwrap();
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        let held = held.lock().unwrap();
        assert_eq!(held.iter().map(|it| it.0).collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
        for pair in held.windows(2) {
            assert!(pair[0].1 < pair[1].1, "the tokens grow: {pair:?}");
            assert!(pair[0].3 <= pair[1].2, "two at a time: {pair:?}");
            assert!(pair[1].2 - pair[0].3 < Duration::from_millis(500), "the next one is woken: {pair:?}");
        }
        assert_eq!(table.keys(), [""; 0]);
    });
}

#[test]
fn a_held_lock_is_not_tried_for_long_and_tells_its_holder() {
    let (world, table, [one, other]) = world(2);
    world.run(async move {
        let lock = Lock::new(&one, "jobs").value("one");
        let held = lock.try_acquire().await.unwrap().unwrap();
        assert_eq!(table.keys(), [format!("jobs/{:x}", held.lease().id())]);
        assert!(lock.try_acquire().await.unwrap().is_none(), "also for the same client");
        let other = Lock::new(&other, "jobs");
        assert!(other.try_acquire().await.unwrap().is_none());
        let holder = other.holder().await.unwrap().unwrap();
        assert_eq!((holder.created, holder.value), (held.fencing_token(), Some("one".into())));
        held.release().await.unwrap();
        assert!(other.try_acquire().await.unwrap().is_some());
    });
}

#[test]
fn a_cancelled_acquisition_leaves_nothing_behind() {
    let (world, table, [one, other]) = world(3);
    world.set_default_link(LinkPolicy { delay_min_us: 100, delay_max_us: 100, ..LinkPolicy::default() });
    let runtime = world.observer();
    world.run(async move {
        let held = Lock::new(&one, "jobs").acquire().await.unwrap();
        let own = table.keys();
        let lock = Lock::new(&other, "jobs");
        // The acquisition is dropped at different steps: before its session is open, and up to its wait.
        for step in 0..40 {
            let cancelled = runtime.timeout(Duration::from_micros(50 * step), lock.acquire()).await;
            assert!(cancelled.is_err());
            until(&runtime, || table.keys() == own).await;
        }
        let stopped = lock.acquire_until(runtime.sleep(Duration::from_secs(1))).await.unwrap();
        assert!(stopped.is_none());
        assert_eq!(table.keys(), own, "without any delay");
        drop(held);
        until(&runtime, || table.keys().is_empty()).await;
        runtime.sleep(Duration::from_secs(1)).await;
        assert_eq!(table.keys(), [""; 0]);
    });
}

#[test]
fn a_wait_that_fails_fast_ends_soon_after_the_last_answer() {
    let (world, table, [one, other]) = world(9);
    let (links, runtime) = (world.clone(), world.observer());
    world.run(async move {
        let held = Lock::new(&one, "jobs").acquire().await.unwrap();
        let lock = Lock::new(&other.with_timeout(TIMEOUT_DEFAULT), "jobs").fail_fast();
        let next = runtime.spawn("contender", async move { lock.acquire().await });
        until(&runtime, || table.keys().len() == 2).await;
        // A holder that keeps the lock is waited for.
        runtime.sleep(10 * TTL_DEFAULT).await;
        assert_eq!(table.keys().len(), 2);
        let begun = runtime.now();
        links.set_default_link(LinkPolicy { cut: true, ..LinkPolicy::default() });
        let failed = next.await.unwrap().unwrap_err();
        assert!(matches!(failed, AcquireError::Read(Refusal::Unreachable { .. })), "{failed:?}");
        let took = runtime.now() - begun;
        assert!(took < 2 * TIMEOUT_DEFAULT, "{took:?}");
        drop(held);
    });
}

#[test]
fn lost_answers_make_one_key_for_each_acquisition() {
    let (world, table, [client]) = world(4);
    let runtime = world.observer();
    world.run(async move {
        for _ in 0..10 {
            table.set(1, Manner::Chaos);
            let acquired = Lock::new(&client, "jobs").acquire().await;
            table.heal();
            match acquired {
                Ok(held) => {
                    assert_eq!(table.keys(), [format!("jobs/{:x}", held.lease().id())]);
                    held.release().await.unwrap();
                }
                Err(error) => assert!(matches!(error, AcquireError::Write(_)), "{error}"),
            }
            until(&runtime, || table.keys().is_empty()).await;
        }
    });
}

#[test]
fn the_store_refuses_a_former_holder() {
    let (world, table, [one, other]) = world(5);
    let (links, runtime) = (world.clone(), world.observer());
    world.run(async move {
        let held = Lock::new(&one, "jobs").acquire().await.unwrap();
        let write = |value: &'static str, guard| {
            Transaction::default().when(guard).then(Operation::put("report", value))
        };
        one.commit(write("first", held.guard())).await.committed().unwrap();

        let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
        links.set_link(CLIENT, 1, cut);
        let next = Lock::new(&other, "jobs").acquire().await.unwrap();
        assert!(next.fencing_token() > held.fencing_token());
        other.commit(write("second", next.guard())).await.committed().unwrap();
        assert!(held.lease().is_lost());

        links.heal_links();
        runtime.sleep(Duration::from_secs(5)).await;
        let late = one.commit(write("third", held.guard())).await.committed();
        assert!(
            matches!(late, Err(WriteError::NotCommitted(Reason::ConditionFailed { number: Some(1), .. }))),
            "{late:?}"
        );
        assert_eq!(table.lock().keyspace.present[&b"report"[..]].value, Some("second".into()));
    });
}

#[test]
fn a_wait_that_cannot_succeed_ends() {
    let (world, table, [one, other]) = world(6);
    let (links, runtime) = (world.clone(), world.observer());
    world.run(async move {
        let _held = Lock::new(&one, "jobs").acquire().await.unwrap();
        let waiting = Lock::new(&other, "jobs");
        let waiting = runtime.spawn("waiting", async move { waiting.acquire().await.map(drop) });
        until(&runtime, || table.keys().len() == 2).await;
        links.set_link(CLIENT + 1, 1, LinkPolicy { cut: true, ..LinkPolicy::default() });
        assert_eq!(waiting.await.unwrap(), Err(AcquireError::LeaseLost));

        let unnamed = Lock::new(&one, "").acquire().await.unwrap_err();
        let empty = WriteError::NotCommitted(Reason::Refused(KvError::EmptyKey.into()));
        assert_eq!(unnamed, AcquireError::Write(empty));
    });
}

#[test]
fn an_election_shows_its_leader_to_all() {
    let (world, table, [one, other, watcher]) = world(7);
    let runtime = world.observer();
    world.run(async move {
        let mut leaders = Election::new(&watcher, "scheduler").observe();
        let values = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&values);
        let _observer = runtime.spawn("observer", async move {
            while let Ok(leader) = leaders.next().await {
                seen.lock().unwrap().push(leader.value.unwrap());
            }
        });
        let has_seen = |count| {
            let values = Arc::clone(&values);
            move || values.lock().unwrap().len() == count
        };

        let lead = Election::new(&one, "scheduler").campaign("one").await.unwrap();
        until(&runtime, has_seen(1)).await;
        let next = Election::new(&other, "scheduler");
        let leader = next.leader().await.unwrap().unwrap();
        assert_eq!((leader.value, leader.lease), (Some("one".into()), Some(lead.lease().id())));
        let next = runtime.spawn("next", async move { next.campaign("other").await.unwrap() });
        until(&runtime, || table.keys().len() == 2).await;
        lead.proclaim("still one").await.unwrap();
        until(&runtime, has_seen(2)).await;
        let leader = Election::new(&one, "scheduler").leader().await.unwrap().unwrap();
        assert_eq!(leader.lease, Some(lead.lease().id()), "the key keeps its lease");
        lead.resign().await.unwrap();
        let lead = next.await.unwrap();
        until(&runtime, has_seen(3)).await;
        assert_eq!(*values.lock().unwrap(), ["one", "still one", "other"]);

        // A foreign write replaces the key of the leader.
        one.delete(lead.key().clone()).await.committed().unwrap();
        let put = Operation::put_with(lead.key().clone(), "not me", Attach::None);
        one.commit(Transaction::default().then(put)).await.committed().unwrap();
        let late = lead.proclaim("me").await;
        assert!(matches!(late, Err(WriteError::NotCommitted(Reason::ConditionFailed { .. }))), "{late:?}");
    });
}

#[test]
fn a_holder_learns_at_once_that_its_key_was_deleted() {
    let (world, _table, [one, operator]) = world(21);
    let runtime = world.observer();
    world.run(async move {
        let waited = Lock::new(&one, "waited").acquire().await.unwrap();
        let tried = Lock::new(&one, "tried").try_acquire().await.unwrap().unwrap();
        let lead = Election::new(&one, "led").campaign("a").await.unwrap();
        lead.proclaim("b").await.unwrap();
        runtime.sleep(TTL_DEFAULT * 2).await;

        for (key, lease) in
            [(waited.key(), waited.lease()), (tried.key(), tried.lease()), (lead.key(), lead.lease())]
        {
            assert!(!lease.is_lost());
            let delete = Transaction::default().then(Operation::delete(key.clone()));
            operator.commit(delete).await.committed().unwrap();
            runtime.timeout(Duration::from_millis(200), lease.lost()).await.expect("it is lost at once");
            assert_eq!(lease.left(), Duration::ZERO, "the next holder may have begun");
        }
    });
}

#[test]
fn a_record_that_would_hold_a_lock_for_ever_is_named() {
    let (world, table, [one, other]) = world(22);
    let runtime = world.observer();
    world.run(async move {
        let record = Transaction::default().then(Operation::put("orders/17", "30"));
        other.commit(record).await.committed().unwrap();
        let blocked = AcquireError::Blocked("orders/17".into());
        assert_eq!(Lock::new(&one, "orders").try_acquire().await.unwrap_err(), blocked);
        assert_eq!(Lock::new(&one, "orders").acquire().await.unwrap_err(), blocked);
        assert_eq!(Election::new(&one, "orders").campaign("a").await.unwrap_err(), blocked);
        assert_eq!(table.keys(), ["orders/17"]);

        // A put takes the key of a holder off its lease while another client waits.
        let held = Lock::new(&other, "jobs").acquire().await.unwrap();
        let waiter = runtime.spawn("waiter", async move { Lock::new(&one, "jobs").acquire().await });
        runtime.sleep(Duration::from_secs(1)).await;
        let detach = Transaction::default().then(Operation::put(held.key().clone(), ""));
        other.commit(detach).await.committed().unwrap();
        assert_eq!(waiter.await.unwrap().unwrap_err(), AcquireError::Blocked(held.key().clone()));
    });
}
