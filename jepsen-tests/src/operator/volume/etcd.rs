//! Model of the files of a member of etcd. The reader of real ones is checked against real etcd, in the system tests.

use bytes::Bytes;
use kv_server::offline::{self, Imported};
use kv_server::server::StartError;
use kv_server_cluster::data_dir::{EtcdMember, EtcdMembers, Import, Record};
use raft_node::disk::Disk;
use raft_node::offline::{describe_predecessor, describe_restore};
use raft_node::startup::{Predecessor, Source};
use rpc_core::runtime::Runtime;
use serde::{Deserialize, Serialize};

use crate::operator::layout;

/// Database and log of one member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::operator) struct EtcdFiles {
    /// The machines below this number are the voters.
    pub(in crate::operator) voter_count: u64,
    /// Revision of the state, and index of its last entry.
    pub(in crate::operator) revision: u64,
    pub(in crate::operator) keys: Vec<String>,
    /// `etcdutl snapshot restore` has made the files.
    pub(in crate::operator) is_restored: bool,
    /// `etcdutl defrag` has rewritten the database, with the same contents.
    pub(in crate::operator) is_defragmented: bool,
}

impl EtcdFiles {
    pub(in crate::operator) fn version(&self) -> String {
        format!("{}-{}", self.revision, self.is_defragmented)
    }

    pub(in crate::operator) fn contents(&self) -> String {
        format!("{}-{}", self.revision, self.keys.len())
    }

    pub(in crate::operator) fn source(&self) -> Source {
        Source { cluster: None, revision: self.revision, digest: self.keys.len() as u128 }
    }

    fn members(&self) -> EtcdMembers {
        let mut confirmed = Vec::new();
        for number in 0..self.voter_count {
            let mut member = EtcdMember::listed(layout::name(number), vec![layout::peer_url(number)]);
            member.id = member_id(number);
            confirmed.push(member);
        }
        EtcdMembers { confirmed, unconfirmed: Vec::new() }
    }

    /// Describes the import at a machine.
    pub(in crate::operator) fn import(&self, number: u64) -> Import {
        let membership =
            self.members().membership_of(member_id(number)).expect("only voters have files of etcd");
        Import {
            record: Record {
                version: self.version(),
                contents: Some(self.contents()),
                is_restored: self.is_restored,
                membership,
            },
            key_count: self.keys.len() as u64,
            size: self.keys.iter().map(|key| key.len() as u64).sum(),
        }
    }

    /// Writes the keys into the new storage of a machine.
    pub(in crate::operator) async fn fill(
        &self,
        runtime: &Runtime,
        number: u64,
        disk: Disk,
    ) -> Result<(), StartError> {
        let mut records = Vec::new();
        for key in &self.keys {
            records.push(Ok(Imported::Key {
                key: key.clone().into(),
                value: Bytes::new(),
                created: 1,
                modified: 1,
                version: 1,
                lease: 0,
            }));
        }
        offline::import(runtime, self.revision, records.into_iter(), &disk, &layout::founder(number)).await?;
        describe_restore(&disk, layout::members(self.voter_count), |source| *source = self.source()).await?;
        if self.is_restored {
            return Ok(());
        }

        let predecessor = Predecessor {
            cluster: 1,
            member: member_id(number),
            term: 2,
            index: self.revision,
            voters: self.members().possible_voters(),
            removed: Some(Vec::new()),
        };
        describe_predecessor(&disk, predecessor).await
    }
}

/// Returns the id of the member on a machine. No member of etcd has the id 0.
fn member_id(number: u64) -> u64 {
    number + 1
}
