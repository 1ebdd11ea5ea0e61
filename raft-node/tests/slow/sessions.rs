//! Tests of sessions: writes are applied exactly once, and every other outcome is reported correctly.

use std::time::Duration;

use raft_node::outcome::WriteOutcome;

use crate::support::cluster::{Cluster, PATIENCE, idle, value};
use crate::support::sessions::{open_for_client, settled, with_room};

#[test]
fn unused_sessions_expire_by_log_time_on_all_nodes() {
    let (cluster, leader) = Cluster::started(62, 3, |config| {
        idle(config);
        config.session_lifetime = Duration::from_secs(60);
    });
    let (used, unused) = (cluster.open(leader, 7).id, cluster.open(leader, 8).id);
    for _ in 0..2 {
        cluster.pass(Duration::from_secs(35));
        settled(cluster.write(leader, used, 1, 5, PATIENCE));
    }
    assert_eq!(cluster.write(leader, unused, 1, 5, PATIENCE), WriteOutcome::SessionExpired);
    assert_eq!(value(&settled(cluster.write(leader, used, 2, 5, PATIENCE))), 10);
    cluster.agree();
}

#[test]
fn a_table_that_fills_up_gives_places_back_when_their_stated_time_is_over() {
    let (cluster, leader) = with_room(64, 20);
    let opened: Vec<_> = (0..20).map(|nonce| open_for_client(&cluster, leader, nonce).unwrap()).collect();
    let lives: Vec<u64> = opened.iter().map(|(_, minutes)| *minutes).collect();
    assert_eq!(lives, [[1_440; 10].as_slice(), &[60; 5], &[10; 3], &[1; 2]].concat());
    let began = cluster.world.now();
    assert_eq!(open_for_client(&cluster, leader, 20), None);
    assert!(cluster.world.now() - began < Duration::from_millis(100), "refused at once");
    assert_eq!(
        open_for_client(&cluster, leader, 19),
        Some(opened[19]),
        "asked again, it is the same session"
    );

    let [abandoned, used] = [opened[18].0, opened[19].0];
    cluster.pass(Duration::from_secs(40));
    settled(cluster.write(leader, used, 1, 5, PATIENCE));
    // The wall clocks of the leaders have no effect.
    for number in cluster.numbers() {
        cluster.world.jump_wall_clock(number, 5 * 60 * 60 * 1_000);
    }
    cluster.pass(Duration::from_secs(30));
    assert_eq!(cluster.status(leader).sessions, 19);
    assert_eq!(cluster.write(leader, abandoned, 1, 5, PATIENCE), WriteOutcome::SessionExpired);
    assert_eq!(value(&settled(cluster.write(leader, used, 2, 5, PATIENCE))), 10);
    let (_, minutes) = open_for_client(&cluster, leader, 21).unwrap();
    assert_eq!(minutes, 1);
    cluster.agree();
}
