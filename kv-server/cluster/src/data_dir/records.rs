//! Formats of the records of a takeover, a forced start and an automatic rebuild.

use std::io;

use raft_node::startup::Home;
use serde::{Deserialize, Serialize};

use super::names::{self, FORCE_RECORD, IMPORT_TAG, MARK, MEMBER, REBUILD_RECORD, TAKEOVER_RECORD, inside};
use super::seal;
use super::volume::Volume;

/// Content of [`TAKEOVER_RECORD`].
#[derive(Clone, Debug)]
pub(super) enum Takeover {
    Absent,
    /// etcd's files were chosen over the data that is set aside, and their import is not complete.
    Chosen,
    Imported(Record),
}

/// Files of etcd that a node has imported, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// [`Volume::etcd_version`] of the database. While that stays the same, a start need not read the contents.
    pub version: String,
    /// [`Volume::etcd_contents`]. Releases before format level 10 did not record them.
    #[serde(default)]
    pub contents: Option<String>,
    /// `etcdutl` has made the directory. The same backup gives the same files again, so these have an [`IMPORT_TAG`].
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

/// A [`Record`] in its file, with the checksum as a field. Files from before format level 10 lack it.
#[derive(Serialize, Deserialize)]
struct SealedRecord {
    #[serde(flatten)]
    record: Record,
    crc32c: Option<u32>,
}

impl Record {
    fn checksum(&self) -> Option<u32> {
        Some(crc32c::crc32c(&serde_json::to_vec(self).ok()?))
    }
}

const CHOSEN: &str = "chosen\n";

impl Takeover {
    pub(super) fn read(volume: &dyn Volume) -> io::Result<Self> {
        // Earlier releases wrote an empty file for a choice. Damage leaves one too, so the operator is asked again.
        let Some(text) = volume.read(TAKEOVER_RECORD)?.filter(|text| !text.is_empty()) else {
            return Ok(Self::Absent);
        };
        match serde_json::from_str(&text) {
            Ok(SealedRecord { record, crc32c }) if crc32c.is_none() || crc32c == record.checksum() => {
                Ok(Self::Imported(record))
            }
            _ if text == seal::close(CHOSEN) => Ok(Self::Chosen),
            _ => Err(io::Error::other(format!(
                "{TAKEOVER_RECORD} is damaged: remove it, and move {MEMBER}/ away"
            ))),
        }
    }

    pub(super) fn write(&self, volume: &dyn Volume) -> io::Result<()> {
        match self {
            Self::Absent => volume.remove(TAKEOVER_RECORD),
            Self::Chosen => {
                // From now on, `member/` stands for its own contents.
                volume.remove(MARK)?;
                volume.write(TAKEOVER_RECORD, &seal::close(CHOSEN))
            }
            Self::Imported(record) => {
                if record.is_restored {
                    volume.write(IMPORT_TAG, "kv-server has imported this folder.\n")?;
                }
                let sealed = SealedRecord { record: record.clone(), crc32c: record.checksum() };
                volume.write(TAKEOVER_RECORD, &(serde_json::to_string_pretty(&sealed)? + "\n"))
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
    /// A start has begun to make a new cluster, and keeps the former data in this directory. `None` means the newest one.
    Begun(Option<String>),
    /// The node has served with the flag, which may have been left in its unit.
    Spent,
}

impl Forcing {
    pub(super) fn read(volume: &dyn Volume) -> io::Result<Self> {
        let Some(text) = volume.read(FORCE_RECORD)? else { return Ok(Self::Absent) };
        let text = seal::open(&text).unwrap_or_default().trim_end();
        match (text, text.strip_prefix("begun ")) {
            ("done", _) => Ok(Self::Spent),
            // Level 8 wrote these, without a directory.
            ("due" | "recovered", _) => Ok(Self::Begun(None)),
            (_, Some(name)) if names::aside_number(name).is_some() => Ok(Self::Begun(Some(name.to_owned()))),
            _ => Err(io::Error::other(format!(
                "{FORCE_RECORD} is damaged: remove it, and start without --force-new-cluster unless you want a new cluster"
            ))),
        }
    }

    pub(super) fn write(&self, volume: &dyn Volume) -> io::Result<()> {
        match self {
            Self::Absent => volume.remove(FORCE_RECORD),
            Self::Begun(former) => volume.write(
                FORCE_RECORD,
                &seal::close(&format!("begun {}\n", former.as_deref().unwrap_or_default())),
            ),
            // Any damage to this text shows without a checksum.
            Self::Spent => volume.write(FORCE_RECORD, "done\n"),
        }
    }
}

/// Content of [`REBUILD_RECORD`], as a sealed line of JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Rebuild {
    /// Cluster whose other members were found serving.
    pub(super) home: Home,
    /// Wall clocks of this rebuild and the recent ones before it, in milliseconds since the Unix epoch.
    pub(super) times_ms: Vec<u64>,
}

impl Rebuild {
    /// Reads the record in a set-aside directory. Without an intact one, the directory is never deleted.
    pub(super) fn read(volume: &dyn Volume, aside: &str) -> Option<Self> {
        let text = volume.read(&inside(aside, REBUILD_RECORD)).ok()??;
        serde_json::from_str(seal::open(&text)?).ok()
    }

    pub(super) fn write(&self, volume: &dyn Volume, aside: &str) -> io::Result<()> {
        volume.write(&inside(aside, REBUILD_RECORD), &seal::close(&(serde_json::to_string(self)? + "\n")))
    }
}
