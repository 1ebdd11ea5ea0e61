//! Tests with a node whose state differs from that of the others.

use std::time::Duration;

use raft_node::status::{Phase, StopReason};
use raft_node::{MemberChange, StartError};

use crate::support::cluster::{Cluster, PATIENCE, idle};

#[test]
fn a_node_with_another_state_than_the_majority_stops_for_good() {
    for is_leader in [false, true] {
        let mut cluster = Cluster::with(31, 3, idle);
        cluster.miscounting.insert(2);
        cluster.start_all();
        let leader = cluster.leader();
        if is_leader != (leader == 2) {
            let next = if is_leader { 2 } else { 1 };
            assert_eq!(cluster.change(leader, MemberChange::Lead { id: Some(next) }, PATIENCE), Ok(next));
        }
        let other = cluster.other_than(2);
        let mut session = cluster.open(other, 1);
        assert_eq!(cluster.add(other, &mut session, 1), 1);
        cluster.until("it notices", |cluster| matches!(cluster.status(2).phase, Phase::Stopped(_)));
        let Phase::Stopped(StopReason::Damaged(reason)) = cluster.status(2).phase else {
            panic!("{:?}", cluster.status(2))
        };
        assert!(reason.contains("had another state than this node"), "{reason}");
        cluster.crash(2);
        let refused = cluster.try_start(2).expect_err("its data is not served again");
        assert!(
            matches!(&refused, StartError::Damaged(again) if again.contains("had another state than this node")),
            "{refused}"
        );
        assert_eq!(cluster.add(other, &mut session, 1), 2, "the others go on");
    }
}

#[test]
fn nodes_with_one_state_go_on() {
    let (cluster, leader) = Cluster::started(32, 3, idle);
    let mut session = cluster.open(leader, 1);
    for _ in 0..30 {
        cluster.add(leader, &mut session, 1);
        cluster.pass(Duration::from_secs(1));
    }
    for number in cluster.numbers() {
        assert_eq!(cluster.status(number).phase, Phase::Running);
    }
}
