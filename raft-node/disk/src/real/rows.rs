//! Rows in the memtable and in the database, and the space that they take. They do not know when they are synced or saved.

pub(super) mod limits;
pub(super) mod memory;
pub(super) mod pack;
pub(super) mod ranges;
pub(super) mod references;
pub(super) mod table;
pub(super) mod usage;
