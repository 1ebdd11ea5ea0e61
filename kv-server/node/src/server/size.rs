//! Start of the parts that a node has in a cluster with a size.

use std::sync::Arc;

use raft_node::resolver::KnownAddresses;

use super::Server;
use crate::size::SizeConfig;
use crate::size::applicant::Applicant;

impl Server {
    /// Lets this node take its place by itself, and serve the requests about the size while it leads. `others` are
    /// addresses of other nodes. Call this once, before anything is awaited after the start.
    #[doc(hidden)]
    pub fn keep_size(&self, config: SizeConfig, others: Vec<String>, resolver: Arc<dyn KnownAddresses>) {
        // Only the first call has an effect.
        let _ = self.service.cluster.sizing.pattern.set(config.pattern.clone());
        let applicant = Applicant {
            runtime: self.runtime.clone(),
            node: self.node.clone(),
            peer: self.peer.clone(),
            resolver,
            config,
            backups: self.backups().cloned(),
            others,
        };
        self.runtime.spawn("place", applicant.run());
    }
}
