//! Incoming snapshots: one at a time, in parts, which may arrive in any order.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::sync::Mutex;

use crate::network::messages::{Denied, SnapshotPart};
use crate::network::part_window::PARTS_MAX;
use crate::snapshot::{SnapshotFile, SnapshotOffer, SnapshotReceiver};
use crate::state::any_machine::AnyEngine;
use crate::types::SnapshotMeta;

/// Snapshot that is being received.
#[derive(Default)]
pub(super) struct Incoming {
    current: Mutex<Option<Current>>,
}

struct Current {
    name: String,
    receiver: SnapshotReceiver,
    /// Parts that arrived before earlier ones, by offset.
    early: BTreeMap<u64, Bytes>,
}

impl Incoming {
    /// Starts or continues to receive a snapshot. Returns the number of bytes already received.
    pub(super) async fn begin(&self, engine: &AnyEngine, offer: SnapshotOffer) -> Result<u64, Denied> {
        let mut current = self.current.lock().await;
        if let Some(current) =
            current.as_ref().filter(|current| current.name == offer.name && current.receiver.has_file())
        {
            return Ok(current.receiver.received());
        }
        // The received part of another snapshot stays on the disk until it is no longer useful.
        *current = None;
        let name = offer.name.clone();
        let receiver = engine.receive_snapshot(offer).map_err(|error| Denied::Disk(error.to_string()))?;
        let received = receiver.received();
        *current = Some(Current { name, receiver, early: BTreeMap::new() });
        Ok(received)
    }

    /// Processes a part. Returns the number of contiguous bytes received from the start.
    pub(super) async fn part(&self, part: SnapshotPart) -> Result<u64, Denied> {
        let mut current = self.current.lock().await;
        let Some(current) = current.as_mut().filter(|current| current.name == part.name) else {
            return Err(Denied::StreamOver);
        };
        if part.offset > current.receiver.received() {
            if current.early.len() < PARTS_MAX {
                current.early.insert(part.offset, part.bytes);
            }
            return Ok(current.receiver.received());
        }
        let mut next = Some((part.offset, part.bytes));
        while let Some((offset, bytes)) = next {
            let received =
                current.receiver.write(offset, &bytes).map_err(|error| Denied::Disk(error.to_string()))?;
            next = current
                .early
                .first_entry()
                .filter(|early| *early.key() <= received)
                .map(|early| early.remove_entry());
        }
        Ok(current.receiver.received())
    }

    /// Verifies the whole snapshot after its last part, and makes it durable.
    pub(super) async fn finish(&self, name: &str) -> Result<(SnapshotMeta, SnapshotFile), Denied> {
        let mut current = self.current.lock().await;
        let Some(complete) = current.take_if(|current| current.name == name) else {
            return Err(Denied::StreamOver);
        };
        complete.receiver.finish().await.map_err(|error| Denied::Disk(error.to_string()))
    }
}

#[cfg(test)]
mod tests;
