//! Simulation of one seed, from its world to the verdict.

use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs, io};

use kv_client::parser_error;
use raft_node::disk::sim::SimDisk;
use rpc_core::driver::text_file;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::panic_message;
use serde::{Deserialize, Serialize};

use crate::checker::claims;
use crate::cluster::Cluster;
use crate::cluster::sim::{self, Format, NodeOptions, SimCluster};
use crate::history::History;
use crate::plan::{FaultKind, Plan};
use crate::runner::{self, Conclusion, Coverage, Run, RunOptions};
use crate::workload::{Recorder, Workload, quota};
use crate::{operator, rot, switch};

/// Duration of the faults of one seed, in virtual time.
pub const FAULTS_TIME: Duration = Duration::from_secs(21);

/// The same for [`Workload::Health`], and the time by which each of its faults is longer: a false claim counts only
/// after its grace.
const HEALTH_FAULTS_TIME: Duration = Duration::from_secs(60);
const HEALTH_EXTENSION: Duration = claims::GRACE.saturating_add(Duration::from_secs(2));

/// The same for [`Workload::Resize`], and its default faults, under which the members can still be changed.
const RESIZE_FAULTS_TIME: Duration = Duration::from_secs(30);
const RESIZE_KINDS: [FaultKind; 5] =
    [FaultKind::Duplicate, FaultKind::Replay, FaultKind::Corrupt, FaultKind::ClockJump, FaultKind::Kill];

/// Settings of a simulation. The seed determines everything that is not set.
#[derive(Clone, Debug)]
pub struct Simulation {
    /// Seed of the simulation.
    pub seed: u64,
    /// Number of nodes; `None` to draw it from the seed.
    pub nodes: Option<u64>,
    /// Kinds of faults to draw from; empty for all.
    pub kinds: Vec<FaultKind>,
    /// Workload of every client; `None` to draw it from the seed.
    pub workload: Option<Workload>,
    /// Lets leaders answer reads from their leases.
    pub lease_reads: bool,
    /// Plan to use instead of the one drawn from the seed. Everything else remains as the seed determines it.
    pub plan: Option<Plan>,
    /// Seed for the workload that does not depend on the seed of the simulation. It adds entropy on purpose,
    /// to test that the comparison of traces detects it.
    pub entropy: Option<u64>,
}

/// Receiver of the lines of a trace.
pub type Sink = Box<dyn FnMut(&str) + Send>;

/// Result of a simulation.
#[derive(Debug)]
pub struct Simulated {
    /// Number of nodes.
    pub nodes: u64,
    /// Planned faults.
    pub plan: Plan,
    /// Result of the run, or the reason why it failed, such as a panic.
    pub run: Result<Run, String>,
    /// History of a run that did not complete.
    pub seen: History,
    /// Hash of the trace, and number of its events.
    pub trace: (u64, u64),
}

impl Simulation {
    /// Creates a simulation in which the seed determines everything.
    pub fn new(seed: u64) -> Self {
        let (nodes, kinds, workload, plan, entropy) = (None, Vec::new(), None, None, None);
        Self { seed, nodes, kinds, workload, lease_reads: false, plan, entropy }
    }

    /// Returns whether one cluster takes over from another one. Such a simulation has its own nodes and faults.
    pub fn has_two_clusters(&self) -> bool {
        self.workload == Some(Workload::Switch)
    }

    /// Returns the number of nodes, and the plan.
    pub fn draw(&self) -> (u64, Plan) {
        let mut random = sim::world(self.seed).1;
        self.draw_from(&mut random)
    }

    fn draw_from(&self, random: &mut SeededRandom) -> (u64, Plan) {
        if self.workload.is_some_and(Workload::has_own_machines) {
            let nodes = match self.workload {
                Some(Workload::Switch) => 2 * switch::SITE_NODES,
                Some(Workload::Rot) => rot::NODES.len() as u64,
                _ => operator::MACHINES,
            };
            // The faults depend on the operator's progress, so they have no plan.
            return (nodes, Plan { steps: Vec::new(), duration: Duration::ZERO });
        }
        let is_resized = self.workload == Some(Workload::Resize);
        let drawn = match random.below(20) {
            _ if is_resized => 5,
            0..14 => 3,
            14..19 => 5,
            _ => 7,
        };
        let nodes = self.nodes.unwrap_or(drawn);
        let mut kinds = self.kinds.clone();
        if is_resized {
            // These wipe a disk, which may be that of the only voter.
            kinds.retain(|kind| !matches!(kind, FaultKind::Members | FaultKind::Flip));
        }
        if kinds.is_empty() && is_resized {
            kinds.extend(RESIZE_KINDS);
        } else if kinds.is_empty() {
            kinds.extend(FaultKind::ALL.iter().map(|(kind, _)| *kind).filter(|kind| kind.is_simulated()));
        }
        kinds.retain(|kind| kind.nodes_min() <= nodes);
        // Use a separate generator, so that the workload does not depend on the kinds of faults.
        let plan = if self.workload == Some(Workload::Health) {
            Plan::draw_extended(&kinds, nodes, HEALTH_FAULTS_TIME, HEALTH_EXTENSION, &mut random.fork())
        } else if is_resized {
            Plan::draw(&kinds, nodes, RESIZE_FAULTS_TIME, &mut random.fork())
        } else {
            Plan::draw(&kinds, nodes, FAULTS_TIME, &mut random.fork())
        };
        (nodes, self.plan.clone().unwrap_or(plan))
    }

    /// Returns the settings of the nodes. If they have ports, some seeds have a small history or an earlier format.
    fn node_options(&self) -> NodeOptions {
        let plain = NodeOptions { lease_reads: self.lease_reads, ..NodeOptions::default() };
        if self.workload == Some(Workload::Quota) {
            return NodeOptions { quotas: Some(quota::quotas), ..plain };
        }
        if !self.workload.is_some_and(Workload::needs_ports) {
            return plain;
        }
        let format = match self.seed % 7 {
            4 => Format::Raised,
            6 => Format::Held,
            _ => Format::Newest,
        };
        NodeOptions { has_ports: true, has_small_history: self.seed % 5 == 2, format, ..plain }
    }

    /// Runs the simulation. Passes each line of the trace to `sink`, if it is set.
    pub fn run(&self, sink: Option<Sink>) -> Simulated {
        let (world, mut random) = sim::world(self.seed);
        if let Some(sink) = sink {
            world.print_trace(sink);
        }
        let (nodes, plan) = self.draw_from(&mut random);
        if let Some(entropy) = self.entropy {
            random = SeededRandom::new(entropy);
        }
        let options = RunOptions {
            clients: CLIENTS,
            pause: PAUSE,
            timeout: Duration::from_secs(1),
            recovery_max: sim::RECOVERY_MAX,
            workload: self.workload,
            is_paced: false,
            // A given plan is run as it is.
            faults_min: if self.plan.is_none() { Coverage::SEED.faults } else { 0 },
            answers_min: Coverage::SEED.acknowledged,
        };
        let recorder = Recorder::new(world.observer(), "");
        let (planned, recording) = (plan.clone(), recorder.clone());
        let played = panic::catch_unwind(AssertUnwindSafe(|| {
            if self.has_two_clusters() {
                return switch::run(&world, self.seed, self.lease_reads, random, recording);
            }
            if self.workload == Some(Workload::Operator) {
                return operator::run(&world, self.seed, self.lease_reads, random, recording);
            }
            if self.workload == Some(Workload::Rot) {
                return rot::run(&world, self.seed, self.lease_reads, random, recording);
            }
            let new_disk = if has_journal(self.seed) { SimDisk::with_journal } else { SimDisk::new };
            let cluster = SimCluster::start_on(&world, nodes, self.node_options(), new_disk);
            if self.workload == Some(Workload::Health) {
                cluster.check_claims().map_err(|error| error.to_string())?;
            }
            if self.workload == Some(Workload::Resize) {
                let events = recording.clone();
                cluster.keep_resizing(move |what| {
                    events.end_event(events.begin_event("resize".to_owned(), what))
                });
            }
            let run = runner::run(cluster.clone(), planned, options, random, recording, |_| {});
            world.run(run).map_err(|error| {
                let broken =
                    world.run(async move { [cluster.violations().await, cluster.failures().await].concat() });
                if broken.is_empty() { error.to_string() } else { format!("{}; {error}", broken.join("; ")) }
            })
        }));
        let run = played.unwrap_or_else(|panic| Err(format!("panicked: {}", panic_message(&*panic))));
        // The tasks of the cluster hold references to their world: without this, each seed leaks megabytes.
        world.end();
        Simulated { nodes, plan, run, seen: recorder.finish(), trace: world.trace_hash() }
    }
}

/// Returns whether the nodes of a seed run the journal, the packs and the cleaner of a real disk. The other seeds
/// have a map as their store, which is faster, and can lose any suffix of the unsynced writes.
fn has_journal(seed: u64) -> bool {
    seed % 4 == 3
}

impl Simulated {
    /// Returns the history as seen by the clients.
    pub fn history(&self) -> &History {
        self.run.as_ref().map_or(&self.seen, |run| &run.history)
    }

    /// Returns the verdict. A simulation that did not complete is a failure, since the environment cannot be
    /// the cause.
    pub fn conclude(&self) -> Conclusion {
        match &self.run {
            Ok(run) => run.conclude(&Coverage::SEED),
            Err(why) => Conclusion::Failed(why.clone()),
        }
    }
}

impl fmt::Display for Simulated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} nodes trace {:016x} {} events", self.nodes, self.trace.0, self.trace.1)
    }
}

/// Seed that failed once, with its plan. The plan is stored because the seed alone gives another run as soon
/// as the code draws anything in another order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Regression {
    /// Seed of the simulation.
    pub seed: u64,
    /// Number of nodes.
    pub nodes: u64,
    /// Kinds of faults to draw from, if they were set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<FaultKind>,
    /// Workload of every client, if it was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<Workload>,
    /// True if leaders answered reads from their leases.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lease_reads: bool,
    /// Fault plan.
    pub plan: Plan,
    /// Description of the failure.
    pub found: String,
}

impl Regression {
    /// Reads a file written by [`Regression::write`].
    ///
    /// # Errors
    /// Fails if the file cannot be read or has another format.
    pub fn read(path: &Path) -> io::Result<Self> {
        let bytes = fs::read(path)?;
        let text = text_file::decode(&bytes, None).map_err(io::Error::other)?;
        serde_json::from_str(&text).map_err(|error| io::Error::other(parser_error::without_value(error)))
    }

    /// Writes the regression to a file.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        fs::write(path, serde_json::to_string_pretty(self)? + "\n")
    }

    /// Returns the simulation that failed.
    pub fn simulation(&self) -> Simulation {
        Simulation {
            nodes: Some(self.nodes),
            kinds: self.faults.clone(),
            workload: self.workload,
            lease_reads: self.lease_reads,
            plan: Some(self.plan.clone()),
            ..Simulation::new(self.seed)
        }
    }
}

/// Removes faults from the plan as long as the simulation still fails: first halves of them, then quarters,
/// at last single faults. Returns the smallest plan found and its failure, or `None` if the whole plan does
/// not fail. Calls `tell` for each step.
pub fn shrink(simulation: &Simulation, tell: impl Fn(&str)) -> Option<(Plan, String)> {
    let fails = |plan: &Plan| {
        let simulated = Simulation { plan: Some(plan.clone()), ..simulation.clone() }.run(None);
        if let Conclusion::Failed(why) = simulated.conclude() { Some(why) } else { None }
    };
    let mut plan = simulation.draw().1;
    let mut why = fails(&plan)?;
    let mut parts = 2;
    loop {
        let numbers = plan.numbers();
        let size = numbers.len().div_ceil(parts).max(1);
        let smaller = numbers.chunks(size).find_map(|dropped| {
            let kept: Vec<u64> = numbers.iter().copied().filter(|number| !dropped.contains(number)).collect();
            let smaller = plan.with(&kept);
            fails(&smaller).map(|why| (smaller, why))
        });
        match smaller {
            Some(found) => {
                (plan, why) = found;
                parts = parts.saturating_sub(1).max(2);
                tell(&format!("{} faults are enough", plan.numbers().len()));
            }
            None if size == 1 => return Some((plan, why)),
            None => parts *= 2,
        }
        if plan.steps.is_empty() {
            return Some((plan, why));
        }
    }
}

/// Number of concurrent clients.
pub const CLIENTS: u64 = 5;

/// Mean pause of a client between two operations. With half of it, planted bugs take more processor time to
/// find: more fault plans are worth more than more operations.
const PAUSE: Duration = Duration::from_millis(240);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regression_survives_its_file() {
        let faults = vec![FaultKind::ClockRate, FaultKind::Isolate];
        let workload = Some(Workload::Append);
        let simulation =
            Simulation { kinds: faults.clone(), workload, lease_reads: true, ..Simulation::new(3) };
        let (nodes, plan) = simulation.draw();
        let regression = Regression {
            seed: 3,
            nodes,
            faults,
            workload,
            lease_reads: true,
            plan,
            found: "lost".to_owned(),
        };
        let file = tempfile::NamedTempFile::new().expect("a file can be made");
        regression.write(file.path()).expect("it can be written");
        assert_eq!(Regression::read(file.path()).expect("it can be read"), regression);
        assert_eq!(
            regression.simulation().draw(),
            simulation.draw(),
            "it says all that the seed was run with"
        );
    }
}
