//! Nodes that must not speak for their cluster: without its data, after a failure, or cut off.

use kv_client::api::{Consistency, MemberChange};

use crate::support::cluster::{ALL, CALL, Cluster, DEADLINE, get, key, on_cluster, others};
use crate::support::readiness::assert_no_reads;

#[test]
fn the_first_answer_of_a_replaced_member_has_the_data() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let client = cluster.library();
        // The new member needs several appends to reach the key.
        for _ in 0..8 {
            client.put("filler", vec![7; 200_000]).await.committed().unwrap();
        }
        client.put("k", "v").await.committed().unwrap();
        let node = others(leader)[0];
        cluster.crash(node);
        cluster.wipe(node);
        cluster.start(node).await;
        assert_no_reads(&cluster, node).await;

        let change = MemberChange::Replace { old: node, address: None };
        let replace =
            async { cluster.admin_at(leader).member_change(change).timeout(DEADLINE).await.unwrap() };
        let read = async || cluster.at(node).get(get("k", Consistency::Stale)).timeout(CALL).await.ok();
        let (_, first) = tokio::join!(biased; replace, cluster.eventually("an answer", read));
        assert_eq!(first.value.map(|found| found.value), Some(key("v")));
    });
}
