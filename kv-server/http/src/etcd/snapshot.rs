//! Snapshots for `etcdctl`: one state, as a file that `etcdutl snapshot restore` takes.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use kv_client::api::{AuthAnswer, AuthQuestion, Consistency, Item, KeyRange, LeasesRequest, PAGE_KEYS_MAX};
use kv_etcd_file::{KeyValue, Lease, Writer};
use tokio::sync::oneshot;

use super::call::{Identity, identity, step};
use super::convert::int;
use super::exchange::Answers;
use super::fault::{Code, Fault};
use super::inbox::Inbox;
use super::message::{Empty, SnapshotResponse};
use super::range::{Query, Scan};
use crate::gateway::Gateway;
use crate::store::Store;

/// Size of the parts in which the file is sent, in bytes.
const PART_SIZE: u64 = 64 * 1024;

/// Answers with the parts of a snapshot.
pub(crate) async fn snapshot<S: Store>(
    gateway: &Arc<Gateway<S>>,
    mut requests: Inbox<Empty>,
) -> Result<Answers<SnapshotResponse>, Fault> {
    requests.first(&gateway.runtime).await?;
    gateway.check_operator().await?;
    let identity = identity(gateway).await?;
    let (file, revision) = match gateway.site.compactions.as_ref().and_then(|node| node.snapshot()) {
        Some(written) => written.await?,
        None => write_as_client(gateway).await?,
    };
    // The node has caught up meanwhile, and may have learned that the client is no operator.
    gateway.check_operator().await?;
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

/// Writes the keys and leases to a file, for a port without a node of its own. Also returns the revision.
async fn write_as_client<S: Store>(gateway: &Arc<Gateway<S>>) -> Result<(File, u64), Fault> {
    let Some(folder) = gateway.site.folder.clone() else {
        return Err(Fault::new(Code::Unimplemented, "backups are made with `kv-client snapshot save`"));
    };
    // A client cannot read the hashes of passwords, and a file without users would be open to everyone.
    if !matches!(gateway.store.auth(AuthQuestion::Status).await?, AuthAnswer::Status { enabled: false, .. }) {
        return Err(Fault::new(
            Code::Unimplemented,
            "backups with users are made with `kv-client snapshot save`",
        ));
    }
    // Neither file has a name, so both are gone when the answer ends.
    let create = || tempfile::tempfile_in(&folder).map_err(failed);
    let (mut writer, mut file) = (Writer::new(create()?), create()?);
    let mut next = Some(0);
    while let Some(from) = next {
        let consistency = Consistency::Linearizable;
        let page = LeasesRequest { from, limit: PAGE_KEYS_MAX, keys: false, consistency };
        let reply = gateway.store.leases(page).await?;
        let seconds = |ms: u64| int(ms.div_ceil(1_000));
        reply.leases.iter().for_each(|it| writer.lease(Lease { id: int(it.lease), ttl: seconds(it.ttl_ms) }));
        next = reply.next;
    }
    let mut scan = Scan::new(Query::all(KeyRange::default()));
    loop {
        let is_last = step(gateway, &mut scan).await?;
        scan.drain().into_iter().try_for_each(|item| writer.key(&key(item))).map_err(failed)?;
        if is_last {
            break;
        }
    }
    let revision = scan.revision();
    let (sender, written) = oneshot::channel();
    gateway.runtime.spawn_thread("etcd snapshot", async move {
        let finished = writer.finish(revision, &mut file).and_then(|()| file.rewind()).map(|()| file);
        // The client may have disconnected.
        let _ = sender.send(finished);
    });
    let file = written.await.map_err(|_| Fault::stopped())?.map_err(failed)?;
    Ok((file, revision))
}

fn key(item: Item) -> KeyValue {
    KeyValue {
        key: item.key.into(),
        create_revision: int(item.created),
        mod_revision: int(item.modified),
        version: int(item.version),
        value: item.value.unwrap_or_default().into(),
        lease: int(item.lease.unwrap_or_default()),
    }
}

fn failed(error: io::Error) -> Fault {
    Fault::new(
        Code::Unavailable,
        format!("the snapshot could not be written to the disk of this node: {error}"),
    )
}
