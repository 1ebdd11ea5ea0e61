//! Simulation of two clusters, of which one follows the other and takes over from it.
//!
//! The `sites` run the nodes, and suffer the `faults`. The `operator` leads them through the switches while the
//! clients work, and the `ending` compares them. The seed also chooses the `Scenario`.

mod ending;
mod faults;
mod operator;
mod sites;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::{Client, Endpoint};
use rpc_core::random::SeededRandom;
use rpc_core::runtime::{Runtime, Task};
use rpc_core::sim::World;

use self::operator::Operator;
use self::sites::{Site, Sites, Trouble};
use crate::checker::copies::Expectations;
use crate::runner::Run;
use crate::workload::{Circumstances, End, Recorder, Worker, Workload, switch};

/// Number of nodes of each cluster.
pub const SITE_NODES: u64 = 3;

/// Course of a run. It depends on the remainders of the seed, so that a few seeds in a row have every kind.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// The history is small, and the sites are cut from each other until the follower needs a new copy.
    has_small_history: bool,
    /// The first switch is forced, after the source is lost.
    loses_source: bool,
    /// The first site takes over again.
    switches_back: bool,
    /// Some revisions are too large for one log entry of the follower, and so is a copy.
    has_large_values: bool,
    /// Circumstance of each planned switch.
    hindrance: Option<Hindrance>,
}

/// Circumstance that widens a race in a planned switch.
#[derive(Clone, Copy, Debug)]
enum Hindrance {
    /// A node of the source admits writes long after the fence is committed.
    DistantNode,
    /// The follower still receives a large revision when the source is fenced.
    Backlog,
}

impl Scenario {
    fn of(seed: u64) -> Self {
        Self {
            has_small_history: seed % 3 == 1,
            loses_source: seed % 4 == 2,
            switches_back: seed % 5 == 3,
            has_large_values: seed % 7 == 5,
            hindrance: match seed % 4 {
                0 => Some(Hindrance::DistantNode),
                1 => Some(Hindrance::Backlog),
                _ => None,
            },
        }
    }
}

/// Runs a seed in `world`.
pub(crate) fn run(
    world: &World,
    seed: u64,
    lease_reads: bool,
    random: SeededRandom,
    recorder: Recorder,
) -> Result<Run, String> {
    let scenario = Scenario::of(seed);
    let sites = Sites::start(world, recorder.clone(), scenario.has_small_history, lease_reads);
    let played = world.run(play(sites.clone(), scenario, random, recorder));
    played.map_err(|why| [sites.failures(), vec![why]].concat().join("; "))
}

async fn play(
    sites: Sites,
    scenario: Scenario,
    mut random: SeededRandom,
    recorder: Recorder,
) -> Result<Run, String> {
    let clock = sites.clock();
    // Until it follows, the second site is an empty cluster that would take writes.
    let hidden = sites.begin(Trouble::Hidden(Site::Second));
    let end = End::new(clock.now() + RUN_TIME_MAX);
    let mut staff = Staff::new(&sites, &recorder, &end, random.fork());
    let mut operator = Operator::new(&sites, staff.operator(), scenario);
    operator.await_clusters().await?;

    let started = clock.now();
    let workers = staff.start_clients();
    let faults = clock.spawn("faults", faults::run(sites.clone(), random.fork()));
    let outcome = operator.run(hidden).await?;
    faults.abort();
    sites.heal();

    let healed = clock.now();
    end.set(healed + LAST_TIME);
    for ended in join_all(workers).await {
        ended.map_err(|_| "a client ended early")?;
    }
    let mut last = staff.operator();
    let converged = ending::converge(&sites, &last, outcome.primary).await;
    let recovery = Some(clock.now() - healed);
    let unknown = ending::resolve(&sites, &last, &outcome).await;
    switch::read_last(&mut last, outcome.loss.as_ref()).await;

    if let Some(loss) = &outcome.loss {
        recorder.forget(loss);
    }
    let copies = Expectations { may_compact: scenario.has_small_history, loss: outcome.loss };
    let violations =
        recorder.contradictions(&Circumstances { copies: Some(copies), ..Circumstances::default() });
    Ok(Run {
        chronicle: None,
        stale_reads: recorder.stale_reads(),
        acknowledged: recorder.acknowledged(),
        history: recorder.finish(),
        drift_percent: 0,
        faults: sites.effects(),
        failures: sites.failures(),
        violations,
        unknown,
        recovery,
        converged,
        duration: clock.now() - started,
    })
}

/// Maker of workers.
struct Staff<'a> {
    sites: &'a Sites,
    recorder: &'a Recorder,
    end: &'a End,
    random: SeededRandom,
    /// Clients that use one node each.
    nodes: Vec<(u64, Client)>,
}

impl<'a> Staff<'a> {
    fn new(sites: &'a Sites, recorder: &'a Recorder, end: &'a End, random: SeededRandom) -> Self {
        let (runtime, peer) = sites.client_machine();
        let direct = |node| {
            let client = Client::builder(runtime.clone(), peer.clone()).endpoints(endpoints(&[node]));
            (node, client.timeout(DIRECT_TIMEOUT).follow_leader(false).build())
        };
        Self { sites, recorder, end, random, nodes: sites::all_nodes().into_iter().map(direct).collect() }
    }

    /// Returns a worker whose own client also reaches a site that is hidden from the others.
    fn operator(&mut self) -> Worker {
        let (runtime, peer) = self.sites.operator_machine();
        let client = Client::builder(runtime, peer).endpoints(endpoints(&sites::all_nodes())).build();
        self.worker(client.clone(), client)
    }

    fn start_clients(&mut self) -> Vec<Task<()>> {
        let clock: Runtime = self.sites.clock();
        let all = sites::all_nodes();
        let mut tasks = Vec::new();
        for workload in WORKLOADS {
            let client = self.client(&all);
            let other = if workload == Workload::Lock { self.client(&all) } else { client.clone() };
            tasks.push(clock.spawn("client", self.worker(client, other).run(workload)));
        }
        // The watcher of one site shows the states that the other one must serve.
        for nodes in [all, Site::First.nodes(), Site::Second.nodes()] {
            let client = self.client(&nodes);
            tasks.push(clock.spawn("watcher", switch::watch(self.worker(client.clone(), client), nodes)));
        }
        tasks
    }

    fn client(&mut self, nodes: &[u64]) -> Client {
        let (runtime, peer) = self.sites.client_machine();
        let mut nodes = nodes.to_vec();
        self.random.shuffle(&mut nodes);
        let timeout = Duration::from_millis(self.random.between(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX));
        let client = Client::builder(runtime, peer).endpoints(endpoints(&nodes)).timeout(timeout);
        client.follow_leader(self.random.below(2) == 0).build()
    }

    fn worker(&mut self, client: Client, other: Client) -> Worker {
        Worker {
            machine: Arc::new(|| None),
            recorder: self.recorder.clone(),
            client,
            other,
            nodes: self.nodes.clone(),
            random: self.random.fork(),
            pause: PAUSE,
            end: self.end.clone(),
            pause_process: Arc::new(|_| ()),
            peer: Arc::new(|_| None),
            connect: Arc::new(|_| Box::pin(async { Err(std::io::ErrorKind::ConnectionRefused.into()) })),
        }
    }
}

fn endpoints(nodes: &[u64]) -> Vec<Endpoint> {
    nodes.iter().map(|node| sites::address(*node).into()).collect()
}

const WORKLOADS: [Workload; 7] = [
    Workload::Register,
    Workload::Register,
    Workload::Pair,
    Workload::Stale,
    Workload::Lock,
    Workload::Lease,
    Workload::Switch,
];
/// Mean pause of a client between two operations.
const PAUSE: Duration = Duration::from_millis(240);
/// Bounds of the timeouts of clients. Some give up during a switch, and others wait for its end.
const TIMEOUT_MS_MIN: u64 = 500;
const TIMEOUT_MS_MAX: u64 = 3_000;
/// Timeout of a request to a single node.
const DIRECT_TIMEOUT: Duration = Duration::from_millis(700);
/// Time for which the clients go on without faults.
const LAST_TIME: Duration = Duration::from_millis(500);
/// More than all steps of the operator may take.
const RUN_TIME_MAX: Duration = Duration::from_secs(3_600);
