//! Simulation of an operator who wipes, copies, restores, resizes and moves the machines of a cluster.
//!
//! A run has several episodes. In each, the operator does one of the `acts` under a fault, and then only what the nodes
//! advise (`repair`), until the cluster is healthy. The `machines` run the code of the program, with the settings of a
//! `layout`. The `clients` use every node all the time, and the `ledger` judges what they were told.
//!
//! In a quarter of the seeds, the nodes run as `etcd`. The operator then `swaps` a model of `etcd` for them, and follows its
//! `runbooks`, while the power fails or the disk fills up at some change of a `volume`.
//!
//! In three of five other seeds, the cluster backs up to a `target`, and the operator also has accidents with `backups` and with a
//! `standby`. A `scribe` then adds users, leases and large transactions, `copies` of the cluster run in its place, and
//! `restores` are compared with what the cluster really had.

mod acts;
mod backups;
mod clients;
mod copies;
mod layout;
mod ledger;
mod machines;
mod network;
mod outpost;
mod repair;
mod restores;
mod runbooks;
mod scribe;
pub mod search;
mod staff;
mod standby;
mod state;
mod swaps;
mod target;
pub(crate) mod volume;

use rpc_core::random::SeededRandom;
use rpc_core::sim::World;

use self::layout::Layout;
pub(crate) use self::layout::MACHINES;
use self::machines::Machines;
use self::staff::Operator;
use crate::runner::{Coverage, Run};
use crate::workload::Recorder;

/// Runs a seed in `world`.
pub(crate) fn run(
    world: &World,
    seed: u64,
    lease_reads: bool,
    mut random: SeededRandom,
    recorder: Recorder,
) -> Result<Run, String> {
    let machines = Machines::new(world, Layout::draw(seed, lease_reads, &mut random), recorder.clone());
    let operator = Operator::new(machines.clone(), recorder, random);
    world.observer().spawn("clients", clients::run(machines.clone(), operator.ledger.clone()));
    let played = world.run(play(operator));
    machines.release();
    played
}

async fn play(mut operator: Operator) -> Result<Run, String> {
    let clock = operator.machines.clock();
    let started = clock.now();
    let is_etcd = operator.machines.layout.is_etcd;
    if is_etcd && operator.random.below(4) > 0 {
        swaps::install(&mut operator).await?;
    } else {
        acts::install(&mut operator).await?;
    }

    let mut recovery = None;
    for episode in 0.. {
        let is_covered = clock.now() - started >= Coverage::SEED.duration
            && operator.ledger.answer_count() >= Coverage::SEED.acknowledged
            && operator.effects.values().sum::<u64>() >= Coverage::SEED.faults;
        if episode >= EPISODES && is_covered {
            break;
        }
        let has_backups = operator.machines.layout.backups.is_some();
        match if has_backups { operator.random.below(5) } else { 4 } {
            0 | 1 => backups::accident(&mut operator).await?,
            2 => standby::accident(&mut operator).await?,
            _ if is_etcd && operator.random.below(5) > 0 => runbooks::any(&mut operator).await?,
            _ => acts::any(&mut operator).await?,
        }
        let healed = clock.now();
        repair::until_healthy(&mut operator).await?;
        recovery = recovery.max(Some(clock.now() - healed));
        clients::audit(&operator, episode).await?;
        if has_backups {
            restores::audit(&mut operator).await?;
        }
    }

    Ok(Run {
        chronicle: None,
        acknowledged: operator.ledger.answer_count(),
        history: operator.recorder.finish(),
        faults: operator.effects,
        failures: operator.machines.failures(),
        violations: operator.ledger.violations(),
        stale_reads: Vec::new(),
        drift_percent: 0,
        unknown: (0, 0),
        recovery,
        converged: Ok(()),
        duration: clock.now() - started,
    })
}

/// Least number of acts in a run.
const EPISODES: u64 = 4;
