//! Requests of operators about nodes, members and alarms. They do not read or write the keys of clients.

pub(crate) mod admin;
pub(super) mod alarms;
mod faults;
pub(super) mod http;
pub(super) mod keys;
pub(super) mod load;
pub(super) mod removal;
pub(super) mod roster;
pub mod silence;

use std::sync::Arc;

use rpc_core::driver::fault::LinkFaults;
use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Instant;

use super::ServiceConfig;
use super::keys::store_quota::Quota;

/// Facts about this node that its program sets and operators see.
pub struct ClusterState {
    started: Instant,
    /// Set if link faults were enabled at the start.
    pub(super) faults: Option<faults::Faults>,
    /// See [`ServiceConfig::usage`].
    usage: Option<fn() -> Option<Usage>>,
    /// See [`ServiceConfig::http_url`].
    pub(super) http_url: Option<String>,
    /// Tells whether the cluster has removed this node.
    pub removal: removal::Removal,
    /// Members that do not answer it.
    pub silences: silence::Silences,
    pub(crate) quota: Quota,
    /// Keys with which clients have connected.
    pub shown_keys: Arc<keys::ShownKeys>,
}

impl ClusterState {
    pub(super) fn new(started: Instant, config: &ServiceConfig, faults: Option<LinkFaults>) -> Self {
        Self {
            started,
            faults: faults.map(faults::Faults::new),
            usage: config.usage,
            http_url: config.http_url.clone(),
            removal: removal::Removal::default(),
            silences: silence::Silences::default(),
            quota: Quota::new(config.quota),
            shown_keys: Arc::default(),
        }
    }
}
