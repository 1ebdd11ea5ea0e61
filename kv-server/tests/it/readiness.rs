//! Nodes that must not speak for their cluster: without its data, after a failure, or cut off.

use kv_client::api::{
    Caller, Consistency, KeyRange, KvError, LeasesRequest, MemberChange, ReadRequest, Role, Wanted,
};
use kv_port::{Error, Node, RequestContext};
use rpc_core::rpc::CallError;

use crate::cluster::{ALL, CALL, Cluster, DEADLINE, get, key, on_cluster, others};

/// Asserts that a node refuses each kind of read, in a way that makes clients try again.
async fn assert_no_reads(cluster: &Cluster, node: u64) {
    let is_retried = |error: &KvError| matches!(error, KvError::NotMember { .. } | KvError::Draining);
    let consistency = Consistency::Stale;
    let answer = cluster.at(node).get(get("k", consistency)).timeout(CALL).await;
    assert!(matches!(&answer, Err(CallError::Method(error)) if is_retried(error)), "{answer:?}");

    let port = cluster.port(node);
    let anyone = || RequestContext::new(Caller::Anyone);
    let range =
        ReadRequest { keys: KeyRange::of_prefix(""), at: None, limit: 1, what: Wanted::Keys, consistency };
    let leases = LeasesRequest { from: 0, limit: 1, keys: false, consistency };
    for (request, error) in [
        ("range", port.read(anyone(), range).await.err()),
        ("leases", port.leases(anyone(), leases).await.err()),
        ("watch", port.subscribe(anyone(), None).await.err()),
        ("hash", port.hash(anyone(), None).await.err()),
        ("members", port.roster().await.err()),
        ("maintenance", port.check_operator(anyone()).await.err()),
    ] {
        assert!(matches!(&error, Some(Error::Store(error)) if is_retried(error)), "{request}: {error:?}");
    }
    assert!(port.requires_users(), "it cannot know that authentication is off");
}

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
        let replace = async { cluster.at(leader).member_change(change).timeout(DEADLINE).await.unwrap() };
        let read = async || cluster.at(node).get(get("k", Consistency::Stale)).timeout(CALL).await.ok();
        let (_, first) = tokio::join!(biased; replace, cluster.eventually("an answer", read));
        assert_eq!(first.value.map(|found| found.value), Some(key("v")));
    });
}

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
