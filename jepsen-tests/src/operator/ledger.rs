//! The acknowledged writes, and which of them the operator has given up.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use raft_node::startup::Source;

use super::machines::Lineage;

/// History that the operator wants the cluster to have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The cluster is being installed.
    #[default]
    Any,
    Cluster(u128),
    /// A restore of this state, whichever member begins it.
    Restore(Source),
}

impl Wanted {
    pub(super) fn has(self, lineage: Lineage) -> bool {
        match self {
            Self::Any => true,
            Self::Cluster(cluster) => lineage.cluster == cluster,
            Self::Restore(source) => lineage.source == Some(source),
        }
    }
}

/// Write that a node has answered as committed.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) key: String,
    pub(super) revision: u64,
    pub(super) machine: u64,
    pub(super) folder: u64,
    /// The healthy cluster must have it. Otherwise it only must not vanish without the operator.
    pub(super) is_owed: bool,
}

/// Ledger of a run. Clones are handles to the same one.
#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Pages>>);

#[derive(Default)]
struct Pages {
    wanted: Wanted,
    /// The present act leaves a node no way to know better, so it may serve another history for a while.
    excuses_others: bool,
    writes: Vec<Write>,
    answer_count: u64,
    violations: Vec<String>,
}

impl Ledger {
    pub(super) fn wanted(&self) -> Wanted {
        self.pages().wanted
    }

    /// Records that the cluster is healthy, with this id.
    pub(super) fn settle(&self, cluster: u128) {
        let mut pages = self.pages();
        pages.wanted = Wanted::Cluster(cluster);
        pages.excuses_others = false;
    }

    pub(super) fn excuse_others(&self) {
        self.pages().excuses_others = true;
    }

    /// Records that the operator goes back to a state, and so gives up all later writes.
    pub(super) fn restore(&self, source: Source) {
        self.pages().wanted = Wanted::Restore(source);
        self.give_up(|write| write.revision > source.revision);
    }

    pub(super) fn give_up(&self, is_meant: impl Fn(&Write) -> bool) {
        self.pages().writes.retain(|write| !is_meant(write));
    }

    /// Records that the node of a machine has answered a client. Returns whether it has the wanted history.
    pub(super) fn answered(&self, machine: u64, lineage: Lineage) -> bool {
        let mut pages = self.pages();
        pages.answer_count += 1;
        let is_wanted = pages.wanted.has(lineage);
        if !is_wanted && !pages.excuses_others {
            pages
                .violations
                .push(format!("node {machine} serves a second cluster, although it could have asked"));
        }
        is_wanted
    }

    pub(super) fn add(&self, write: Write) {
        self.pages().writes.push(write);
    }

    pub(super) fn writes(&self) -> Vec<Write> {
        self.pages().writes.clone()
    }

    pub(super) fn answer_count(&self) -> u64 {
        self.pages().answer_count
    }

    pub(super) fn violate(&self, what: String) {
        self.pages().violations.push(what);
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.pages().violations.clone()
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.0.lock()
    }
}
