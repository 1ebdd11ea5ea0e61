//! Acts on the [decision](crate::bootstrap::decision): gathers its facts, and carries it out.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use super::introduction::MEET_TIMEOUT;
use super::{Lifecycle, Running};
use crate::bootstrap::decision::comparison::Comparison;
use crate::bootstrap::decision::facts::{Facts, RaftFacts};
use crate::bootstrap::decision::report::Report;
use crate::bootstrap::decision::verdict::{Decision, Join, Refusal, Wait};
use crate::bootstrap::decision::{decide, successor};
use crate::observe::status::{Phase, StopReason};
use crate::outcome::Age;
use crate::storage::ancestry::Ancestry;
use crate::storage::identity::{Departure, KnownCluster, Transit};
use crate::types::Member;

impl Lifecycle {
    /// Calls `look` with all that this node knows now.
    pub(crate) fn with_facts<T>(&self, look: impl FnOnce(&Facts<'_>) -> T) -> T {
        let now = self.runtime.now();
        let own = Report::new(self.introduction(None), now);
        let raft = self.running().map(|running| self.raft_facts(running));
        let state = self.lock();
        look(&Facts {
            own,
            transit: state.identity.transit.as_ref(),
            rival: state.identity.rival.as_ref(),
            successor: state.identity.successor.as_ref(),
            is_premature: state.identity.is_premature,
            members: &self.config.members,
            is_joining: self.config.joining,
            settings: &self.settings,
            reports: state.reports.all(),
            waited: now - self.start.at,
            is_searching: state.is_searching,
            has_given_up: state.has_given_up,
            raft,
        })
    }

    fn raft_facts(&self, running: &Running) -> RaftFacts {
        let age = self.age(self.engine.applied().index());
        let metrics = running.metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let leads_alone =
            metrics.state == ServerState::Leader && membership.voter_ids().eq([running.name.id]);
        RaftFacts {
            was_led: matches!(age, Age::AtMost(age) if age <= ELECTION_TIME_MAX),
            has_served: matches!(age, Age::AtMost(_)),
            leads_alone_since: membership.log_id().filter(|_| leads_alone).map(|id| id.index),
        }
    }

    /// Decides again, and acts if the decision has changed.
    pub(super) fn consider(self: &Arc<Self>) {
        if self.network.get().is_none() || self.has_stopped() {
            return;
        }
        let (successor, decision) = self.with_facts(|facts| {
            let decision = decide(facts);
            (successor(facts, &decision), decision)
        });
        let is_running = self.running().is_some();
        {
            let mut state = self.lock();
            // The start of Raft cannot be called off. The node decides again right after it.
            let is_busy = state.is_launching && !is_running;
            if is_busy || state.decision == decision || is_final(&state.decision) {
                return;
            }
            state.is_launching |= matches!(decision, Decision::Found(_) | Decision::Resume);
            state.decision = decision.clone();
        }
        self.runtime.trace(|| trace_line(&decision));
        let is_premature = matches!(decision, Decision::Wait(Wait::Premature { .. }));
        self.availability.is_withheld.store(!decision.may_serve(), Ordering::Relaxed);
        if let Some(home) =
            decision.rival().and_then(|cluster| self.with_facts(|facts| facts.home_in(cluster)))
        {
            // The advice is to set the folder aside. A node that lists only itself must not found a cluster then.
            self.amend_identity(move |identity| {
                identity.rival = Some(home);
                if successor.is_some() {
                    identity.successor = successor;
                    identity.is_premature = is_premature;
                }
            });
        }

        match decision {
            Decision::Resume | Decision::Wait(_) if is_running => {}
            Decision::Found(incarnations) => self.found(incarnations),
            Decision::Join(join) => self.join(join),
            Decision::Resume => self.resume(),
            Decision::Wait(wait) => self.set_phase(phase_of(&wait)),
            Decision::Refuse(refusal) => drop(self.runtime.spawn("refuse", Arc::clone(self).refuse(refusal))),
            Decision::Leave(departure) => {
                self.runtime.spawn("leave", Arc::clone(self).leave(departure));
            }
        }
    }

    /// Returns whether the node has decided to stop.
    pub(super) fn is_leaving(&self) -> bool {
        self.availability.is_withheld.load(Ordering::Relaxed) && is_final(&self.lock().decision)
    }

    /// Returns whether the node holds clients back although it may have a quorum. See [`Wait::Premature`].
    pub(crate) fn is_premature(&self) -> bool {
        self.availability.is_withheld.load(Ordering::Relaxed)
            && matches!(self.lock().decision, Decision::Wait(Wait::Premature { .. }))
    }

    /// Returns whether what the node has learned with `decision` is durable.
    pub(crate) fn has_recorded(&self, decision: &Decision) -> bool {
        match decision {
            Decision::Wait(Wait::Premature { .. }) => self.lock().identity.is_premature,
            Decision::Join(join) => self
                .known_cluster_of(join)
                .is_none_or(|known| self.lock().identity.known_cluster == Some(known)),
            _ => true,
        }
    }

    /// Compares this node's data with that of the cluster that has caused `decision`.
    pub(crate) fn comparison(&self, decision: &Decision) -> Option<Comparison> {
        self.with_facts(|facts| Comparison::of(facts, decision))
    }

    fn found(self: &Arc<Self>, incarnations: Vec<u128>) {
        assert_eq!(incarnations.len(), self.config.members.len(), "every listed member is a founder");
        let listed = self.config.members.iter().cloned().zip(incarnations);
        let founding =
            listed.map(|((id, address), incarnation)| (id, Member { incarnation, address })).collect();
        let cluster = self.runtime.random_u128();
        let ancestry = Ancestry::founded(self.settings.token.clone());
        self.launch_as(move |identity| {
            identity.cluster = Some(cluster);
            identity.founding = founding;
            identity.ancestry = Some(ancestry);
            identity.transit = None;
        });
    }

    fn join(self: &Arc<Self>, join: Join) {
        self.set_phase(join.lost.map_or(Phase::Joining, |id| Phase::Replaced { id }));
        if let Some(known) = self.known_cluster_of(&join) {
            self.amend_identity(|identity| identity.known_cluster = Some(known));
        }
        if join.is_rejoin {
            self.amend_identity(|identity| identity.transit = Some(Transit::Rejoining(join.home)));
        }
    }

    /// Returns the record that this node must keep of the cluster that it has met.
    fn known_cluster_of(&self, join: &Join) -> Option<KnownCluster> {
        join.is_remembered
            .then(|| KnownCluster { cluster: join.home.cluster, token: self.settings.token.clone() })
    }

    fn resume(self: &Arc<Self>) {
        let token = self.settings.token.clone();
        let is_forced = self.settings.is_forced;
        self.launch_as(move |identity| {
            if !matches!(identity.transit, Some(Transit::Restored(_))) {
                return;
            }
            identity.transit = (!is_forced).then_some(Transit::Growing);
            if let Some(ancestry) = &mut identity.ancestry {
                ancestry.token = token;
            }
        });
    }

    async fn refuse(self: Arc<Self>, refusal: Refusal) {
        self.end_raft().await;
        if matches!(refusal, Refusal::Replaced { .. }) {
            // With another such folder, it would be a quorum of the earlier members.
            self.save_is_old_copy(true).await;
        }
        // A supervisor starts the node again and again, and some start would fall into an outage of the other cluster.
        let contested = self.amend_identity(|identity| {
            if let Some(Transit::Restored(restore)) = &mut identity.transit {
                restore.is_contested = true;
            }
        });
        // If the task fails, it stops the node with its own reason.
        let _ = contested.await;
        self.set_phase(Phase::Stopped(StopReason::Foreign(refusal.to_string())));
    }

    async fn leave(self: Arc<Self>, mut departure: Departure) {
        self.end_raft().await;
        // A write may have been under way when the node decided.
        departure.has_writes |= self.running().is_some() && self.has_writes(&self.identity());
        self.lock().decision = Decision::Leave(departure.clone());

        let cause = departure.cause.clone();
        let needs_operator = departure.has_writes;
        // If the task fails, it stops the node with its own reason.
        let _ = self.amend_identity(|identity| identity.transit = Some(Transit::Departed(departure))).await;
        // A folder that has departed in an earlier start has heard nobody yet, and its operator must weigh both sides.
        if needs_operator && self.comparison(&self.decision()).is_none() {
            self.pause(MEET_TIMEOUT).await;
        }
        self.set_phase(Phase::Stopped(StopReason::Foreign(cause)));
    }

    async fn end_raft(&self) {
        let Some(running) = self.drain().await else { return };
        // An error means that it has ended already.
        let _ = running.end().await;
        // The next start refuses before it applies its log, and shows the operator only what is saved.
        if let Err(error) = self.engine.save().and(self.log.sync().await) {
            tracing::warn!(%error, "the state could not be saved");
        }
    }
}

/// Returns the line of a decision in the trace of a simulation.
fn trace_line(decision: &Decision) -> String {
    match decision {
        // The trace keeps the former name of this variant, so that a seed has the same trace as before.
        Decision::Wait(Wait::Premature { address, cluster }) => {
            format!("decision: Wait(Upstart {{ address: {address:?}, cluster: {cluster} }})")
        }
        _ => format!("decision: {decision:?}"),
    }
}

fn is_final(decision: &Decision) -> bool {
    matches!(decision, Decision::Refuse(_) | Decision::Leave(_))
}

/// Returns the phase of a node that waits without a running Raft.
fn phase_of(wait: &Wait) -> Phase {
    match wait {
        Wait::Founders(absent) | Wait::Restorers(absent) | Wait::Heirs(absent) => {
            let missing = absent.iter().filter(|member| !member.obstacle.yields_to_order());
            Phase::Forming { missing: missing.map(|member| member.number).collect() }
        }
        Wait::Listening
        | Wait::OtherState(_)
        | Wait::Disputed { .. }
        | Wait::Successor { .. }
        | Wait::Premature { .. } => Phase::Forming { missing: Vec::new() },
        Wait::Founder | Wait::Cluster | Wait::Home(_) => Phase::Joining,
    }
}

/// Time without a leader that an election explains, even between regions.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(5);
