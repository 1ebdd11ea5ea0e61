//! Alarms that stop writes until an operator disarms them, since format level 8.
//!
//! ```text
//! 0x0f   format number | `Alarms` as CBOR
//! ```
//! Two bits of the mark repeat which kinds are raised, so that a write need not read the row.

mod alarm;

use std::collections::BTreeSet;
use std::io;

use raft_node::machine::{RowsRead, VersionedRows, VersionsRead};
use serde::{Deserialize, Serialize};

pub use self::alarm::{Alarm, Raised};
use super::{CLASS_ALARMS, FORMAT, decode, encode_as};

/// [`Alarm`] in the formats of the log and the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// Only writes that remove keys are taken.
    #[serde(rename = "s")]
    NoSpace,
    /// No keys change.
    #[serde(rename = "c")]
    Corrupt,
}

/// Content of the row.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Alarms {
    /// Each with the id of a member.
    #[serde(rename = "r")]
    pub raised: BTreeSet<(u64, Kind)>,
    /// The store has been within a quota. Until then, a quota raises no alarm: earlier versions ignored it.
    #[serde(rename = "f")]
    pub has_fitted: bool,
}

/// Command. It may be applied several times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Raises an alarm in the name of a member.
    #[serde(rename = "r")]
    Raise(u64, Kind),
    /// Removes the alarm of a member.
    #[serde(rename = "d")]
    Disarm(u64, Kind),
    /// Sets [`Alarms::has_fitted`].
    #[serde(rename = "f")]
    Fit,
}

impl Kind {
    fn bit(self) -> u8 {
        match self {
            Self::NoSpace => 64,
            Self::Corrupt => 128,
        }
    }
}

impl From<Kind> for Alarm {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::NoSpace => Self::NoSpace,
            Kind::Corrupt => Self::Corrupt,
        }
    }
}

impl From<Alarm> for Kind {
    fn from(alarm: Alarm) -> Self {
        match alarm {
            Alarm::NoSpace => Self::NoSpace,
            Alarm::Corrupt => Self::Corrupt,
        }
    }
}

/// Returns the content of the row.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn read(rows: &(impl RowsRead + ?Sized)) -> io::Result<Alarms> {
    let Some(row) = rows.get(&[CLASS_ALARMS])? else { return Ok(Alarms::default()) };
    decode(&row).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the row of the alarms is damaged"))
}

/// Returns whether any member has an alarm of this kind.
pub fn is_raised(rows: &(impl VersionsRead + ?Sized), kind: Kind) -> bool {
    rows.mark() & kind.bit() != 0
}

/// Returns whether no key may change.
pub(super) fn is_frozen(rows: &dyn VersionsRead) -> bool {
    is_raised(rows, Kind::Corrupt)
}

/// Returns the alarm that stops a command. `only_removes` says that of a command that writes keys, and is `None` for others.
pub(super) fn against(rows: &dyn VersionsRead, only_removes: impl FnOnce() -> Option<bool>) -> Option<Kind> {
    let kind = [Kind::Corrupt, Kind::NoSpace].into_iter().find(|kind| is_raised(rows, *kind))?;
    let only_removes = only_removes()?;
    (kind == Kind::Corrupt || !only_removes).then_some(kind)
}

/// Applies a command, and returns whether it has changed anything.
pub(super) fn change(rows: &mut dyn VersionedRows, change: Change) -> io::Result<bool> {
    let mut alarms = read(rows)?;
    let count_of = |kind: Kind| alarms.raised.iter().filter(|(_, raised)| *raised == kind).count();
    let has_changed = match change {
        Change::Raise(_, kind) if count_of(kind) >= RAISED_MAX => false,
        Change::Raise(member, kind) => alarms.raised.insert((member, kind)),
        Change::Disarm(member, kind) => alarms.raised.remove(&(member, kind)),
        Change::Fit => !std::mem::replace(&mut alarms.has_fitted, true),
    };
    if has_changed {
        rows.put(&[CLASS_ALARMS], encode_as(FORMAT, &alarms, 0).map_err(io::Error::other)?)?;
        let others = rows.mark() & !(Kind::NoSpace.bit() | Kind::Corrupt.bit());
        rows.set_mark(alarms.raised.iter().fold(others, |mark, (_, kind)| mark | kind.bit()));
    }
    Ok(has_changed)
}

/// Maximum number of alarms of one kind. Part of the log format.
const RAISED_MAX: usize = 64;
