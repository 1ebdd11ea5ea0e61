//! Snapshot files of etcd 3.4 to 3.7, as `etcdctl snapshot save` writes and `etcdutl snapshot restore` takes them.
//!
//! ```text
//! file       a database of bbolt (bolt.rs) | SHA-256 of it, 32 bytes, which a copy of `member/snap/db` lacks
//!
//! bucket     key                                                                       value
//! key        revision u64 | '_' | number of the change in it u64 [| 't' for a removal] message KeyValue
//! lease      id u64                                                                    message Lease
//! auth       authEnabled                                                               1 if it is on
//!            authRevision                                                              number of changes u64
//! authUsers  name                                                                      message User
//! authRoles  name                                                                      message Role
//! meta       scheduledCompactRev, finishedCompactRev                                   revision, as in `key`
//! ```
//! Numbers in keys are big-endian. This crate knows nothing of this store and its limits.

mod bolt;
mod changes;
pub mod folder;
mod message;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use message::{KeyValue, Lease, Permission, Role, User, UserOptions};
pub use reader::Reader;
pub use writer::Writer;

const KEY: &[u8] = b"key";
const LEASE: &[u8] = b"lease";
const AUTH: &[u8] = b"auth";
const AUTH_ENABLED: &[u8] = b"authEnabled";
const AUTH_REVISION: &[u8] = b"authRevision";
const ROLES: &[u8] = b"authRoles";
const USERS: &[u8] = b"authUsers";
const META: &[u8] = b"meta";
/// Keys in `meta` with the last compacted revision, in ascending order.
const COMPACTED: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];
/// Size of the checksum at the end of a file in bytes.
const HASH_SIZE: u64 = 32;

/// Returns the key of a change in the bucket `key`.
fn revision_key(revision: u64, number: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &number.to_be_bytes()].concat()
}
