//! Task that keeps the budget up to date: it measures, sets the limits that move, warns, and shortens the history.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kv_server_machine::{KvMachine, lease};
use raft_node::Node;
use rpc_core::driver::usage::Usage;
use rpc_core::peer::Peer;
use rpc_core::runtime::{Instant, Runtime};

use super::MemoryBudget;
use super::backstop::Backstop;
use crate::memory::{Shares, mebibytes_for};

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_millis(250);
/// Minimum time between two warnings of one kind.
const WARNING_PAUSE: Duration = Duration::from_secs(600);
/// Used part of the memory for the keys from which on the node warns, as `status` and the alert do.
const WARNING_PERCENT: u64 = 80;
/// Number of leases that a full store still grants, for locks and elections.
const LEASE_RESERVE: u64 = 4_096;
/// Memory in bytes of an idle connection of the native protocol.
const CONNECTION_MEMORY: u64 = 10 << 10;

/// Keeper of one budget.
pub(crate) struct Keeper {
    pub(crate) runtime: Runtime,
    pub(crate) node: Node<KvMachine>,
    pub(crate) peer: Peer,
    pub(crate) budget: Arc<MemoryBudget>,
    pub(crate) shares: Shares,
    /// Measures the process. Without it, only the charges count.
    pub(crate) usage: Option<fn() -> Option<Usage>>,
}

/// Times of the last warnings.
#[derive(Default)]
struct Warned {
    almost_full: Option<Instant>,
    full: Option<Instant>,
    process: Option<Instant>,
    history: Option<Instant>,
}

impl Keeper {
    /// Works until the node stops.
    pub(crate) async fn run(self) {
        tokio::select! {
            biased;
            _ = self.node.stopped() => {}
            () = self.keep() => {}
        }
    }

    async fn keep(&self) {
        let mut backstop = Backstop::new(self.shares.whole);
        let mut lease_count_max = None;
        let mut warned = Warned::default();
        loop {
            let next = self.runtime.now() + INTERVAL;
            let counters = self.peer.counters();
            let connection_count = counters.connections_established.saturating_sub(counters.connections_lost);
            let _connections = self.budget.charge(connection_count * CONNECTION_MEMORY);
            self.limit_leases(&mut lease_count_max);
            self.set_limits(&mut backstop);
            self.warn(&mut warned);

            while self.has_excess_history()
                && self.runtime.now() < next
                && self.node.shorten_history(next).await
            {
                if self.take_warning(&mut warned.history) {
                    tracing::warn!("the oldest history is dropped early to free memory");
                }
            }
            self.runtime.sleep_until(next).await;
        }
    }

    /// Counts the leases. `count_max` is set while the store is full.
    fn limit_leases(&self, count_max: &mut Option<u64>) {
        // Damage of this row stops the node at the next tick.
        let Ok(count) = self.node.look(|rows, _| lease::count(rows)) else { return };
        self.budget.lease_count.store(count, Relaxed);

        let usage = self.budget.usage(&self.node);
        *count_max = (usage.used > usage.max).then(|| count_max.unwrap_or(count + LEASE_RESERVE));
        self.budget.refuses_leases.store(count_max.is_some_and(|max| count >= max), Relaxed);
    }

    fn set_limits(&self, backstop: &mut Backstop) {
        let Self { budget, shares, .. } = self;
        let state = self.node.memory_use();
        let keys_size = budget.keys_size(state);
        let unused = (shares.keys + shares.history).saturating_sub(keys_size + state.history as u64)
            + shares.sessions.saturating_sub(state.sessions as u64);
        // The state can grow into the rest while clients give memory back.
        let mut clients_max = shares.clients + unused / 8 * 7;

        if let Some(Usage { memory: resident, .. }) = self.usage.and_then(|usage| usage()) {
            let room = backstop.room(resident);
            clients_max = (budget.clients_size() + room).clamp(shares.clients, clients_max);
            // Deleted keys become history, and their memory is free only once that is dropped.
            let history = state.history as u64;
            let ceiling = backstop.ceiling(resident, keys_size + history);
            budget.keys_ceiling.store(ceiling.saturating_sub(history), Relaxed);
            budget.is_process_full.store(room == 0, Relaxed);
        }
        budget.clients_max.store(clients_max, Relaxed);
    }

    fn has_excess_history(&self) -> bool {
        let Self { budget, shares, .. } = self;
        let state = self.node.memory_use();
        // The history is shortened before puts have to wait for that. It also leaves something for clients to borrow.
        let before_full = budget.history_max(shares, state) - shares.history / 3;
        state.history as u64 > before_full.min((shares.keys + shares.history) / 3 * 2)
    }

    fn warn(&self, warned: &mut Warned) {
        if self.budget.is_process_full() && self.take_warning(&mut warned.process) {
            tracing::warn!(
                memory_mib = self.shares.whole >> 20,
                "the process is close to its memory limit, and refuses to grow"
            );
        }

        let size = self.budget.keys_size(self.node.memory_use());
        let max = self.budget.keys_max().unwrap_or(self.shares.keys);
        let used_percent = size * 100 / max;
        if size > max {
            if self.take_warning(&mut warned.full) {
                let needed = mebibytes_for(size.max(self.shares.keys) * 100 / WARNING_PERCENT);
                tracing::warn!(
                    used_percent,
                    "the memory for keys is full: delete some, or give the nodes {needed} MiB"
                );
            }
        } else if used_percent >= WARNING_PERCENT && self.take_warning(&mut warned.almost_full) {
            tracing::warn!(used_percent, "the memory for keys is almost full: delete some, or add memory");
        }
    }

    /// Returns whether a warning is due, given the `last` one.
    fn take_warning(&self, last: &mut Option<Instant>) -> bool {
        let now = self.runtime.now();
        let is_due = last.is_none_or(|last| now >= last + WARNING_PAUSE);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}
