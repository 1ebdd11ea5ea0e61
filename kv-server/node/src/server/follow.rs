//! A node's means to follow a source.

use std::sync::Arc;

use kv_client_protocol::api::FollowStatus;

use super::Server;
use crate::follow::Outside;

impl Server {
    /// Lets the node follow etcd, and clusters with another key. Call this before anything is awaited after the start.
    #[doc(hidden)]
    pub fn reach_sources(&self, outside: Arc<dyn Outside>) {
        self.follow.reach(outside);
    }

    /// Tells the node that its HTTP port demands a certificate or a token, so that a UDP port for members only does not
    /// open `follow` to everyone. Call this before anything is awaited after the start.
    #[doc(hidden)]
    pub fn tell_port_guarded(&self) {
        self.service.admission.tell_port_guarded();
    }

    /// Returns the cluster's relations to other clusters, as this node knows them; `None` if the disk fails.
    #[doc(hidden)]
    pub fn follow_status(&self) -> Option<FollowStatus> {
        self.follow.status().ok()
    }
}
