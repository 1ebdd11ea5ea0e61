//! Set with removal: the observed-remove set without tombstones of Bieniusa et al., "An Optimized Conflict-free
//! Replicated Set" (2012).

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use serde::{Deserialize, Serialize};

use super::{Actor, Crdt};

/// Set whose members can be removed. A removal undoes only the insertions that its copy has seen, so a concurrent insertion
/// wins. Removed members take no space.
///
/// ```
/// use rpc_core::crdt::{Actor, Crdt, OrSet};
///
/// let mut here = OrSet::default();
/// here.insert(Actor(1), "a");
/// let mut there = here.clone();
/// there.remove(&"a");
/// here.insert(Actor(1), "b");
/// here.merge(there);
/// assert!(here.iter().eq(&["b"]));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrSet<T: Ord> {
    seen: VersionVector,
    /// Each member has at least one insertion that is not undone.
    members: BTreeMap<T, BTreeSet<Dot>>,
}

/// One insertion: its actor, and its number among those of that actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Dot(Actor, u64);

/// Number of the insertions of each actor that a copy has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
struct VersionVector(BTreeMap<Actor, u64>);

impl VersionVector {
    fn covers(&self, Dot(actor, number): Dot) -> bool {
        self.0.get(&actor).is_some_and(|seen| *seen >= number)
    }
}

impl<T: Ord> OrSet<T> {
    /// Adds a member.
    pub fn insert(&mut self, actor: Actor, member: T) {
        let number = self.seen.0.entry(actor).or_default();
        *number = number.saturating_add(1);
        self.members.insert(member, BTreeSet::from([Dot(actor, *number)]));
    }

    /// Removes a member. Returns whether this copy had it.
    pub fn remove(&mut self, member: &T) -> bool {
        self.members.remove(member).is_some()
    }

    /// Returns whether `member` is in the set.
    pub fn contains(&self, member: &T) -> bool {
        self.members.contains_key(member)
    }

    /// Returns the members, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.members.keys()
    }
}

impl<T: Ord> Crdt for OrSet<T> {
    fn merge(&mut self, mut other: Self) -> bool {
        let mut has_changed = false;
        // A copy that has seen an insertion and lacks it has undone it.
        for (member, mut dots) in mem::take(&mut self.members) {
            let theirs = other.members.get(&member);
            let count = dots.len();
            dots.retain(|dot| theirs.is_some_and(|theirs| theirs.contains(dot)) || !other.seen.covers(*dot));
            has_changed |= dots.len() < count;
            if !dots.is_empty() {
                self.members.insert(member, dots);
            }
        }
        for (member, mut dots) in mem::take(&mut other.members) {
            dots.retain(|dot| !self.seen.covers(*dot));
            if !dots.is_empty() {
                self.members.entry(member).or_default().append(&mut dots);
                has_changed = true;
            }
        }
        for (actor, number) in other.seen.0 {
            if !self.seen.covers(Dot(actor, number)) {
                self.seen.0.insert(actor, number);
                has_changed = true;
            }
        }
        has_changed
    }
}

impl<T: Ord> Default for OrSet<T> {
    fn default() -> Self {
        Self { seen: VersionVector::default(), members: BTreeMap::new() }
    }
}
