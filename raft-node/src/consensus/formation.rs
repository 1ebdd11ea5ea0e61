//! Formation of a cluster: decides whether an empty node establishes a cluster with the others, waits to be
//! added to one, or has lost its data. This module has no I/O: introductions are its input, and the next step
//! is its output.
//!
//! An empty node must never break a promise that it has forgotten. Therefore a cluster is founded only when
//! *every* listed member has reported that it is empty too. The member with the lowest id establishes it,
//! with exactly the reported incarnations. If a cluster knows an empty node by another incarnation, that node
//! neither votes nor appends.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::consensus::old_copy::{MemberRecords, Progress, Voters};
use crate::storage::identity::NodeName;
use crate::types::Member;

/// Information that a node sends about itself when it contacts another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    /// Id of the node in its configuration, under which the others list its address.
    #[serde(rename = "o")]
    pub(crate) configured: u64,
    /// Id and incarnation of the node.
    #[serde(rename = "n")]
    pub(crate) name: NodeName,
    /// Cluster of the node; `None` if it is empty.
    #[serde(rename = "c")]
    pub(crate) cluster: Option<u128>,
    /// Id and incarnation by which the sender's cluster knows the receiver, found by its id or address.
    #[serde(rename = "k")]
    pub(crate) knows_you: Option<NodeName>,
    /// Ids in the node's configuration, in ascending order.
    #[serde(rename = "l")]
    pub(crate) listed: Vec<u64>,
    /// Address of the node in its configuration. Members of earlier versions do not send this field and the
    /// following ones.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<String>,
    /// Vote of the node and the end of its log, once it has a cluster.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub(crate) progress: Option<Progress>,
    /// Voters known to the node; only in the answers of a member.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub(crate) voters: Option<Voters>,
    /// Log positions that the members have acknowledged, as far as the node knows.
    #[serde(rename = "m", default, skip_serializing_if = "MemberRecords::is_empty")]
    pub(crate) memory: MemberRecords,
    /// Address of the receiver, if it no longer answers at its address in the membership.
    #[serde(rename = "y", default, skip_serializing_if = "Option::is_none")]
    pub(crate) seen_at: Option<String>,
    /// Number of installed bytes of a snapshot, while the node installs one.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub(crate) installed: Option<u64>,
}

/// Next step of an empty node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// Introduce this node to these members.
    Ask(Vec<u64>),
    /// Establish a cluster with exactly these members.
    Establish(BTreeMap<u64, Member>),
    /// Wait for a call from a member of the cluster.
    Wait,
    /// Do nothing: the cluster knows this node by another incarnation, under this id.
    Replaced(u64),
}

/// Introductions that an empty node has received.
#[derive(Clone, Debug)]
pub(crate) struct Formation {
    own: NodeName,
    members: BTreeMap<u64, String>,
    joining: bool,
    /// Introductions of nodes that are not listed are recorded too.
    pub(crate) hears_unlisted: bool,
    heard: BTreeMap<u64, Introduction>,
}

impl Formation {
    /// Creates the state of an empty node. `members` are the listed members, including this one.
    pub(crate) fn new(own: NodeName, members: BTreeMap<u64, String>, joining: bool) -> Self {
        Self { own, members, joining, hears_unlisted: false, heard: BTreeMap::new() }
    }

    /// Records the introduction of a listed member. It replaces an earlier one.
    pub(crate) fn hear(&mut self, introduction: Introduction) {
        let slot = introduction.configured;
        if (self.hears_unlisted || self.members.contains_key(&slot)) && slot != self.own.id {
            self.heard.insert(slot, introduction);
        }
    }

    pub(crate) fn step(&self) -> NextStep {
        let mut in_cluster = self.heard.values().filter(|other| other.cluster.is_some()).peekable();
        if in_cluster.peek().is_some() {
            let lost = in_cluster
                .filter_map(|other| other.knows_you)
                .find(|known| known.incarnation != self.own.incarnation);
            return lost.map_or(NextStep::Wait, |known| NextStep::Replaced(known.id));
        }
        if self.joining {
            return NextStep::Wait;
        }
        let missing: Vec<u64> = self.others().filter(|id| !self.is_partner(*id)).collect();
        if !missing.is_empty() {
            return NextStep::Ask(missing);
        }
        if self.members.keys().next() != Some(&self.own.id) {
            return NextStep::Wait;
        }
        let incarnation = |id: &u64| match self.heard.get(id) {
            Some(other) => other.name.incarnation,
            None => self.own.incarnation,
        };
        let member = |(id, address): (&u64, &String)| {
            (*id, Member { incarnation: incarnation(id), address: address.clone() })
        };
        NextStep::Establish(self.members.iter().map(member).collect())
    }

    /// Returns why the node at the address of member `id`, which introduced itself as `other`, cannot
    /// establish a cluster with this one. The text continues a sentence that begins with that member.
    pub(crate) fn mismatch(&self, id: u64, other: &Introduction) -> Option<String> {
        if other.configured != id {
            return Some(format!("says that it is node {}", other.configured));
        }
        let has_same_list = self.members.keys().eq(other.listed.iter());
        (!has_same_list).then(|| format!("has another list of members: {:?}", other.listed))
    }

    /// Returns whether a listed member has introduced itself as `name` in `cluster`.
    pub(crate) fn vouches(&self, name: NodeName, cluster: u128) -> bool {
        self.heard.values().any(|other| other.name == name && other.cluster == Some(cluster))
    }

    fn others(&self) -> impl Iterator<Item = u64> {
        self.members.keys().copied().filter(|id| *id != self.own.id)
    }

    /// Returns whether the member is empty, has the expected id, and lists the same members. One with a
    /// different list could found another cluster.
    fn is_partner(&self, id: u64) -> bool {
        self.heard.get(&id).is_some_and(|other| {
            other.name.id == id && other.cluster.is_none() && self.members.keys().eq(other.listed.iter())
        })
    }
}

#[cfg(test)]
mod tests;
