//! Tests with full disks, whatever else happens to the cluster.

use std::time::Duration;

use raft_node::outcome::{NodeRefusal, WriteOutcome};
use raft_node::status::Role;
use raft_node::{ChangeError, MemberChange};
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, Session};

/// Free space below any reserve, but not zero.
const LITTLE: u64 = 1 << 20;

/// Repeats a write through `number` until it is applied. Returns the time that this took.
fn outage(cluster: &Cluster, number: u64, session: &mut Session) -> Duration {
    let begun = cluster.world.now();
    session.sequence += 1;
    loop {
        match cluster.write(number, session.id, session.sequence, 1, PATIENCE) {
            WriteOutcome::Settled(_) => return cluster.world.now() - begun,
            WriteOutcome::Refused(NodeRefusal::DiskFull { .. }) => cluster.pass(Duration::from_millis(10)),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn one_full_disk_stops_writes_for_a_second_at_most_whatever_follows() {
    for seed in sweep::cases(0..8) {
        let (mut cluster, full) = Cluster::three(seed);
        let [one, other] = cluster.others(full);
        let mut session = cluster.open(full, 7);
        cluster.set_free(full, LITTLE);
        let mut outages = Vec::new();
        cluster.pass(Duration::from_millis(seed * 70));
        outages.push(outage(&cluster, full, &mut session));
        // The leaders fail in turn, and then they are restarted as for an update. So the node with the full
        // disk is often the only one that could lead at once.
        for round in 0..6 {
            cluster.until("another one leads", |cluster| cluster.status(full).role != Role::Leader);
            let leader = cluster.leader();
            let node = cluster.nodes[&leader].clone();
            if round >= 3 {
                cluster.run(async move { node.shutdown(Duration::from_secs(5)).await });
            }
            cluster.crash(leader);
            outages.push(outage(&cluster, full, &mut session));
            cluster.start(leader);
            cluster.agree();
        }
        assert!(outages.iter().all(|time| *time < Duration::from_millis(1_200)), "{seed}: {outages:?}");
        cluster.pass(Duration::from_secs(1));
        assert!([one, other].contains(&cluster.leader()));
    }
}

/// The other node with space lacks a committed entry, so it cannot be elected.
#[test]
fn a_node_with_a_full_disk_leads_only_until_another_one_has_all_entries() {
    let (mut cluster, leader) = Cluster::three(21);
    let [full, late] = cluster.others(leader);
    let mut session = cluster.open(leader, 7);
    cluster.set_free(full, LITTLE);
    cluster.isolate(late);
    cluster.add(leader, &mut session, 1);
    cluster.crash(leader);
    cluster.heal();
    cluster.until("it leads", |cluster| cluster.status(full).role == Role::Leader);
    let begun = cluster.world.now();
    cluster.until("the other one leads", |cluster| cluster.status(late).role == Role::Leader);
    assert!(cluster.world.now() - begun < Duration::from_millis(500));
    assert_eq!(cluster.add(full, &mut session, 1), 2);
}

#[test]
fn a_node_with_a_full_disk_is_not_made_the_leader() {
    let (cluster, leader) = Cluster::three(22);
    let [full, roomy] = cluster.others(leader);
    cluster.agree();
    cluster.set_free(full, LITTLE);
    let lead = |id| cluster.change(leader, MemberChange::Lead { id }, PATIENCE);
    let refused = lead(Some(full));
    assert!(matches!(refused, Err(ChangeError::Refused(NodeRefusal::DiskFull { .. }))), "{refused:?}");
    assert_eq!(lead(None), Ok(roomy));
}
