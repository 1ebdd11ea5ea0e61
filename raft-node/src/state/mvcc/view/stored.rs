//! Values and origins of versions, which are in the rows of the tree.

use std::io;
use std::ops::Deref;

use bytes::Bytes;

use super::super::replica::Replica;
use super::View;
use crate::machine::{Version, Written};
use crate::state::mvcc::rows::loads::{Name, Stored};
use crate::state::mvcc::rows::row::{CLASS_VERSION, CLASS_VERSION_VALUE, damaged};
use crate::state::mvcc::rows::version_row::{VersionRow, version_key};
use crate::state::mvcc::versions::chain::Kept;

/// Part of a version that a reader asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Value,
    Origin,
}

impl<R: Deref<Target = Replica>> View<R> {
    /// Reads a version from its rows. A view with loads never waits for the disk.
    pub(super) fn stored(&self, key: &[u8], version: &Version, part: Part) -> io::Result<Stored> {
        let tree = self.tree()?;
        if self.replica.lost.get(key, version.revision).is_some() {
            // It is before the oldest revision. An error of damage would make the reader wait for a repair.
            return Err(io::Error::other(format!("a version of revision {} is lost", version.revision)));
        }
        let deferred = self.loads.as_ref().and_then(|loads| Some((loads, self.kept(key, version.revision)?)));
        let Some((loads, Kept { hash, .. })) = deferred else {
            return read(|key| tree.value(key), key, version, part);
        };

        let revision = version.revision;
        let name = if part == Part::Value {
            Name::Version { revision, hash }
        } else {
            Name::Origin { revision, hash }
        };
        if let Some(stored) = loads.borrow().find(name) {
            return Ok(stored);
        }
        match read(|key| tree.value_from_memory(key), key, version, part) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let tree = tree.saved();
                let key = Bytes::copy_from_slice(key);
                let version = *version;
                // Rows may go while they are read, so only a read under the lock can tell damage.
                let load = move || read(|key| tree.value(key), &key, &version, part).ok();
                Ok(loads.borrow_mut().postpone(name, Box::new(load)))
            }
            found => found,
        }
    }

    /// Returns the origin of a removal. Those of a bulk removal have no rows, and share the origin of the last
    /// change of their revision, which has one.
    pub(super) fn removal_written(&self, key: &[u8], revision: u64) -> io::Result<Written> {
        let last = self.replica.versions.last_changed_at(revision).map(|last| &last[..]);
        for key in [key].into_iter().chain(last) {
            if let Some(kept) = self.kept(key, revision).filter(Kept::has_row) {
                return Ok(self.stored(key, &kept.version, Part::Origin)?.written);
            }
        }
        Ok(Written::default())
    }

    /// Returns the version that `revision` has written.
    fn kept(&self, key: &[u8], revision: u64) -> Option<Kept> {
        self.replica.versions.written_at(key, revision)
    }
}

/// Reads a version of the machine's row `key`. `value_of` returns the value of a row in the tree.
fn read(
    value_of: impl Fn(&[u8]) -> io::Result<Option<Bytes>>,
    key: &[u8],
    version: &Version,
    part: Part,
) -> io::Result<Stored> {
    let row_key = version_key(CLASS_VERSION, version.revision, key);
    let row = value_of(&row_key)?.ok_or_else(|| damaged(&row_key, "a version is missing"))?;
    let (row, inline) = VersionRow::decode(&row_key, &row)?;
    // As a slice, the name would keep the memory of a value that was not wanted.
    let written = Written { time_ms: row.wall_ms, writer: Bytes::copy_from_slice(&row.writer) };

    let value = match (part, inline) {
        (Part::Origin, _) => Bytes::new(),
        (Part::Value, Some(value)) => value,
        (Part::Value, None) => {
            let value_key = version_key(CLASS_VERSION_VALUE, version.revision, key);
            let value = value_of(&value_key)?.filter(|value| value.len() == version.size as usize);
            value.ok_or_else(|| damaged(&value_key, "the value of a version"))?
        }
    };
    Ok(Stored { written, value })
}
