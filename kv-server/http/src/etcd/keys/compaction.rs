//! Requests to compact the history.

use kv_server_node::types::history::Compaction;

use crate::etcd::call::identity;
use crate::etcd::message::{CompactionRequest, Done};
use crate::etcd::wire::fault::Fault;
use crate::request::gateway::Gateway;

/// Compacts the revisions before the given one.
pub(crate) async fn compaction(gateway: &Gateway, request: CompactionRequest) -> Result<Done, Fault> {
    let identity = identity(gateway).await?;
    let Ok(revision) = u64::try_from(request.revision) else {
        // A new store of etcd counts as compacted at -1.
        gateway.check_operator().await?;
        return Err(Fault::compacted());
    };
    match gateway.settle_with(|writer| gateway.node.compact(writer, revision)).await? {
        Compaction::Done { present } => Ok(Done { header: identity.header(present) }),
        Compaction::Passed => Err(Fault::compacted()),
        Compaction::Future => Err(Fault::future_revision()),
    }
}
