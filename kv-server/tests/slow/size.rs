//! Clusters with a size in a simulated world. The nodes are started and stopped as the pods of a StatefulSet.

use std::time::Duration;

use kv_client::api::Resized;

use crate::support::size::simulate;

#[test]
fn three_become_five_and_three_and_five_again_with_the_old_volumes() {
    simulate(1, async |pods| {
        pods.install(3).await;
        assert_eq!(pods.resize(5).await.unwrap().missing, [3, 4]);
        pods.start(3..5, 5).await;
        pods.has_voters(0..5).await;

        pods.lead(4).await;
        assert_eq!(pods.resize(3).await.unwrap().removed, [4, 3]);
        // Until they are deleted, the removed pods run or restart with the old setting, with or without their data.
        pods.kill([3]);
        pods.start([3], 5).await;
        pods.has_voters(0..3).await;
        pods.lose(4);
        pods.start([4], 5).await;
        pods.has_voters(0..3).await;
        assert_eq!(pods.resize(3).await, Ok(Resized::default()));

        pods.kill(3..5);
        pods.resize(5).await.unwrap();
        pods.start(3..5, 5).await;
        pods.has_voters(0..5).await;
    });
}

#[test]
fn a_lost_volume_heals_also_under_a_leader_beyond_the_old_setting() {
    simulate(6, async |pods| {
        pods.install(3).await;
        pods.resize(5).await.unwrap();
        pods.start(3..5, 5).await;
        pods.has_voters(0..5).await;
        pods.lead(4).await;
        // The second time, the lost member has an id that the cluster gave it.
        for number in [0, 0, 3] {
            pods.lose(number);
            pods.start([number], 3).await;
            pods.has_voters(0..5).await;
        }
    });
}

#[test]
fn a_resize_at_any_moment_of_a_join_leaves_no_member_behind() {
    for seed in 0..4 {
        simulate(seed, async move |pods| {
            pods.install(3).await;
            pods.resize(5).await.unwrap();
            pods.start(3..5, 5).await;
            pods.clock.sleep(Duration::from_millis(seed * 14)).await;
            pods.resize(3).await.unwrap();
            let leader = pods.leader_with("", |_| true).await;
            assert_eq!(pods.status(leader).members.len(), 3);
            pods.has_voters(0..3).await;
        });
    }
}
