//! Clusters with a size in a simulated world. The nodes are started and stopped as the pods of a StatefulSet.

use kv_client::api::{ChangeError, MemberChange, Resized, RosterChange};
use raft_node::status::Status;
use rpc_core::sim::sweep;

use crate::support::size::{A_WHILE, pattern, simulate};

#[test]
fn new_pods_that_are_a_majority_found_nothing_while_the_old_ones_are_silent() {
    for (old, new) in sweep::cases([(1, 3), (3, 7)]) {
        simulate(old, async move |pods| {
            pods.install(old).await;
            pods.kill(0..old);
            pods.start(old..new, new).await;
            pods.clock.sleep(A_WHILE).await;
            assert!((old..new).all(|number| pods.status(number).cluster.is_none()));
            pods.start(0..old, old).await;
            pods.has_voters(0..new).await;
        });
    }
}

#[test]
fn a_cluster_shrinks_below_its_old_quorum_and_a_rollback_restores_it() {
    for (old, new) in sweep::cases([(3, 1), (5, 2)]) {
        simulate(old, async move |pods| {
            pods.install(old).await;
            pods.lead(old - 1).await;
            pods.resize(new).await.unwrap();
            // The upgrade fails before any pod is deleted.
            pods.resize(old).await.unwrap();
            pods.has_voters(0..old).await;

            pods.resize(new).await.unwrap();
            pods.kill(new..old);
            pods.has_voters(0..new).await;
            pods.resize(old).await.unwrap();
            pods.start(new..old, old).await;
            pods.has_voters(0..old).await;
        });
    }
}

#[test]
fn pods_that_come_or_go_without_a_resize_change_nothing() {
    simulate(4, async |pods| {
        pods.install(5).await;
        pods.start(5..7, 5).await;
        pods.has_voters(0..5).await;
        pods.lead(0).await;
        pods.kill(3..7);
        pods.has_voters(0..5).await;
        assert_eq!(pods.resize(3).await.unwrap().removed, [4, 3]);
    });
}

#[test]
fn a_resize_that_would_cost_the_quorum_changes_nothing() {
    simulate(5, async |pods| {
        pods.install(5).await;
        pods.lead(2).await;
        pods.kill([1]);
        pods.clock.sleep(A_WHILE).await;
        assert_eq!(pods.resize(2).await, Err(ChangeError::QuorumAtRisk { alive: vec![0], needed: 2 }));
        assert_eq!(pods.servers.lock().unwrap()[&2].node().cluster_size(), None);
        pods.has_voters(0..5).await;
        assert_eq!(pods.resize(5).await, Ok(Resized::default()), "a silent pod does not block an update");
    });
}

#[test]
fn a_member_that_an_operator_removed_stays_out_until_the_next_resize() {
    simulate(7, async |pods| {
        pods.install(3).await;
        pods.resize(3).await.unwrap();
        pods.lead(0).await;
        pods.clock.sleep(A_WHILE).await;
        pods.client().member_change(MemberChange::Remove { id: 1 }).await.unwrap();
        pods.has_voters([0, 2]).await;
        pods.resize(3).await.unwrap();
        pods.has_voters(0..3).await;
    });
}

#[test]
fn a_read_replica_outlasts_a_resize_and_the_loss_of_its_volume() {
    simulate(8, async |pods| {
        pods.install(1).await;
        let added = RosterChange::Add { peer_urls: vec![pattern().address(1)], learner: true };
        pods.client().roster_change(added).await.unwrap();
        for _ in 0..2 {
            pods.start([1], 1).await;
            let incarnation = pods.status(1).incarnation;
            let has_joined = |status: &Status| matches!(&status.members[..], [_, replica] if replica.incarnation == incarnation && !replica.voter);
            pods.leader_with("the replica", has_joined).await;
            assert_eq!(pods.resize(1).await, Ok(Resized::default()));
            pods.clock.sleep(A_WHILE).await;
            assert!(has_joined(&pods.status(0)));
            pods.lose(1);
        }
    });
}
