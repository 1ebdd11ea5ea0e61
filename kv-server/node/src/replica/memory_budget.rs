//! The node's memory budget: what the state and the clients are charged against their [`Shares`].
//!
//! The state comes first, because a node cannot refuse what others have committed. Clients borrow what it leaves, and give that
//! back as it grows. The charges are estimates, so the real use of the process lowers all limits when it nears the whole.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use kv_server_machine::KvMachine;
use raft_node::Node;
use raft_node::mvcc::{MemoryUse, index_size_of};

use super::in_flight::{InFlight, Usage};
use crate::memory::{BackupLimits, Shares};

mod backstop;
pub(crate) mod keeper;

/// Memory in bytes for the two rows of a lease in the buffers and the cache of the store.
const LEASE_MEMORY: u64 = 512;

/// Budget of one node. All sizes are in bytes. Nothing is limited until it has shares, or a limit for the keys.
#[derive(Debug)]
pub struct MemoryBudget {
    shares: Option<Shares>,
    keys_share: OnceLock<u64>,
    /// New keys that the state may not show yet.
    pub(crate) in_flight: Arc<InFlight>,
    /// Charges of the HTTP port, of the other clients, and of the backups.
    http_size: AtomicU64,
    others_size: Arc<AtomicU64>,
    backups_size: Arc<AtomicU64>,

    // The keeper sets the rest.
    lease_count: AtomicU64,
    refuses_leases: AtomicBool,
    /// Limit of the keys by the real use of the process.
    keys_ceiling: AtomicU64,
    /// Memory for all clients: their share, and what they may borrow.
    clients_max: AtomicU64,
    is_process_full: AtomicBool,
}

/// Returns the charge of a new key.
pub(crate) fn charge_of_key(key: &[u8]) -> u64 {
    // Its row has one byte more, for the class.
    index_size_of(1, key.len() + 1) as u64
}

impl MemoryBudget {
    pub(crate) fn new(shares: Option<Shares>) -> Self {
        Self {
            shares,
            keys_share: shares.map(|shares| OnceLock::from(shares.keys)).unwrap_or_default(),
            in_flight: Arc::default(),
            http_size: AtomicU64::new(0),
            others_size: Arc::default(),
            backups_size: Arc::default(),
            lease_count: AtomicU64::new(0),
            refuses_leases: AtomicBool::new(false),
            keys_ceiling: AtomicU64::new(u64::MAX),
            clients_max: AtomicU64::new(u64::MAX),
            is_process_full: AtomicBool::new(false),
        }
    }

    /// Sets the share of the keys alone. Only the first call has an effect.
    pub fn limit_keys(&self, size_max: u64) {
        let _ = self.keys_share.set(size_max);
    }

    /// Returns the size above which the store is full, if there is one. The process may refuse keys earlier, but only for the
    /// moment: with so few of them, it is the load that takes its memory.
    pub fn keys_max(&self) -> Option<u64> {
        self.keys_share.get().map(|&share| self.keys_ceiling.load(Relaxed).clamp(share / 2, share))
    }

    /// Returns that size if the keys of `node` are above it.
    pub fn exceeded(&self, node: &Node<KvMachine>) -> Option<u64> {
        self.keys_max().filter(|&max| self.keys_size(node.memory_use()) > max)
    }

    /// Returns the part of that size which is used.
    pub fn used_ratio(&self, node: &Node<KvMachine>) -> Option<f64> {
        let max = self.keys_max()?;
        Some(self.keys_size(node.memory_use()) as f64 / max.max(1) as f64)
    }

    /// Returns the use of the limit that applies to new keys now.
    pub(crate) fn usage(&self, node: &Node<KvMachine>) -> Usage {
        let included = self.in_flight.included();
        let max = self.keys_share.get().map_or(u64::MAX, |share| self.keys_ceiling.load(Relaxed).min(*share));
        Usage { included, used: self.keys_size(node.memory_use()), max }
    }

    /// Returns whether the store is full, and has used up the leases that it keeps for locks.
    pub(crate) fn refuses_leases(&self) -> bool {
        self.refuses_leases.load(Relaxed)
    }

    /// Returns whether puts must wait until the leader has shortened the history.
    pub fn is_history_full(&self, node: &Node<KvMachine>) -> bool {
        self.shares.as_ref().is_some_and(|shares| {
            let state = node.memory_use();
            state.history as u64 > self.history_max(shares, state)
        })
    }

    /// Notes the charges of the HTTP port, and returns the memory that it may use.
    pub fn settle_with_http(&self, size: u64) -> u64 {
        self.http_size.store(size, Relaxed);
        self.left_by_backups().saturating_sub(self.others_size.load(Relaxed)).max(self.clients_min())
    }

    /// Returns whether the clients outside of the HTTP port may hold `more` bytes than they do.
    pub(crate) fn has_room(&self, more: u64) -> bool {
        let http_size = self.http_size.load(Relaxed).max(self.clients_min());
        let max = self.left_by_backups().saturating_sub(http_size).max(self.clients_min());
        self.others_size.load(Relaxed) + more <= max
    }

    /// Charges memory to those clients, whether it fits or not.
    pub(crate) fn charge(&self, size: u64) -> ClientCharge {
        ClientCharge::new(&self.others_size, size)
    }

    /// Charges memory to the backups. A full node must keep backing up, so it is the clients that give way.
    pub fn charge_backups(&self, size: u64) -> ClientCharge {
        ClientCharge::new(&self.backups_size, size)
    }

    /// Returns the sizes of the buffers that backups may use.
    pub fn backup_limits(&self) -> BackupLimits {
        BackupLimits::of(self.shares.as_ref().map_or(u64::MAX, |shares| shares.whole))
    }

    /// Returns whether the real use of the process is close to the whole.
    fn is_process_full(&self) -> bool {
        self.is_process_full.load(Relaxed)
    }

    /// Returns the charges by their names in the status, if the node has shares.
    pub fn counters(&self, node: &Node<KvMachine>) -> Vec<(String, u64)> {
        if self.shares.as_ref().is_none() {
            return Vec::new();
        }
        let state = node.memory_use();
        vec![
            ("charged_keys_bytes".to_owned(), self.keys_size(state)),
            ("charged_history_bytes".to_owned(), state.history as u64),
            ("charged_sessions_bytes".to_owned(), state.sessions as u64),
            ("charged_clients_bytes".to_owned(), self.clients_size()),
        ]
    }

    fn clients_size(&self) -> u64 {
        self.http_size.load(Relaxed) + self.others_size.load(Relaxed) + self.backups_size.load(Relaxed)
    }

    fn left_by_backups(&self) -> u64 {
        self.clients_max.load(Relaxed).saturating_sub(self.backups_size.load(Relaxed))
    }

    /// Returns the memory that the HTTP port and the other clients keep, whatever the rest takes.
    fn clients_min(&self) -> u64 {
        self.shares.as_ref().map_or(0, |shares| shares.clients / 4)
    }

    /// Returns what counts against the share of the keys. That includes sessions beyond their own share.
    fn keys_size(&self, state: MemoryUse) -> u64 {
        let sessions =
            self.shares.as_ref().map_or(0, |shares| (state.sessions as u64).saturating_sub(shares.sessions));
        state.rows as u64 + self.lease_count.load(Relaxed) * LEASE_MEMORY + sessions
    }

    /// Only the leader shortens the history. So unless a process is full, this follows the charges, which all members share.
    fn history_max(&self, shares: &Shares, state: MemoryUse) -> u64 {
        if self.is_process_full() {
            return shares.history;
        }
        shares.history + shares.keys.saturating_sub(self.keys_size(state))
    }
}

/// Memory that a client holds until this is dropped.
#[derive(Debug)]
pub struct ClientCharge {
    total: Arc<AtomicU64>,
    size: u64,
}

impl ClientCharge {
    fn new(total: &Arc<AtomicU64>, size: u64) -> Self {
        total.fetch_add(size, Relaxed);
        Self { total: Arc::clone(total), size }
    }
}

impl Drop for ClientCharge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.size, Relaxed);
    }
}
