//! The format level at which each feature of the store begins (kv-server/design/formats.md). Old entries must replay as they were
//! applied, so these numbers never change.

use kv_client_protocol::api::Increments;

/// Format level since which transactions may have options.
pub(crate) const LEVEL_TXN_OPTIONS: u8 = 2;

/// Format level since which values have up to [`super::VALUE_SIZE_MAX`] bytes, a transaction makes its changes in the
/// order of its operations, revisions can be compacted, and the lease of one key ends with it.
pub(crate) const LEVEL_LARGE: u8 = 4;

/// Format level since which there are users and roles.
pub(crate) const LEVEL_USERS: u8 = 5;

/// Format level since which users have keys.
pub(crate) const LEVEL_KEYS: u8 = 6;

/// Format level since which commands name logins, tokens are extended, and a password may have a hash by bcrypt.
pub(crate) const LEVEL_LOGINS: u8 = 7;
/// Format level since which a delete removes any number of keys, a lease has any number, and a client may choose any
/// id for it.
pub(crate) const LEVEL_BULK: u8 = 7;
/// Format level since which there are transactions with etcd's semantics.
pub(crate) const LEVEL_TXN: u8 = 7;
/// Format level since which a cluster can follow another one, and be followed.
pub(crate) const LEVEL_FOLLOW: u8 = 7;
/// Format level since which the log decides whether a compaction fails.
pub(crate) const LEVEL_DECIDED: u8 = 7;

/// Format level since which the log has a lineage, which backups and standbys compare.
pub(crate) const LEVEL_LINEAGE: u8 = 8;
/// Format level since which values may have [`super::HUGE_VALUE_SIZE_MAX`] bytes.
pub(crate) const LEVEL_HUGE: u8 = 8;
/// Format level since which there are alarms.
pub(crate) const LEVEL_ALARMS: u8 = 8;

/// Format level since which a command and its answer may have the digest of their request.
pub(crate) const LEVEL_DIGESTS: u8 = 9;
/// Format level since which a transaction may have increments.
const LEVEL_INCREMENTS: u8 = 9;

/// Format level since which increments may have bounds and a time to live, and their sums need not fit into the record.
pub(crate) const LEVEL_BOUNDS: u8 = 10;
/// Format level since which the history tells the expiry of a lease from other removals.
pub(crate) const LEVEL_EXPIRY_WRITER: u8 = 10;

/// Returns the format level that a transaction with these increments needs.
pub(crate) fn of_increments(increments: &Increments) -> u8 {
    if increments.are_plain() { LEVEL_INCREMENTS } else { LEVEL_BOUNDS }
}
