//! Stream of a node's changes as records: revisions from the history, with the notes between them.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv_backup::Position;
use kv_server_machine::KvMachine;
use kv_server_machine::record::Record;
use kv_server_machine::record::export::key_record;
use raft_node::Node;
use raft_node::machine::VersionsRead;
use raft_node::mvcc::{Note, Pin, PinError};
use raft_node::offline::REVISION_STEP;
use serde::{Deserialize, Serialize};

/// Position after which a reader continues. The node keeps the later changes of keys as long as it can.
pub(super) struct Cursor {
    position: Position,
    pin: Pin,
}

/// Reason why changes cannot be read.
#[derive(Debug)]
pub(super) enum Halt {
    /// The node no longer has all of them.
    Gap,
    Failed(io::Error),
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

/// Returns the position of the state that a node has applied. For a moment after a large delete, it has none.
pub(super) fn position_of(node: &Node<KvMachine>) -> Option<Position> {
    let applied = node.settled()?;
    Some(Position { index: applied.index()?, revision: applied.revision })
}

/// Returns whether a node's history has the revision of a [`Record::Revision`] with another time.
pub(super) fn contradicts(node: &Node<KvMachine>, uploaded: &Record) -> io::Result<bool> {
    let &Record::Revision { revision, .. } = uploaded else { return Ok(false) };
    node.look(|rows, _| {
        if revision <= rows.span().oldest {
            return Ok(false);
        }
        let own = read_keys(rows, &mut ChangeCursor { revision, skipped: 0 }, revision)?;
        Ok(own.first().is_some_and(|own| own != uploaded))
    })
}

impl Cursor {
    /// Returns `None` unless the node has all changes after `position`.
    pub(super) fn at(node: &Node<KvMachine>, position: Position) -> Option<Self> {
        node.notes_after(position.index)?;
        Some(Self { position, pin: node.pin_at(position.revision).ok()? })
    }

    pub(super) fn position(&self) -> Position {
        self.position
    }

    pub(super) fn advance(&mut self, position: Position) {
        assert!(position >= self.position, "a cursor goes back from {:?} to {position:?}", self.position);
        self.position = position;
        self.pin.advance(position.revision);
    }

    /// Starts to read the changes up to `end`. Returns `None` if there are none.
    pub(super) fn changes<'a>(
        &'a self,
        node: &'a Node<KvMachine>,
        end: Position,
    ) -> Result<Option<Changes<'a>>, Halt> {
        // A forced switch has skipped revisions, which a chain of backups cannot.
        if end.revision.saturating_sub(self.position.revision) >= REVISION_STEP {
            return Err(Halt::Gap);
        }
        let mut notes = node.notes_after(self.position.index).ok_or(Halt::Gap)?;
        notes.retain(|note| note.index <= end.index);
        if notes.is_empty() && end.revision <= self.position.revision {
            return Ok(None);
        }
        let next = ChangeCursor { revision: self.position.revision + 1, skipped: 0 };
        Ok(Some(Changes {
            node,
            pin: &self.pin,
            notes: notes.into(),
            next: Some(next),
            last_revision: end.revision,
        }))
    }
}

/// Changes between two positions.
pub(super) struct Changes<'a> {
    node: &'a Node<KvMachine>,
    pin: &'a Pin,
    notes: VecDeque<Note>,
    /// Next change of a key; `None` after the last one.
    next: Option<ChangeCursor>,
    last_revision: u64,
}

/// Position among the changes of keys. A revision may have millions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ChangeCursor {
    pub(crate) revision: u64,
    /// Number of its changes before this position.
    pub(crate) skipped: usize,
}

impl Changes<'_> {
    /// Returns the next records, or `None` after the last one.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<Record>>, Halt> {
        let Some(first) = self.next else { return Ok(None) };
        let read = |rows: &dyn VersionsRead| {
            let mut next = first;
            Ok((read_keys(rows, &mut next, self.last_revision)?, next))
        };
        let (keys, next) = self.node.load_pinned(self.pin, read).await.map_err(|error| match error {
            PinError::Lost { .. } => Halt::Gap,
            PinError::Disk(error) => Halt::Failed(error),
        })?;
        self.next = (!keys.is_empty()).then_some(next);
        let mut records = Vec::with_capacity(keys.len());
        for record in keys {
            if let Record::Revision { revision, .. } = record {
                self.add_notes_before(revision, &mut records);
            }
            records.push(record);
        }
        if self.next.is_none() {
            self.add_notes_before(u64::MAX, &mut records);
        }
        Ok(Some(records))
    }

    fn add_notes_before(&mut self, revision: u64, records: &mut Vec<Record>) {
        while let Some(mut note) = self.notes.pop_front_if(|note| note.revision < revision) {
            records.push(Record::Step { index: note.index, time_ms: note.wall_ms, is_late: note.is_late });
            records.push(Record::decode(&mut note.content).expect("a note of the machine is one record"));
        }
    }
}

/// Reads a few changes of keys from `next` on, and moves it behind them. Entries wait meanwhile.
pub(crate) fn read_keys(
    rows: &dyn VersionsRead,
    next: &mut ChangeCursor,
    last_revision: u64,
) -> io::Result<Vec<Record>> {
    let mut changed = Vec::new();
    rows.each_changed_key_from(next.revision, next.skipped, &mut |row, revision| {
        if revision > last_revision || changed.len() == PAGE_COUNT_MAX {
            return ControlFlow::Break(());
        }
        changed.push((Bytes::copy_from_slice(row), revision));
        ControlFlow::Continue(())
    });
    let mut records = Vec::with_capacity(2 * changed.len());
    let mut size = 0;
    for (row, revision) in changed {
        let version = rows.next_version(&row, revision - 1).filter(|version| version.revision == revision);
        let version =
            version.ok_or_else(|| io::Error::other(format!("revision {revision} lacks a version")))?;
        if revision != next.revision {
            *next = ChangeCursor { revision, skipped: 0 };
        }
        if next.skipped == 0 {
            records.push(Record::Revision { revision, time_ms: rows.version_time_ms(&row, &version)? });
        }
        next.skipped += 1;
        records.push(key_record(row.slice(1..), &version, rows.version_value(&row, &version)?));
        size += version.size as usize;
        if size >= PAGE_SIZE_FULL {
            break;
        }
    }
    Ok(records)
}

/// Maximum number of changes of keys in a page.
const PAGE_COUNT_MAX: usize = 128;
/// Size in bytes of the values at which a page ends.
const PAGE_SIZE_FULL: usize = 256 * 1024;
/// Revision of a cluster before its first write.
pub(super) const EMPTY_REVISION: u64 = 1;
