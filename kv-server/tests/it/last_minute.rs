//! `top`, `slow` and the split in a trace. Each scenario plants one cause, and checks that it is named.

use futures_util::future::join_all;
use kv_client::Changes;
use kv_client::api::{
    Access, AuthError, Caller, KeyRange, KvNodeClient, Operation, TraceRequest, Transaction, Wanted,
};
use kv_server_node::types::RequestContext;

use crate::support::cluster::{ALL, CALL, Cluster, address, on_cluster, others, put};
use crate::support::last_minute::{SLOW_SYNC, load};
use crate::support::users;

#[test]
fn each_key_of_a_transaction_counts_under_its_own_prefix() {
    on_cluster(9, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        let nested = Transaction::default().then(Operation::put("big/2", "12345"));
        let then = vec![
            Operation::put("lock/1", ""),
            Operation::get("big/1"),
            Operation::put("big/1", "12345"),
            Operation::Nested(nested),
        ];
        cluster.library().commit(Transaction { then, ..Transaction::default() }).await.committed().unwrap();

        let top = load(&cluster, 1).await.top();
        let rows =
            top.prefixes.iter().map(|row| (&*row.prefix, row.counts.requests, row.counts.written_bytes));
        assert_eq!(rows.collect::<Vec<_>>(), [("big/", 2, 20), ("lock/", 1, 6)]);
    });
}

#[test]
fn watches_and_refusals_count_for_their_user_who_cannot_read_the_report() {
    on_cluster(6, 1, async |cluster: Cluster| {
        let root = cluster.library();
        root.put("start", "").await.committed().unwrap();
        users::add(&root, "app", "a/", Access::Read).await;
        users::enable(&root).await;
        let user = Caller::User("app".to_owned());
        let denied = cluster.port(1).cluster_load(RequestContext::new(user.clone())).await.unwrap_err();
        assert_eq!(denied.auth(), Some(AuthError::PermissionDenied));

        let app = root.acting_for(user);
        assert!(app.read_all(KeyRange::of_key("b"), Wanted::Keys).await.is_err());
        let after = app.read_all(KeyRange::of_key("a/"), Wanted::Keys).await.unwrap().1;
        // Most of them are parked in a wait set.
        let mut watches: Vec<_> =
            (0..40).map(|n| app.follow(KeyRange::of_key(format!("a/{n}")), after, false)).collect();
        let counted = cluster.eventually("40 watches", async || {
            let row =
                load(&cluster, 1).await.top().clients.into_iter().find(|row| row.client == "user app")?;
            (row.watches == 40 && cluster.server(1).measure().watches == 40).then_some(row)
        });
        tokio::select! {
            biased;
            _ = join_all(watches.iter_mut().map(Changes::next)) => panic!("no key has changed"),
            row = counted => assert_eq!(row.counts.refused, 1),
        }
    });
}

#[test]
fn a_trace_tells_the_own_disk_from_the_wait_for_a_majority() {
    on_cluster(7, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        for node in ALL {
            cluster.set_sync_time(node, if node == leader { SLOW_SYNC / 8 } else { SLOW_SYNC });
        }
        let write = session.request(1, put("k", "v"));
        cluster.at(others(leader)[0]).write(write).trace(7).timeout(CALL).await.unwrap();

        let node = KvNodeClient::new(cluster.client.remote(address(leader)));
        let splits = node.trace_splits(TraceRequest { trace: 7 }).timeout(CALL).await.unwrap().splits;
        let [split] = splits[..] else { panic!("{splits:?}") };
        assert!((10_000..25_000).contains(&split.append_us), "{split:?}");
        assert!(split.majority_us > 50_000 && split.apply_us < 5_000, "{split:?}");
        let traced = cluster.node_at(leader).trace(TraceRequest { trace: 7 }).timeout(CALL).await.unwrap();
        assert_eq!(traced.spans[0].call, split.call);
    });
}
