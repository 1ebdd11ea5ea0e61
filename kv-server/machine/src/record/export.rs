//! Meaning of the rows in an export of the state: keys, leases, users and roles.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

use bytes::Bytes;
use raft_node::machine::{RowVisitor, RowsRead, Version};
use raft_node::mvcc::ExportedRow;

use crate::keys::Found;
use crate::lease::{self, Lease};
use crate::record::{KeyVersion, Record};
use crate::{CLASS_AUTH, CLASS_KEY, CLASS_LEASE, CLASS_ROLE, CLASS_USER, Row, auth};

/// Content of a row.
pub enum Exported {
    /// Newest version of a key. Its `tag` is the lease, or 0.
    Key {
        /// Key.
        key: Bytes,
        /// Revisions and lease.
        version: Version,
        /// Value.
        value: Bytes,
    },
    /// Lease.
    Lease {
        /// Id.
        id: u64,
        /// Time to live in milliseconds.
        ttl_ms: u64,
    },
    /// Row for [`AuthRows`].
    Auth(ExportedRow),
    /// Row that an import makes anew, or does not need.
    Other,
}

impl Exported {
    /// Decodes a row.
    ///
    /// # Errors
    /// Fails if the row is damaged.
    pub fn decode(row: ExportedRow) -> io::Result<Self> {
        Ok(match (row.key.first().copied(), row.version) {
            (Some(CLASS_KEY), Some(version)) => {
                Self::Key { key: row.key.slice(1..), version, value: row.value }
            }
            (Some(CLASS_KEY), None) => {
                let plain = Row::decode(&row.value)?;
                let value = plain.value.clone();
                let Found { key, version, .. } = Found::of_row(row.key.slice(1..), plain);
                Self::Key { key, version, value }
            }
            (Some(CLASS_LEASE), _) => {
                Self::Lease { id: lease::number(&row.key, 1)?, ttl_ms: Lease::decode(row.value)?.ttl_ms }
            }
            (Some(CLASS_AUTH | CLASS_USER | CLASS_ROLE), _) => Self::Auth(row),
            _ => Self::Other,
        })
    }
}

/// Returns the record that a backup keeps of a row, if it needs one.
///
/// # Errors
/// Fails if the row is damaged.
pub fn record(row: ExportedRow) -> io::Result<Option<Record>> {
    if auth::has_row(&row.key) {
        return Ok(Some(Record::Access { row: row.key, value: Some(row.value) }));
    }
    if row.key.first() == Some(&CLASS_LEASE) {
        return Ok(Some(Lease::decode(row.value)?.record(lease::number(&row.key, 1)?)));
    }
    Ok(match Exported::decode(row)? {
        Exported::Key { key, version, value } => Some(key_record(key, &version, value)),
        _ => None,
    })
}

/// Returns the record of a version of a key.
pub fn key_record(key: Bytes, version: &Version, value: Bytes) -> Record {
    if version.is_removal() {
        return Record::Deleted(key);
    }
    let Version { revision: modified, created, number, tag: lease, .. } = *version;
    Record::Key(KeyVersion { key, value, created, modified, version: number, lease })
}

/// Rows of users, roles and their settings, which [`auth`] can read.
#[derive(Default)]
pub struct AuthRows(BTreeMap<Bytes, Bytes>);

impl AuthRows {
    /// Adds the row of an [`Exported::Auth`].
    pub fn add(&mut self, row: ExportedRow) {
        // The row may share the memory of a whole block of the disk.
        self.0.insert(Bytes::copy_from_slice(&row.key), Bytes::copy_from_slice(&row.value));
    }
}

impl RowsRead for AuthRows {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> io::Result<()> {
        for (key, value) in self.0.range::<[u8], _>((Bound::Included(from), Bound::Unbounded)) {
            if to.is_some_and(|to| key[..] >= *to) || each(key.clone(), value.clone())?.is_break() {
                break;
            }
        }
        Ok(())
    }
}
