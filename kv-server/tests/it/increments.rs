//! Increments, on three nodes in a simulated world.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::WriteError;
use kv_client::api::{
    Access, Attach, Caller, CommitRequest, Condition, IncrementRequest, Increments, KeyRange,
    KvExtensionsClient, Operation, Transaction, Wanted,
};
use rpc_core::security::Security;

use crate::cluster::{ALL, Cluster, address, key, on_cluster};
use crate::users;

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
            terms: None,
            increments: Increments(vec![(key("n"), 7)]),
        };
        for node in ALL {
            let node = KvExtensionsClient::new(peer.remote(address(node)));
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
        let many = |count| Increments((0..count).map(|n| (key(&format!("many/{n}")), i64::MIN)).collect());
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
fn an_increment_is_refused_below_its_format_level() {
    on_cluster(6, 3, async |cluster: Cluster| {
        for node in ALL {
            cluster.crash(node);
            cluster.wipe(node);
        }
        for node in ALL {
            cluster.start_holding(node, Some(8)).await;
        }
        cluster.leader(&ALL).await;
        assert_refused(cluster.library().increment("n", 1).await, "format level 9");
    });
}
