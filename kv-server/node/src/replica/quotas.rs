//! Quotas by prefix, and their use at this replica. They are settings of the node, not a part of the state.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kv_server_machine::{KvMachine, keys, row_key};
use parking_lot::Mutex;
use raft_node::Node;
use rpc_core::runtime::Instant;

use super::in_flight::InFlight;

/// Limits of the existing keys that begin with a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixQuota {
    /// Prefix; empty for all keys.
    pub prefix: Bytes,
    /// Maximum number of keys.
    pub keys_max: Option<u64>,
    /// Maximum size of the keys and values.
    pub bytes_max: Option<u64>,
}

/// Quota with its present use.
#[derive(Clone, Debug)]
pub struct QuotaUse {
    /// Prefix and limits.
    pub quota: PrefixQuota,
    /// Number of keys.
    pub keys: u64,
    /// Size of the keys and values.
    pub bytes: u64,
}

impl QuotaUse {
    /// Returns the use of a quota, or `None` while its prefix is not counted.
    pub(crate) fn of(node: &Node<KvMachine>, quota: &PrefixQuota) -> Option<Self> {
        let total = node.total(&row_key(&quota.prefix))?;
        Some(Self { quota: quota.clone(), keys: total.count, bytes: keys::size_of_rows(total) })
    }
}

/// Quota that a node enforces.
pub(crate) struct ActiveQuota {
    pub(crate) quota: PrefixQuota,
    pub(crate) keys_in_flight: Arc<InFlight>,
    pub(crate) bytes_in_flight: Arc<InFlight>,
    warned_at: Mutex<Option<Instant>>,
}

impl ActiveQuota {
    /// Returns whether a refusal should be logged now, and notes that it is.
    pub(crate) fn take_warning(&self, now: Instant) -> bool {
        let mut warned_at = self.warned_at.lock();
        let is_due = warned_at.is_none_or(|at| now >= at + WARNING_PAUSE);
        if is_due {
            *warned_at = Some(now);
        }
        is_due
    }
}

/// Minimum time between two warnings about one quota.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Quotas of one node.
#[derive(Default)]
pub(crate) struct PrefixQuotas {
    /// Ascending by prefix.
    all: Mutex<Arc<[ActiveQuota]>>,
    /// Set with the first quota. Until then, a write takes no lock here.
    used: OnceLock<()>,
    /// Lets one step of counting run between two rounds of the other tasks, however many writes wait.
    turnstile: tokio::sync::Mutex<()>,
}

impl PrefixQuotas {
    /// Replaces the quotas. Returns true if these are the first since the start.
    pub(crate) fn replace(&self, mut quotas: Vec<PrefixQuota>) -> bool {
        let has_any = !quotas.is_empty();
        quotas.sort_by(|a, b| a.prefix.cmp(&b.prefix));

        let mut all = self.all.lock();
        let activate = |quota: PrefixQuota| {
            // The writes in flight count against the new limits too.
            let old = all.iter().find(|old| old.quota.prefix == quota.prefix);
            ActiveQuota {
                quota,
                keys_in_flight: old.map(|old| Arc::clone(&old.keys_in_flight)).unwrap_or_default(),
                bytes_in_flight: old.map(|old| Arc::clone(&old.bytes_in_flight)).unwrap_or_default(),
                warned_at: Mutex::new(None),
            }
        };
        *all = quotas.into_iter().map(activate).collect();
        has_any && self.used.set(()).is_ok()
    }

    pub(crate) fn is_used(&self) -> bool {
        self.used.get().is_some()
    }

    pub(crate) fn all(&self) -> Arc<[ActiveQuota]> {
        self.all.lock().clone()
    }

    /// Returns the use of a quota. It walks the keys only for a new prefix, and after a start or a snapshot.
    pub(crate) async fn count(&self, node: &Node<KvMachine>, quota: &PrefixQuota) -> QuotaUse {
        loop {
            if let Some(used) = QuotaUse::of(node, quota) {
                return used;
            }
            let _first = self.turnstile.lock().await;
            node.count_total(&row_key(&quota.prefix));
            tokio::task::yield_now().await;
        }
    }

    /// Makes the node keep the totals of exactly the present prefixes.
    pub(crate) async fn count_all(&self, node: &Node<KvMachine>) {
        let quotas = self.all();
        let prefixes: Vec<Bytes> = quotas.iter().map(|active| row_key(&active.quota.prefix)).collect();
        node.retain_totals(&prefixes);
        for active in quotas.iter() {
            self.count(node, &active.quota).await;
        }
    }
}
