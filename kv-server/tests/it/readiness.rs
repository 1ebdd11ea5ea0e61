//! Nodes that must not speak for their cluster: without its data, after a failure, or cut off.

use kv_client::api::Role;

use crate::support::cluster::{ALL, Cluster, on_cluster, others};
use crate::support::readiness::assert_no_reads;

#[test]
fn a_node_that_has_failed_answers_no_read() {
    on_cluster(2, 3, async |cluster: Cluster| {
        let node = others(cluster.leader(&ALL).await)[0];
        assert_eq!(cluster.get(node, "k").await, None);
        cluster.fail_disk(node);
        cluster.library().put("k", "v").await.committed().unwrap();
        cluster.server(node).fatal().await;
        assert_no_reads(&cluster, node).await;
    });
}

#[test]
fn a_leader_that_is_cut_off_stops_saying_that_it_leads() {
    on_cluster(3, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        cluster.isolate(leader);
        let unready = async || cluster.status(leader).await.filter(|status| !status.ready);
        let status = cluster.eventually("the loss of the quorum", unready).await;
        assert_eq!((status.role, status.leader), (Role::Follower, None));

        let measured = cluster.server(leader).measure().status;
        assert!(measured.role == Role::Follower && measured.leader.is_none(), "{measured:?}");
    });
}
