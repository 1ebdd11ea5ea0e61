//! Snapshots of etcd's Raft, which have the members at one entry. The keys are not in them.
//!
//! ```text
//! snap/TERM-INDEX.snap  message Envelope, with the CRC-32C of a message Content
//! Content.store         JSON of the tree of API v2, with /0/members/ID/{raftAttributes,attributes}
//!                       and /0/removed_members/ID
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use prost::Message;
use serde::Deserialize;

use super::member::{Configuration, Member, hex_id};

/// Members after the entry `index`. The record of a snapshot in the log has only their ids.
#[derive(Clone, Debug, Default)]
pub(super) struct Snap {
    pub(super) index: u64,
    pub(super) configuration: Configuration,
    pub(super) members: BTreeMap<u64, Member>,
    pub(super) removed: BTreeSet<u64>,
}

impl Snap {
    /// Reads the newest file in `folder` up to the entry `committed`. As etcd does, passes over damaged ones.
    pub(super) fn newest(folder: &Path, committed: u64) -> io::Result<Option<Self>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == "snap") && path.metadata()?.len() <= FILE_SIZE_MAX {
                paths.push(path);
            }
        }
        paths.sort();

        for path in paths.iter().rev() {
            if let Some(snap) = Self::decode(&fs::read(path)?).filter(|snap| snap.index <= committed) {
                return Ok(Some(snap));
            }
        }
        Ok(None)
    }

    fn decode(file: &[u8]) -> Option<Self> {
        let envelope = Envelope::decode(file).ok().filter(|it| crc32c::crc32c(&it.content) == it.checksum)?;
        let content = Content::decode(&envelope.content[..]).ok()?;
        let Metadata { configuration, index } = content.metadata?;
        let mut snap = Self { index, configuration: configuration?, ..Self::default() };

        // The ids count even without the tree, which etcd is phasing out.
        let Ok(store) = serde_json::from_slice::<Store>(&content.store) else { return Some(snap) };
        let cluster = store.root.children.cluster;
        snap.removed = cluster.items("removed_members").map(|(id, _)| id).collect();
        for (id, node) in cluster.items("members") {
            let Some(mut member) = node.part_of_member("raftAttributes") else { continue };
            member.id = id;
            member.name = node.part_of_member("attributes").unwrap_or_default().name;
            snap.members.insert(id, member);
        }
        Some(snap)
    }
}

#[derive(Message)]
pub(super) struct Envelope {
    #[prost(uint32, tag = "1")]
    pub(super) checksum: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) content: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Content {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) store: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    pub(super) metadata: Option<Metadata>,
}

#[derive(Message)]
pub(super) struct Metadata {
    #[prost(message, optional, tag = "1")]
    pub(super) configuration: Option<Configuration>,
    #[prost(uint64, tag = "2")]
    pub(super) index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Store {
    root: Root,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Root {
    children: Namespaces,
}

/// Top of the tree, without the keys of API v2.
#[derive(Deserialize)]
struct Namespaces {
    #[serde(rename = "0")]
    cluster: Node,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    value: Option<String>,
    children: Option<BTreeMap<String, Self>>,
}

impl Node {
    fn child(&self, name: &str) -> Option<&Self> {
        self.children.as_ref()?.get(name)
    }

    /// Returns the children of the child `name`, with the ids that are their names.
    fn items(&self, name: &str) -> impl Iterator<Item = (u64, &Self)> {
        let children = self.child(name).and_then(|child| child.children.as_ref());
        children.into_iter().flatten().filter_map(|(name, node)| Some((hex_id(name.as_bytes())?, node)))
    }

    fn part_of_member(&self, name: &str) -> Option<Member> {
        serde_json::from_str(self.child(name)?.value.as_ref()?).ok()
    }
}

/// Size in bytes above which a file is passed over. Only the keys of API v2 make one large.
const FILE_SIZE_MAX: u64 = 64 << 20;
