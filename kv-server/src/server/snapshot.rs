//! Snapshots in the format of etcd, for the HTTP port in this process.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use kv_client::api::KvError;
use rpc_core::runtime::BoxFuture;
use tokio::sync::oneshot;

use super::Server;
use crate::{etcd_snapshot, refusal};

impl Server {
    /// Writes a snapshot in the format of etcd to a file without a name in `folder`. Returns the file and its
    /// revision. It has the keys, leases, users and roles of one state, with every write that was answered before
    /// this call. The work ends if the future is dropped.
    #[doc(hidden)]
    pub fn etcd_snapshot(&self, folder: PathBuf) -> BoxFuture<Result<(File, u64), KvError>> {
        let node = self.node.clone();
        let runtime = self.runtime.clone();
        let deadline = runtime.now() + CATCH_UP_TIME_MAX;
        let begun = self.on_node(KvError::Draining, move |_| async move {
            node.export(deadline).await.map_err(|error| refusal::of_read(error, &node))
        });
        Box::pin(async move {
            let export = begun.await?;
            let revision = export.revision();
            let (sender, written) = oneshot::channel();
            runtime.spawn_thread("etcd snapshot", async move {
                let file = etcd_snapshot::write(export, &folder, &|| !sender.is_closed());
                // The client may have disconnected.
                let _ = sender.send(file);
            });
            match written.await {
                Ok(Ok(file)) => Ok((file, revision)),
                Ok(Err(error)) => {
                    Err(KvError::Disk { reason: format!("the snapshot was not written: {error}") })
                }
                Err(_) => Err(KvError::Draining),
            }
        })
    }
}

/// Maximum time until this node has every write that was answered.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(10);
