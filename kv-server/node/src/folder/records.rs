//! Formats of the records of a takeover and of a forced start.

use std::io;

use serde::{Deserialize, Serialize};

use super::names::{FORCE_RECORD, IMPORT_TAG, MEMBER, TAKEOVER_RECORD};
use super::volume::Volume;

/// Content of [`TAKEOVER_RECORD`].
#[derive(Clone, Debug)]
pub(super) enum Takeover {
    Absent,
    /// The file is empty: etcd's files were chosen over the data that is set aside, and their import is not complete.
    Chosen,
    Imported(Record),
}

/// Files of etcd that a node has imported, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// [`Volume::etcd_version`] of the database.
    pub version: String,
    /// `etcdutl` has made the folder. The same backup gives the same files again, so these have an [`IMPORT_TAG`].
    pub is_restored: bool,
    /// This node among the members of etcd.
    #[serde(rename = "place")]
    pub membership: EtcdMembership,
}

/// This node among the members of etcd. It counts instead of the `--initial-*` flags, as it did for etcd.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EtcdMembership {
    /// Position among the voters, sorted by name and counted from 1. `None` for a learner.
    pub number: Option<u64>,
    /// Peer URLs of this member.
    pub own_urls: Vec<String>,
    /// Peer URLs of each other voter, in that order.
    pub other_urls: Vec<Vec<String>>,
}

impl Takeover {
    pub(super) fn read(volume: &dyn Volume) -> io::Result<Self> {
        let damaged =
            |_| io::Error::other(format!("{TAKEOVER_RECORD} is damaged: remove it, and move {MEMBER}/ away"));
        match volume.read(TAKEOVER_RECORD)?.as_deref() {
            None => Ok(Self::Absent),
            Some("") => Ok(Self::Chosen),
            Some(text) => serde_json::from_str(text).map(Self::Imported).map_err(damaged),
        }
    }

    pub(super) fn write(&self, volume: &dyn Volume) -> io::Result<()> {
        match self {
            Self::Absent => volume.remove(TAKEOVER_RECORD),
            Self::Chosen => volume.write(TAKEOVER_RECORD, ""),
            Self::Imported(record) => {
                if record.is_restored {
                    volume.write(IMPORT_TAG, "kv-server has imported this folder.\n")?;
                }
                volume.write(TAKEOVER_RECORD, &(serde_json::to_string_pretty(record)? + "\n"))
            }
        }
    }

    pub(super) fn record(&self) -> Option<&Record> {
        match self {
            Self::Imported(record) => Some(record),
            Self::Absent | Self::Chosen => None,
        }
    }
}

/// Content of [`FORCE_RECORD`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Forcing {
    Absent,
    /// A start has begun to make a new cluster, and keeps the former data in this folder. `None` means the newest one.
    Begun(Option<String>),
    /// The node has served with the flag, which may have been left in its unit.
    Spent,
}

impl Forcing {
    pub(super) fn read(volume: &dyn Volume) -> io::Result<Self> {
        let Some(text) = volume.read(FORCE_RECORD)? else { return Ok(Self::Absent) };
        Ok(match text.trim_end() {
            "done" => Self::Spent,
            // Level 8 wrote `due` and `recovered`, without a folder.
            text => Self::Begun(text.strip_prefix("begun ").map(str::to_owned)),
        })
    }

    pub(super) fn write(&self, volume: &dyn Volume) -> io::Result<()> {
        match self {
            Self::Absent => volume.remove(FORCE_RECORD),
            Self::Begun(former) => {
                volume.write(FORCE_RECORD, &format!("begun {}\n", former.as_deref().unwrap_or_default()))
            }
            Self::Spent => volume.write(FORCE_RECORD, "done\n"),
        }
    }
}
