//! Tests of followers that a quorum does not need, and that get fewer messages.

use raft_node::outcome::Consistency;

use crate::support::cluster::PATIENCE;
use crate::support::reads::read;
use crate::support::spare::{PAUSE, busy};

#[test]
fn reads_at_a_spare_follower_wait_for_one_pause_at_most() {
    let (cluster, mut session, [leader, _, spare]) = busy();
    let timed = |_| {
        let sum = cluster.add(leader, &mut session, 1);
        let begun = cluster.world.now();
        assert_eq!(read(&cluster, spare, Consistency::Linearizable, PATIENCE).unwrap().value, sum);
        cluster.world.now() - begun
    };
    let times: Vec<_> = (0..20).map(timed).collect();
    assert!(times.iter().filter(|time| **time > PAUSE / 2).count() <= 1, "{times:?}");
}
