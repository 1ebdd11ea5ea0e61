//! Reads, writes and transactions, and the sessions that apply each write once. They know nothing of watches or members.

mod bound_leases;
pub(crate) mod commit;
pub(crate) mod compaction;
mod growth;
pub(super) mod hash;
pub(super) mod limits;
pub(super) mod lock_reserve;
pub(super) mod owners;
pub(super) mod prepare;
mod put_delete_cas;
pub(crate) mod read;
pub(super) mod results;
pub(super) mod sessions;
pub(super) mod space;
pub(crate) mod store_quota;
pub(crate) mod txn;
pub(super) mod write;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use tokio::sync::Semaphore;

use crate::replica::quotas::PrefixQuotas;

/// Sessions, readers and limits of space.
pub(crate) struct KeysState {
    /// Permits for opening sessions. The other clients wait in order, so that those that already have a
    /// session are served first.
    opens: Semaphore,
    /// Number of sessions that are still being closed after their client was answered.
    closing: Arc<AtomicUsize>,
    pub(super) owners: owners::Owners,
    readings: Arc<txn::Readings>,
    pub(super) lock_reserve: lock_reserve::LockReserve,
    pub(crate) prefix_quotas: Arc<PrefixQuotas>,
}

impl KeysState {
    pub(super) fn new() -> Self {
        Self {
            opens: Semaphore::new(sessions::OPENS_MAX),
            closing: Arc::default(),
            owners: owners::Owners::default(),
            readings: Arc::default(),
            lock_reserve: lock_reserve::LockReserve::default(),
            prefix_quotas: Arc::default(),
        }
    }
}
