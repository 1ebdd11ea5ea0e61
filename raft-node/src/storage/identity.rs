//! Identity of this node. It is durable before the first datagram is sent, and never guessed.
//!
//! It is stored in the file `identity`, which is replaced atomically by a rename:
//!
//! ```text
//! 0        8            12
//! +--------+------------+----------------------+
//! | magic  | CRC32C, LE | CBOR of `Identity`   |     magic: "raftid", version 1 as two bytes, big endian
//! +--------+------------+----------------------+     the checksum covers the CBOR
//! ```
//!
//! This module depends on the files of the disk, not on clusters or networks.

use std::collections::BTreeMap;
use std::fmt;
use std::io;

use rpc_core::rpc::codec;
use rpc_core::runtime::Runtime;
use serde::{Deserialize, Serialize};

use super::ancestry::Ancestry;
use crate::disk::{Disk, Files};
use crate::types::Member;

/// Identity of this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// Id in the configuration with which this data was created.
    pub(crate) configured: u64,
    /// Id in the replicated membership. Differs from `configured` if this node replaced a lost one.
    pub(crate) id: u64,
    /// Random number of this data folder. No other node or folder has the same one.
    pub(crate) incarnation: u128,
    /// Cluster of this node, once it is known.
    pub(crate) cluster: Option<u128>,
    /// Members with which the cluster was founded; only on the node that founded it.
    pub(crate) founding: BTreeMap<u64, Member>,
    /// Not known in clusters that earlier versions began. These versions ignore this field and the next ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ancestry: Option<Ancestry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) transit: Option<Transit>,
    /// Cluster because of which the folder was refused, until it serves again. If it is set aside, the node goes there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rival: Option<Home>,
    /// Cluster that has taken the place of this one. The folder serves again only on an operator's order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) successor: Option<Home>,
    /// This cluster has begun without the data of `successor`, which may not have served yet.
    #[serde(rename = "is_upstart", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_premature: bool,
    /// It counts only while the node has no cluster.
    #[serde(rename = "loss", default, skip_serializing_if = "Option::is_none")]
    pub(crate) known_cluster: Option<KnownCluster>,
}

/// Cluster with data that an empty node has met. If its members turn up empty, their volumes may only be unmounted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownCluster {
    pub(crate) cluster: u128,
    /// Cluster token in the settings at that time. Another one is an order to begin anew.
    pub(crate) token: Option<String>,
}

/// Unfinished step in the life of a folder, which a restart must not forget.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Transit {
    /// The folder was restored, and has not served yet.
    Restored(Restore),
    /// The restored folder serves, but not all listed members have joined it yet.
    Growing,
    /// The folder began empty, and its node is on its way back into a cluster.
    Rejoining(Home),
    /// The folder has given way to another history, and never serves again.
    Departed(Departure),
}

/// Circumstances of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restore {
    /// Numbers and addresses of the members on which the operator may have restored the same state.
    pub(crate) members: Vec<(u64, String)>,
    /// Another cluster was found serving among the members, so their silence no longer means that it is gone.
    pub(crate) is_contested: bool,
}

/// Cluster to which a node belongs, whatever its settings list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// Id of the cluster.
    pub cluster: u128,
    /// Addresses of its other members.
    pub addresses: Vec<String>,
    /// The cluster had no member at this node's address, so the node adds itself instead of replacing one.
    pub is_newcomer: bool,
}

/// End of a folder's service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// Cluster that goes on.
    pub home: Home,
    /// Cause, as a sentence.
    pub cause: String,
    /// The folder may have writes that `home` lacks, so only an operator may set it aside.
    pub has_writes: bool,
}

impl Identity {
    /// Reads the identity from `disk`. Returns `None` if there is none; the disk must then be empty.
    pub(crate) fn load(disk: &Disk) -> Result<Option<Self>, IdentityError> {
        Self::read(&*disk.files)
    }

    /// As [`Identity::load`], from the files of a disk that need not be open.
    pub(crate) fn read(files: &dyn Files) -> Result<Option<Self>, IdentityError> {
        let size = match files.size(FILE) {
            Ok(size) => size,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(IdentityError::Disk(error)),
        };
        if size > FILE_SIZE_MAX {
            return Err(IdentityError::Damaged("it is too long"));
        }
        let bytes = files.read(FILE, 0, size as usize).map_err(IdentityError::Disk)?;
        Self::decode(&bytes).map(Some)
    }

    /// Returns whether the file is known not to exist.
    pub(crate) fn is_missing(files: &dyn Files) -> bool {
        files.size(FILE).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Returns the cluster that the node belongs to, or is on its way into.
    pub(crate) fn own_cluster(&self) -> Option<u128> {
        let home = match &self.transit {
            Some(Transit::Rejoining(home)) => Some(home.cluster),
            _ => None,
        };
        self.cluster.or(home).or_else(|| self.known_cluster.as_ref().map(|known| known.cluster))
    }

    /// Creates an identity for an empty disk, without storing it.
    pub(crate) fn draw(runtime: &Runtime, configured: u64) -> Self {
        Self {
            configured,
            id: configured,
            incarnation: runtime.random_u128(),
            cluster: None,
            founding: BTreeMap::new(),
            ancestry: None,
            transit: None,
            rival: None,
            successor: None,
            is_premature: false,
            known_cluster: None,
        }
    }

    /// Stores this as the identity of `disk`, durably.
    pub(crate) async fn store(&self, disk: &Disk) -> io::Result<()> {
        let bytes = self.encode()?;
        let files = &disk.files;
        files.create(FILE_NEW)?;
        files.write(FILE_NEW, 0, &bytes)?;
        files.sync(FILE_NEW).await?;
        files.rename(FILE_NEW, FILE)?;
        files.sync_directory().await
    }

    /// Returns the id and incarnation of this node as a member.
    pub(crate) fn name(&self) -> NodeName {
        NodeName { id: self.id, incarnation: self.incarnation }
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let body = codec::encode(self).map_err(io::Error::other)?;
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        bytes.extend_from_slice(&body);
        Ok(bytes)
    }

    fn decode(bytes: &[u8]) -> Result<Self, IdentityError> {
        let Some((magic, remaining)) = bytes.split_first_chunk::<8>() else {
            return Err(IdentityError::Damaged("it is too short"));
        };
        let Some((checksum, body)) = remaining.split_first_chunk::<4>() else {
            return Err(IdentityError::Damaged("it is too short"));
        };
        if magic[..6] != MAGIC[..6] {
            return Err(IdentityError::Damaged("it is not an identity"));
        }
        // The checksum of a later version must cover its number too, so that a changed number alone is damage.
        if *magic > MAGIC
            && crc32c::crc32c_append(crc32c::crc32c(magic), body) == u32::from_le_bytes(*checksum)
        {
            let version = u16::from_be_bytes([magic[6], magic[7]]);
            let what = format!(
                "the identity has a newer format ({version}), and needs a newer version of this program"
            );
            return Err(IdentityError::Disk(io::Error::new(io::ErrorKind::Unsupported, what)));
        }
        if *magic != MAGIC {
            return Err(IdentityError::Damaged("its format is of another version"));
        }
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return Err(IdentityError::Damaged("its checksum is wrong"));
        }
        codec::decode(body).map_err(|_| IdentityError::Damaged("its content cannot be read"))
    }
}

/// Member with a specific data folder: no other folder ever has the same incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeName {
    /// Id in the replicated membership.
    #[serde(rename = "i")]
    pub(crate) id: u64,
    /// Incarnation of its data folder.
    #[serde(rename = "n")]
    pub(crate) incarnation: u128,
}

/// Reason why the identity could not be read.
#[derive(Debug)]
pub(crate) enum IdentityError {
    /// The file is damaged.
    Damaged(&'static str),
    /// The disk failed.
    Disk(io::Error),
}

impl fmt::Display for IdentityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged(what) => write!(f, "file `{FILE}`: {what}"),
            Self::Disk(error) => write!(f, "file `{FILE}`: {error}"),
        }
    }
}

const FILE: &str = "identity";
const FILE_NEW: &str = "identity.new";
const MAGIC: [u8; 8] = *b"raftid\0\x01";
/// Maximum size of the file in bytes, far above any real identity. It contains the members with which the
/// cluster was founded.
const FILE_SIZE_MAX: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_survives_the_file() {
        assert_eq!(Identity::decode(&sample().encode().unwrap()).unwrap(), sample());
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let bytes = sample().encode().unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Identity::decode(&damaged).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn every_truncation_is_noticed() {
        let bytes = sample().encode().unwrap();
        for length in 0..bytes.len() {
            assert!(Identity::decode(&bytes[..length]).is_err(), "length {length}");
        }
    }

    fn sample() -> Identity {
        let member = Member { incarnation: u128::MAX - 5, address: "10.0.0.1:7301".into() };
        Identity {
            configured: 3,
            id: 71,
            incarnation: 1 << 100,
            cluster: Some(7),
            founding: BTreeMap::from([(1, member.clone()), (2, member)]),
            ancestry: Some(Ancestry::founded(Some("blue".to_owned()))),
            transit: Some(Transit::Restored(Restore::default())),
            rival: None,
            successor: None,
            is_premature: false,
            known_cluster: None,
        }
    }
}
