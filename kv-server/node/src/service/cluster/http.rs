//! Requests that only HTTP ports make: for the address of this node's port, and the maintenance of etcd's API.

use std::time::Duration;

use kv_client_protocol::api::{HttpAddress, KvHttp};
use kv_port::Error;
use raft_node::host::Export;
use raft_node::status::Status;
use rpc_core::rpc::{Ctx, Never};
use rpc_core::runtime::Runtime;

use crate::machine::levels::LEVEL_LARGE;
use crate::replica::whole;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;
use crate::service::{Running, Service};

impl KvHttp for Service {
    async fn http_address(&self, _ctx: Ctx) -> Result<HttpAddress, Never> {
        // The URL is known when the node runs.
        self.running.wait().await;
        Ok(HttpAddress { url: self.cluster.http_url.get().cloned() })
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

    /// Checks that a client may ask for a snapshot, as far as this node knows.
    pub(crate) async fn check_exporter(&self, origin: Origin<'_>) -> Result<(), Error> {
        let is_alone = self.running.wait().await.is_alone(&self.runtime).await;
        let operation = if is_alone { Operation::OwnSnapshot } else { Operation::Operate };
        self.admit(origin, operation).await.map(drop)
    }

    /// Begins to export a state that has every write that was answered before. Without a quorum, it exports the state of this
    /// node, as etcd does: that is the first step of a recovery.
    pub(crate) async fn export(&self, origin: Origin<'_>) -> Result<Export, Error> {
        if self.running.wait().await.is_alone(&self.runtime).await {
            let admitted = self.admit(origin, Operation::OwnSnapshot).await?;
            let node = &admitted.running.node;
            tracing::warn!(
                "this node has no leader, so its snapshot may lack the last writes of the cluster"
            );
            return admitted.serve(whole::only_whole(node, node.export_own())).await;
        }
        let admitted = self.admit(origin, Operation::Snapshot).await?;
        let (node, deadline) = (&admitted.running.node, admitted.deadline);
        // If the quorum is lost meanwhile, the next attempt must still find time.
        let deadline = deadline.min(self.runtime.now() + 2 * ELECTION_TIME);
        admitted.serve(whole::only_whole(node, node.export(deadline))).await
    }
}

impl Running {
    /// Returns whether the node has no leader, and finds none in the time of an election.
    async fn is_alone(&self, runtime: &Runtime) -> bool {
        let node = &self.node;
        let is_led = |status: &Status| status.is_ready() && node.hears_leader();
        node.wait_for(is_led, runtime.now() + ELECTION_TIME).await.is_err()
    }

    /// Returns whether the HTTP ports of all members know ids of events that name the cluster.
    pub(crate) fn names_event_clusters(&self) -> bool {
        self.node.level() >= LEVEL_LARGE
    }
}

const ELECTION_TIME: Duration = Duration::from_secs(1);
