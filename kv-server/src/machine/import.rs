//! Import of the keys, leases, users and roles of another store into an empty state.
//!
//! [`Import`] is a state machine that makes the rows of [`KvMachine`](super::KvMachine). It runs only on the disk of
//! a stopped node, so its commands are never in the log of a cluster.

use std::io;

use bytes::Bytes;
use raft_node::machine::{ApplyContext, Moment, Rows, StateMachine, Version, VersionedRows};
use rpc_core::rpc::codec;
use serde::{Deserialize, Serialize};

use super::auth::{self, AuthCommand};
use super::{keys, lease, row_key};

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

/// Command of [`Import`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ImportCommand {
    Record(Imported),
    Auth(AuthCommand),
}

impl ImportCommand {
    pub(crate) fn encode(&self) -> io::Result<Bytes> {
        codec::encode(self).map_err(io::Error::other)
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
#[doc(hidden)]
pub fn revision_for_lease(id: u64) -> u64 {
    let lower_half = lease::GIVEN.start..lease::GIVEN.start.midpoint(lease::GIVEN.end);
    if lower_half.contains(&id) { id - lease::GIVEN.start } else { 0 }
}

/// State machine that adds records to the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Import;

impl StateMachine for Import {
    fn apply(&self, _: &ApplyContext, _: &mut dyn Rows, _: &Bytes) -> io::Result<Bytes> {
        Err(io::Error::other("an import begins at the highest format level"))
    }

    fn apply_versioned(
        &self,
        moment: &Moment,
        rows: &mut dyn VersionedRows,
        command: &Bytes,
    ) -> io::Result<Bytes> {
        rows.set_mark(rows.mark() | keys::ALL_ADOPTED);
        match codec::decode(command).map_err(io::Error::other)? {
            // An import that went on could leave the store more open than its source.
            ImportCommand::Auth(command) => auth::change(rows, command)?.map_err(io::Error::other)?,
            ImportCommand::Record(Imported::Lease { id, ttl_ms }) => {
                lease::grant(rows, moment, id, ttl_ms)?;
            }
            ImportCommand::Record(Imported::Key { key, value, created, modified, version, lease }) => {
                let size = value.len() as u32;
                let version = Version { revision: modified, created, number: version, tag: lease, size };
                rows.adopt(&row_key(&key), version, value)?;
                lease::attach(rows, lease, &key)?;
            }
        }
        Ok(Bytes::new())
    }
}
