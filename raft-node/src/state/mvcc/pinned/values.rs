//! Values of pinned versions: the newest in memory, the others in temporary files.
//!
//! ```text
//! file pinned-<state>-<number>.tmp: items; all integers are big-endian
//! item | crc32c u32 of the rest | wall clock u64 | writer length u8 | writer | value |
//! ```
//!
//! The files are never synced, and each start removes them. Any value may be given up: its reader then loses its pin.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::mem;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use super::super::versions::Versions;
use crate::disk::Files;
use crate::machine::{Version, Written};
use crate::state::mvcc::rows::loads::{Loads, Name, Stored};
use crate::state::mvcc::rows::row::{CLASS_VERSION, CLASS_VERSION_VALUE};
use crate::state::mvcc::rows::tree::Tree;
use crate::state::mvcc::rows::version_row::{VersionRow, version_key};

/// Queue of values, divided into numbered segments.
pub(super) struct Values {
    files: Arc<dyn Files>,
    /// Number of snapshots that this process installed before. Two states exist while one is installed.
    state: u64,
    /// Segments in files, oldest first.
    written: VecDeque<Segment>,
    /// Segment that takes the next value, and its items.
    open: Segment,
    items: Vec<u8>,
    /// Revision of the last bulk removal, and the item that its removals share.
    origin: Option<(u64, ValueLocation)>,
}

#[derive(Clone, Copy, Default)]
struct Segment {
    number: u32,
    size: u64,
    /// Revision of the last change that added a value.
    revision: u64,
}

/// Position of an item.
#[derive(Clone, Copy)]
pub(super) struct ValueLocation {
    segment: u32,
    offset: u32,
    size: u32,
}

impl Values {
    pub(super) fn new(files: Arc<dyn Files>) -> Self {
        Self {
            files,
            state: 0,
            written: VecDeque::new(),
            open: Segment::default(),
            items: Vec::new(),
            origin: None,
        }
    }

    /// Returns an empty queue whose files have other names.
    pub(super) fn successor(&self) -> Self {
        let mut next = Self::new(Arc::clone(&self.files));
        next.state = self.state + 1;
        next
    }

    /// Copies the value of a version that the change at `revision` takes from the history. Returns `None` if it
    /// cannot be read: an entry must not fail because of a pin.
    pub(super) fn copy(
        &mut self,
        tree: &Tree,
        key: &[u8],
        version: &Version,
        revision: u64,
    ) -> Option<ValueLocation> {
        let row_key = version_key(CLASS_VERSION, version.revision, key);
        let (row, inline) = VersionRow::decode(&row_key, &tree.value(&row_key).ok()??).ok()?;
        let value = match inline {
            Some(value) => value,
            None => tree.value(&version_key(CLASS_VERSION_VALUE, version.revision, key)).ok()??,
        };
        Some(self.add(&row, &value, revision))
    }

    /// As [`Values::copy`], for a removal without a row. It has the origin of the last change of its revision.
    pub(super) fn copy_origin(
        &mut self,
        tree: &Tree,
        history: &Versions,
        revision: u64,
    ) -> Option<ValueLocation> {
        if self.origin.is_none_or(|(known, _)| known != revision) {
            let row_key = version_key(CLASS_VERSION, revision, history.last_changed_at(revision)?);
            let (row, _) = VersionRow::decode(&row_key, &tree.value(&row_key).ok()??).ok()?;
            self.origin = Some((revision, self.add(&row, &[], revision)));
        }
        self.origin.map(|(_, location)| location)
    }

    fn add(&mut self, row: &VersionRow, value: &[u8], revision: u64) -> ValueLocation {
        if self.items.len() >= SEGMENT_SIZE {
            self.write_segment();
        }
        let offset = self.items.len();
        self.items.put_u32(0);
        self.items.put_u64(row.wall_ms);
        self.items.put_u8(row.writer.len() as u8);
        self.items.put_slice(&row.writer);
        self.items.put_slice(value);
        let (crc, rest) = self.items[offset..].split_at_mut(CRC_SIZE);
        crc.copy_from_slice(&crc32c::crc32c(rest).to_be_bytes());
        self.open.size = self.items.len() as u64;
        self.open.revision = revision;
        let size = (self.items.len() - offset) as u32;
        ValueLocation { segment: self.open.number, offset: offset as u32, size }
    }

    /// Returns a value with its origin, or `None` if it was given up or its file is damaged. With `loads`, it does not
    /// wait for the disk.
    pub(super) fn read(&self, location: ValueLocation, loads: Option<&RefCell<Loads>>) -> Option<Stored> {
        let ValueLocation { segment, offset, size } = location;
        if segment == self.open.number {
            return decode(Bytes::copy_from_slice(self.items.get(offset as usize..)?.get(..size as usize)?));
        }

        let files = Arc::clone(&self.files);
        let file = self.name(segment);
        let load = move || decode(files.read(&file, offset.into(), size as usize).ok()?);
        let Some(loads) = loads else { return load() };
        let name = Name::Pinned { state: self.state, segment, offset };
        let mut loads = loads.borrow_mut();
        Some(loads.find(name).unwrap_or_else(|| loads.postpone(name, Box::new(load))))
    }

    /// Removes the segments that only changes up to `revision` have added to.
    pub(super) fn release(&mut self, revision: u64) {
        while let Some(segment) = self.written.pop_front_if(|segment| segment.revision <= revision) {
            self.remove(segment);
        }
        if self.open.revision <= revision && !self.items.is_empty() {
            self.take_open();
        }
    }

    /// Removes the oldest files until `size` more bytes fit. Returns whether they do. The files may take half of the
    /// space above the reserve, so they never cause a write to be refused.
    pub(super) fn make_room(&mut self, size: u64) -> bool {
        let mut used: u64 = self.written.iter().map(|segment| segment.size).sum();
        let room = self
            .files
            .space()
            .map_or(0, |space| space.free.saturating_add(used).saturating_sub(space.reserve()));
        let size_max = FILES_SIZE_MAX.min(room / 2);
        while used + size > size_max {
            let Some(oldest) = self.written.pop_front() else { return false };
            used -= oldest.size;
            self.remove(oldest);
        }
        true
    }

    /// Moves the open segment to a file, or gives it up.
    fn write_segment(&mut self) {
        let (segment, items) = self.take_open();
        if !self.make_room(segment.size) {
            return;
        }
        let name = self.name(segment.number);
        let written: io::Result<()> =
            self.files.create(&name).and_then(|()| self.files.write(&name, 0, &items));
        match written {
            Ok(()) => self.written.push_back(segment),
            Err(error) => {
                tracing::warn!(%error, "values that slow readers need were not kept");
                self.remove(segment);
            }
        }
    }

    /// Begins the next segment. Returns the one that was open, with its items.
    fn take_open(&mut self) -> (Segment, Vec<u8>) {
        let next = Segment { number: self.open.number.wrapping_add(1), ..Segment::default() };
        (mem::replace(&mut self.open, next), mem::take(&mut self.items))
    }

    fn remove(&self, segment: Segment) {
        // If this fails, the next start removes the file.
        let _ = self.files.remove(&self.name(segment.number));
    }

    fn name(&self, segment: u32) -> String {
        format!("pinned-{}-{segment}.tmp", self.state)
    }
}

/// Decodes an item, unless it is damaged.
fn decode(mut item: Bytes) -> Option<Stored> {
    if item.try_get_u32().ok()? != crc32c::crc32c(&item) {
        return None;
    }
    let time_ms = item.try_get_u64().ok()?;
    let writer_size = usize::from(item.try_get_u8().ok()?);
    let writer = (writer_size <= item.len()).then(|| item.split_to(writer_size))?;
    Some(Stored { written: Written { time_ms, writer }, value: item })
}

impl Drop for Values {
    fn drop(&mut self) {
        self.release(u64::MAX);
    }
}

/// Size in bytes from which on a segment takes no further value.
const SEGMENT_SIZE: usize = 4 << 20;
/// Maximum size of all files in bytes.
const FILES_SIZE_MAX: u64 = 4 << 30;
const CRC_SIZE: usize = 4;
