//! Counter that goes up and down (a PN-counter).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Actor, Crdt};

/// Sum of what all actors have added. It takes about 15 bytes for each actor.
///
/// ```
/// use rpc_core::crdt::{Actor, Counter, Crdt};
///
/// let mut here = Counter::default();
/// let mut there = Counter::default();
/// here.add(Actor(1), 5);
/// there.add(Actor(2), -2);
/// here.merge(there);
/// assert_eq!(here.value(), 3);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Counter(BTreeMap<Actor, Totals>);

/// Sums of the positive and of the negative amounts of one actor. Both only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Totals(u128, u128);

impl Counter {
    /// Adds an amount, which may be negative.
    pub fn add(&mut self, actor: Actor, amount: i64) {
        let Totals(up, down) = self.0.entry(actor).or_default();
        let total = if amount < 0 { down } else { up };
        *total = total.saturating_add(amount.unsigned_abs().into());
    }

    /// Returns the sum.
    pub fn value(&self) -> i128 {
        let add = |sum: i128, Totals(up, down): &Totals| {
            sum.wrapping_add_unsigned(*up).wrapping_sub_unsigned(*down)
        };
        self.0.values().fold(0, add)
    }
}

impl Crdt for Counter {
    fn merge(&mut self, other: Self) -> bool {
        let before = self.0.len();
        let mut has_changed = false;
        for (actor, Totals(up, down)) in other.0 {
            let own = self.0.entry(actor).or_default();
            let merged = Totals(own.0.max(up), own.1.max(down));
            has_changed |= *own != merged;
            *own = merged;
        }
        has_changed || self.0.len() > before
    }
}
