//! Replicated data types (CRDTs): copies that were changed independently become equal when they are merged,
//! in any order.
//!
//! A merge ([`Crdt`]) is the least upper bound in a partial order. It is therefore associative, commutative
//! and idempotent, and a lost, repeated or reordered exchange does no harm. To send only the differences, a
//! map provides a [digest](LwwMap::digest), its [stamps](LwwMap::stamps) and the [part](LwwMap::newer_than)
//! that another copy lacks. A part is itself a map.
//!
//! **Hybrid clock.** A write must replace all writes that its writer had seen. A wall clock alone does not
//! guarantee that, since it may have been set back in between. A counter alone does not order two independent
//! writers. A [`HybridClock`] is a wall clock that never goes below the values it has seen, and that counts
//! while the wall clock does not advance: Kulkarni, Demirbas et al., "Logical Physical Clocks" (2014).
//!
//! **Clocks that are far ahead.** Their stamps win until the other clocks reach the same time, and nodes that
//! observe them continue from there. [`HybridClock::observe`] therefore refuses stamps that are ahead of the
//! given wall clock by more than a limit. A wrong clock can then win only by this limit, and cannot drive
//! other clocks to their maximum.
//!
//! These types have no size limits, because a merge must not omit anything. Code that receives copies from a
//! network must check their size first, as [`crate::gossip`] does.

mod clock;
mod counter;
mod lww;
mod or_set;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::clock::{FarAhead, HybridClock, Stamp};
pub use self::counter::Counter;
pub(crate) use self::lww::bucket;
pub use self::lww::{Lww, LwwMap};
pub use self::or_set::OrSet;

/// Value whose copies can be merged.
///
/// For all copies `a`, `b`, `c`: merging `b` into `a` equals merging `a` into `b`; merging `b` merged with
/// `c` into `a` equals merging `c` into `a` merged with `b`; merging `a` into `a` changes nothing.
pub trait Crdt {
    /// Merges another copy into this one. Returns whether this one changed.
    fn merge(&mut self, other: Self) -> bool;
}

/// Writer of a [`Counter`] or an [`OrSet`]. It must always change the same copy, so a process that has lost its copy needs a
/// new one. [`Shared::update`](crate::gossip::Shared::update) takes care of that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Actor(pub u64);

/// Set that only grows.
///
/// ```
/// use rpc_core::crdt::{Crdt, GSet};
///
/// let mut here: GSet<&str> = ["a", "b"].into_iter().collect();
/// assert!(here.merge(["b", "c"].into_iter().collect()));
/// assert!(here.iter().eq(&["a", "b", "c"]));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GSet<T: Ord>(BTreeSet<T>);

impl<T: Ord> GSet<T> {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a member. Returns false if it was already in the set.
    pub fn insert(&mut self, member: T) -> bool {
        self.0.insert(member)
    }

    /// Returns whether `member` is in the set.
    pub fn contains(&self, member: &T) -> bool {
        self.0.contains(member)
    }

    /// Returns the members, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.0.iter()
    }

    /// Returns the members that `other` lacks, to be sent to it.
    pub fn newer_than(&self, other: &Self) -> Self
    where
        T: Clone,
    {
        self.0.difference(&other.0).cloned().collect()
    }
}

impl<T: Ord> Crdt for GSet<T> {
    fn merge(&mut self, mut other: Self) -> bool {
        let before = self.0.len();
        self.0.append(&mut other.0);
        self.0.len() > before
    }
}

impl<T: Ord> Default for GSet<T> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<T: Ord> FromIterator<T> for GSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(members: I) -> Self {
        Self(members.into_iter().collect())
    }
}

#[cfg(test)]
mod tests;
