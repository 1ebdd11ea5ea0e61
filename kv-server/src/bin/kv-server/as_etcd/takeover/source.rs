//! The folder of etcd that a node takes over: its members, and the reasons why it cannot be read.

use std::io;
use std::path::{Path, PathBuf};

use kv_etcd_file::folder::{self, CorruptAlarm, Folder, Member};
use kv_server_cluster::data_dir::names::DATABASE;
use kv_server_cluster::data_dir::{EtcdMembers, EtcdMembership, Record};

use crate::process::exit::Exit;

/// Folder of etcd that is about to be imported. It is locked against etcd.
pub(crate) struct Takeover {
    pub(super) data: PathBuf,
    pub(super) folder: Folder,
    pub(super) record: Record,
    /// Ids and addresses of all that may be voters.
    pub(super) voters: Vec<(u64, String)>,
}

impl Takeover {
    /// Reads the members and the write-ahead log in the folder `wal`. Changes nothing.
    /// `listed` has the members in `--initial-cluster`.
    pub(crate) fn open(data: &Path, wal: &Path, listed: &[Member]) -> Result<Self, Exit> {
        let database = data.join(DATABASE);
        let folder = Folder::open(&database, wal).map_err(|error| refusal(data, &error))?;
        let version = folder::version(&database).map_err(|error| refusal(data, &error))?;
        let members = EtcdMembers {
            confirmed: folder.members.clone(),
            unconfirmed: folder.unconfirmed(listed).into_iter().cloned().collect(),
        };
        let Some(membership) = members.membership_of(folder.member) else {
            let reason = "its member was removed from the cluster, or has never received its data";
            return Err(refusal(data, &io::Error::other(reason)));
        };

        let contents = Some(folder::contents(&database, wal).map_err(|error| refusal(data, &error))?);
        let record = Record { version, contents, is_restored: folder.is_restored, membership };
        Ok(Self { data: data.to_owned(), folder, record, voters: members.possible_voters() })
    }

    pub(crate) fn membership(&self) -> &EtcdMembership {
        &self.record.membership
    }
}

pub(super) fn refusal(data: &Path, error: &io::Error) -> Exit {
    let is_fenced = matches!(error.get_ref(), Some(cause) if cause.is::<CorruptAlarm>());
    let advice = match error.kind() {
        _ if is_fenced => {
            "After `follow switch`, the cluster that followed has the newest writes: use that one. To give those writes \
             up, or if there was no switch, start etcd on all members again, replace any member that differs in \
             `etcdctl endpoint hashkv --cluster`, run `etcdctl alarm disarm`, and stop them with SIGTERM"
        }
        io::ErrorKind::ResourceBusy => "Stop it first",
        io::ErrorKind::PermissionDenied => "Run this program as the user of etcd",
        io::ErrorKind::Unsupported => {
            "Start etcd on all members again, write any key (after `etcdctl alarm disarm`, if it has no space), and \
             stop them with SIGTERM"
        }
        io::ErrorKind::InvalidInput => "Start etcd again, and remove what does not fit",
        _ => {
            "If etcd has --wal-dir, keep that flag. If most members have their data, move member/ away here, and add this \
             member again. Otherwise restore a snapshot"
        }
    };
    let mut text = format!("the data of etcd cannot be taken over, and is unchanged: {error}. {advice}");
    if is_fenced || matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput) {
        text +=
            ". Members that have imported their data need `kv-server hand-back DIR` before etcd starts there";
    }
    Exit::Folder { folder: data.to_owned(), error: io::Error::other(text) }
}
