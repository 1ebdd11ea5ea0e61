//! Operations of [`raft_node::offline`] on the data of the store. Their futures are trait objects, so that
//! they are compiled with this crate and not again with each program.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use kv_backup::{Batch, Reader};
use kv_server_machine::KvMachine;
use kv_server_machine::auth::AccessRows;
pub use kv_server_machine::record::import::{Imported, can_keep_lease, revision_for_lease};
use kv_server_machine::record::replay::Replay;
use kv_server_machine::record::{Record, replay};
use raft_node::disk::{Disk, Files};
use raft_node::offline::{self, Founded, Founder, Importer, Inspection, Losses, SnapshotStream};
use rpc_core::runtime::Runtime;

pub use crate::etcd_snapshot::EtcdUsers;
use crate::server::StartError;

type Operation<'a, T> = Pin<Box<dyn Future<Output = Result<T, StartError>> + Send + 'a>>;

/// Reads and verifies all data of a node, as [`offline::inspect`].
pub fn inspect<'a>(runtime: &'a Runtime, disk: &'a Disk) -> Operation<'a, Inspection> {
    Box::pin(offline::inspect(runtime, disk, Arc::new(KvMachine)))
}

/// Reads the history of a disk that is thrown away afterwards, as [`offline::history`].
pub fn history<'a>(runtime: &'a Runtime, copy: &'a Disk) -> Operation<'a, raft_node::startup::History> {
    Box::pin(offline::history(runtime, copy, Arc::new(KvMachine)))
}

/// Initializes an empty disk with the state in a snapshot file, as [`offline::restore`].
pub fn restore<'a>(
    runtime: &'a Runtime,
    snapshot: (Arc<dyn Files>, &'a str),
    disk: &'a Disk,
    founder: &'a Founder,
) -> Operation<'a, Founded> {
    Box::pin(offline::restore(runtime, snapshot, disk, Arc::new(KvMachine), founder))
}

/// As [`restore`], from a stream, as [`offline::restore_stream`].
pub fn restore_stream<'a>(
    runtime: &'a Runtime,
    snapshot: SnapshotStream,
    disk: &'a Disk,
    founder: &'a Founder,
) -> Operation<'a, Founded> {
    Box::pin(offline::restore_stream(runtime, snapshot, disk, Arc::new(KvMachine), founder))
}

/// Initializes an empty disk with keys and leases of another store, as [`offline::import`]. Their revisions are at
/// most `revision`, and a lease precedes its keys.
pub fn import<'a>(
    runtime: &'a Runtime,
    revision: u64,
    records: impl Iterator<Item = io::Result<Imported>> + Send + 'a,
    disk: &'a Disk,
    founder: &'a Founder,
) -> Operation<'a, Founded> {
    import_with_users(runtime, revision, EtcdUsers::default(), records, disk, founder)
}

/// As [`import`], with users and roles.
pub fn import_with_users<'a>(
    runtime: &'a Runtime,
    revision: u64,
    users: EtcdUsers,
    records: impl Iterator<Item = io::Result<Imported>> + Send + 'a,
    disk: &'a Disk,
    founder: &'a Founder,
) -> Operation<'a, Founded> {
    Box::pin(async move {
        let access =
            AccessRows::default().after_import(users.into_commands(runtime)).map_err(StartError::Disk)?;
        let access =
            access.into_list().into_iter().map(|(row, value)| Ok(Record::Access { row, value: Some(value) }));
        let records = access.chain(records.map(|record| record.map(Imported::into_record)));
        offline::import(runtime, revision, replay::commands(true, records), disk, Arc::new(Replay), founder)
            .await
    })
}

/// Initializes an empty disk with the state that a chain of backups leads to. The founder takes in the nodes at the
/// addresses `awaited` once they run.
pub fn restore_backup<'a>(
    runtime: &'a Runtime,
    mut backup: Reader,
    disk: &'a Disk,
    founder: &'a Founder,
    awaited: &'a [String],
) -> Operation<'a, Founded> {
    Box::pin(async move {
        let revision = backup.reached().revision;
        let mut importer = Importer::begin(runtime, disk, Arc::new(Replay), revision, founder).await?;
        while let Some(Batch { is_full, records }) =
            backup.next().await.map_err(|error| StartError::Disk(io::Error::other(error)))?
        {
            importer.apply(replay::commands(is_full, records.into_iter().map(Ok))).await?;
        }
        importer.finish(awaited).await
    })
}

/// Initializes an empty disk with all data of a member of a lost cluster, as [`offline::recover`].
pub fn recover<'a>(
    runtime: &'a Runtime,
    old: &'a Disk,
    disk: &'a Disk,
    founder: &'a Founder,
) -> Operation<'a, Founded> {
    Box::pin(offline::recover(runtime, old, disk, Arc::new(KvMachine), founder))
}

/// As [`recover`], without what is damaged, as [`offline::salvage`]. The losses name keys of the store.
pub fn salvage<'a>(
    runtime: &'a Runtime,
    old: &'a Disk,
    disk: &'a Disk,
    founder: &'a Founder,
) -> Operation<'a, (Founded, Losses)> {
    Box::pin(async move {
        let (founded, mut losses) =
            offline::salvage(runtime, old, disk, Arc::new(KvMachine), founder).await?;
        // Only keys have versions, and their rows begin with one byte for the class.
        for row in losses.rows.iter_mut().chain(losses.versions.iter_mut().map(|version| &mut version.key)) {
            *row = row.slice(1..);
        }
        Ok((founded, losses))
    })
}
