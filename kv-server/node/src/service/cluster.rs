//! Requests of operators about nodes, members, alarms and following. They do not read or write the keys of clients.

pub(crate) mod admin;
pub(super) mod alarms;
mod faults;
mod follow;
pub(super) mod http;
pub(super) mod keys;
pub(super) mod load;
pub(super) mod removal;
pub(super) mod roster;
pub(crate) mod silence;
pub(super) mod size;

use std::sync::{Arc, OnceLock};

use rpc_core::driver::fault::LinkFaults;
use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Instant;

use super::keys::store_quota::Quota;

/// Facts about this node that its program sets and operators see.
pub(crate) struct ClusterState {
    started: Instant,
    /// Set if link faults were enabled at the start.
    pub(super) faults: Option<faults::Faults>,
    /// Reads the resource usage of this process. Not set in a simulation, which must not depend on the
    /// machine.
    usage: OnceLock<fn() -> Option<Usage>>,
    /// URL of the node's HTTP port. Not set if it has none.
    pub(super) http_url: OnceLock<String>,
    pub(crate) removal: removal::Removal,
    pub(crate) silences: silence::Silences,
    pub(crate) quota: Quota,
    pub(crate) sizing: size::Sizing,
    pub(crate) shown_keys: Arc<keys::ShownKeys>,
}

impl ClusterState {
    pub(super) fn new(started: Instant, faults: Option<LinkFaults>) -> Self {
        Self {
            started,
            faults: faults.map(faults::Faults::new),
            usage: OnceLock::new(),
            http_url: OnceLock::new(),
            removal: removal::Removal::default(),
            silences: silence::Silences::default(),
            quota: Quota::default(),
            sizing: size::Sizing::default(),
            shown_keys: Arc::default(),
        }
    }

    /// Adds the result of `usage` to the counters in the status from now on. Only the first call has an effect.
    pub(crate) fn tell_usage(&self, usage: fn() -> Option<Usage>) {
        let _ = self.usage.set(usage);
    }

    /// Tells other nodes the URL of this node's HTTP port from now on. Only the first call has an effect.
    pub(crate) fn tell_http_url(&self, url: String) {
        let _ = self.http_url.set(url);
    }
}
