//! Snapshots for `etcdctl`: one state, as a file that `etcdutl snapshot restore` takes.

use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use kv_server_cluster::server::Snapshot;

use crate::etcd::call::{Identity, identity};
use crate::etcd::message::{Empty, SnapshotResponse};
use crate::etcd::wire::exchange::Answers;
use crate::etcd::wire::fault::{Code, Fault};
use crate::etcd::wire::inbox::Inbox;
use crate::request::gateway::Gateway;

/// Size of the parts in which the file is sent, in bytes.
const PART_SIZE: u64 = 64 * 1024;

/// Answers with the parts of a snapshot.
pub(crate) async fn snapshot(
    gateway: &Arc<Gateway>,
    mut requests: Inbox<Empty>,
) -> Result<Answers<SnapshotResponse>, Fault> {
    requests.first(&gateway.runtime).await?;
    let identity = identity(gateway).await?;
    let Snapshot { file, revision } = gateway.node.snapshot(gateway.context()).await?;
    let size = file.metadata().map_err(failed)?.len();
    let parts = stream::unfold((file, size), move |(mut file, left)| async move {
        if left == 0 {
            return None;
        }
        match part(&mut file, left, &identity, revision) {
            Ok(part) => {
                let left = part.remaining_bytes;
                Some((Ok(part), (file, left)))
            }
            Err(error) => Some((Err(failed(error)), (file, 0))),
        }
    });
    Ok(Box::pin(parts))
}

/// Reads the next part of the file, of which `left` bytes are left.
fn part(file: &mut File, left: u64, identity: &Identity, revision: u64) -> io::Result<SnapshotResponse> {
    let mut blob = vec![0; left.min(PART_SIZE) as usize];
    file.read_exact(&mut blob)?;
    let remaining_bytes = left - blob.len() as u64;
    Ok(SnapshotResponse { header: identity.header(revision), remaining_bytes, blob: Bytes::from(blob) })
}

fn failed(error: io::Error) -> Fault {
    Fault::new(
        Code::Unavailable,
        format!("the snapshot could not be read from the disk of this node: {error}"),
    )
}
