//! Changes of keys for the clients that wait for them, on both ports. Nothing here writes.

mod history;
pub(crate) mod subscriptions;
pub(crate) mod wait_sets;
mod watch;
pub(crate) mod watch_budget;

use std::sync::{Arc, OnceLock};

use kv_client_protocol::api::ClientLoad;
use rpc_core::runtime::Runtime;
use tokio::sync::SetOnce;

use super::Running;
use super::admit::AdmissionState;
use crate::replica::memory_budget::MemoryBudget;

/// Open watches of both ports.
pub(crate) struct WatchesState {
    /// Made for the first watch, when the workers are known.
    hub: OnceLock<Arc<subscriptions::Hub>>,
    /// Permits for the watches over UDP that wait.
    long_polls: watch_budget::WatchBudget,
    wait_sets: Arc<wait_sets::WaitSets>,
}

/// State that serves the watches of a running node.
#[derive(Clone, Copy)]
pub(crate) struct Watches<'a> {
    pub(super) state: &'a WatchesState,
    pub(crate) running: &'a Running,
    pub(crate) runtime: &'a Runtime,
    pub(super) workers: &'a Runtime,
    pub(super) admission: &'a AdmissionState,
    /// Set when the node starts to stop, which ends all calls that wait.
    pub(crate) draining: &'a SetOnce<()>,
}

impl WatchesState {
    pub(super) fn new(memory: &Arc<MemoryBudget>) -> Self {
        Self {
            hub: OnceLock::new(),
            long_polls: watch_budget::WatchBudget::new(memory),
            wait_sets: Arc::new(wait_sets::WaitSets::new(watch_budget::WatchBudget::new(memory))),
        }
    }

    /// Returns a function that counts the watches of each client. It visits all of them, so a worker should call it.
    pub(super) fn counter(&self) -> impl FnOnce() -> Vec<ClientLoad> + Send + use<> {
        let hub = self.hub.get().cloned();
        let wait_sets = Arc::clone(&self.wait_sets);
        move || {
            let watches = hub.map(|hub| hub.watch_counts()).unwrap_or_default();
            let watchers = watches.into_iter().map(|(sender, watches)| ClientLoad {
                client: sender.to_string(),
                watches,
                ..ClientLoad::default()
            });
            watchers.chain(wait_sets.loads()).collect()
        }
    }
}
