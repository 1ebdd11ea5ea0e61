//! Budget for watches, of which no client can take all.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use raft_node::mvcc::WATCHES_MAX;

use crate::replica::memory_budget::{ClientCharge, MemoryBudget};
use crate::service::admit::admission::Client;

/// Number of slots that a client may hold for each one that stays free. Unlike a fixed share, this gives most of the budget
/// to a single client, and still leaves room after several greedy ones.
const HELD_PER_FREE: usize = 7;

/// Budget of [`WATCHES_MAX`] slots.
#[derive(Clone)]
pub(crate) struct WatchBudget {
    usage: Arc<Mutex<Usage>>,
    memory: Arc<MemoryBudget>,
}

#[derive(Default)]
struct Usage {
    total: usize,
    /// Clients that hold any slots.
    held: BTreeMap<Client, usize>,
}

/// Slots of one watch, which are returned on drop.
pub(super) struct Slots {
    budget: WatchBudget,
    client: Client,
    pub(super) count: usize,
    _memory: ClientCharge,
}

impl WatchBudget {
    pub(super) fn new(memory: &Arc<MemoryBudget>) -> Self {
        Self { usage: Arc::default(), memory: Arc::clone(memory) }
    }

    /// Returns whether the watches hold memory that the node needs back.
    pub(super) fn is_overdrawn(&self) -> bool {
        !self.memory.has_room(0)
    }

    /// Takes `count` slots and `size` bytes of memory, unless the client would exceed its share.
    pub(super) fn take(&self, client: Client, count: usize, size: usize) -> Option<Slots> {
        let mut usage = self.usage();
        let free = WATCHES_MAX.checked_sub(usage.total + count)?;
        let held = usage.held.get(&client).unwrap_or(&0) + count;
        // The same part of the memory stays free as of the slots.
        let kept_free = held / HELD_PER_FREE * size / count;
        if held > free * HELD_PER_FREE || !self.memory.has_room((size + kept_free) as u64) {
            return None;
        }
        usage.held.insert(client, held);
        usage.total += count;
        Some(Slots { budget: self.clone(), client, count, _memory: self.memory.charge(size as u64) })
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }
}

impl Drop for Slots {
    fn drop(&mut self) {
        let mut usage = self.budget.usage();
        usage.total -= self.count;
        let held = usage.held.entry(self.client).or_default();
        *held -= self.count;
        if *held == 0 {
            usage.held.remove(&self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_client_leaves_room_and_returns_its_slots() {
        let budget = WatchBudget::new(&Arc::new(MemoryBudget::new(None)));
        let fill = |user| Vec::from_iter(std::iter::from_fn(|| budget.take(Client::User(user), 1, 0)));
        let held = [1, 2, 3].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [57_344, 7_168, 896]);
        drop(held);
        assert!(budget.usage().held.is_empty());
        assert_eq!(fill(3).len(), 57_344);
    }
}
