//! Receiver of a snapshot file in consecutive parts. It can continue an earlier attempt.

use std::fmt;
use std::io;
use std::sync::Arc;

use rpc_core::runtime::Runtime;

use super::{
    SNAPSHOT_SIZE_MAX, SUFFIX_RECEIVING, SnapshotFile, SnapshotName, SnapshotOffer, damaged, meta_of,
    on_thread, publish,
};
use crate::disk::Files;
use crate::plant;
use crate::types::SnapshotMeta;

/// Snapshot being received. Dropping it keeps the received data: a later receiver of the same offer continues
/// from there, unless the node restarted.
pub struct SnapshotReceiver {
    files: Arc<dyn Files>,
    runtime: Runtime,
    offer: SnapshotOffer,
    /// Name of the file being written. It is built from the parsed name, never taken from the sender.
    part: String,
    received: u64,
    /// Set if the finished file already exists, so nothing needs to be received.
    finished: bool,
}

impl SnapshotReceiver {
    /// Starts a transfer, or continues that of an earlier receiver of the same offer. Removes the parts of
    /// other offers.
    pub(crate) fn open(files: Arc<dyn Files>, runtime: Runtime, offer: SnapshotOffer) -> io::Result<Self> {
        let refused = |what| io::Error::new(io::ErrorKind::InvalidInput, format!("offer refused: {what}"));
        let name = SnapshotName::parse(&offer.name).ok_or_else(|| refused("no name of a snapshot"))?;
        if offer.size > SNAPSHOT_SIZE_MAX {
            return Err(refused("too large"));
        }
        let part = name.with(SUFFIX_RECEIVING);
        let names = files.list()?;
        for other in names.iter().filter(|other| other.ends_with(SUFFIX_RECEIVING) && **other != part) {
            files.remove(other)?;
        }
        let finished = names.contains(&offer.name);
        let received = if finished {
            offer.size
        } else if names.contains(&part) {
            files.size(&part)?.min(offer.size)
        } else {
            files.create(&part)?;
            0
        };
        Ok(Self { files, runtime, offer, part, received, finished })
    }

    /// Returns the offer being received.
    pub fn offer(&self) -> &SnapshotOffer {
        &self.offer
    }

    /// Returns the number of bytes received from the start, which is the offset of the next part.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Returns whether its file is still there. That of a transfer which has paused for long is removed.
    pub(crate) fn has_file(&self) -> bool {
        self.files.size(if self.finished { &self.offer.name } else { &self.part }).is_ok()
    }

    /// Returns whether all bytes were received.
    pub fn is_complete(&self) -> bool {
        self.received == self.offer.size
    }

    /// Writes the part at `offset`. Bytes that were already received are not written again. A part that
    /// starts after [`SnapshotReceiver::received`] or exceeds the offered size is ignored. Returns the new
    /// value of [`SnapshotReceiver::received`].
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<u64> {
        let end = offset.saturating_add(bytes.len() as u64);
        if offset <= self.received && end > self.received && end <= self.offer.size {
            let fresh = &bytes[(self.received - offset) as usize..];
            self.files.write(&self.part, self.received, fresh)?;
            self.received = end;
        }
        Ok(self.received)
    }

    /// Verifies the whole file and makes it durable, so that openraft can install it. A damaged file is
    /// removed (`InvalidData`), and the transfer must start again.
    pub(crate) async fn finish(self) -> io::Result<(SnapshotMeta, SnapshotFile)> {
        let runtime = self.runtime.clone();
        on_thread(&runtime, "snapshot-verify", self.verify_and_publish()).await
    }

    async fn verify_and_publish(self) -> io::Result<(SnapshotMeta, SnapshotFile)> {
        let Self { files, offer, part, .. } = self;
        if self.received != offer.size {
            return Err(damaged(&offer.name, format_args!("{} of {} bytes", self.received, offer.size)));
        }
        let lies_at = if self.finished { offer.name.clone() } else { part };
        let received =
            SnapshotFile::new(Arc::clone(&files), SnapshotOffer { name: lies_at.clone(), ..offer.clone() });
        let verified = received.verify().await;
        match &verified {
            _ if self.finished => {}
            Err(error) if error.kind() == io::ErrorKind::InvalidData => files.remove(&lies_at)?,
            Err(_) => {}
            Ok(_) if plant::INSTALL_NOT_SYNCED.is_planted() => files.rename(&lies_at, &offer.name)?,
            // A node installs the newest snapshot at its start, so this makes the installation durable.
            Ok(_) => publish(&*files, &lies_at, &offer.name).await?,
        }
        Ok((meta_of(&verified?.0), SnapshotFile::new(files, offer)))
    }
}

impl fmt::Debug for SnapshotReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReceiver")
            .field("offer", &self.offer)
            .field("received", &self.received)
            .finish_non_exhaustive()
    }
}
