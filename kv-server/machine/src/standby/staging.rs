//! The pile: rows in which a large revision or a new copy is gathered, while readers still see the state before it.
//!
//! A new copy is the difference between the present keys and those of the source at a later revision. Once the pile has
//! all of it, ticks install it. That needs nothing of the source any more, and readers are refused meanwhile.

use std::io;

use bytes::Bytes;
use raft_node::machine::{Moment, VersionedRows, VersionsRead};
use serde::{Deserialize, Serialize};

use super::command::{KeyTotals, Part};
use super::{Relations, copied, damaged, read, revisions, write};
use crate::record::replay::version_of;
use crate::record::{KeyVersion, Record};
use crate::{CLASS_FOLLOW, keys, plant, row_key};

/// Numbers of the rows of the pile. They only grow: `removed <= first <= end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagingArea {
    /// First row that exists. Those before `first` are no longer needed.
    #[serde(rename = "r")]
    removed: u64,
    #[serde(rename = "f")]
    first: u64,
    #[serde(rename = "e")]
    end: u64,
    /// `None` unless the pile is for a copy.
    #[serde(rename = "c")]
    pub copy: Option<NewCopy>,
}

/// Progress of a new copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCopy {
    /// Revision of the source that is copied.
    #[serde(rename = "r")]
    pub revision: u64,
    /// First key that was not compared yet; `None` once the pile has all differences.
    #[serde(rename = "n")]
    pub next: Option<Bytes>,
    /// Keys of the source before it.
    #[serde(rename = "k")]
    pub passed: KeyTotals,
    /// The keys are partly those of the old copy.
    #[serde(rename = "m")]
    pub(crate) is_mixed: bool,
    /// Row of the pile before which the keys of the old copy are removed.
    #[serde(rename = "d")]
    pub(crate) cleared: u64,
}

impl StagingArea {
    /// Returns the number of parts.
    pub fn count(&self) -> u64 {
        self.end - self.first
    }

    /// Returns whether a new copy is complete, and ticks are at it.
    pub(crate) fn is_installing(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.next.is_none())
    }

    pub(super) fn is_copying(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.next.is_some())
    }

    pub(super) fn has_work(&self) -> bool {
        self.removed < self.first || self.is_installing()
    }

    /// Leaves all parts to the ticks, which remove them.
    pub(super) fn give_up(&mut self) {
        assert!(!self.is_installing(), "a copy that is being installed is finished");
        self.first = self.end;
        self.copy = None;
    }

    pub(super) fn begin_copy(&mut self, revision: u64) {
        self.give_up();
        self.copy = Some(NewCopy {
            revision,
            next: Some(Bytes::new()),
            passed: KeyTotals::default(),
            is_mixed: false,
            cleared: self.first,
        });
    }

    pub(super) fn advance_copy(&mut self, next: Option<Bytes>, passed: KeyTotals) {
        if let Some(copy) = &mut self.copy {
            copy.next = next;
            copy.passed = passed;
        }
    }

    pub(super) fn add(&mut self, rows: &mut dyn VersionedRows, part: &Part) -> io::Result<()> {
        write(rows, &key_of(self.end), part)?;
        self.end += 1;
        Ok(())
    }

    /// Returns the records in a part of a copy. The parts count from 0.
    ///
    /// # Errors
    /// Fails if the disk fails, or if there is no such part.
    pub fn records(&self, rows: &dyn VersionsRead, number: u64) -> io::Result<Vec<Record>> {
        records_of(part(rows, self.first + number)?)
    }

    pub(super) fn parts(&self, rows: &dyn VersionsRead) -> io::Result<Vec<Part>> {
        (self.first..self.end).map(|number| part(rows, number)).collect()
    }
}

/// Does the next piece of the work of [`StagingArea::has_work`].
pub(super) fn tick(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    relations: &mut Relations,
) -> io::Result<()> {
    if relations.staging.is_installing() {
        install_some(rows, moment, relations)?;
    }
    let staging = &mut relations.staging;
    let end = staging.first.min(staging.removed + REMOVED_PER_TICK);
    for number in staging.removed..end {
        rows.delete(&key_of(number))?;
    }
    staging.removed = end;
    assert!(staging.removed <= staging.first && staging.first <= staging.end, "{staging:?}");
    Ok(())
}

fn install_some(rows: &mut dyn VersionedRows, moment: &Moment, relations: &mut Relations) -> io::Result<()> {
    let Relations { standby: Some(standby), staging, copy_count, replaced_at, .. } = relations else {
        return Err(damaged());
    };
    let Some(copy) = &mut staging.copy else { return Ok(()) };
    // Then the history stays, and so do the watches of a cluster that follows its successor.
    let is_same = staging.first == staging.end && copy.revision == rows.span().newest;
    if !copy.is_mixed && !is_same {
        if !copied(rows)?.forget_some()? {
            return Ok(());
        }
        copied(rows)?.begin_at(copy.revision);
        copy.is_mixed = true;
        standby.has_copy = plant::FOLLOWER_SERVES_MIXTURE.is_planted();
        *copy_count += 1;
        if standby.is_given_up {
            *replaced_at = Some(copy.revision);
        }
        return Ok(());
    }
    // The old keys go first, so that the index never holds both copies.
    if copy.cleared < staging.end {
        let (key_count, _) = keys::count(rows, b"", None, rows.span().newest, 1)?;
        if key_count > 0 {
            let part = part(rows, copy.cleared)?;
            remove_old(rows, part)?;
            copy.cleared += 1;
            return Ok(());
        }
        copy.cleared = staging.end;
    }
    if staging.first < staging.end {
        let part = part(rows, staging.first)?;
        add_new(rows, moment, part)?;
        staging.first += 1;
    }
    if staging.first == staging.end {
        staging.copy = None;
        standby.needs_copy = false;
        standby.is_given_up = false;
    }
    Ok(())
}

/// Removes the keys that a part deletes or replaces.
fn remove_old(rows: &mut dyn VersionedRows, part: Part) -> io::Result<()> {
    for record in records_of(part)? {
        let (Record::Key(KeyVersion { key, .. }) | Record::Deleted(key)) = record else {
            return Err(damaged());
        };
        copied(rows)?.discard(&row_key(&key))?;
    }
    Ok(())
}

fn add_new(rows: &mut dyn VersionedRows, moment: &Moment, part: Part) -> io::Result<()> {
    for record in records_of(part)? {
        if let Record::Key(key) = record {
            revisions::name_lease(rows, moment, key.lease)?;
            rows.adopt(&row_key(&key.key), version_of(&key), key.value)?;
        }
    }
    Ok(())
}

fn records_of(part: Part) -> io::Result<Vec<Record>> {
    let Part::Records(records) = part else { return Err(damaged()) };
    revisions::decode(records)
}

fn part(rows: &dyn VersionsRead, number: u64) -> io::Result<Part> {
    read(rows, &key_of(number))?.ok_or_else(damaged)
}

fn key_of(number: u64) -> Vec<u8> {
    [&[CLASS_FOLLOW, 2][..], &number.to_be_bytes()].concat()
}

/// Number of parts that one tick removes.
const REMOVED_PER_TICK: u64 = 16;
