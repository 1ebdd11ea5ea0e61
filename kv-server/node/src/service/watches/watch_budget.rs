//! Budget for watches, of which no client can take all.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raft_node::host::WATCHES_MAX;

use crate::service::admit::admission::Client;

/// Number of slots that a client may hold for each one that stays free. Unlike a fixed share, this gives most of the budget
/// to a single client, and still leaves room after several greedy ones.
const HELD_PER_FREE: usize = 7;

/// Budget of [`WATCHES_MAX`] slots.
#[derive(Clone, Default)]
pub(crate) struct WatchBudget(Arc<Mutex<Usage>>);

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
}

impl WatchBudget {
    /// Takes `count` slots, unless the client would exceed its share.
    pub(super) fn take(&self, client: Client, count: usize) -> Option<Slots> {
        let mut usage = self.usage();
        let free = WATCHES_MAX.checked_sub(usage.total + count)?;
        let held = usage.held.get(&client).unwrap_or(&0) + count;
        if held > free * HELD_PER_FREE {
            return None;
        }
        usage.held.insert(client, held);
        usage.total += count;
        Some(Slots { budget: self.clone(), client, count })
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
        let budget = WatchBudget::default();
        let fill = |user| Vec::from_iter(std::iter::from_fn(|| budget.take(Client::User(user), 1)));
        let held = [1, 2, 3].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [57_344, 7_168, 896]);
        drop(held);
        assert!(budget.usage().held.is_empty());
        assert_eq!(fill(3).len(), 57_344);
    }
}
