//! `du`, quotas by prefix and a full index, on three nodes in a simulated world.

use std::time::Duration;

use kv_client::api::{Condition, Operation, Transaction};
use kv_server_machine::txn::{Op, Put, Txn};
use kv_server_node::types::RequestContext;

use crate::support::cluster::{ALL, Cluster, key, on_cluster, others, put};
use crate::support::space::{assert_refused, count, expect_use, set_quota};

#[test]
fn a_quota_refuses_only_growth_in_every_form_of_write() {
    on_cluster(2, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let client = cluster.library();
        client.put("a/1", "10").await.committed().unwrap();
        client.put("a/2", "10").await.committed().unwrap();
        set_quota(&cluster, "a/", Some(1), Some(8));
        expect_use(&cluster, 2, 10).await;

        assert_refused(client.put("a/3", "").await, "\"a/\" would exceed its quota of 1 keys");
        assert_refused(client.put("a/1", "100").await, "quota of 8 bytes");
        assert!(client.increment("a/3", 1).await.unwrap_err().to_string().contains("quota"));
        let new = Put { key: key("a/3"), value: Some(key("")), lease: Some(0), previous: false };
        let refused = cluster.port(leader).txn(RequestContext::internal(), Txn::of(Op::Put(new))).await.err();
        assert!(format!("{refused:?}").contains("quota"), "{refused:?}");
        let never = Transaction::default().when(Condition::absent("a/1")).then(Operation::delete("a/2"));
        let adding = Transaction::default().then(Operation::put("a/3", "10"));
        assert!(client.commit(adding.clone().then(Operation::Nested(never))).await.committed().is_err());

        client.commit(adding.then(Operation::delete("a/2"))).await.committed().unwrap();
        client.increment("a/1", 1).await.unwrap();
        client.put("a/1", "1").await.committed().unwrap();
        client.put("b/1", "elsewhere").await.committed().unwrap();
        client.delete("a/1").await.committed().unwrap();
        set_quota(&cluster, "a/", Some(2), None);
        client.put("a/4", "after a reload").await.committed().unwrap();
    });
}

#[test]
fn a_retry_gets_its_outcome_although_the_quota_is_full() {
    on_cluster(3, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let first = session.write(leader, 1, put("a", "1")).await;
        cluster.library().delete("a").await.committed().unwrap();
        set_quota(&cluster, "", Some(0), None);
        expect_use(&cluster, 0, 0).await;
        for node in ALL {
            assert_eq!(session.write(node, 1, put("a", "1")).await, first);
        }
        assert!(session.attempt(leader, 2, put("a", "1")).await.is_err());
    });
}

#[test]
fn a_node_that_is_behind_does_not_judge_a_quota_by_its_own_state() {
    on_cluster(8, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let follower = others(leader)[0];
        set_quota(&cluster, "a/", Some(3), None);
        session.write(follower, 1, put("a/1", "")).await;
        cluster.set_sync_time(follower, Duration::from_secs(600));

        for sequence in 2..12 {
            let node = if sequence <= 3 { leader } else { follower };
            let answer = session.attempt(node, sequence, put(&format!("a/{sequence}"), "")).await;
            assert_eq!(answer.is_ok(), node == leader, "{answer:?}");
        }
    });
}

#[test]
fn writes_whose_callers_have_gone_still_count() {
    on_cluster(9, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        set_quota(&cluster, "a/", Some(2), None);
        session.write(leader, 1, put("a/1", "")).await;
        for node in ALL {
            cluster.set_sync_time(node, Duration::from_millis(150));
        }

        for sequence in 2..12 {
            let attempt = session.attempt(leader, sequence, put(&format!("a/{sequence}"), ""));
            let _ = cluster.runtime(leader).timeout(Duration::from_millis(20), attempt).await;
        }
        session.write(leader, 12, put("last", "")).await;
        assert_eq!(count(&cluster.library(), "a/").await, 2);
    });
}
