//! Damaged data that a node has set aside without an order, and the limits on doing that.
//!
//! Each such copy has a record, which also counts the rebuilds before it. So an operator who deletes the copies lifts both
//! limits.

use std::{fmt, io};

use raft_node::disk::Disk;
use raft_node::startup::{DamagedData, Home};

use super::DataDir;
use super::names::{self, FILES, MOVING, REBUILD_RECORD, inside};
use super::records::Rebuild;
use super::state::{Aside, Data, DataDirState};

/// Limit that keeps a node from setting its data aside once more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RebuildLimit {
    /// See [`REBUILDS_MAX`].
    Rate,
    /// See [`COPIES_MAX`].
    Copies,
}

impl DataDirState {
    /// Returns the limit that a further rebuild would exceed at the wall clock `now_ms`.
    pub(crate) fn rebuild_limit(&self, now_ms: u64) -> Option<RebuildLimit> {
        if self.recent_rebuilds(now_ms).len() >= REBUILDS_MAX {
            return Some(RebuildLimit::Rate);
        }
        (self.damaged_copies().count() >= COPIES_MAX).then_some(RebuildLimit::Copies)
    }

    /// Returns the times of the rebuilds in the last [`PERIOD_MS`].
    pub(crate) fn recent_rebuilds(&self, now_ms: u64) -> Vec<u64> {
        let last = self.damaged_copies().next_back().and_then(|copy| copy.rebuild.as_ref());
        let times_ms = last.into_iter().flat_map(|rebuild| &rebuild.times_ms);
        times_ms.copied().filter(|time_ms| now_ms.abs_diff(*time_ms) < PERIOD_MS).collect()
    }

    /// Returns the copies that a member can delete once it votes in `cluster` again. The newest one stays for the operator.
    pub(crate) fn spare_copies(&self, cluster: u128) -> Vec<String> {
        let is_replaced = |copy: &&Aside| match &copy.data {
            Data::Node(node) => node.cluster == Some(cluster),
            // Its files had been deleted.
            Data::Missing => true,
            Data::Unfinished | Data::Nameless | Data::Unreadable => false,
        };
        self.damaged_copies().rev().skip(1).filter(is_replaced).map(|copy| copy.name.clone()).collect()
    }

    /// Returns the names of all set-aside directories, oldest first.
    pub(crate) fn aside_names(&self) -> Vec<String> {
        self.asides.iter().map(|aside| aside.name.clone()).collect()
    }

    fn damaged_copies(&self) -> impl DoubleEndedIterator<Item = &Aside> {
        self.asides.iter().filter(|aside| aside.rebuild.is_some())
    }
}

impl DataDir {
    /// Reads what it can of data with which the node has not started. `disk` is its storage, if that has opened.
    pub(crate) fn damaged_data(&self, disk: Option<&Disk>) -> DamagedData {
        self.volume.files("").map(|files| DamagedData::read(&*files, disk)).unwrap_or_default()
    }

    /// As [`DataDir::begin_wipe`], for damaged data of the cluster `home`.
    pub(crate) fn begin_rebuild(&self, home: Home, now_ms: u64) -> io::Result<()> {
        let mut times_ms = DataDirState::read(&*self.volume)?.recent_rebuilds(now_ms);
        times_ms.push(now_ms);
        self.begin_wipe()?;
        Rebuild { home, times_ms }.write(&*self.volume, MOVING)
    }

    /// Deletes one of the [spare copies](DataDirState::spare_copies).
    pub(crate) fn delete_copy(&self, copy: &str) -> io::Result<()> {
        assert!(names::aside_number(copy).is_some(), "{copy} is no set-aside folder");
        // The identity and the record go last, so that what an interruption leaves is still a spare copy.
        for name in self.volume.list(copy)?.iter().filter(|name| *name != FILES && *name != REBUILD_RECORD) {
            self.volume.remove(&inside(copy, name))?;
        }
        self.volume.remove(copy)
    }

    /// Returns the number of bytes that these set-aside directories take.
    pub(crate) fn size_of(&self, asides: &[String]) -> u64 {
        asides.iter().map(|name| self.volume.usage(name).unwrap_or_default()).sum()
    }
}

impl fmt::Display for RebuildLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rate => write!(
                f,
                "it was rebuilt {REBUILDS_MAX} times within a day, so its disk is probably failing"
            )?,
            Self::Copies => write!(f, "its data directory has {COPIES_MAX} damaged copies already")?,
        }
        f.write_str(". Check the disk, and then delete the directories set-aside-N in the data directory")
    }
}

/// Maximum number of rebuilds in one period, and its length in milliseconds.
const REBUILDS_MAX: usize = 3;
const PERIOD_MS: u64 = 24 * 60 * 60 * 1_000;
/// Maximum number of damaged copies. They add up if no rebuild completes, or their clusters cannot be read.
const COPIES_MAX: usize = 3;
