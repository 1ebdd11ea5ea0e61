//! Tests of followers that a quorum does not need, and that get fewer messages.

use std::time::Duration;

use raft_node::outcome::Consistency;

use crate::cluster::{Cluster, PATIENCE, Session};
use crate::reads::read;

const MS: Duration = Duration::from_millis(1);
/// Pause of a spare follower with the default timers.
const PAUSE: Duration = Duration::from_millis(10);

/// Returns a cluster that has been busy, a session, and its leader, its fast follower and its spare one.
fn busy() -> (Cluster, Session, [u64; 3]) {
    let (cluster, leader) = Cluster::three(1);
    let mut session = cluster.open(leader, 7);
    let [fast, spare] = cluster.others(leader);
    for (number, sync_time) in [(leader, MS / 10), (fast, MS / 10), (spare, MS)] {
        cluster.slow_disk(number, sync_time);
    }
    write(&cluster, leader, &mut session, 100);
    (cluster, session, [leader, fast, spare])
}

/// Writes `count` times, one after the other. Returns the time of each write.
fn write(cluster: &Cluster, leader: u64, session: &mut Session, count: usize) -> Vec<Duration> {
    let timed = |_| {
        let begun = cluster.world.now();
        cluster.add(leader, session, 1);
        cluster.world.now() - begun
    };
    (0..count).map(timed).collect()
}

#[test]
fn a_spare_follower_syncs_once_for_each_pause_and_gets_all_entries() {
    let (cluster, mut session, [leader, fast, spare]) = busy();
    let syncs = || [fast, spare].map(|number| cluster.nodes[&number].events().syncs.count());
    let before = syncs();
    let time: Duration = write(&cluster, leader, &mut session, 200).into_iter().sum();
    let [fast_syncs, spare_syncs] = [0, 1].map(|which| syncs()[which] - before[which]);
    assert!(fast_syncs >= 200 && time < PAUSE * 50, "{fast_syncs} syncs in {time:?}");
    assert!(spare_syncs <= time.div_duration_f64(PAUSE) as u64 + 1, "{spare_syncs} syncs in {time:?}");
    cluster.pass(PAUSE + 3 * MS);
    assert_eq!(cluster.status(spare).last_log_index, cluster.status(leader).last_log_index);
}

#[test]
fn a_disk_that_becomes_slow_delays_writes_by_one_pause() {
    for slow in 0..2 {
        let (cluster, mut session, numbers) = busy();
        cluster.slow_disk(numbers[slow], Duration::from_secs(1));
        let times = write(&cluster, numbers[0], &mut session, 100);
        let late: Vec<_> = times.into_iter().filter(|time| *time > 4 * MS).collect();
        assert!(late.len() <= 1 && late.iter().all(|time| *time < PAUSE + 4 * MS), "{slow}: {late:?}");
    }
}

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
