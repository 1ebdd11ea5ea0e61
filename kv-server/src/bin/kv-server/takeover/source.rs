//! The folder of etcd that a node takes over: its members, and the reasons why it cannot be read.

use std::io;
use std::path::{Path, PathBuf};

use kv_client::api::peer_address;
use kv_etcd_file::folder::{self, Folder, Member};
use raft_node::disk::real::aside::MEMBER;

use super::record::{Place, Record};
use crate::exit::Exit;
use crate::member_mark::DATABASE;

/// Folder of etcd that is about to be imported. It is locked against etcd.
pub(crate) struct Takeover {
    pub(super) data: PathBuf,
    pub(super) folder: Folder,
    pub(super) record: Record,
    /// Ids and addresses of the voters.
    pub(super) voters: Vec<(u64, String)>,
}

impl Takeover {
    /// Reads the members and the write-ahead log in the folder `wal`. Changes nothing.
    /// `listed` has the peer URLs of each member in `--initial-cluster`.
    pub(crate) fn open(data: &Path, wal: &Path, _listed: &[Vec<String>]) -> Result<Self, Exit> {
        let database = data.join(MEMBER).join(DATABASE);
        let folder = Folder::open(&database, wal).map_err(|error| refusal(data, &error))?;
        let version = folder::version(&database).map_err(|error| refusal(data, &error))?;
        let Some(own) = folder.members.iter().find(|member| member.id == folder.member) else {
            let reason = "its member was removed from the cluster, or has never received its data";
            return Err(refusal(data, &io::Error::other(reason)));
        };

        let mut voters: Vec<&Member> = folder.members.iter().filter(|member| !member.is_learner).collect();
        voters.sort_by_key(|member| (&member.name, member.id));
        let place = Place {
            number: voters.iter().position(|member| member.id == own.id).map(|position| position as u64 + 1),
            own_urls: own.peer_urls.clone(),
            other_urls: voters.iter().filter(|it| it.id != own.id).map(|it| it.peer_urls.clone()).collect(),
        };
        let address = |member: &Member| member.peer_urls.first().and_then(|url| peer_address(url).ok());
        let voters = voters.iter().map(|member| (member.id, address(member).unwrap_or_default())).collect();
        let record = Record { version, is_restored: folder.is_restored, place };
        Ok(Self { data: data.to_owned(), folder, record, voters })
    }

    pub(crate) fn place(&self) -> &Place {
        &self.record.place
    }
}

pub(super) fn refusal(data: &Path, error: &io::Error) -> Exit {
    let advice = match error.kind() {
        io::ErrorKind::ResourceBusy => "Stop it first",
        io::ErrorKind::PermissionDenied => "Run this program as the user of etcd",
        io::ErrorKind::Unsupported => {
            "Start etcd on all members again, write any key, and stop them with SIGTERM"
        }
        io::ErrorKind::InvalidInput => "Start etcd again, and remove what does not fit",
        _ => {
            "If etcd has --wal-dir, keep that flag. If most members have their data, move member/ away here, and add this \
             member again. Otherwise restore a snapshot"
        }
    };
    let text = format!("the data of etcd cannot be taken over, and is unchanged: {error}. {advice}");
    Exit::Folder { folder: data.to_owned(), error: io::Error::other(text) }
}
