//! Methods for programs that act on the decision about a node's life.

use std::io;
use std::time::Duration;

use super::Node;
use crate::machine::StateMachine;
use crate::startup::{Ancestry, Comparison, DamagedData, Decision, Home, Survivors};
use crate::storage::identity::Transit;

impl<S: StateMachine> Node<S> {
    /// Returns what the node has last decided to do.
    pub fn decision(&self) -> Decision {
        self.lifecycle.decision()
    }

    /// Returns whether what the node has learned with `decision` is durable.
    pub fn has_recorded(&self, decision: &Decision) -> bool {
        self.lifecycle.has_recorded(decision)
    }

    /// Compares the node's data with that of the cluster that has caused `decision`; `None` if none was heard.
    pub fn comparison(&self, decision: &Decision) -> Option<Comparison> {
        self.lifecycle.comparison(decision)
    }

    /// Makes the reason durable for which the node has stopped.
    ///
    /// # Errors
    /// Fails if the disk does. The process must then stay, and can try again.
    pub async fn record_stop(&self) -> io::Result<()> {
        self.lifecycle.record_stop().await
    }

    /// Ends Raft in a node that has stopped, for a process that stays. A leader would otherwise go on sending heartbeats.
    pub async fn withdraw(&self) {
        self.proposals.close();
        if let Some(running) = self.lifecycle.running() {
            // It may have ended already, or wait for a disk that never answers.
            let _ = self.lifecycle.runtime.timeout(WITHDRAW_TIME_MAX, self.enter(running.end())).await;
        }
    }

    /// Describes the data of a node that has stopped because of damage.
    pub fn damaged_data(&self) -> DamagedData {
        self.lifecycle.damaged_data()
    }

    /// Compares the node with the members of its cluster that answer.
    pub fn survivors(&self) -> Survivors {
        let voters: Vec<u64> = self.status().members.iter().filter(|it| it.voter).map(|it| it.id).collect();
        self.lifecycle.with_facts(|facts| Survivors::of(facts, &voters))
    }

    /// Returns whether the decision has a recent report of a node at `address`.
    pub fn has_heard(&self, address: &str) -> bool {
        self.lifecycle.with_facts(|facts| facts.peer_at(address).is_some())
    }

    /// Returns whether the node knows an IP address for the host in `address`. Does not wait for a lookup.
    pub fn is_resolved(&self, address: &str) -> bool {
        self.lifecycle.is_resolved(address)
    }

    /// Returns whether the node has had the data of its cluster, and may answer reads from it. Cheap.
    pub fn has_data(&self) -> bool {
        self.lifecycle.has_data()
    }

    /// Returns whether the node has a state of its cluster, but one below [`SERVING_LEVEL`](crate::SERVING_LEVEL).
    pub fn has_old_format(&self) -> bool {
        self.lifecycle.engine.cluster().is_some() && !self.lifecycle.has_serving_level()
    }

    /// Returns how the cluster began; `None` if the node has none, or an earlier version began it.
    pub fn ancestry(&self) -> Option<Ancestry> {
        self.lifecycle.identity().ancestry
    }

    /// Returns the number of listed members, until a cluster that this node has restored has had as many voters.
    pub fn awaited_voters(&self) -> Option<usize> {
        self.lifecycle.awaited_voters()
    }

    /// Returns whether clients must wait for [a majority](crate::startup::StartupSettings::needs_majority). Cheap.
    pub fn lacks_majority(&self) -> bool {
        self.lifecycle.lacks_majority()
    }

    /// Lets a restored node go on without the members that do not answer.
    pub fn give_up_absent(&self) {
        self.lifecycle.give_up_absent();
    }

    /// Replaces the node's [objection](crate::startup::StartupSettings::objection) to founding a cluster.
    pub fn set_objection(&self, objection: Option<String>) {
        self.lifecycle.set_objection(objection);
    }

    /// Lets empty founders begin a cluster although an earlier one has existed. The order lapses after two seconds.
    pub fn start_over(&self) {
        self.lifecycle.start_over();
    }

    /// Returns the cluster to which the node returns without an operator, until it has its place there.
    pub fn rejoining(&self) -> Option<Home> {
        match self.lifecycle.identity().transit {
            Some(Transit::Rejoining(home)) => Some(home),
            _ => None,
        }
    }
}

/// Time limit for the end of Raft.
const WITHDRAW_TIME_MAX: Duration = Duration::from_secs(2);
