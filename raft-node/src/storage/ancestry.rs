//! Origin of a cluster. It never changes, so each member keeps it in its identity, and passes it on to new members.
//! This is a format of the disk and of the wire.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::state::contents::Contents;

/// Beginning of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestry {
    /// `None` for a cluster that was founded empty.
    #[serde(rename = "s")]
    pub source: Option<Source>,
    /// Cluster token in the settings of its first member.
    #[serde(rename = "t")]
    pub(crate) token: Option<String>,
    /// Revision before the first write.
    #[serde(rename = "r")]
    pub(crate) revision: u64,
    /// Hash of the rows before the first write. Changes of users and leases take no revision.
    #[serde(rename = "h")]
    pub(crate) rows_hash: u128,
    /// Set if the cluster has taken over from a running one of etcd.
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub(crate) predecessor: Option<Predecessor>,
    /// `None` if the cluster was founded empty, salvaged, or restored by version 0.1.4 or an earlier one.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub(crate) inherited: Option<Inherited>,
}

/// Changes of the [`Source`] with which a restored cluster began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inherited {
    #[serde(rename = "c")]
    pub(crate) contents: Contents,
    /// Number of its last revisions that were not known to be committed. The other members may have given them to other writes.
    #[serde(rename = "u")]
    pub(crate) uncommitted_count: u64,
}

/// State from which a cluster was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// Cluster that had the state. Snapshots of etcd do not name it.
    #[serde(rename = "c")]
    pub cluster: Option<u128>,
    /// Revision of the state in that cluster.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Hash of the content.
    #[serde(rename = "d")]
    pub digest: u128,
}

/// Member of etcd whose folder a node has imported. Its mates have stopped at other places of the same log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// Id of etcd's cluster.
    #[serde(rename = "c")]
    pub cluster: u64,
    /// Id of the member.
    #[serde(rename = "m")]
    pub member: u64,
    /// Term of its last entry.
    #[serde(rename = "t")]
    pub term: u64,
    /// Index of its last entry.
    #[serde(rename = "i")]
    pub index: u64,
    /// Ids and addresses of all that may be voters by its files and flags, including itself. The id is
    /// [`Predecessor::UNKNOWN`] if only the flags name a member, and the address is empty if only its id is known.
    #[serde(rename = "v")]
    pub voters: Vec<(u64, String)>,
    /// Ids of the members that etcd has removed. Earlier versions have `None`, and ignore all but their `voters`.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<Vec<u64>>,
}

impl Predecessor {
    /// Id that no member of etcd has.
    pub const UNKNOWN: u64 = 0;

    pub(crate) fn has_voter(&self, member: u64) -> bool {
        self.voters.iter().any(|(voter, _)| *voter == member)
    }

    /// Returns whether `member` does not count for this one, whatever other members say.
    pub(crate) fn has_removed(&self, member: u64) -> bool {
        self.removed.as_ref().map_or_else(|| !self.has_voter(member), |removed| removed.contains(&member))
    }
}

impl Ancestry {
    /// Returns the ancestry of a cluster that begins empty.
    pub(crate) fn founded(token: Option<String>) -> Self {
        Self { source: None, token, revision: 1, rows_hash: 0, predecessor: None, inherited: None }
    }

    /// Returns whether a state is no longer the one with which the cluster began.
    pub(crate) fn is_left(&self, revision: u64, rows_hash: u128) -> bool {
        revision > self.revision || rows_hash != self.rows_hash
    }
}

impl fmt::Display for Ancestry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Some(source) => write!(f, "restored from {source}"),
            None => f.write_str("founded empty"),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} of ", self.revision)?;
        match self.cluster {
            Some(cluster) => write!(f, "cluster {cluster:032x}")?,
            None => f.write_str("an imported snapshot")?,
        }
        write!(f, " (digest {:08x})", self.digest >> 96)
    }
}
