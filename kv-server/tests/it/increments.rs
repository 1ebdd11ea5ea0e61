//! Increments, on three nodes in a simulated world.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::{
    Access, Attach, Caller, CommitRequest, Condition, Consistency, Increment, IncrementRequest,
    IncrementWithRequest, Increments, KeyRange, KvClient, LeasesRequest, Operation, OperationResult,
    Transaction, Wanted,
};
use kv_client::{Client, CommitOutcome, Reason, WriteError};
use raft_node::machine::HistoryLimits;
use rpc_core::security::Security;

use crate::support::cluster::{ALL, Cluster, address, key, on_cluster, on_idle_cluster};
use crate::support::users;

const WINDOW: Duration = Duration::from_secs(10);
const LARGE: i64 = 1 << 61;

fn largest_transaction() -> (Transaction, Increments) {
    let then = (0..96).map(|n| Operation::put(format!("record/{n}"), "")).collect();
    let increments = (0..16).map(|n| Increment::new(format!("sum/{n}"), LARGE + n)).collect();
    (Transaction { then, ..Transaction::default() }, Increments(increments))
}

/// Returns the number of the condition that has failed.
fn failed<T>(result: Result<T, WriteError>) -> Option<u32> {
    match result {
        Err(WriteError::NotCommitted(Reason::ConditionFailed { number, .. })) => number,
        _ => None,
    }
}

async fn lease_count(client: &Client) -> usize {
    let all = LeasesRequest { from: 0, limit: 100, keys: false, consistency: Consistency::Linearizable };
    client.leases(all).await.unwrap().leases.len()
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, WriteError>, reason: &str) {
    let error = result.unwrap_err();
    assert!(matches!(error, WriteError::NotCommitted(_)) && error.to_string().contains(reason), "{error}");
}

#[test]
fn concurrent_increments_get_each_number_once() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let client = cluster.library();
        let answers = join_all((0..200).map(|_| client.increment("n", 1))).await;
        let mut values: Vec<_> = answers.into_iter().map(|answer| answer.unwrap().value).collect();
        values.sort_unstable();
        assert_eq!(values, Vec::from_iter(1..=200));

        assert_eq!(client.increment("n", -205).await.unwrap().value, -5);
        assert_eq!(cluster.get(leader, "n").await.unwrap(), "-5");
    });
}

#[test]
fn a_retry_at_any_node_gets_the_first_answer() {
    on_cluster(2, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let (client, peer) = cluster.connect(9_001, Security::insecure());
        let write = client.begin().await.unwrap();
        let token = write.token();
        let request = IncrementRequest {
            request: CommitRequest {
                cluster: token.cluster,
                session: token.session,
                sequence: token.sequence,
                floor: 1,
                transaction: Transaction::default(),
            },
            options: None,
            increments: vec![(key("n"), 7)],
        };
        for node in ALL {
            let node = KvClient::new(peer.remote(address(node)));
            assert_eq!(node.increment(request.clone()).await.unwrap().values, [7]);
            client.increment("n", 100).await.unwrap();
        }
        assert_eq!(cluster.get(1, "n").await.unwrap(), "307");
    });
}

#[test]
fn a_value_that_cannot_be_incremented_rolls_the_transaction_back() {
    on_cluster(3, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        for (value, by, reason) in [
            ("", 1, "not a decimal"),
            ("1\n", 1, "not a decimal"),
            ("1.0", 1, "not a decimal"),
            ("9223372036854775808", -1, "not a decimal"),
            ("9223372036854775807", 1, "overflow"),
            ("-9223372036854775808", -1, "overflow"),
        ] {
            client.put("n", value).await.committed().unwrap();
            let put = Transaction::default().then(Operation::put("other", "x"));
            assert_refused(client.commit(put).increment("first", 1).increment("n", by).await, reason);
            assert_eq!(cluster.get(1, "n").await.unwrap(), value);
        }
        assert_eq!(cluster.get(1, "other").await, None);
        assert_eq!(cluster.get(1, "first").await, None);
    });
}

#[test]
fn increments_are_steps_of_the_first_branch() {
    on_cluster(4, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        let once = Transaction::default()
            .when(Condition::absent("done"))
            .then(Operation::put("done", ""))
            .or_else(Operation::get("a"));
        for values in [&[i64::MIN, i64::MAX][..], &[]] {
            let counted = client.commit(once.clone()).increment("a", i64::MIN).increment("b", i64::MAX).await;
            assert_eq!(counted.unwrap().values, values);
        }

        let empty = || client.commit(Transaction::default());
        assert_refused(empty().increment("c", 1).increment("c", 1).await, "twice");
        let many =
            |count| Increments((0..count).map(|n| Increment::new(format!("many/{n}"), i64::MIN)).collect());
        assert_refused(empty().with_increments(many(17)).await, "16");
        assert_eq!(empty().with_increments(many(16)).await.unwrap().values, [i64::MIN; 16]);
    });
}

#[test]
fn an_increment_keeps_the_lease_and_needs_both_rights() {
    on_cluster(5, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        let lease = root.grant(Duration::from_secs(60)).await.unwrap();
        let put = Operation::put_with("n", "1", Attach::To(lease.id()));
        root.commit(Transaction::default().then(put)).await.committed().unwrap();
        for (name, access) in
            [("reader", Access::Read), ("writer", Access::Write), ("both", Access::ReadWrite)]
        {
            users::add(&root, name, "n", access).await;
        }
        users::enable(&root).await;

        let user = |name: &str| root.acting_for(Caller::User(name.to_owned()));
        assert_refused(user("reader").increment("n", 1).await, "permission denied");
        assert_refused(user("writer").increment("n", 0).await, "permission denied");
        assert_eq!(user("both").increment("n", 1).await.unwrap().value, 2);
        let (items, _) = root.read_all(KeyRange::of_key("n"), Wanted::Keys).await.unwrap();
        assert_eq!(items[0].lease, Some(lease.id()));
    });
}

#[test]
fn bounds_hold_among_concurrent_increments() {
    on_cluster(7, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        let seats = |by| client.increment_with(Increment::new("seats", by).min(0).max(20));
        assert_eq!(failed(seats(-1).await), Some(1));
        assert_eq!(cluster.get(1, "seats").await, None);

        let answers = join_all((0..50).map(|_| seats(1))).await;
        assert_eq!(answers.into_iter().filter_map(failed).count(), 30);
        assert_eq!(failed(seats(i64::MAX).await), Some(1));
        assert_eq!(seats(-20).await.unwrap().value, 0);
        assert_refused(client.increment_with(Increment::new("n", 1).min(2).max(1)).await, "minimum");
    });
}

#[test]
fn a_bound_is_a_condition_of_its_transaction() {
    on_cluster(8, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        client.increment("from", 7).await.unwrap();
        let order = Transaction::default().when(Condition::absent("paid")).then(Operation::put("paid", ""));
        let pay = |order, amount: i64| {
            client
                .commit(order)
                .increment("to", amount)
                .increment_with(Increment::new("from", -amount).min(0))
        };
        assert_eq!(failed(pay(order.clone(), 50).await), Some(3));

        let declined = pay(order.clone().or_else(Operation::put("declined", "yes")), 50).await.unwrap();
        assert!(!declined.performed.branch.held && declined.values.is_empty());
        assert_eq!(cluster.get(1, "declined").await.unwrap(), "yes");
        assert_eq!(pay(order, 7).await.unwrap().values, [7, 0]);
    });
}

#[test]
fn only_the_increment_that_creates_a_key_grants_a_lease() {
    on_idle_cluster(9, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        let count = |key: &'static str, by| client.increment_with(Increment::new(key, by).max(5).ttl(WINDOW));
        client.increment("permanent", 1).await.unwrap();
        count("permanent", 1).await.unwrap();
        assert_eq!(failed(count("window", 6).await), Some(1));
        assert_eq!(lease_count(&client).await, 0);

        for expected in [1, 2, 1] {
            assert_eq!(count("window", 1).await.unwrap().value, expected);
            assert_eq!(lease_count(&client).await, 1);
            cluster.clock.sleep(WINDOW * 2 / 3).await;
        }
        client.delete("window").await.committed().unwrap();
        assert_eq!(lease_count(&client).await, 0);
        assert_eq!(cluster.get(1, "permanent").await.unwrap(), "2");

        let first = client.commit(Transaction::default()).increment_with(Increment::new("a", 1).ttl(WINDOW));
        assert_refused(first.increment_with(Increment::new("b", 1).ttl(WINDOW * 2)).await, "only one");
    });
}

#[test]
fn the_largest_transaction_takes_large_sums_and_applies_once() {
    on_idle_cluster(10, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let (client, peer) = cluster.connect(9_001, Security::insecure());
        client.increment("sum/0", 0).await.unwrap();
        let write = client.begin().await.unwrap();
        let token = write.token();
        let (transaction, Increments(increments)) = largest_transaction();
        let request = IncrementWithRequest {
            request: CommitRequest {
                cluster: token.cluster,
                session: token.session,
                sequence: token.sequence,
                floor: 1,
                transaction,
            },
            options: None,
            increments: increments.into_iter().map(|it| it.max(LARGE + 15).ttl(WINDOW)).collect(),
        };
        for node in ALL {
            let node = KvClient::new(peer.remote(address(node)));
            let answer = node.increment_with(request.clone()).await.unwrap();
            assert_eq!(answer.values, Vec::from_iter(LARGE..LARGE + 16));
            let results = CommitOutcome::from(answer.answer.reply).committed().unwrap().branch.results;
            assert_eq!(results[96..98], [true, false].map(|existed| OperationResult::Put { existed }));
            client.increment("sum/0", 100).await.unwrap();
        }
        assert_eq!(lease_count(&client).await, 1);

        // Without the history, the write is still committed, and no later value is taken for its sum.
        for node in ALL {
            cluster.server(node).node().limit_history(HistoryLimits { size_max: 1_000, age_ms_max: 1_000 });
        }
        cluster.clock.sleep(Duration::from_secs(30)).await;
        let late = KvClient::new(peer.remote(address(1))).increment_with(request).await.unwrap();
        let results = CommitOutcome::from(late.answer.reply).committed().unwrap().branch.results;
        assert_eq!(results[96..], vec![OperationResult::Compacted; 16]);
        assert!(late.values.is_empty());
    });
}
