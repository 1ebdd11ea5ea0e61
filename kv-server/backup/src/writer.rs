//! Upload of one piece, part by part.

use std::io;

use kv_server_machine::record::Record;

use crate::archive::{Archive, MemoryCharge, PART_SIZE_FULL};
use crate::format::name::{Kind, Label, Part, Position, Series};
use crate::format::origin::Origin;

/// Piece that is being uploaded. It holds one part in memory. Readers ignore the piece until it is finished.
pub struct ArtifactWriter<'a> {
    archive: &'a Archive,
    path: String,
    /// Origin and records of the next part.
    content: Vec<u8>,
    memory: MemoryCharge,
    origin_size: usize,
    uploaded_count: u32,
}

/// Place of a new piece in the target and in its cluster's history.
#[derive(Clone, Debug)]
pub struct Heading {
    /// Series.
    pub series: Series,
    /// Kind, and the beginning of a segment.
    pub kind: Kind,
    /// State to which it leads.
    pub end: Position,
    /// History of the piece. Nodes always name it. Stored pieces from below format level 8 have none.
    pub origin: Option<Origin>,
    /// Lowest hour in whose folder a segment may be, from [`Catalogue::hour_min`](crate::Catalogue::hour_min).
    pub hour_min: u64,
}

impl Heading {
    /// Creates the heading of a piece without an origin.
    pub fn new(series: Series, kind: Kind, end: Position) -> Self {
        Self { series, kind, end, origin: None, hour_min: 0 }
    }
}

impl<'a> ArtifactWriter<'a> {
    /// Begins a piece. The cluster has reached its end before this call.
    pub fn new(archive: &'a Archive, heading: Heading) -> Self {
        let Heading { series, kind, end, origin, hour_min } = heading;
        let tip = origin.as_ref().and_then(|origin| origin.lineage.tip());
        assert!(tip.is_none_or(|tip| tip.index <= end.index), "{tip:?} is after the end at {end:?}");
        if let Kind::Changes(begin) = kind {
            assert!(begin < end && begin.revision <= end.revision, "a segment from {begin:?} to {end:?}");
        }

        let key_id = archive.keys().id().to_owned();
        let label = Label { kind, end, time_ms: archive.runtime.wall_ms(), key_id, tip };
        let path = label.path(series, archive.runtime.random_u64() as u32, hour_min);
        let content = origin.as_ref().map(Origin::encode).unwrap_or_default();
        let memory = archive.charge(content.capacity());
        Self { archive, path, origin_size: content.len(), content, memory, uploaded_count: 0 }
    }

    /// Adds a record. Uploads a part first if one is full.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn add(&mut self, record: &Record) -> io::Result<()> {
        if self.content.len() >= PART_SIZE_FULL {
            self.upload(false).await?;
        }

        let capacity = self.content.capacity();
        record.encode(&mut self.content);
        if self.content.capacity() != capacity {
            self.memory = self.archive.charge(self.content.capacity());
        }
        Ok(())
    }

    /// Uploads the last part, which makes the piece visible.
    ///
    /// # Errors
    /// Fails if the target does. The piece is abandoned then.
    pub async fn finish(mut self) -> io::Result<()> {
        let uploaded = self.upload(true).await;
        // Another attempt at a target that hangs would only delay the report.
        if uploaded.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::TimedOut) {
            self.abandon().await;
        }
        uploaded
    }

    /// Removes the parts of a piece that could not be finished, so that they do not fill the target. If that fails
    /// too, they stay until the [`Pruner`](crate::Pruner) finds them.
    pub async fn abandon(self) {
        // The part that has failed may be there as well. Without its last part, the piece is not visible.
        let failed = [true, false].map(|is_last| Part { number: self.uploaded_count, is_last });
        let uploaded = (0..self.uploaded_count).map(|number| Part { number, is_last: false });
        for part in failed.into_iter().chain(uploaded) {
            if self.archive.delete(&format!("{}.{part}", self.path)).await.is_err() {
                break;
            }
        }
    }

    async fn upload(&mut self, is_last: bool) -> io::Result<()> {
        let part = Part { number: self.uploaded_count, is_last };
        self.archive.put(&format!("{}.{part}", self.path), &self.content).await?;
        self.uploaded_count += 1;
        self.content.truncate(self.origin_size);
        Ok(())
    }
}
