//! The format level at which each feature of the host begins (kv-server/design/formats.md). Old entries must replay as they were
//! applied, so only [`LEVEL`] ever changes.

/// Highest format level that this program supports.
///
/// - Level 1: cluster clock, revisions without gaps, versioned rows.
/// - Level 2: nothing new in this crate. It tells the machine that all members know its later commands.
/// - Level 3: versions share rows of the database.
/// - Level 4: larger entries, limits of the history for each cluster, and a history that keeps its last
///   seconds while the disk is full.
/// - Level 5: nothing new in this crate, as level 2.
/// - Level 6: versions may have the name of their writer.
/// - Level 7: one row removes any number of versioned rows, and a large revision leaves the history in steps. The
///   last minutes of the history are retained, and a new cluster begins at revision 1. Members have registrations.
/// - Level 8: ids of sessions are drawn, the state head has the lineage of the log, and notes are saved. Long
///   keys leave the history in smaller steps.
/// - Level 9: sequences may have stamps. Witnesses confirm the leader for reads.
/// - Level 10: one entry can advance the cluster clock by any time.
/// - Level 11: the history keeps the changes of its newest revision.
pub(crate) const LEVEL: u8 = 11;

/// Lowest format level at which a node serves, and with which a cluster begins. Below it, a node only replays its log, elects
/// a leader and raises the level. So nothing but the application of old entries asks for a lower level.
pub const SERVING_LEVEL: u8 = 10;

/// Format level from which on versions share rows of the database.
pub(crate) const PACKED_LEVEL: u8 = 3;

/// Format level from which on entries may have [`crate::command::BODY_SIZE_MAX`] bytes.
pub(crate) const LARGE_LEVEL: u8 = 4;

/// Format level from which on versions may have the name of their writer.
pub(crate) const WRITERS_LEVEL: u8 = 6;

/// Format level from which on the last minutes of the history are retained, and a large revision leaves it in steps.
pub(crate) const RETENTION_LEVEL: u8 = 7;
/// Format level from which on one row can remove many versioned rows.
pub(crate) const BULK_LEVEL: u8 = 7;

/// Format level from which on the id of a session is not the index of its entry.
pub(crate) const DRAWN_IDS_LEVEL: u8 = 8;
/// Format level from which on the state head has a lineage, and a node saves its notes.
pub(crate) const LINEAGE_LEVEL: u8 = 8;
/// Format level from which on long keys leave the history in smaller steps.
pub(crate) const KEY_WORK_LEVEL: u8 = 8;
/// Format level from which on entries may have [`crate::command::HUGE_BODY_SIZE_MAX`] bytes.
pub(crate) const HUGE_LEVEL: u8 = 8;

/// Format level from which on new sessions take sequences with stamps.
pub(crate) const STAMPS_LEVEL: u8 = 9;

/// Format level from which on only the leader limits the steps of the cluster clock.
pub(crate) const LONG_STEPS_LEVEL: u8 = 10;

/// Format level from which on the changes of the newest revision are kept when it leaves the history.
pub(crate) const KEPT_CHANGES_LEVEL: u8 = 11;
