//! Rows of the state on the disk, and their formats. They know neither the index in memory nor log entries.

pub(super) mod loads;
pub(super) mod notes;
pub(super) mod row;
pub(super) mod tree;
pub(super) mod version_row;
