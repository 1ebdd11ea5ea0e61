//! Record of a takeover, beside the node's data. It keeps the next start from importing etcd's files again.
//!
//! An empty record says that an import has begun. It is filled just before the import is complete.

use std::fs;
use std::io;
use std::path::Path;

use raft_node::disk::real::aside::{MEMBER, TAKEOVER_RECORD};
use serde::{Deserialize, Serialize};

use crate::durable;
use crate::member_mark::DATABASE;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    /// [`kv_etcd_file::folder::version`] of the database.
    pub(super) version: String,
    /// `etcdutl` has made the folder. The same backup gives the same files again, so these have a [`TAG`].
    pub(super) is_restored: bool,
    pub(crate) place: Place,
}

/// This node among the members of etcd. It counts instead of the `--initial-*` flags, as it did for etcd.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Place {
    /// Position among the voters, sorted by name and counted from 1. `None` for a learner.
    pub(crate) number: Option<u64>,
    pub(crate) own_urls: Vec<String>,
    /// Peer URLs of each other voter, in that order.
    pub(crate) other_urls: Vec<Vec<String>>,
}

/// File that marks a restored folder as imported. It is where any script that restores again removes it.
const TAG: &str = "snap/TAKEN-OVER";

impl Record {
    /// Returns `None` if there is no record, or an empty one.
    pub(crate) fn read(data: &Path) -> io::Result<Option<Self>> {
        let file = data.join(TAKEOVER_RECORD);
        if !file.exists() {
            return Ok(None);
        }
        let text = fs::read(&file)?;
        let damaged =
            |_| io::Error::other(format!("{TAKEOVER_RECORD} is damaged: remove it, and move {MEMBER}/ away"));
        (!text.is_empty()).then(|| serde_json::from_slice(&text).map_err(damaged)).transpose()
    }

    /// Returns whether an import has begun, and was not recorded.
    pub(super) fn is_pending(data: &Path) -> bool {
        data.join(TAKEOVER_RECORD).metadata().is_ok_and(|file| file.len() == 0)
    }

    /// Writes the empty record. From now on, setting the data aside leaves etcd's files in their place.
    pub(crate) fn begin(data: &Path) -> io::Result<()> {
        durable::write(&data.join(TAKEOVER_RECORD), "")
    }

    #[cfg(feature = "http")]
    pub(super) fn write(&self, data: &Path) -> io::Result<()> {
        if self.is_restored {
            durable::write(&data.join(MEMBER).join(TAG), "kv-server has imported this folder.\n")?;
        }
        durable::write(&data.join(TAKEOVER_RECORD), &(serde_json::to_string_pretty(self)? + "\n"))
    }

    pub(crate) fn remove(data: &Path) -> io::Result<()> {
        durable::remove(&data.join(TAKEOVER_RECORD))
    }

    /// Returns whether `member/` has another database than the one that was imported. A part of it that is gone does not count.
    pub(super) fn is_outdated(&self, data: &Path) -> bool {
        let member = data.join(MEMBER);
        let Ok(version) = kv_etcd_file::folder::version(&member.join(DATABASE)) else { return false };
        version != self.version || self.is_restored && !member.join(TAG).exists()
    }
}
