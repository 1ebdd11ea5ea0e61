//! History, transactions with two branches, and leases on three nodes in a simulated world.

use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Attach, ChangesRequest, Consistency, Item, KeyRange, KvClient, LeasesRequest, Operation, Transaction,
};
use kv_client::{Client, CommitOutcome};
use rpc_core::runtime::Instant;

use crate::support::cluster::{ALL, CALL, Cluster, address, key, on_cluster};
use crate::support::state::{at, commit, put, read, ready};

#[test]
fn a_lease_ends_with_its_keys_and_an_election_extends_it_only_by_its_own_time() {
    on_cluster(33, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let grant = |ttl_ms| Transaction { grant_ms: Some(ttl_ms), ..Transaction::default() };
        let lease = |ttl_ms, name: &str| {
            let one = Operation::put_with(format!("{name}/1"), "x", Attach::New);
            grant(ttl_ms).then(one).then(Operation::put_with(format!("{name}/2"), "x", Attach::New))
        };
        put(&client, "kept", "x").await;
        let begun = cluster.clock.now();
        let granted = commit(&client, lease(4_000, "quiet")).await;
        assert!(granted.lease.is_some());
        let gone = until_gone(&cluster, &client, "quiet").await - begun;
        assert!((4_000..5_300).contains(&gone.as_millis()), "{gone:?}");
        let change = client.follow(KeyRange::of_prefix("quiet"), at(granted.revision).unwrap(), false);
        let removed = { change }.next().await.unwrap();
        assert_eq!(removed.iter().map(|it| it.revision).collect::<Vec<_>>(), [granted.revision + 1; 2]);

        let begun = cluster.clock.now();
        let granted = commit(&client, lease(4_000, "elected")).await;
        cluster.clock.sleep(Duration::from_secs(2)).await;
        let leader = cluster.leader(&ALL).await;
        cluster.crash(leader);
        let gone = until_gone(&cluster, &client, "elected").await - begun;
        assert!((4_000..7_000).contains(&gone.as_millis()), "{gone:?}");
        let late = Operation::put_with("late", "x", Attach::To(granted.lease.unwrap()));
        let late = client.commit(Transaction::default().then(late)).await;
        assert!(matches!(late, CommitOutcome::NotCommitted(_)), "{late:?}");
        let request = LeasesRequest { from: 0, limit: 9, keys: true, consistency: Consistency::Linearizable };
        assert_eq!(client.leases(request).await.unwrap().leases, []);
        assert!(client.get("kept").await.unwrap().value.is_some());
    });
}

/// Waits until no key with a prefix exists. Returns the time.
async fn until_gone(cluster: &Cluster, client: &Client, prefix: &str) -> Instant {
    loop {
        let left = client.read(read(KeyRange::of_prefix(prefix.to_owned()), None)).await;
        if left.is_ok_and(|left| left.items.is_empty()) {
            return cluster.clock.now();
        }
        cluster.clock.sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn previous_values_do_not_exceed_an_answer() {
    on_cluster(38, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let large = "v".repeat(1_000_000);
        let mut last = 0;
        for number in 0..6 {
            last = put(&client, &format!("k{number}"), &large).await;
        }
        let leader = KvClient::new(cluster.client.remote(address(cluster.leader(&ALL).await)));
        let one_by_one = async |from: u64, revisions: u64| {
            let (mut after, mut changes) = (at(from).unwrap(), Vec::new());
            while after.revision < from + revisions {
                let (keys, wait_ms) = (KeyRange::default(), 0);
                let request = ChangesRequest { keys, after, wait_ms, previous: true };
                let reply = leader.changes(request).timeout(CALL).await.unwrap();
                let size = |item: &Option<Item>| {
                    item.as_ref().and_then(|item| item.value.as_ref()).map_or(0, Bytes::len)
                };
                let sizes = reply.changes.iter().map(|it| (size(&it.item), size(&it.previous)));
                changes.push(sizes.collect::<Vec<_>>());
                after.revision = reply.revision;
            }
            changes
        };
        commit(&client, Transaction::default().then(Operation::put("k0", "new"))).await;
        commit(&client, Transaction::default().then(Operation::delete("k1"))).await;
        assert_eq!(one_by_one(last, 2).await, [[(3, large.len())], [(0, large.len())]]);

        for number in [0, 1] {
            put(&client, &format!("k{number}"), &large).await;
        }
        let all = Transaction::default().then(Operation::Delete { keys: KeyRange::default() });
        let deleted = commit(&client, all).await;
        let removed = one_by_one(deleted.seen, 1).await.concat();
        assert_eq!(removed.iter().filter(|(_, previous)| *previous > 0).count(), 4);
        assert_eq!(removed.len(), 6);
        // A watch reads the others.
        let told = client.follow(KeyRange::default(), at(deleted.seen).unwrap(), true).next().await.unwrap();
        assert!(told.iter().all(|it| it.previous.as_ref().is_some_and(|it| it.value == Some(key(&large)))));
    });
}
