//! Keys and leases of another store. They are loaded as the full snapshot of a backup is (`replay`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::lease;
use crate::record::{KeyVersion, Record};

/// Record of another store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Imported {
    /// Lease with a time to live in milliseconds.
    Lease {
        /// Id, which is not 0.
        id: u64,
        /// Time to live in milliseconds.
        ttl_ms: u64,
    },
    /// Newest version of a key.
    Key {
        /// Key.
        key: Bytes,
        /// Value.
        value: Bytes,
        /// Revision of the write that created the key.
        created: u64,
        /// Revision of the last write.
        modified: u64,
        /// Number of writes since the key was created.
        version: u64,
        /// Lease of the key, or 0.
        lease: u64,
    },
}

impl Imported {
    /// Returns it as the record of a full snapshot.
    pub fn into_record(self) -> Record {
        match self {
            Self::Lease { id, ttl_ms } => Record::Lease { id, ttl_ms, outlives_keys: false },
            Self::Key { key, value, created, modified, version, lease } => {
                Record::Key(KeyVersion { key, value, created, modified, version, lease })
            }
        }
    }
}

/// Returns whether a lease with this id can exist beside those to which the store gives ids.
pub fn can_keep_lease(id: u64) -> bool {
    lease::can_be_chosen(id)
}

/// Returns the revision that an import must at least have, so that the new cluster does not give the id of this
/// lease again: it numbers its log entries from that revision on, and makes ids of these numbers.
///
/// The upper half of the ids that the store gives does not count. Only etcd puts ids there, by chance. A cluster
/// that began there could run out of ids, and one that begins below needs more than a century to reach them.
pub fn revision_for_lease(id: u64) -> u64 {
    let lower_half = lease::GIVEN.start..lease::GIVEN.start.midpoint(lease::GIVEN.end);
    if lower_half.contains(&id) { id - lease::GIVEN.start } else { 0 }
}
