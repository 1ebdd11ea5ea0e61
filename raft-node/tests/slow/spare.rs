//! Tests of followers that a quorum does not need, and that get fewer messages.

use std::time::Duration;

use crate::support::spare::{MS, PAUSE, busy, write};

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
