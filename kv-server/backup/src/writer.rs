//! Upload of one piece, part by part.

use std::io;

use crate::archive::Archive;
use crate::name::{Kind, Label, Part, Position, Series};
use crate::record::Record;

/// Piece that is being uploaded. It holds one part in memory. Readers ignore the piece until it is finished.
pub struct PieceWriter<'a> {
    archive: &'a Archive,
    path: String,
    /// Records of the next part.
    content: Vec<u8>,
    uploaded_count: u32,
}

impl<'a> PieceWriter<'a> {
    /// Begins a piece that leads to the state at `end`, which the cluster has reached before this call.
    pub fn new(archive: &'a Archive, series: Series, kind: Kind, end: Position) -> Self {
        let label =
            Label { kind, end, time_ms: archive.runtime.wall_ms(), key_id: archive.keys().id().to_owned() };
        let path = label.path(series, archive.runtime.random_u64() as u32);
        Self { archive, path, content: Vec::new(), uploaded_count: 0 }
    }

    /// Adds a record. Uploads a part first if one is full.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn add(&mut self, record: &Record) -> io::Result<()> {
        if self.content.len() >= PART_SIZE_FULL {
            self.upload(false).await?;
        }
        record.encode(&mut self.content);
        Ok(())
    }

    /// Uploads the last part, which makes the piece visible.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn finish(&mut self) -> io::Result<()> {
        self.upload(true).await
    }

    /// Removes the parts of a piece that could not be finished, so that they do not fill the target. If that fails
    /// too, they stay until [`prune`](crate::prune) finds them.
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
        self.content.clear();
        Ok(())
    }
}

/// Size in bytes of the records at which a part ends.
pub(crate) const PART_SIZE_FULL: usize = 2 * 1024 * 1024;
