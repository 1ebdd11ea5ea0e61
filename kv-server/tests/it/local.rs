//! Clients in the process of a node, with the deprecated `LocalNode`, on three nodes in a simulated world.

#![allow(deprecated, reason = "released programs use these methods")]

use std::sync::Arc;
use std::time::Duration;

use kv_client::api::{
    Access, At, AuthError, Caller, ChangesRequest, KeyRange, Operation, Resolved, Transaction,
};
use kv_client::{Client, CommitOutcome, Outcome};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::sim::OBSERVER;

use crate::support::cluster::{ALL, Cluster, address, key, on_cluster, others};
use crate::support::users::{add, enable, written};

/// Returns a client in the process of `node`, which has a session.
async fn client_in(cluster: &Cluster, node: u64) -> Client {
    let local = Arc::new(cluster.server(node).called_from(&cluster.clock));
    let builder = Client::builder(cluster.clock.clone(), cluster.client.clone());
    let client = builder.endpoints([address(node).into()]).local(local).follow_leader(false).build();
    assert_eq!(written(&client.put("first", "1").await), Ok(()));
    client
}

#[test]
fn writes_need_no_packets_and_keep_the_rights_of_their_user() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        add(&cluster.library(), "alice", "a", Access::ReadWrite).await;
        enable(&cluster.library()).await;
        for node in [leader, others(leader)[0]] {
            let alice = client_in(&cluster, node).await.acting_for(Caller::User("alice".to_owned()));
            cluster.world.set_link(OBSERVER, node, LinkPolicy { cut: true, ..LinkPolicy::default() });
            assert_eq!(written(&alice.put("a1", "x").await), Ok(()));
            assert_eq!(written(&alice.put("b", "x").await), Err(Some(AuthError::PermissionDenied)));
            let put = |key: &'static str| Transaction::default().then(Operation::put(key, "y"));
            assert!(matches!(alice.commit(put("a2")).await, CommitOutcome::Committed(_)));
            assert!(matches!(alice.commit(put("b")).await, CommitOutcome::NotCommitted(_)));
        }
        cluster.world.heal_links();
        assert_eq!((cluster.get(leader, "a2").await, cluster.get(leader, "b").await), (Some(key("y")), None));
    });
}

#[test]
#[expect(deprecated, reason = "it tests single requests for changes")]
fn watches_need_no_packets_and_keep_the_rights_of_their_user() {
    on_cluster(3, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        add(&cluster.library(), "alice", "a", Access::ReadWrite).await;
        enable(&cluster.library()).await;
        let node = others(leader)[0];
        let alice = client_in(&cluster, node).await.acting_for(Caller::User("alice".to_owned()));
        let Outcome::Committed { revision, .. } = alice.put("a", "old").await else { panic!("not written") };
        cluster.world.set_link(OBSERVER, node, LinkPolicy { cut: true, ..LinkPolicy::default() });
        let watch = |key: &'static str| {
            let (keys, after) = (KeyRange::of_key(key), At { cluster: None, revision });
            alice.next_changes(ChangesRequest { keys, after, wait_ms: 2_000, previous: false })
        };
        let (reply, _) = tokio::join!(biased; watch("a"), alice.put("a", "new"));
        let values: Vec<_> = reply.unwrap().changes.into_iter().map(|change| change.item?.value).collect();
        assert_eq!(values, [Some(key("new"))]);
        let refusal = watch("b").await.unwrap_err().to_string();
        assert!(refusal.contains("`alice` may not read `b`"), "{refusal}");
    });
}

#[test]
fn a_write_at_a_node_that_hangs_is_unknown_until_it_is_resolved() {
    on_cluster(2, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let client = client_in(&cluster, leader).await.with_timeout(Duration::from_secs(2));
        cluster.world.pause(leader);
        let outcome = cluster.clock.timeout(Duration::from_secs(3), client.put("k", "v")).await;
        let Ok(Outcome::Unknown(token)) = outcome else { panic!("{outcome:?}") };
        let resolved = cluster.library().resolve(&token).await;
        assert!(matches!(resolved, Ok(Resolved::Settled(_))), "{resolved:?}");
        // The request still waits in the node, and must not take effect now.
        cluster.world.resume(leader);
        cluster.leader(&ALL).await;
        assert_eq!(cluster.get(leader, "k").await, None);
    });
}
