//! Tests with random faults during writes: afterwards every outcome must be known, and the state must be
//! their sum.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_node::command::Verdict;
use raft_node::outcome::{NodeRefusal, WriteOutcome};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, value};

/// Alternates random faults and writes. Then all faults end, and every write must be accounted for.
fn live(seed: u64, faults: &mut BTreeMap<&'static str, u64>) {
    let (mut cluster, leader) = Cluster::three(seed);
    let session = cluster.open(leader, 1).id;
    let mut random = cluster.world.fork_random();
    let mut unknown = Vec::new();
    let (mut sum, mut settled) = (0, 0);
    for sequence in 1..=120 {
        if let Some(fault) = disturb(&mut cluster, &mut random) {
            *faults.entry(fault).or_default() += 1;
        }
        let numbers: Vec<u64> = cluster.nodes.keys().copied().collect();
        let number = numbers[draw(&mut random, numbers.len() as u64) as usize];
        match cluster.write(number, session, sequence, sequence, Duration::from_millis(300)) {
            WriteOutcome::Settled(record) => {
                settled += 1;
                assert_eq!(record.verdict == Verdict::Applied, !record.detail.is_empty(), "seed {seed}");
                sum += if record.verdict == Verdict::Applied { sequence } else { 0 };
            }
            WriteOutcome::Unknown => unknown.push(sequence),
            WriteOutcome::Refused(_) => {}
            other => panic!("seed {seed}: {other:?}"),
        }
    }
    assert!(settled > 20, "seed {seed}: only {settled} writes were settled");
    calm(&mut cluster);
    for sequence in unknown {
        let record = loop {
            match cluster.resolve(1, session, sequence, PATIENCE) {
                WriteOutcome::Settled(record) => break record,
                WriteOutcome::Refused(NodeRefusal::LeaseExpired) => cluster.pass(Duration::from_millis(100)),
                other => panic!("seed {seed}: {other:?}"),
            }
        };
        sum += if record.verdict == Verdict::Applied { sequence } else { 0 };
    }
    match cluster.write(1, session, 121, 0, PATIENCE) {
        WriteOutcome::Settled(record) => assert_eq!(value(&record), sum, "seed {seed}"),
        other => panic!("seed {seed}: {other:?}"),
    }
    cluster.agree();
}

fn draw(random: &mut SeededRandom, below: u64) -> u64 {
    random.next_u64() % below
}

/// Applies a random fault. Returns its name, or `None` if nothing happened.
fn disturb(cluster: &mut Cluster, random: &mut SeededRandom) -> Option<&'static str> {
    let number = 1 + draw(random, 3);
    let drawn = draw(random, 24);
    match drawn {
        0 if cluster.nodes.len() == 3 => cluster.crash(number),
        1..=3 => start_all_down(cluster),
        4 => cluster.isolate(number),
        5 => {
            let one_way = LinkPolicy { cut: true, ..LinkPolicy::default() };
            cluster.world.set_link(number, 1 + number % 3, one_way);
        }
        6..=8 => cluster.heal(),
        9 => cluster.world.pause(number),
        10..=12 => (1..=3).for_each(|number| cluster.world.resume(number)),
        13 => cluster.world.set_default_link(LinkPolicy {
            loss: 100_000,
            duplicate: 100_000,
            delay_min_us: 200,
            delay_max_us: 15_000,
            ..LinkPolicy::default()
        }),
        _ => {
            cluster.pass(Duration::from_millis(draw(random, 200)));
            return None;
        }
    }
    match drawn {
        0 => Some("power cut"),
        4 | 5 => Some("cut links"),
        9 => Some("pause"),
        13 => Some("bad links"),
        _ => None,
    }
}

fn calm(cluster: &mut Cluster) {
    (1..=3).for_each(|number| cluster.world.resume(number));
    cluster.heal();
    cluster.world.set_default_link(LinkPolicy {
        delay_min_us: 100,
        delay_max_us: 500,
        ..LinkPolicy::default()
    });
    start_all_down(cluster);
    cluster.leader();
}

/// Starts the nodes that are without power.
fn start_all_down(cluster: &mut Cluster) {
    for down in cluster.numbers() {
        if !cluster.nodes.contains_key(&down) {
            cluster.start(down);
        }
    }
}

#[test]
fn after_random_faults_every_write_is_accounted_for() {
    let mut faults = BTreeMap::new();
    for seed in sweep::cases(0..4) {
        live(1_000 + seed, &mut faults);
    }
    assert_eq!(faults.len(), 4, "not all kinds of faults happened: {faults:?}");
}
