//! Applies the faults of a plan, and counts those that had an effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rpc_core::peer::Peer;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::Runtime;

use crate::chronicle::AppliedFault;
use crate::cluster::{Cluster, ClusterError, leader};
use crate::plan::{FaultKind, FaultStep, Plan};
use crate::workload::{End, Recorder};

/// Number of effective faults by kind.
pub type Effects = BTreeMap<FaultKind, u64>;

/// Maximum number of further faults, of a kind that has had no effect or in a run with too few effects.
const AGAIN_MAX: u64 = 10;
/// Pause before a fault comes again, so that the cluster is whole at its start.
const AGAIN_PAUSE: Duration = Duration::from_millis(500);
/// Time for which clients go on after a step is due.
const STEP_MARGIN: Duration = Duration::from_secs(5);
/// Time for which clients go on while a step is being applied. Docker can take many seconds.
const STEP_MAX: Duration = Duration::from_secs(600);
/// Time for which clients go on after a step, so that the history shows when writes resumed.
const AFTERMATH: Duration = Duration::from_secs(2);

/// Applies faults to a cluster.
pub(super) struct Faults<'a, C, P> {
    pub(super) cluster: &'a C,
    pub(super) admin: &'a Peer,
    pub(super) clock: &'a Runtime,
    pub(super) recorder: &'a Recorder,
    pub(super) progress: &'a P,
    pub(super) effects: Effects,
    /// By number of the fault: the hits of its kind before it started. Removed once the fault has had an
    /// effect.
    pub(super) open: BTreeMap<u64, u64>,
    /// Numbers of the faults that have started.
    pub(super) begun: BTreeSet<u64>,
    pub(super) applied: Vec<AppliedFault>,
}

impl<C: Cluster, P: Fn(&str)> Faults<'_, C, P> {
    /// Applies each step of the plan at its time.
    pub(super) async fn on_time(&mut self, plan: &Plan) -> Result<(), ClusterError> {
        let started = self.clock.now();
        for step in &plan.steps {
            self.clock.sleep_until(started + step.at).await;
            self.apply(step).await?;
        }
        Ok(())
    }

    /// Applies the steps of the plan. A slow step delays the following ones, so that every fault has its full
    /// duration. A kind whose faults had no effect comes again by itself: a short cut between nodes that had
    /// nothing to say to each other proves nothing. `end` is postponed as long as faults go on.
    pub(super) async fn in_full(
        &mut self,
        plan: &Plan,
        end: &End,
        random: &mut SeededRandom,
    ) -> Result<(), ClusterError> {
        let planned = end.time();
        self.paced(&plan.steps, end).await?;
        for kind in plan.kinds() {
            for _ in 0..AGAIN_MAX {
                if self.effects.contains_key(&kind) {
                    break;
                }
                self.another(kind, end, random).await?;
            }
        }
        end.set(planned.max(self.clock.now() + AFTERMATH));
        Ok(())
    }

    /// Adds faults of the kinds of the plan until at least `count` faults have had an effect. The faults of a
    /// short plan can all hit nothing, such as a slow disk that nobody writes to.
    pub(super) async fn until(
        &mut self,
        count: u64,
        plan: &Plan,
        end: &End,
        random: &mut SeededRandom,
    ) -> Result<(), ClusterError> {
        let mut kinds = plan.kinds();
        random.shuffle(&mut kinds);
        for kind in kinds.into_iter().cycle().take(AGAIN_MAX as usize) {
            if self.effects.values().sum::<u64>() >= count {
                break;
            }
            self.another(kind, end, random).await?;
        }
        Ok(())
    }

    /// Applies one more fault, at its full duration.
    async fn another(
        &mut self,
        kind: FaultKind,
        end: &End,
        random: &mut SeededRandom,
    ) -> Result<(), ClusterError> {
        let nodes = self.cluster.nodes().len() as u64;
        // Numbers can be missing in a plan.
        let number = self.begun.last().map_or(1, |last| last + 1);
        let lasts = kind.duration(random);
        let steps: Vec<_> = kind.steps(number, AGAIN_PAUSE, lasts, nodes, random).collect();
        self.paced(&steps, end).await
    }

    async fn paced(&mut self, steps: &[FaultStep], end: &End) -> Result<(), ClusterError> {
        let started = self.clock.now();
        let mut delay = Duration::ZERO;
        for step in steps {
            let at = started + step.at;
            end.set(end.time().max(at + delay + STEP_MARGIN));
            self.clock.sleep_until(at + delay).await;
            delay = self.clock.now() - at;

            let planned = end.time();
            end.set(planned + STEP_MAX);
            let applied = self.apply(step).await;
            end.set(planned.max(self.clock.now() + AFTERMATH));
            applied?;
        }
        Ok(())
    }

    async fn apply(&mut self, step: &FaultStep) -> Result<(), ClusterError> {
        let FaultStep { number, kind, fault, .. } = step;
        let leader = if fault.is_end() { None } else { leader(self.cluster, self.admin).await };
        if self.begun.insert(*number) {
            self.open.insert(*number, self.cluster.hits().await.of(*kind));
        }
        self.clock.trace(|| format!("fault {fault}"));
        (self.progress)(&fault.to_string());
        if !fault.is_end() {
            self.recorder.fault(*kind, fault, leader);
        }
        let began = self.recorder.now();
        self.cluster.apply(fault, leader).await?;
        let applied = self.recorder.now();
        if !fault.is_end() {
            self.applied.push(AppliedFault {
                kind: *kind,
                fault: fault.clone(),
                leader,
                began,
                applied,
                ended: None,
            });
            return Ok(());
        }

        for earlier in self.applied.iter_mut().filter(|earlier| earlier.kind.is_ended_by(fault)) {
            earlier.ended.get_or_insert(applied);
        }
        self.recorder.faults_end(fault);
        let hits = self.cluster.hits().await.of(*kind);
        if self.open.get(number).is_some_and(|before| hits > *before) {
            self.open.remove(number);
            *self.effects.entry(*kind).or_default() += 1;
        }
        Ok(())
    }
}
