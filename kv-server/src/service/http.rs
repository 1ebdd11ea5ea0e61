//! Requests that only HTTP ports make: for the address of this node's port, and the maintenance of etcd's API.

use kv_client::api::{HttpAddress, KvHttp};
use kv_port::Error;
use raft_node::host::Export;
use rpc_core::rpc::{Ctx, Never};

use super::Service;
use super::operation::Operation;
use super::origin::Origin;
use crate::machine::LEVEL_LARGE;
use crate::whole;

impl KvHttp for Service {
    async fn http_address(&self, _ctx: Ctx) -> Result<HttpAddress, Never> {
        // The URL is known when the node runs.
        self.running.wait().await;
        Ok(HttpAddress { url: self.http_url.get().cloned() })
    }
}

impl Service {
    /// Checks that a client of the port may make the requests of operators.
    pub(crate) async fn check_operator(&self, origin: Origin<'_>) -> Result<(), Error> {
        self.admit(origin, Operation::Operate).await.map(drop)
    }

    /// Gives the space of deleted keys back to the file system.
    pub(crate) async fn defragment(&self, origin: Origin<'_>) -> Result<(), Error> {
        let admitted = self.admit(origin, Operation::Operate).await?;
        let node = &admitted.running.node;
        admitted.serve(async { node.defragment().await.map_err(Error::disk) }).await
    }

    /// Begins to export a state that has every write that was answered before.
    pub(crate) async fn export(&self, origin: Origin<'_>) -> Result<Export, Error> {
        let admitted = self.admit(origin, Operation::Snapshot).await?;
        let (node, deadline) = (&admitted.running.node, admitted.deadline);
        admitted.serve(whole::only_whole(node, node.export(deadline))).await
    }

    /// Returns whether the HTTP ports of all members know ids of events that name the cluster.
    pub(crate) fn names_event_clusters(&self) -> bool {
        self.running.get().is_some_and(|running| running.node.level() >= LEVEL_LARGE)
    }
}
