//! Snapshots in the format of etcd.

use std::time::Duration;

use kv_client_protocol::api::KvError;
use tokio::sync::oneshot;

use super::handle::PortNode;
use crate::etcd_snapshot;
use crate::types::{Error, RequestContext, Snapshot};

/// Writes the keys, leases, users and roles of one state to a file. The work ends if the future is dropped.
pub(super) async fn write(node: PortNode, context: RequestContext) -> Result<Snapshot, Error> {
    let process = node.0.process.as_ref();
    let folder =
        process.ok_or(Error::Unsupported("backups are made with `kv-client snapshot save`"))?.folder();
    // A client that is no operator must not wait in the queue.
    node.ask(context.clone(), |call| async move {
        call.repeat(|| call.service().check_exporter(call.origin())).await
    })
    .await?;
    let _turn = node.0.snapshot_turn.lock().await;
    let context = RequestContext { timeout: CATCH_UP_TIME_MAX, ..context };
    let export = node
        .ask_node(context, |call| async move { call.repeat(|| call.service().export(call.origin())).await });
    let export = export.await?;
    let revision = export.revision();
    let (sender, written) = oneshot::channel();
    node.0.runtime.spawn_thread("etcd snapshot", async move {
        let file = etcd_snapshot::write(export, &folder, &|| !sender.is_closed()).await;
        // The client may have disconnected.
        let _ = sender.send(file);
    });
    match written.await {
        Ok(Ok(file)) => Ok(Snapshot { file, revision }),
        Ok(Err(error)) => Err(Error::disk(format_args!("the snapshot was not written: {error}"))),
        Err(_) => Err(KvError::Draining.into()),
    }
}

/// Maximum time until this node has every write that was answered.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(10);
