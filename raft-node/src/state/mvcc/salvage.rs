//! Giving up versions of which no intact copy is left.
//!
//! A lost version first becomes a placeholder whose value cannot be read. It hides the versions before it while the rest of the
//! log is applied. If it is still the newest one then, its row is removed.

use std::io;

use bytes::Bytes;

use super::Engine;
use super::lost_history::LostHistory;
use super::rows::row::{
    CLASS_HEAD, CLASS_VERSION, CLASS_VERSION_VALUE, Key, Origin, VALUE_PIECE_SIZE, damaged, encode_head,
    unverified_value,
};
use super::rows::version_row::{VersionRow, parts_of_key};
use super::stored_rows::{DamagedRow, Items, StoredRows};
use super::view::View;
use crate::machine::{Moment, StateMachine, Version};

/// Version of a row that a salvage has given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostVersion {
    /// Key of the machine's row.
    pub key: Bytes,
    /// Revision that wrote it.
    pub revision: u64,
    /// It may have removed this row and others with lower keys, which then exist again.
    pub may_be_removal: bool,
}

impl StoredRows {
    /// Replaces damaged versions by placeholders. Fails for other rows: without those of a user, for example, the state could
    /// grant wrong rights.
    pub(crate) fn give_up(&self, rows: &[DamagedRow]) -> io::Result<Vec<LostVersion>> {
        let mut head = self.head()?;
        let oldest = head.timeline.map_or(0, |timeline| timeline.oldest);
        let mut lost = Vec::new();
        for DamagedRow { key, item, .. } in rows {
            let (CLASS_VERSION | CLASS_VERSION_VALUE, Some((revision, name))) = (key[0], parts_of_key(key))
            else {
                return Err(damaged(key, "it is no version of a key, so it cannot be left out"));
            };
            let mut placeholder = None;
            let mut may_be_removal = false;
            if key[0] == CLASS_VERSION {
                // Its fields are believed if they still describe a value of exactly this size.
                let found = VersionRow::decode(key, &unverified_value(item)).ok().map(|(row, _)| row.version);
                let found = found.filter(|version| !version.is_removal() && version.created <= revision);
                may_be_removal = found.is_none() && revision >= oldest;
                let version =
                    found.unwrap_or(Version { revision, created: revision, number: 1, tag: 0, size: 0 });
                // A value of this size is in a row of its own, which is missing.
                let version = Version { size: version.size.max(VALUE_PIECE_SIZE as u32), ..version };
                let row = VersionRow {
                    version,
                    clock_ms: head.time_ms,
                    wall_ms: 0,
                    writer: Bytes::new(),
                    bulk: None,
                };
                placeholder = Some(row.encode(key, Origin::default(), &Bytes::new()).0);
            }
            self.tree().write(&[(Key::from(&key[..]), placeholder)], head.level())?;
            lost.push(LostVersion { key: key.slice_ref(name), revision, may_be_removal });
        }

        if !lost.is_empty() {
            head.rows_hash = self.hash_with(&Items::new(), &LostHistory::default())?;
            self.write(&Items::from([(Bytes::from_static(&[CLASS_HEAD]), encode_head(&head)?)]))?;
        }
        Ok(lost)
    }
}

impl<S: StateMachine> Engine<S> {
    /// Returns whether a row exists, and `revision` has written it last.
    pub(crate) fn is_current(&self, key: &[u8], revision: u64) -> bool {
        self.core.replica().versions.at(key, u64::MAX).is_some_and(|version| version.revision == revision)
    }

    /// Returns the versions after `revision`, as lost ones.
    pub(crate) fn versions_after(&self, revision: u64) -> Vec<LostVersion> {
        let replica = self.core.replica();
        let changes = replica.versions.changes_after(revision);
        changes
            .map(|it| LostVersion {
                key: Bytes::copy_from_slice(&it.key),
                revision: it.revision,
                may_be_removal: false,
            })
            .collect()
    }

    /// Removes versioned rows without a log entry.
    pub(crate) fn remove_lost(&self, keys: &[Bytes]) -> io::Result<()> {
        self.core.round(|replica, _| {
            let index = replica.head.last_applied.map_or(0, |last| last.index);
            let moment =
                Moment { clock_ms: replica.head.time_ms, level: replica.head.level(), ..Moment::default() };
            replica.unsaved_count += 1;
            View::change(replica, index, Bytes::new(), moment, |rows| {
                keys.iter().try_for_each(|key| rows.remove(key))
            })?
            .map_err(io::Error::other)
        })
    }
}
