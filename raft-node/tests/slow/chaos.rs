//! Random faults during writes.

use std::collections::BTreeSet;
use std::time::Duration;

use jepsen_sim::{Operation, for_seeds};
use raft_node::typed::{Outcome, Replica, Table};
use rpc_core::sim::sweep;

use crate::support::typed::{Command, Numbers, start, sum};

#[test]
fn after_random_faults_every_write_is_accounted_for() {
    let mut unknown_count = 0;
    for_seeds(sweep::cases(1_000..1_020), |seed| {
        let mut cluster = start(seed, 3);
        // Some seeds draw long faults, and need more time for one of each kind.
        cluster.duration *= sweep::pick(1, 2);
        let report = cluster.run(async |node, operation| {
            // Each command has its own key, so that one that ended with its node can be told from the others.
            let key = operation.number().to_string();
            let node = node.with_timeout(Duration::from_millis(300));
            (node.write(&Command::Set(key.clone(), 1)).await, key, node.write(&Command::Add(1)).await)
        });
        assert_eq!(BTreeSet::from_iter(&report.faults).len(), 7, "not all kinds of faults happened");

        let mut is_committed = |outcome: Outcome<String>| {
            let Outcome::Unknown(token) = outcome else { return matches!(outcome, Outcome::Committed(_)) };
            unknown_count += 1;
            match cluster.on(1, async move |node| node.resolve(token).await) {
                Ok(Outcome::Committed(_)) => true,
                Ok(Outcome::NotCommitted(_)) => false,
                other => panic!("not resolved: {other:?}"),
            }
        };
        let mut added = 0;
        for (set, key, add) in report.results {
            let expected = is_committed(set).then_some(1);
            added += u64::from(is_committed(add));
            let found = cluster.on(2, async move |node| node.read(|table| table.get(&key)).await);
            assert_eq!(found.unwrap(), expected);
        }
        assert!(added > 20, "only {added} writes were committed");
        assert!((added..=added + report.interrupted as u64).contains(&sum(&cluster, 3)));

        let nodes = cluster.nodes();
        cluster.until_all(|node| node.node().status().state_hash == nodes[&1].node().status().state_hash);
    });
    assert!(unknown_count > 0);
}

async fn register(node: Replica<Numbers>, operation: Operation, is_stale: bool) {
    let key = operation.random(2).to_string();
    if operation.random(2) == 0 {
        let put = operation.put(&key, operation.number().to_string());
        match node.write(&Command::Set(key, operation.number())).await {
            Outcome::Committed(_) => put.ok(()),
            Outcome::NotCommitted(_) => put.fail(),
            Outcome::Unknown(_) => {}
        }
        return;
    }
    let get = operation.get(&key);
    let read = |table: &Table<'_, u64>| table.get(&key);
    if let Ok(value) = if is_stale { node.read_stale(read).await } else { node.read(read).await } {
        get.ok(value.map(|value| value.to_string().into()));
    }
}

#[test]
fn reads_and_writes_are_linearizable_and_a_seed_has_one_trace() {
    for_seeds(sweep::cases(0..20), |seed| {
        let trace = || {
            let mut cluster = start(seed, 3);
            let report = cluster.run(|node, operation| register(node, operation, false));
            (report.history, cluster.world().trace_hash())
        };
        assert_eq!(trace(), trace());
    });
}

#[test]
#[should_panic = "not linearizable"]
fn the_harness_finds_stale_reads() {
    for_seeds(0..3, |seed| _ = start(seed, 3).run(|node, operation| register(node, operation, true)));
}
