//! Introductions: what this node tells about itself, and what an empty node does with the answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::{WatchReceiver, WatchSender};

use super::{Lifecycle, Running};
use crate::consensus::formation::{Introduction, NextStep};
use crate::consensus::old_copy::{LogPlace, MemberRecords, Voter, Voters};
use crate::state::registry::Registration;
use crate::status::Phase;
use crate::storage::identity::{Identity, NodeName};
use crate::types::Member;

impl Lifecycle {
    /// Returns this node's introduction to the node that introduced itself as `other`.
    pub(crate) fn introduction(&self, other: Option<&Introduction>) -> Introduction {
        let identity = self.identity();
        let mut listed: Vec<u64> = self.config.members.iter().map(|(id, _)| *id).collect();
        listed.sort_unstable();
        let seen_at = other
            .zip(self.network.get())
            .and_then(|(other, network)| network.addresses.only(other.name.incarnation));
        Introduction {
            configured: identity.configured,
            name: identity.name(),
            cluster: identity.cluster,
            knows_you: other.and_then(|other| self.known_as(&identity, other)),
            listed,
            address: Some(self.config.address().to_owned()).filter(|address| !address.is_empty()),
            progress: identity.cluster.map(|_| self.progress()),
            voters: other.and_then(|_| self.running()).map(voters),
            memory: self.memory(),
            seen_at,
            installed: self.host.snapshots.installed(),
        }
    }

    /// Returns the log positions that the members have acknowledged, as far as this node knows. The leader
    /// has the latest ones.
    pub(crate) fn memory(&self) -> MemberRecords {
        let acknowledged = self.network.get().map(|network| network.acknowledged()).unwrap_or_default();
        let memory = &mut self.contacts.lock().memory;
        memory.merge(&acknowledged, |_| true);
        memory.clone()
    }

    /// Returns the name under which the cluster knows the node that introduced itself: found by its id or,
    /// after a replacement, by its address.
    fn known_as(&self, identity: &Identity, other: &Introduction) -> Option<NodeName> {
        let (_, applied, registry) = self.host.members();
        let is_awaited = |member: &Registration| {
            let is_there =
                other.address.as_deref().is_some_and(|address| member.addresses().contains(&address));
            is_there && member.is_unstarted(&applied)
        };
        if registry.members.iter().any(is_awaited) {
            // It is a new member, even if another one has its number.
            return None;
        }
        let mut members: BTreeMap<u64, Member> =
            applied.nodes().map(|(id, member)| (*id, member.clone())).collect();
        if members.is_empty() {
            members.clone_from(&identity.founding);
        }
        let listed = self.config.members.iter().find(|(id, _)| *id == other.configured);
        let by_address = || {
            // A member that was added later is not in this node's configuration.
            let address = listed.map(|(_, address)| address).or(other.address.as_ref())?;
            members.iter().find(|(_, member)| member.address == *address)
        };
        let (id, member) = members.get_key_value(&other.name.id).or_else(by_address)?;
        Some(NodeName { id: *id, incarnation: member.incarnation })
    }

    /// Processes the introduction of another node.
    pub(crate) fn hear(self: &Arc<Self>, other: Introduction) {
        match self.identity().cluster {
            Some(own) if other.cluster == Some(own) => self.hear_member(&other),
            // A founding member that the leader has not reached yet may have moved, too.
            Some(_) if other.cluster.is_none() => self.find_member(&other),
            _ => {}
        }
        self.lock().formation.hear(other);
        self.consider();
    }

    /// Takes the next step of an empty node.
    pub(super) fn consider(self: &Arc<Self>) {
        let step = {
            let state = self.lock();
            if state.identity.cluster.is_some() {
                return;
            }
            state.formation.step()
        };
        self.set_phase(phase_of(&step));
        if let NextStep::Establish(members) = step {
            let cluster = self.runtime.random_u128();
            self.change_identity(move |identity| {
                if identity.cluster.is_none() {
                    identity.cluster = Some(cluster);
                    identity.founding = members;
                }
                true
            });
        }
    }

    /// Introduces this node repeatedly to member `id` at `address`, until this node belongs to a cluster. If
    /// that member keeps the cluster from forming, logs the reason once.
    pub(super) async fn meet(self: Arc<Self>, id: u64, address: String) {
        let patience = self.runtime.now() + MEET_PATIENCE;
        let mut logged = None;
        while let Some(network) = self.network.get() {
            if self.lock().identity.cluster.is_some() {
                return;
            }
            let introduction = self.introduction(None);
            let deadline = self.runtime.now() + MEET_TIMEOUT;
            let problem = match network.hello(&address, &introduction, deadline).await {
                Ok(other) => {
                    let mismatch = self.lock().formation.mismatch(id, &other);
                    self.lock().clusters_met.extend(other.cluster.map(|cluster| (id, cluster)));
                    self.hear(other);
                    mismatch
                }
                Err(error) => {
                    tracing::debug!(address, %error, "not met yet");
                    Some("does not answer. Is it running, with the same key?".to_owned())
                }
            };
            let forming = matches!(*self.phase.borrow_watched(), Phase::Forming { .. });
            let is_late = forming && self.runtime.now() >= patience;
            if let Some(problem) = problem.filter(|problem| is_late && logged.as_ref() != Some(problem)) {
                tracing::warn!("no cluster yet: node {id} at {address} {problem}");
                logged = Some(problem);
            }
            if !self.pause(if forming { MEET_PAUSE } else { MEET_PAUSE_WAITING }).await {
                return;
            }
        }
    }
}

/// Returns the voters of the membership that a member knows.
pub(super) fn voters(running: &Running) -> Voters {
    let metrics = running.metrics.borrow_watched();
    let membership = &metrics.membership_config;
    let voters = membership.voter_ids().filter_map(|id| {
        let member = membership.get_node(&id)?;
        Some(Voter(id, member.incarnation, member.address.clone()))
    });
    Voters { since: LogPlace::from(*membership.log_id()), members: voters.collect() }
}

/// Returns the phase of an empty node before `step`.
pub(super) fn phase_of(step: &NextStep) -> Phase {
    match step {
        NextStep::Ask(missing) => Phase::Forming { missing: missing.clone() },
        NextStep::Establish(_) => Phase::Forming { missing: Vec::new() },
        NextStep::Wait => Phase::Joining,
        NextStep::Replaced(id) => Phase::Replaced { id: *id },
    }
}

/// Timeout of one introduction.
pub(super) const MEET_TIMEOUT: Duration = Duration::from_millis(500);
/// Time after which the log names the members that keep a cluster from forming.
const MEET_PATIENCE: Duration = Duration::from_secs(5);
/// Time between two introductions to a member, while a new cluster is forming.
pub(super) const MEET_PAUSE: Duration = Duration::from_millis(100);
/// Time between two introductions while the node waits to be called.
const MEET_PAUSE_WAITING: Duration = Duration::from_secs(1);
