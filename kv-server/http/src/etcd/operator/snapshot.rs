//! Snapshots for `etcdctl`: one state, as a file that `etcdutl snapshot restore` takes.

use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use kv_server_cluster::server::Snapshot;
use rpc_core::runtime::Runtime;
use tokio::sync::mpsc;

use crate::etcd::call::identity;
use crate::etcd::message::{Empty, SnapshotResponse};
use crate::etcd::wire::exchange::Answers;
use crate::etcd::wire::fault::{Code, Fault};
use crate::etcd::wire::inbox::Inbox;
use crate::request::gateway::Gateway;

/// Size of the parts in which the file is sent, in bytes.
const PART_SIZE: u64 = 64 * 1024;
/// Number of parts that wait for the client at most.
const PARTS_AHEAD: usize = 4;

/// Answers with the parts of a snapshot.
pub(crate) async fn snapshot(
    gateway: &Arc<Gateway>,
    mut requests: Inbox<Empty>,
) -> Result<Answers<SnapshotResponse>, Fault> {
    requests.first(&gateway.runtime).await?;
    let identity = identity(gateway).await?;
    let Snapshot { file, revision } = gateway.node.snapshot(gateway.context()).await?;
    let size = file.metadata().map_err(failed)?.len();
    let blobs = read_ahead(&gateway.runtime, file, size);
    let parts = stream::unfold((blobs, size), move |(mut blobs, left)| async move {
        if left == 0 {
            return None;
        }
        match blobs.recv().await.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into())) {
            Ok(blob) => {
                let remaining_bytes = left - blob.len() as u64;
                let part = SnapshotResponse { header: identity.header(revision), remaining_bytes, blob };
                Some((Ok(part), (blobs, remaining_bytes)))
            }
            Err(error) => Some((Err(failed(error)), (blobs, 0))),
        }
    });
    Ok(Box::pin(parts))
}

/// Reads the parts of a file on a thread, because the disk must not stop the connections of a worker.
fn read_ahead(runtime: &Runtime, mut file: File, size: u64) -> mpsc::Receiver<io::Result<Bytes>> {
    let (sender, blobs) = mpsc::channel(PARTS_AHEAD);
    runtime.spawn_thread("etcd snapshot", async move {
        for start in (0..size).step_by(PART_SIZE as usize) {
            let mut blob = vec![0; PART_SIZE.min(size - start) as usize];
            let read = file.read_exact(&mut blob).map(|()| blob.into());
            if sender.send(read).await.is_err() {
                return;
            }
        }
    });
    blobs
}

fn failed(error: io::Error) -> Fault {
    Fault::new(
        Code::Unavailable,
        format!("the snapshot could not be read from the disk of this node: {error}"),
    )
}
