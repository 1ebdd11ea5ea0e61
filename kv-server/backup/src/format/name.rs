//! Names of pieces and their objects. This is a durable format.
//!
//! ```text
//! SERIES/full/TIME-REVISION-INDEX-KEY-NONCE[tINDEXtDIGEST].PART
//! SERIES/changes/HOUR/TIME-REVISION-INDEX-REVISION-INDEX-KEY-NONCE[tINDEXtDIGEST].PART
//! ```
//! Parts count from 0, and the last one has `.end` after its number. A piece without it is unfinished. Segments have
//! a folder for each hour, so that a new leader finds the last one without listing all. The hour never goes back.
//!
//! Since format level 8, a name ends with the [`Tip`] of the log.

use std::fmt;

use raft_types::Tip;

/// State of a cluster after an entry of its log. Positions are ordered as the log is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Index of the entry.
    pub index: u64,
    /// Revision of the last change of keys.
    pub revision: u64,
}

/// Backups of one cluster, which have a folder of their own. Its `Display` is the name of that folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// Id of the cluster.
    pub cluster: u128,
    /// Number of times that the cluster has found another history in its backups: its disks were all rolled back, or
    /// a copy of it has uploaded.
    pub rollbacks: u32,
}

impl Series {
    /// Returns the series that has this folder.
    pub fn parse(folder: &str) -> Option<Self> {
        let (cluster, rollbacks) = folder.split_once('-').unwrap_or((folder, "0"));
        let series =
            Self { cluster: u128::from_str_radix(cluster, 16).ok()?, rollbacks: rollbacks.parse().ok()? };
        (series.to_string() == folder).then_some(series)
    }

    pub(crate) fn fulls_folder(self) -> String {
        format!("{self}/full")
    }

    pub(crate) fn changes_folder(self) -> String {
        format!("{self}/changes")
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.cluster)?;
        if self.rollbacks > 0 {
            write!(f, "-{}", self.rollbacks)?;
        }
        Ok(())
    }
}

/// Kind of a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Full snapshot.
    Full,
    /// Segment with the changes after this position.
    Changes(Position),
}

/// Facts in the name of a piece.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) kind: Kind,
    pub(crate) end: Position,
    pub(crate) time_ms: u64,
    pub(crate) key_id: String,
    pub(crate) tip: Option<Tip>,
}

impl Label {
    /// Returns the name of the piece with its folders. `nonce` keeps two uploaders from using the same name.
    pub(crate) fn path(&self, series: Series, nonce: u32, hour_min: u64) -> String {
        let Self { kind, end, time_ms, key_id, tip } = self;
        let tip = tip.map(|tip| format!("t{}t{:016x}", tip.index, tip.digest)).unwrap_or_default();
        let tail = format!("{}-{}-{key_id}-{nonce:08x}{tip}", end.revision, end.index);
        match kind {
            Kind::Full => format!("{}/{time_ms}-{tail}", series.fulls_folder()),
            Kind::Changes(Position { revision, index }) => {
                let hour = hour_min.max(hour_of(*time_ms));
                format!("{}/{hour:07}/{time_ms}-{revision}-{index}-{tail}", series.changes_folder())
            }
        }
    }

    /// Parses the name of a piece without its folders.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let position = |revision: &str, index: &str| {
            Some(Position { revision: revision.parse().ok()?, index: index.parse().ok()? })
        };
        let fields: Vec<&str> = name.split('-').collect();
        let [time, ref begin @ .., revision, index, key_id, nonce] = fields[..] else { return None };
        let kind = match begin {
            [] => Kind::Full,
            [revision, index] => Kind::Changes(position(revision, index)?),
            _ => return None,
        };
        let tip = match nonce.split('t').collect::<Vec<_>>()[..] {
            [_, index, digest] => {
                Some(Tip { index: index.parse().ok()?, digest: u64::from_str_radix(digest, 16).ok()? })
            }
            _ => None,
        };
        Some(Self {
            tip,
            kind,
            end: position(revision, index)?,
            time_ms: time.parse().ok()?,
            key_id: key_id.to_owned(),
        })
    }
}

/// Place of an object within its piece. Its `Display` is what follows the name of the piece and a dot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) number: u32,
    pub(crate) is_last: bool,
}

impl Part {
    pub(crate) fn parse(suffix: &str) -> Option<Self> {
        let number = suffix.strip_suffix(".end");
        Some(Self { is_last: number.is_some(), number: number.unwrap_or(suffix).parse().ok()? })
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.number, if self.is_last { ".end" } else { "" })
    }
}

/// Returns the number of the hour of a time in milliseconds since the Unix epoch.
pub fn hour_of(time_ms: u64) -> u64 {
    time_ms / HOUR_MS
}

pub(crate) const HOUR_MS: u64 = 3_600_000;
