//! Snapshot in the format of etcd from the keys and leases that a client can read.

use std::io::Seek;
use std::path::PathBuf;

use kv_client::api::{
    AuthAnswer, AuthQuestion, Consistency, Item, KeyRange, KvError, LeasesRequest, PAGE_KEYS_MAX,
    ReadRequest, Wanted,
};
use kv_etcd_file::{KeyValue, Lease, Writer};
use kv_port::{Error, Snapshot};
use rpc_core::runtime::Runtime;
use tokio::sync::oneshot;

use super::store::Store;
use super::wire;

/// Writes the keys and leases to a file in `folder`.
pub(super) async fn write(
    store: impl Store,
    runtime: &Runtime,
    folder: Option<PathBuf>,
) -> Result<Snapshot, Error> {
    let folder = folder.ok_or(Error::Unsupported("backups are made with `kv-client snapshot save`"))?;
    // A client cannot read the hashes of passwords, and a file without users would be open to everyone.
    let users = store.auth(AuthQuestion::Status).await.map_err(wire::error)?;
    if !matches!(users, AuthAnswer::Status { enabled: false, .. }) {
        return Err(Error::Unsupported("backups with users are made with `kv-client snapshot save`"));
    }
    // Neither file has a name, so both are gone when the answer ends.
    let create = || tempfile::tempfile_in(&folder).map_err(Error::disk);
    let mut writer = Writer::new(create()?);
    let mut file = create()?;
    let consistency = Consistency::Linearizable;
    let mut next = Some(0);
    while let Some(from) = next {
        let page = LeasesRequest { from, limit: PAGE_KEYS_MAX, keys: false, consistency };
        let reply = store.leases(page).await.map_err(wire::error)?;
        for lease in &reply.leases {
            writer.lease(Lease { id: lease.lease.cast_signed(), ttl: int(lease.ttl_ms.div_ceil(1_000)) });
        }
        next = reply.next;
    }
    let mut request = ReadRequest {
        keys: KeyRange::default(),
        at: None,
        limit: PAGE_KEYS_MAX,
        what: Wanted::Values,
        consistency,
    };
    let revision = loop {
        let page = store.read(request.clone()).await.map_err(wire::error)?;
        let next = request.next(&page);
        for item in page.items {
            writer.key(&key(item)).map_err(Error::disk)?;
        }
        match next {
            Some(next) => request = next,
            None => break page.revision,
        }
    };
    let (sender, written) = oneshot::channel();
    runtime.spawn_thread("etcd snapshot", async move {
        let finished = writer.finish(revision, &mut file).and_then(|()| file.rewind()).map(|()| file);
        // The client may have disconnected.
        let _ = sender.send(finished);
    });
    let file = written.await.map_err(|_| KvError::Draining)?.map_err(Error::disk)?;
    Ok(Snapshot { file, revision })
}

fn key(item: Item) -> KeyValue {
    KeyValue {
        key: item.key.into(),
        create_revision: int(item.created),
        mod_revision: int(item.modified),
        version: int(item.version),
        value: item.value.unwrap_or_default().into(),
        lease: item.lease.unwrap_or_default().cast_signed(),
    }
}

fn int(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
