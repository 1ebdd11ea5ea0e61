//! Leases that their holder renews, in virtual time.

use std::time::Duration;

use kv_client::api::{Attach, Consistency, LeasesRequest, Operation, Transaction};
use kv_client::{Client, KeptLease};
use rpc_core::driver::fault::LinkPolicy;

use crate::support::played::{CLIENT, Manner, Table, world};

const TTL: Duration = Duration::from_secs(30);

/// Grants a lease with the key `k`.
async fn granted(client: &Client) -> KeptLease {
    let lease = client.grant(TTL).await.unwrap();
    let put = Operation::put_with("k", "v", Attach::To(lease.id()));
    client.commit(Transaction::default().then(put)).await.committed().unwrap();
    lease
}

/// Returns whether the key `k` exists. The read makes the node end old leases.
async fn exists(table: &Table, client: &Client) -> bool {
    let (limit, consistency) = (0, Consistency::Linearizable);
    client.leases(LeasesRequest { from: 0, limit, keys: false, consistency }).await.unwrap();
    table.keys() == ["k"]
}

#[test]
fn a_lease_lives_as_long_as_it_is_kept() {
    let (world, table, [client]) = world(1);
    let runtime = world.observer();
    world.run(async move {
        let lease = granted(&client).await;
        runtime.sleep(TTL * 10).await;
        assert!(!lease.is_lost() && exists(&table, &client).await);
        let renewals = table.calls(1, "renew");
        assert!((25..=35).contains(&renewals), "{renewals} renewals, not one for each third");

        let id = lease.id();
        drop(lease);
        runtime.sleep(TTL / 3).await;
        assert!(exists(&table, &client).await, "it ends by time");
        // Another process can continue to keep it.
        let kept = client.keep(id).await.unwrap().unwrap();
        runtime.sleep(TTL * 2).await;
        assert_eq!((kept.id(), kept.ttl(), exists(&table, &client).await), (id, TTL, true));
        drop(kept);
        runtime.sleep(TTL * 2).await;
        assert!(!exists(&table, &client).await);
        assert!(client.keep(id).await.unwrap().is_none());
    });
}

#[test]
fn a_revoked_lease_ends_at_once_and_its_other_holder_learns_it() {
    let (world, table, [client]) = world(2);
    let runtime = world.observer();
    world.run(async move {
        let lease = granted(&client).await;
        let same = client.keep(lease.id()).await.unwrap().unwrap();
        lease.revoke().await.unwrap();
        assert!(!exists(&table, &client).await);
        let begun = runtime.now();
        same.lost().await;
        assert!(runtime.now() - begun <= TTL / 3 + Duration::from_secs(2), "{:?}", runtime.now() - begun);
        assert_eq!(same.left(), Duration::ZERO);
        same.revoke().await.unwrap();
    });
}

#[test]
fn a_lease_without_renewals_is_lost_before_it_ends() {
    let (world, table, [client]) = world(3);
    let (links, runtime) = (world.clone(), world.observer());
    world.run(async move {
        let lease = granted(&client).await;
        let begun = runtime.now();
        links.set_default_link(LinkPolicy { cut: true, ..LinkPolicy::default() });
        lease.lost().await;
        let took = runtime.now() - begun;
        assert!(TTL / 2 < took && took <= TTL * 2 / 3 + Duration::from_secs(1), "{took:?}");
        assert!(lease.left() > TTL / 4, "{:?}", lease.left());

        // An answer that comes now is too late.
        links.set_default_link(LinkPolicy::default());
        assert!(exists(&table, &client).await);
        runtime.sleep(TTL / 10).await;
        assert!(lease.is_lost());
        runtime.sleep(TTL).await;
        assert!(!exists(&table, &client).await);
    });
}

#[test]
fn renewals_survive_a_node_that_does_not_answer_for_a_while() {
    let (world, table, [client]) = world(4);
    let runtime = world.observer();
    world.run(async move {
        let lease = granted(&client).await;
        for _ in 0..9 {
            table.set(1, Manner::Swallow);
            runtime.sleep(TTL / 5).await;
            table.heal();
            runtime.sleep(TTL / 4).await;
            assert!(!lease.is_lost());
        }
        assert!(exists(&table, &client).await);
    });
}

#[test]
fn a_holder_that_was_suspended_learns_it_within_a_second() {
    let (world, _, [client]) = world(5);
    let (machines, runtime) = (world.clone(), world.observer());
    world.run(async move {
        let lease = granted(&client).await;
        machines.suspend(CLIENT);
        runtime.sleep(TTL).await;
        machines.wake(CLIENT);
        assert!(lease.is_lost(), "by the boot clock");
        let woken = runtime.now();
        lease.lost().await;
        assert!(runtime.now() - woken < Duration::from_secs(2), "{:?}", runtime.now() - woken);
    });
}

#[test]
fn a_wall_clock_that_is_set_ends_no_lease() {
    let (world, table, [client]) = world(6);
    let (machines, runtime) = (world.clone(), world.observer());
    world.run(async move {
        let lease = granted(&client).await;
        for jump_ms in [3_600_000, -7_200_000] {
            machines.jump_wall_clock(CLIENT, jump_ms);
            assert!(!lease.is_lost() && lease.left() > TTL / 2, "{:?} left", lease.left());
            runtime.sleep(TTL).await;
            assert!(!lease.is_lost() && exists(&table, &client).await, "the renewals go on");
        }
    });
}

#[test]
fn a_holder_that_is_paused_again_and_again_keeps_its_lease() {
    let (world, _table, [client]) = world(9);
    let slow = LinkPolicy { delay_min_us: 1_000, delay_max_us: 1_000, ..LinkPolicy::default() };
    world.set_link(1, CLIENT, slow);
    let pass = |time| world.run(world.observer().sleep(time));
    let lease = world.run(async move { client.grant(Duration::from_secs(45)).await.unwrap() });
    for step in 0..20 {
        world.pause(CLIENT);
        pass(Duration::from_secs(6));
        world.resume(CLIENT);
        // Too short for any answer.
        pass(Duration::from_micros(1));
        assert!(!lease.is_lost(), "step {step}");
    }
}
