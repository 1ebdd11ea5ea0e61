//! Snapshots for backups: as fresh as a linearizable read, and transferred in parts. Exports are as fresh.

use rpc_core::runtime::Instant;

use crate::lifecycle::Lifecycle;
use crate::mvcc::Export;
use crate::outcome::ReadError;
use crate::requests::proposals::Proposals;
use crate::requests::reads;
use crate::snapshot::SnapshotOffer;

/// Snapshot that can be read in parts from the node that wrote it. The node removes it when it is no longer being read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// Name, size and checksum of the snapshot.
    pub offer: SnapshotOffer,
    /// Log index of the last entry in the snapshot.
    pub index: u64,
    /// Revision of that entry.
    pub revision: u64,
}

/// Returns a snapshot that contains every write that was answered before this call. Writes one if necessary.
pub(crate) async fn take(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    deadline: Instant,
) -> Result<Backup, ReadError> {
    reads::catch_up(lifecycle, proposals, deadline).await?;
    let file = lifecycle.engine.snapshots.file_for_client();
    match lifecycle.runtime.timeout_at(deadline, file).await {
        Ok(Ok((head, file))) => {
            let index = head.last_applied.map_or(0, |last| last.index);
            Ok(Backup { offer: file.offer().clone(), index, revision: head.revision() })
        }
        Ok(Err(error)) => Err(ReadError::Disk(error)),
        Err(_) => Err(ReadError::Deadline),
    }
}

/// Starts an export that contains every write that was answered before this call.
pub(crate) async fn export(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    deadline: Instant,
) -> Result<Export, ReadError> {
    reads::catch_up(lifecycle, proposals, deadline).await?;
    lifecycle.engine.snapshots.export().await.map_err(ReadError::Disk)
}
