//! Entry points of the UDP methods for backups, the size and standbys, with one module for each trait of the protocol.
//!
//! They pass the admission of the node's service, as its own methods do.

mod backup;
mod size;
mod standby;

use std::sync::{Arc, OnceLock};

use kv_client_protocol::api;
use kv_server_node::service::Service;
use rpc_core::rpc::Services;

use crate::backup::Backups;
use crate::size::leader::Sizing;
use crate::standby::Replicator;
use crate::standby::cluster::followed_services;
use crate::standby::members::standby_member_services;

/// Features that stand above the service of a node.
pub(crate) struct Features {
    service: Arc<Service>,
    sizing: Sizing,
    /// Not set while the socket serves the repair of the data.
    parts: OnceLock<Parts>,
}

/// Features that need the Raft node.
struct Parts {
    replicator: Arc<Replicator>,
    backups: Option<Arc<Backups>>,
}

impl Features {
    pub(crate) fn new(service: Arc<Service>, sizing: Sizing) -> Self {
        Self { service, sizing, parts: OnceLock::new() }
    }

    /// Must be called before the service starts.
    pub(crate) fn start(&self, replicator: Arc<Replicator>, backups: Option<Arc<Backups>>) {
        assert!(self.parts.set(Parts { replicator, backups }).is_ok(), "a node starts once");
    }

    /// Returns the standby of a node whose service has started.
    pub(crate) fn replicator(&self) -> &Arc<Replicator> {
        &self.parts.get().expect("the features start before the service").replicator
    }

    /// Returns the backups, if the node has started and makes any.
    pub(crate) fn backups(&self) -> Option<&Arc<Backups>> {
        self.parts.get()?.backups.as_ref()
    }

    /// Returns their methods for a peer.
    pub(crate) fn services(self: &Arc<Self>) -> Services {
        api::kv_size_services(Arc::clone(self))
            .merge(api::kv_backup_services(Arc::clone(self)))
            .merge(api::kv_standby_services(Arc::clone(self)))
            .merge(followed_services(Arc::clone(self)))
            .merge(standby_member_services(Arc::clone(self)))
    }
}
