//! A cluster that follows a source, or is fenced for its standby. Since format level 7.
//!
//! ```text
//! 0x0e | 0                 | 1 | relations (CBOR) |
//! 0x0e | 1                 | 1 | source (CBOR), below format level 8 with its secrets |
//! 0x0e | 2 | number u64    | 1 | part of the pile (CBOR) |
//! 0x0e | 3                 | 1 | encrypted secrets of the source (CBOR), since format level 8 |
//! ```
//! An operator gives *orders* (`orders`), and the leader carries them out in *steps* (`steps`). What is too large for
//! one entry, but must appear at once, is first written to the `staging`: a large revision, or a new copy.
//!
//! Bits of the machine's mark repeat what requests must know, so that they need no row.

mod command;
mod orders;
mod revisions;
mod staging;
mod steps;

use std::io;

use bytes::Bytes;
use kv_client_protocol::api::{FollowPhase, SourceConfig, Standby, Switched};
use raft_node::machine::{CopiedRows, Moment, VersionedRows, VersionsRead};
use raft_types::Tip;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::command::{Command, KeyTotals, Objection, Order, Outcome, Part, Sealed, Step};
pub use self::staging::{NewCopy, StagingArea};
use super::{CLASS_FOLLOW, FORMAT, decode, encode_as};
use crate::stored::{self, Stored};

/// Row with the relations of a cluster to other clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relations {
    /// Number of orders that were performed.
    #[serde(rename = "o")]
    pub order_count: u64,
    /// Number that each order and each [`Step::Claim`] raises. Steps of an earlier epoch have no effect, so the work of
    /// two leaders never mixes.
    #[serde(rename = "e")]
    pub epoch: u64,
    /// Set while the cluster follows a source.
    #[serde(rename = "f")]
    pub standby: Option<StandbyState>,
    /// Set once it has taken over from its source.
    #[serde(rename = "s", with = "stored")]
    pub switched: Option<Switched>,
    /// Id of the standby for which this cluster is fenced.
    #[serde(rename = "z")]
    pub fenced_for: Option<u128>,
    /// Ids of the last standbys that have raised or lifted a fence, each with the epoch of its last attempt.
    #[serde(rename = "a")]
    pub(crate) fence_epochs: Vec<(u128, u64)>,
    /// Parts of a large revision, or of a new copy.
    #[serde(rename = "p")]
    pub staging: StagingArea,
    /// Number of copies that have replaced the keys.
    #[serde(rename = "c")]
    pub(crate) copy_count: u64,
    /// Users were copied that may have changed behind the fence of etcd. Only another source ends this.
    #[serde(rename = "u")]
    pub has_unchecked_access: bool,
    /// Id of the standby whose fence an operator has lifted. It raises none until it has given up that switch. Since format
    /// level 8.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub(crate) lifted_for: Option<u128>,
    /// Source of a forced switch, until it is fenced. Since format level 8.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub old_site: Option<OldSite>,
    /// Revision of the last copy for which an operator has given up the keys. Backups of earlier revisions may have another
    /// history. Since format level 8.
    #[serde(rename = "g", default, skip_serializing_if = "Option::is_none")]
    pub replaced_at: Option<u64>,
}

/// Cluster that may still take writes, although another one has taken over from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSite {
    /// Its id.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Cluster that has taken over. One that is restored from its snapshot has another id, and fences nothing.
    #[serde(rename = "s")]
    pub successor: u128,
}

/// State of a cluster that follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyState {
    /// Id of the source's cluster.
    #[serde(rename = "s")]
    pub source: u128,
    /// Progress of the switch.
    #[serde(rename = "p", with = "stored")]
    pub phase: FollowPhase,
    /// The keys are those of the source at one revision, which is at least `least_revision`.
    #[serde(rename = "c")]
    pub has_copy: bool,
    /// Revision of the source when following began. A first copy is older, and must not be taken for the source's state.
    #[serde(rename = "l")]
    pub(crate) least_revision: u64,
    /// The source's changes cannot be applied to the keys.
    #[serde(rename = "n")]
    pub needs_copy: bool,
    /// It has halted, because the source has another history.
    #[serde(rename = "d")]
    pub(crate) is_diverged: bool,
    /// Fence at the source.
    #[serde(rename = "f")]
    pub fence: Fence,
    /// Addresses of the source's members.
    #[serde(rename = "m")]
    pub members: Vec<String>,
    /// Version of the source's users and roles that the rows have; `None` if it is not known.
    #[serde(rename = "a")]
    pub access_version: Option<u64>,
    /// Highest number of a log entry that the source is known to have.
    #[serde(rename = "e")]
    pub(crate) source_entry: u64,
    /// Command of the source's log that has all revisions of the copy. Each later state of the source descends from it. Since format level 8.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub source_tip: Option<Tip>,
    /// An operator has given up the present copy. Since format level 8.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_given_up: bool,
    /// The present switch has had its one attempt to raise the fence. Since format level 8.
    #[serde(rename = "o", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tried_fence: bool,
}

/// Fence at the source, as far as its standby knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fence {
    /// No switch has asked for it.
    Never,
    /// A switch has asked for it, so it may exist.
    MaybeRaised,
    /// It is known to be gone.
    Lifted,
}

impl Relations {
    /// Returns the row.
    ///
    /// # Errors
    /// Fails if the disk fails or the row is damaged.
    pub fn read(rows: &dyn VersionsRead) -> io::Result<Self> {
        Ok(read(rows, RELATIONS_KEY)?.unwrap_or_default())
    }

    /// Returns the id of the cluster whose revisions and leases this one continues.
    pub fn predecessor(&self) -> Option<u128> {
        let source = self.standby.as_ref().map(|standby| standby.source);
        source.or_else(|| self.switched.as_ref().map(|switched| switched.cluster))
    }

    /// Notes whether the keys have become a copy that may be served.
    fn note_revision(&mut self, newest: u64) {
        if let Some(standby) = &mut self.standby {
            standby.has_copy |= !standby.needs_copy && newest >= standby.least_revision;
        }
    }

    /// Checks the invariants.
    fn check(&self) {
        assert!(self.order_count <= self.epoch, "each order begins an epoch");
        let Some(standby) = &self.standby else {
            assert!(self.staging.copy.is_none(), "only a follower makes a copy");
            assert!(self.old_site.is_none() || self.switched.as_ref().is_some_and(|it| it.was_forced));
            return;
        };
        assert!(self.fenced_for.is_none() && self.switched.is_none() && self.old_site.is_none(), "{self:?}");
        assert!(self.staging.copy.is_none() || standby.needs_copy, "no revision is applied during a copy");
        assert!(!standby.is_given_up || standby.needs_copy, "a copy that is given up is replaced");
        if standby.phase == FollowPhase::Ready {
            assert!(
                !standby.needs_copy && standby.fence == Fence::MaybeRaised,
                "ready without a reason: {self:?}"
            );
        }
    }

    fn write(&self, rows: &mut dyn VersionedRows) -> io::Result<()> {
        if cfg!(debug_assertions) || rpc_core::plant::ENABLED {
            // Not in production: a panic in `apply` would stop every member at each start.
            self.check();
        }
        let bits = [
            (FOLLOWS, self.standby.is_some()),
            (FENCED, self.fenced_for.is_some()),
            (NO_COPY, self.standby.as_ref().is_some_and(|standby| !standby.has_copy)),
            (HAS_WORK, self.staging.has_work()),
        ];
        let set = |mark, (bit, is_set): (u8, bool)| if is_set { mark | bit } else { mark & !bit };
        rows.set_mark(bits.into_iter().fold(rows.mark(), set));
        write(rows, RELATIONS_KEY, self)
    }
}

/// Returns the reason why the cluster takes no writes of clients and ends no leases, if there is one.
pub fn role(rows: &dyn VersionsRead) -> Option<Standby> {
    role_by(rows.mark())
}

/// As [`role`], from the mark of the rows.
pub fn role_by(mark: u8) -> Option<Standby> {
    if mark & FOLLOWS != 0 { Some(Standby::Follows) } else { (mark & FENCED != 0).then_some(Standby::Fenced) }
}

/// Returns whether the keys may be read. They may not before a standby's first copy, and while it installs one.
pub fn is_whole(rows: &dyn VersionsRead) -> bool {
    rows.mark() & NO_COPY == 0
}

/// Returns `None` unless the keys are [whole](is_whole), and else a number that changes when a copy replaces them.
///
/// # Errors
/// As [`Relations::read`].
pub fn whole_copy(rows: &dyn VersionsRead) -> io::Result<Option<u64>> {
    let relations = Relations::read(rows)?;
    Ok(is_whole(rows).then_some(relations.copy_count))
}

/// Returns the source that the cluster follows.
///
/// # Errors
/// As [`Relations::read`].
pub fn source(rows: &dyn VersionsRead) -> io::Result<Option<SourceConfig>> {
    Ok(read(rows, SOURCE_KEY)?.map(|Stored(config)| config))
}

/// Returns the encrypted secrets of that source, if it has any.
///
/// # Errors
/// As [`Relations::read`].
pub fn secrets(rows: &dyn VersionsRead) -> io::Result<Option<Sealed>> {
    read(rows, SECRETS_KEY)
}

/// Removes the addresses and the secrets of the source.
fn forget_source(rows: &mut dyn VersionedRows) -> io::Result<()> {
    rows.delete(SOURCE_KEY)?;
    set_secrets(rows, None)
}

fn set_secrets(rows: &mut dyn VersionedRows, sealed: Option<&Sealed>) -> io::Result<()> {
    match sealed {
        Some(sealed) => write(rows, SECRETS_KEY, sealed),
        // Below format level 8, even a delete of nothing must not count as a change.
        None if rows.get(SECRETS_KEY)?.is_some() => rows.delete(SECRETS_KEY),
        None => Ok(()),
    }
}

/// Performs a command.
pub(super) fn perform(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    command: Command,
) -> io::Result<Outcome> {
    let before = Relations::read(rows)?;
    let mut relations = before.clone();
    let outcome = match command {
        Command::Order { seen, order } if seen == relations.order_count => {
            orders::perform(rows, moment, &mut relations, order)?
        }
        Command::Step { epoch, step } if epoch == relations.epoch => {
            steps::perform(rows, moment, &mut relations, step)?
        }
        Command::Order { .. } | Command::Step { .. } => Outcome::Outdated,
        Command::Fence { standby, epoch, is_raised } => {
            orders::set_fence(rows, &mut relations, standby, epoch, is_raised)?
        }
    };
    relations.note_revision(rows.span().newest);
    if relations != before {
        relations.write(rows)?;
    }
    Ok(outcome)
}

/// Returns whether [`tick`] has work.
pub(super) fn has_work(rows: &dyn VersionsRead) -> bool {
    rows.mark() & HAS_WORK != 0
}

/// Installs a part of a new copy, or removes parts that are no longer needed. Returns the amount of work.
pub(super) fn tick(rows: &mut dyn VersionedRows, moment: &Moment) -> io::Result<u64> {
    if !has_work(rows) {
        return Ok(0);
    }
    let mut relations = Relations::read(rows)?;
    staging::tick(rows, moment, &mut relations)?;
    relations.note_revision(rows.span().newest);
    relations.write(rows)?;
    Ok(1)
}

fn copied(rows: &mut dyn VersionedRows) -> io::Result<&mut dyn CopiedRows> {
    rows.copied().ok_or_else(|| io::Error::other("these rows cannot be a copy"))
}

fn read<T: DeserializeOwned>(rows: &dyn VersionsRead, key: &[u8]) -> io::Result<Option<T>> {
    rows.get(key)?.map(|row| decode(&row).ok_or_else(damaged)).transpose()
}

fn write(rows: &mut dyn VersionedRows, key: &[u8], value: &impl Serialize) -> io::Result<()> {
    let row: Bytes = encode_as(FORMAT, value, 0).map_err(io::Error::other)?;
    rows.put(key, row)
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a row about following is damaged")
}

const RELATIONS_KEY: &[u8] = &[CLASS_FOLLOW, 0];
const SOURCE_KEY: &[u8] = &[CLASS_FOLLOW, 1];
const SECRETS_KEY: &[u8] = &[CLASS_FOLLOW, 3];
/// Bit of the mark of a cluster that follows.
const FOLLOWS: u8 = 4;
/// Bit of the mark of a cluster that is fenced.
const FENCED: u8 = 8;
/// Bit of the mark of a standby without a whole copy.
const NO_COPY: u8 = 16;
/// Bit of the mark while the pile needs ticks.
const HAS_WORK: u8 = 32;
/// Time to live of a lease that a key has named, until the source has told the real one. A lease of etcd has whole seconds.
pub const UNKNOWN_TTL_MS: u64 = 60_001;
