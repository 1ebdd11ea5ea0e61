//! Tests of clusters whose members support different format levels.

use std::time::Duration;

use raft_node::SERVING_LEVEL;
use raft_node::outcome::{Consistency, OpenOutcome};
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, LEVEL};
use crate::support::reads::read;

#[test]
fn the_cluster_has_the_highest_level_that_every_member_supports() {
    let mut cluster = Cluster::new(71, 3);
    for (number, level_max) in [(1, LEVEL), (2, SERVING_LEVEL), (3, LEVEL)] {
        cluster.level_max = level_max;
        cluster.start(number);
    }
    let all_have = |level| move |cluster: &Cluster| cluster.nodes.values().all(|it| it.level() == level);
    cluster.until("the first level", all_have(SERVING_LEVEL));
    cluster.pass(Duration::from_secs(3));
    assert!(all_have(SERVING_LEVEL)(&cluster));
    // An older program on node 2 is updated, while the others work.
    cluster.crash(2);
    cluster.pass(Duration::from_secs(3));
    assert!(
        [1, 3].iter().all(|number| cluster.nodes[number].level() == SERVING_LEVEL),
        "silence supports no more"
    );
    cluster.start(2);
    cluster.until("the last level", all_have(LEVEL));
    cluster.agree();
}

#[test]
fn a_new_cluster_reaches_the_last_level_at_once() {
    for (seed, last) in (0..sweep::pick(3, 12)).zip([1, 2, 3].into_iter().cycle()) {
        let mut cluster = Cluster::new(seed, 3);
        cluster.numbers().into_iter().filter(|number| *number != last).for_each(|it| cluster.start(it));
        cluster.pass(Duration::from_millis(seed * 97));
        cluster.start(last);
        let leader = cluster.leader();
        let begun = cluster.world.now();
        cluster.until("the last level", |cluster| cluster.nodes[&leader].level() == LEVEL);
        let time = cluster.world.now() - begun;
        assert!(time <= Duration::from_millis(10), "seed {seed}: {time:?}");
    }
}

#[test]
fn the_level_is_raised_as_soon_as_the_last_member_is_updated() {
    for seed in sweep::pick(1..2, 0..24) {
        let mut cluster = Cluster::new(seed, 3);
        for (number, level_max) in [(1, LEVEL), (2, LEVEL), (3, SERVING_LEVEL)] {
            cluster.level_max = level_max;
            cluster.start(number);
        }
        cluster
            .until("the first level", |cluster| cluster.nodes.values().all(|it| it.level() == SERVING_LEVEL));
        cluster.crash(3);
        cluster.pass(Duration::from_millis(seed * 97));
        cluster.level_max = LEVEL;
        cluster.start(3);
        cluster.until("it follows a leader", |cluster| cluster.status(3).leader.is_some());
        let begun = cluster.world.now();
        cluster.until("the last level", |cluster| cluster.nodes.values().all(|it| it.level() == LEVEL));
        let time = cluster.world.now() - begun;
        assert!(time <= Duration::from_millis(100), "seed {seed}: {time:?}");
    }
}

#[test]
fn a_member_that_is_too_old_keeps_the_others_from_serving_only_while_it_runs() {
    let mut cluster = Cluster::new(72, 3);
    for (number, level_max) in [(1, LEVEL), (2, LEVEL), (3, SERVING_LEVEL - 1)] {
        cluster.level_max = level_max;
        cluster.start(number);
    }
    // An older program could serve as the leader.
    cluster.until("the old member leads", |cluster| cluster.status(1).leader.is_some_and(|it| it.id == 3));
    let patience = Duration::from_millis(200);
    for number in [1, 2] {
        let opened =
            cluster.ask(number, patience, async |node, deadline| node.open_session(7, deadline).await);
        assert!(matches!(opened, OpenOutcome::Refused(_)), "{opened:?}");
        assert!(read(&cluster, number, Consistency::Linearizable, patience).is_err());
        assert_eq!(cluster.nodes[&number].level(), 0);
    }

    cluster.crash(3);
    cluster
        .until("a majority begins", |cluster| cluster.nodes.values().all(|it| it.level() == SERVING_LEVEL));
    let mut session = cluster.open(2, 7);
    assert_eq!(cluster.add(1, &mut session, 5), 5);

    cluster.level_max = LEVEL;
    cluster.start(3);
    cluster.until("the last level", |cluster| cluster.nodes.values().all(|it| it.level() == LEVEL));
    cluster.agree();
}
