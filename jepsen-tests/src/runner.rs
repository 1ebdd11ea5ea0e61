//! Runs a workload and a fault plan against a cluster, ends the faults, checks that every node serves again,
//! and concludes with a verdict.

mod faults;
mod leaders;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::Status;
use kv_client::{Client, Endpoint};
use rpc_core::peer::Peer;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::{Runtime, Task};

pub use self::faults::Effects;
use self::faults::Faults;
use crate::checker::leasing::Delays;
use crate::checker::staleness::{self, StaleRead};
use crate::checker::{self, HistoryVerdict, Judgement, effects};
use crate::chronicle::Chronicle;
use crate::cluster::{Cluster, ClusterError, status};
use crate::history::{Action, History};
use crate::plan::{FaultKind, Plan};
use crate::workload::{Circumstances, End, EndOnDrop, KeyWrite, Recorder, Worker, Workload};

/// Settings of a run other than cluster and plan.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Number of concurrent clients.
    pub clients: u64,
    /// Mean pause of a client between two operations.
    pub pause: Duration,
    /// Time limit per operation.
    pub timeout: Duration,
    /// Time limit for the cluster to serve, at the start and after the faults.
    pub recovery_max: Duration,
    /// Workload of every client; `None` to choose one per client from the seed.
    pub workload: Option<Workload>,
    /// Prolongs the run until every fault has had its full duration and every kind an effect.
    pub is_paced: bool,
    /// Prolongs the run by further faults until at least this number has had an effect.
    pub faults_min: u64,
    /// Prolongs the run until at least this number of operations is answered.
    pub answers_min: u64,
}

/// Result of a run.
#[derive(Clone, Debug)]
pub struct Run {
    /// Operations as seen by the clients.
    pub history: History,
    /// States of the nodes and effects of the faults; `None` if the run followed no plan.
    pub chronicle: Option<Chronicle>,
    /// Effective faults.
    pub faults: Effects,
    /// Nodes that ended on their own, with the reasons.
    pub failures: Vec<String>,
    /// Invariants that were violated during the run, and contradictory answers.
    pub violations: Vec<String>,
    /// Stale reads from single nodes.
    pub stale_reads: Vec<StaleRead>,
    /// Maximum difference between the rates of two clocks, in percent.
    pub drift_percent: u64,
    /// Number of answered operations.
    pub acknowledged: u64,
    /// Number of writes whose outcome was unknown at first, and of those that still are.
    pub unknown: (usize, usize),
    /// Time from the end of the faults until a write and a read succeeded through every node; `None` if that
    /// never happened.
    pub recovery: Option<Duration>,
    /// Success if all nodes reached the same state at the same index, otherwise the last status of each node.
    pub converged: Result<(), String>,
    /// Duration of the run.
    pub duration: Duration,
}

/// Minimum requirements for a valid run.
#[derive(Clone, Debug)]
pub struct Coverage {
    /// Duration, in virtual or real time.
    pub duration: Duration,
    /// Number of effective faults.
    pub faults: u64,
    /// Kinds with at least one effective fault.
    pub kinds: Vec<FaultKind>,
    /// Number of answered operations.
    pub acknowledged: u64,
}

impl Coverage {
    /// No requirements, for tests with checks of their own.
    pub const NOTHING: Self =
        Self { duration: Duration::ZERO, faults: 0, kinds: Vec::new(), acknowledged: 0 };
    /// Requirements for one seed.
    pub const SEED: Self =
        Self { duration: Duration::from_secs(20), faults: 5, kinds: Vec::new(), acknowledged: 150 };
}

/// Verdict on a whole run.
#[derive(Clone, Debug)]
pub enum Conclusion {
    /// Both checkers found the history linearizable, and every node served again.
    Passed {
        /// Number of operations checked.
        operations: usize,
    },
    /// A guarantee was broken.
    Failed(String),
    /// The run proves nothing.
    Void(String),
}

impl Run {
    /// Checks the run.
    pub fn conclude(&self, coverage: &Coverage) -> Conclusion {
        let Judgement { linearizability, witness } = checker::judge(&self.history, checker::STEPS_MAX);
        let mut broken: Vec<_> = self.violations.iter().take(VIOLATIONS_SHOWN).cloned().collect();
        if self.violations.len() > broken.len() {
            broken.push(format!("{} more such violations", self.violations.len() - broken.len()));
        }
        for verdict in [Some(&linearizability), witness.as_ref()].into_iter().flatten() {
            if let HistoryVerdict::Violation(violation) = verdict {
                broken.push(format!("the history is not linearizable: {violation}"));
            }
        }
        broken.extend(effects::check(&self.history).err().map(|why| format!("wrong effects: {why}")));
        broken.extend(staleness::check(&self.history, &self.stale_reads, self.drift_percent).err());
        if !self.failures.is_empty() {
            broken.push(format!("nodes ended on their own: {}", self.failures.join("; ")));
        } else if self.recovery.is_none() {
            broken.push("after healing the cluster did not serve again in time".to_owned());
        } else if let Err(said) = &self.converged {
            broken.push(format!("after healing the nodes did not reach one state: {said}"));
        }
        if self.unknown.1 > 0 && self.recovery.is_some() {
            broken.push(format!("{} unknown outcomes could not be resolved", self.unknown.1));
        }
        if !broken.is_empty() {
            return Conclusion::Failed(broken.join("\nalso: "));
        }
        for verdict in [Some(&linearizability), witness.as_ref()].into_iter().flatten() {
            if let HistoryVerdict::Undecided { why } = verdict {
                return Conclusion::Void(format!("a check is undecided: {why}"));
            }
        }
        if witness.is_none() {
            return Conclusion::Void("no answer carried a revision".to_owned());
        }
        for (what, had, needed) in [
            ("seconds", self.duration.as_secs(), coverage.duration.as_secs()),
            ("faults that took effect", self.faults.values().sum(), coverage.faults),
            ("answered operations", self.acknowledged, coverage.acknowledged),
        ] {
            if had < needed {
                return Conclusion::Void(format!("{had} {what}, {needed} are needed"));
            }
        }
        if let Some(kind) = coverage.kinds.iter().find(|kind| !self.faults.contains_key(kind)) {
            return Conclusion::Void(format!("no fault of kind `{kind}` took effect"));
        }
        Conclusion::Passed { operations: self.history.operations.len() }
    }
}

impl Conclusion {
    /// Returns whether every guarantee was kept in a valid run.
    pub fn is_passed(&self) -> bool {
        matches!(self, Self::Passed { .. })
    }
}

impl fmt::Display for Conclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed { operations } => {
                write!(f, "linearizable: {operations} operations, two checkers agree")
            }
            Self::Failed(why) => write!(f, "FAILED: {why}"),
            Self::Void(why) => write!(f, "void, this run proves nothing: {why}"),
        }
    }
}

/// Runs `plan` against `cluster`. `recorder` contains the history even if this future is dropped early.
/// `progress` receives each event as it happens.
///
/// # Errors
/// Fails if the harness fails.
pub async fn run<C: Cluster>(
    cluster: C,
    plan: Plan,
    options: RunOptions,
    mut random: SeededRandom,
    recorder: Recorder,
    progress: impl Fn(&str) + Send + Sync + 'static,
) -> Result<Run, ClusterError> {
    let clock = cluster.clock();
    let (_, admin) = cluster.client(0)?;
    let mut clients = Vec::new();
    for number in 1..=options.clients {
        clients.push(client(&cluster, number, &options)?);
    }
    if serves_again(&cluster, &recorder, options).await?.is_none() {
        return Err(ClusterError(format!("the cluster did not serve within {:?}", options.recovery_max)));
    }
    progress("the cluster serves");
    let started = clock.now();
    let end = End::new(started + plan.duration);
    let _end_on_drop = EndOnDrop(end.clone());
    let workers = start_workers(&cluster, &clients, &options, &recorder, &end, &mut random)?;

    let mut faults = Faults {
        cluster: &cluster,
        admin: &admin,
        clock: &clock,
        recorder: &recorder,
        progress: &progress,
        effects: Effects::new(),
        open: BTreeMap::new(),
        begun: BTreeSet::new(),
        applied: Vec::new(),
    };
    let load = async {
        match options.is_paced {
            true => faults.in_full(&plan, &end, &mut random).await?,
            false => faults.on_time(&plan).await?,
        }
        faults.until(options.faults_min, &plan, &end, &mut random).await?;
        workload_ends(&options, &clock, &recorder, &end).await;
        for worker in workers {
            worker.await.map_err(|_| ClusterError("a client ended early".to_owned()))?;
        }
        Ok::<_, ClusterError>(recorder.now())
    };
    let (load_end, leaders) = leaders::during(&cluster, &admin, &recorder, load).await;
    let load_end = load_end?;
    cluster.heal().await?;
    progress("healed");

    let failures = cluster.failures().await;
    let recovery = if failures.is_empty() { serves_again(&cluster, &recorder, options).await? } else { None };
    let patience = if recovery.is_some() { options.recovery_max } else { options.timeout };
    let unknown = recorder.resolve(&clients[0].with_timeout(patience), clock.now() + patience).await;
    if recovery.is_some() {
        read_everywhere(&cluster, &recorder, options).await?;
    }
    let converged = match recovery {
        Some(_) => converge(&cluster, &admin, &clock, options.recovery_max).await,
        None => Err("not every node served".to_owned()),
    };
    let duration = clock.now() - started;
    // `finish` takes the history, which these checks need.
    let violations = violations(&cluster, &recorder, &plan).await;
    let chronicle = recorder
        .with_history(|history| Chronicle::new(cluster.nodes(), leaders, &faults.applied, history, load_end));
    Ok(Run {
        chronicle: Some(chronicle),
        stale_reads: recorder.stale_reads(),
        acknowledged: recorder.acknowledged(),
        history: recorder.finish(),
        drift_percent: plan.drift_percent(),
        faults: faults.effects,
        failures,
        violations,
        unknown,
        recovery,
        converged,
        duration,
    })
}

/// Waits for the end of the workload. Postpones it for at most `recovery_max` while too few operations are
/// answered. No fault is active any more.
async fn workload_ends(options: &RunOptions, clock: &Runtime, recorder: &Recorder, end: &End) {
    let latest = end.time() + options.recovery_max;
    clock.sleep_until(end.time() - LAST_MOMENT).await;
    while recorder.acknowledged() < options.answers_min && end.time() < latest {
        end.set(end.time() + LAST_MOMENT);
        clock.sleep(LAST_MOMENT).await;
    }
    clock.sleep_until(end.time()).await;
}

/// Time before the end of the workload at which the answers are counted, while all clients still work.
const LAST_MOMENT: Duration = Duration::from_millis(500);

/// Starts a worker for each of `clients`.
fn start_workers<C: Cluster>(
    cluster: &C,
    clients: &[Client],
    options: &RunOptions,
    recorder: &Recorder,
    end: &End,
    random: &mut SeededRandom,
) -> Result<Vec<Task<()>>, ClusterError> {
    let mut nodes = Vec::new();
    for node in cluster.nodes() {
        nodes.push((node, client_of(cluster, 300 + node, node, options.timeout)?));
    }
    let workloads = match options.workload {
        Some(workload) => workload.repeat(options.clients),
        None => Workload::draw(options.clients, random),
    };
    let mut workers = Vec::new();
    for (index, workload) in workloads.into_iter().enumerate() {
        let workload =
            if cluster.is_shared() && workload.needs_own_cluster() { Workload::Register } else { workload };
        let (paused, connected, number) = (cluster.clone(), cluster.clone(), index as u64 + 1);
        let ports = cluster.clone();
        let machines = cluster.clone();
        let worker = Worker {
            recorder: recorder.clone(),
            client: clients[index].clone(),
            other: clients[(index + 1) % clients.len()].clone(),
            nodes: nodes.clone(),
            random: random.fork(),
            pause: options.pause,
            end: end.clone(),
            pause_process: Arc::new(move |is_paused| paused.pause_client(number, is_paused)),
            peer: Arc::new(move |number| Some(connected.client(500 + number).ok()?.1)),
            connect: Arc::new(move |node| ports.connect(node)),
            machine: Arc::new(move || machines.client_machine(700 + 2 * number)),
        };
        workers.push(cluster.clock().spawn("client", worker.run(workload)));
    }
    Ok(workers)
}

/// Returns the violated invariants and the contradictory answers.
async fn violations<C: Cluster>(cluster: &C, recorder: &Recorder, plan: &Plan) -> Vec<String> {
    let delays = cluster.leaderless().await.map(|gaps| Delays {
        leaderless: gaps.into_iter().map(|gap| (recorder.time_of(gap.0), recorder.time_of(gap.1))).collect(),
        drift_percent: plan.drift_percent(),
    });
    let forgets = plan.kinds().contains(&FaultKind::DiskFull) || cluster.has_small_history();
    let circumstances = Circumstances { delays, forgets, copies: None };
    [recorder.contradictions(&circumstances), cluster.violations().await].concat()
}

fn client<C: Cluster>(cluster: &C, number: u64, options: &RunOptions) -> Result<Client, ClusterError> {
    let (runtime, peer) = cluster.client(number)?;
    let mut endpoints: Vec<Endpoint> =
        cluster.nodes().iter().map(|node| Endpoint::from(cluster.address(*node))).collect();
    let first = number as usize % endpoints.len();
    endpoints.rotate_left(first);
    // Half of the clients do not follow the leader, so their requests are forwarded.
    let follow_leader = number.is_multiple_of(2);
    let percent = PATIENCE_PERCENT[number as usize % PATIENCE_PERCENT.len()];
    let client = Client::builder(runtime, peer).endpoints(endpoints).timeout(options.timeout * percent / 100);
    Ok(client.follow_leader(follow_leader).build())
}

/// Maximum number of violations reported in full, since one bug can cause many. The rest is only counted.
const VIOLATIONS_SHOWN: usize = 5;
/// Timeouts of the clients, in percent. Some give up before a new leader can be elected, others long after.
const PATIENCE_PERCENT: [u32; 5] = [30, 100, 100, 30, 300];

/// Creates a client that uses only one node.
fn client_of<C: Cluster>(
    cluster: &C,
    number: u64,
    node: u64,
    timeout: Duration,
) -> Result<Client, ClusterError> {
    let (runtime, peer) = cluster.client(number)?;
    let client = Client::builder(runtime, peer).endpoints([Endpoint::from(cluster.address(node))]);
    Ok(client.timeout(timeout).follow_leader(false).build())
}

/// Size of a value that travels in batches of datagrams, in bytes.
const BATCHED_SIZE: usize = 100_000;

/// Waits until a write and a read through every node succeed. Returns the time that took, or `None` if it did
/// not happen in time.
async fn serves_again<C: Cluster>(
    cluster: &C,
    recorder: &Recorder,
    options: RunOptions,
) -> Result<Option<Duration>, ClusterError> {
    let clock = cluster.clock();
    let started = clock.now();
    let deadline = started + options.recovery_max;
    let value = if cluster.loses_batches() { vec![b'x'; BATCHED_SIZE] } else { b"alive".to_vec() };
    for node in cluster.nodes() {
        let client = client_of(cluster, 100 + node, node, options.timeout)?;
        loop {
            let key = recorder.key(&format!("probe/{node}"));
            let put = client.put(key.clone().into_bytes(), value.clone()).await;
            if matches!(put, kv_client::Outcome::Committed { .. })
                && client.get(key.into_bytes()).await.is_ok()
            {
                break;
            }
            if clock.now() >= deadline {
                return Ok(None);
            }
            clock.sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(Some(clock.now() - started))
}

/// Reads every key of the history through every node, then writes the last keys once more.
async fn read_everywhere<C: Cluster>(
    cluster: &C,
    recorder: &Recorder,
    options: RunOptions,
) -> Result<(), ClusterError> {
    let keys = recorder.keys();
    for node in cluster.nodes() {
        let client = client_of(cluster, 200 + node, node, options.recovery_max)?;
        let process = recorder.process();
        for key in &keys {
            recorder.get(&client, process, Some(node), key).await;
        }
        for key in keys.iter().rev().take(2) {
            recorder.write(&client, process, key, KeyWrite::Put(format!("last.{node}").into())).await;
        }
    }
    Ok(())
}

/// Waits until all nodes have applied the same index with the same state, and are exactly the members, all of
/// them voters.
///
/// # Errors
/// Contains the last status of each node, or the reason why there is none.
async fn converge<C: Cluster>(
    cluster: &C,
    admin: &Peer,
    clock: &Runtime,
    patience: Duration,
) -> Result<(), String> {
    let deadline = clock.now() + patience;
    let mut goal = None;
    loop {
        let nodes = cluster.nodes();
        let all = join_all(nodes.iter().map(|node| status(cluster, admin, *node))).await;
        let mut states =
            all.iter().map(|it| it.as_ref().map(|status| (status.applied, status.state_hash)).ok());
        let first = states.next().flatten();
        let ids: BTreeSet<u64> = all.iter().flatten().map(|status| status.id).collect();
        let are_members = |status: &Status| status.members.len() == ids.len() && voters(status) == ids;
        let agree = if cluster.is_shared() {
            have_passed(&all, &mut goal)
        } else {
            first.is_some() && states.all(|state| state == first)
        };
        if agree && all.iter().flatten().all(are_members) {
            return Ok(());
        }
        if clock.now() >= deadline {
            return Err(nodes
                .iter()
                .zip(&all)
                .map(|(node, said)| last_said(*node, said))
                .collect::<Vec<_>>()
                .join("; "));
        }
        clock.sleep(Duration::from_millis(50)).await;
    }
}

/// Returns whether all nodes have applied the index `goal`, which is the highest one of the first complete look, and have the
/// same state wherever they have the same index. While others write, they may never all be at one.
fn have_passed(answers: &[Result<Status, String>], goal: &mut Option<u64>) -> bool {
    let Ok(all) = answers.iter().map(Result::as_ref).collect::<Result<Vec<_>, _>>() else { return false };
    *goal = goal.or_else(|| all.iter().filter_map(|status| status.applied).max());
    let differ =
        |one: &Status, other: &Status| one.applied == other.applied && one.state_hash != other.state_hash;
    all.iter().all(|one| one.applied >= *goal && !all.iter().any(|other| differ(one, other)))
}

/// Returns the voters that a node knows.
fn voters(status: &Status) -> BTreeSet<u64> {
    status.members.iter().filter(|member| member.voter).map(|member| member.id).collect()
}

fn last_said(node: u64, said: &Result<Status, String>) -> String {
    match said {
        Ok(status @ Status { phase, applied, state_hash, .. }) => {
            let voters = voters(status);
            let applied = applied.map_or("nothing".to_owned(), |index| format!("index {index}"));
            format!(
                "node {node} ({phase}) has applied {applied}, its state is {state_hash:032x}, {voters:?} vote"
            )
        }
        Err(why) => format!("node {node} gives no status: {why}"),
    }
}

impl Recorder {
    /// Returns the keys written in the history so far, ascending.
    pub(crate) fn keys(&self) -> Vec<String> {
        let mut keys = self.with_history(|history| {
            let written =
                history.operations.iter().filter(|operation| !matches!(operation.action, Action::Get { .. }));
            written.map(|operation| operation.key.clone()).collect::<Vec<_>>()
        });
        keys.sort();
        keys.dedup();
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Completion, Operation};

    fn good() -> Run {
        let read = |number: u64| Operation {
            process: 0,
            key: "k".to_owned(),
            action: Action::Get { outcome: Completion::Ok(None) },
            rev: Some(1),
            node: None,
            token: None,
            call: 2 * number,
            ret: 2 * number + 1,
        };
        Run {
            chronicle: None,
            history: History { operations: (0..200).map(read).collect(), ..History::default() },
            faults: Effects::from([(FaultKind::Kill, 4), (FaultKind::Loss, 1)]),
            failures: Vec::new(),
            violations: Vec::new(),
            stale_reads: Vec::new(),
            drift_percent: 0,
            acknowledged: 200,
            unknown: (3, 0),
            recovery: Some(Duration::from_millis(40)),
            converged: Ok(()),
            duration: Duration::from_secs(21),
        }
    }

    fn coverage() -> Coverage {
        Coverage { kinds: vec![FaultKind::Kill, FaultKind::Loss], ..Coverage::SEED }
    }

    #[test]
    fn a_run_passes_only_with_all_it_must_have_had() {
        assert!(matches!(good().conclude(&coverage()), Conclusion::Passed { operations: 200 }));
        type Spoil = fn(&mut Run);
        let voids: [(Spoil, &str); 4] = [
            (
                |run| run.faults = Effects::from([(FaultKind::Loss, 1)]),
                "1 faults that took effect, 5 are needed",
            ),
            (|run| run.faults = Effects::from([(FaultKind::Kill, 9)]), "no fault of kind `loss`"),
            (|run| run.acknowledged = 149, "149 answered operations"),
            (|run| run.duration = Duration::from_secs(19), "19 seconds"),
        ];
        for (spoil, why) in voids {
            let mut run = good();
            spoil(&mut run);
            let conclusion = run.conclude(&coverage());
            assert!(matches!(&conclusion, Conclusion::Void(said) if said.contains(why)), "{conclusion}");
        }
    }

    #[test]
    fn a_broken_promise_outweighs_what_is_missing() {
        type Spoil = fn(&mut Run);
        let failures: [(Spoil, &str); 6] = [
            (|run| run.violations.push("two leaders".to_owned()), "two leaders"),
            (|run| run.failures.push("node 2 (exit status: 1)".to_owned()), "node 2 (exit status: 1)"),
            (|run| run.recovery = None, "did not serve again"),
            (
                |run| run.converged = Err("node 2 gives no status: gone".to_owned()),
                "one state: node 2 gives no",
            ),
            (|run| run.unknown = (3, 1), "1 unknown outcomes"),
            (
                |run| {
                    run.history.operations[7].action =
                        Action::Get { outcome: Completion::Ok(Some("x".into())) }
                },
                "not linearizable",
            ),
        ];
        for (spoil, why) in failures {
            let mut run = good();
            run.faults.clear();
            spoil(&mut run);
            let conclusion = run.conclude(&coverage());
            assert!(matches!(&conclusion, Conclusion::Failed(said) if said.contains(why)), "{conclusion}");
        }
    }
}
