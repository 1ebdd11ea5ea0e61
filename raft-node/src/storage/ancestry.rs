//! Origin of a cluster. It never changes, so each member keeps it in its identity, and passes it on to new members.
//! This is a format of the disk and of the wire.

use std::fmt;

use serde::{Deserialize, Serialize};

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

impl Ancestry {
    /// Returns the ancestry of a cluster that begins empty.
    pub(crate) fn founded(token: Option<String>) -> Self {
        Self { source: None, token, revision: 1, rows_hash: 0 }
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
