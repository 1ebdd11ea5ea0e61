//! Bugs of the real disk that can be planted ([`rpc_core::plant`]). Simulated nodes find [`SIMULATED`]. The seeds
//! of the store alone (`sim::journaled::tests`) also find `FILE_REUSED_EARLY`, `VALUES_NOT_SYNCED`,
//! `JOURNAL_NOT_CLEANED` and `GROUP_FORGOTTEN`. Only real power cuts find the others.

use rpc_core::plant::Bug;

/// Bugs that simulated nodes find within a few seeds.
pub const SIMULATED: &[Bug] = &[NO_FDATASYNC, NO_DATABASE_SYNC];

pub(super) const NO_FDATASYNC: Bug =
    Bug::new("no-fdatasync", "neither the journal nor the database is synced");
pub(super) const NO_DATABASE_SYNC: Bug =
    Bug::new("no-database-sync", "the journal is overwritten before the database has its contents durably");
pub(super) const FILE_REUSED_EARLY: Bug =
    Bug::new("file-reused-early", "a journal file is written again although unsaved values continue in it");
pub(super) const VALUES_NOT_SYNCED: Bug =
    Bug::new("values-not-synced", "rows refer to moved values before these are durable");
pub(super) const SEGMENT_REUSED_EARLY: Bug =
    Bug::new("segment-reused-early", "sled overwrites a segment before its replacement is durable");
pub(super) const FAILED_SYNC_FORGOTTEN: Bug =
    Bug::new("failed-sync-forgotten", "the next start trusts the kernel's cache after a sync has failed");
pub(super) const NO_DIRECTORY_SYNC: Bug = Bug::new("no-directory-sync", "directories are not synced");
pub(super) const NO_FILE_SYNC: Bug = Bug::new("no-file-sync", "files beside the store are not synced");
pub(super) const GROUP_FORGOTTEN: Bug =
    Bug::new("group-forgotten", "a sync that found nothing to write drops what is written during it");
pub(super) const NO_CLEANING: Bug =
    Bug::new("no-cleaning", "incomplete snapshots of sled stay in its folder when it is opened");
pub(super) const JOURNAL_NOT_CLEANED: Bug =
    Bug::new("journal-not-cleaned", "a busy node keeps each journal file that has a single value in use");
