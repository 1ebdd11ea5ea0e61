//! Safety: no node serves a state older or emptier than one that it has seen, without an order.
//!
//! Each write has a key of its own, so a state is a set of keys. Nothing here uses the product's comparison.

use std::collections::BTreeSet;

use bytes::Bytes;

pub(super) type Keys = BTreeSet<Bytes>;

/// What one data folder has been through. An image takes it along.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    /// Clusters that it has served, each with its last state. The newest is last.
    served: Vec<(u128, Keys)>,
    /// States that the operator has ordered since it last served.
    pub(super) ordered: BTreeSet<Keys>,
    /// States for which a `member/` stands that was put back.
    pub(super) named: Option<BTreeSet<Keys>>,
    /// Machine that it has seen serving a newer state, and that state.
    pub(super) seen: Option<(u64, Keys)>,
}

impl Past {
    pub(super) fn keys_in(&self, cluster: Option<u128>) -> Option<&Keys> {
        self.served.iter().find(|(id, _)| Some(*id) == cluster).map(|(_, keys)| keys)
    }

    /// Returns the states of which the node must have at least one.
    pub(super) fn allowed(&self) -> BTreeSet<Keys> {
        let last = self.served.last().map(|(_, keys)| keys.clone()).unwrap_or_default();
        self.named.clone().unwrap_or_else(|| self.ordered.iter().cloned().chain([last]).collect())
    }

    pub(super) fn order(&mut self, keys: Keys) {
        self.ordered.insert(keys);
        self.named = None;
        self.seen = None;
    }

    /// Records that the node serves, unless it must not.
    pub(super) fn serve(&mut self, cluster: u128, keys: &Keys) -> Result<(), String> {
        let allowed = self.allowed();
        if !allowed.iter().any(|state| state.is_subset(keys)) {
            return Err(format!("serves {keys:?}, without an order to give up {allowed:?}"));
        }
        if let Some((other, newer)) = self.seen.take().filter(|(_, seen)| is_older(keys, seen)) {
            return Err(format!("serves {keys:?}, although it has seen {newer:?} at node {other}"));
        }

        self.served.retain(|(id, _)| *id != cluster);
        self.served.push((cluster, keys.clone()));
        self.ordered.clear();
        self.named = None;
        Ok(())
    }
}

pub(super) fn is_older(one: &Keys, other: &Keys) -> bool {
    one != other && one.is_subset(other)
}
