//! History to which a piece belongs. Since format level 8, each part begins with it. This is a durable format.
//!
//! ```text
//! | 9 | length u32, big-endian | CBOR | records |
//! ```

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use raft_types::Lineage;
use rpc_core::rpc::codec;
use serde::{Deserialize, Serialize};

/// History that has led to the end of a piece.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Branches of the cluster's log.
    #[serde(rename = "l")]
    pub lineage: Lineage,
    /// `None` for a cluster that an earlier version has begun.
    #[serde(rename = "b")]
    pub beginning: Option<Beginning>,
}

/// Way in which a cluster began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Beginning {
    /// It was founded empty.
    Founded,
    /// It was restored from a state of another cluster.
    Restored {
        /// Id of that cluster. Snapshots of etcd name none.
        cluster: Option<u128>,
        /// Revision of the state.
        revision: u64,
    },
}

impl fmt::Display for Beginning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Founded => f.write_str("founded empty"),
            Self::Restored { cluster: Some(cluster), revision } => {
                write!(f, "restored from revision {revision} of cluster {cluster:032x}")
            }
            Self::Restored { cluster: None, revision } => {
                write!(f, "restored from revision {revision} of an imported snapshot")
            }
        }
    }
}

impl Origin {
    /// Returns the bytes with which each part begins.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let body = codec::encode(self).expect("plain data has an encoding");
        let mut out = vec![TAG];
        out.put_u32(body.len() as u32);
        out.put_slice(&body);
        out
    }
}

/// Content of one object.
pub(crate) struct Content {
    pub(crate) origin: Option<Origin>,
    /// Encoded records.
    pub(crate) records: Bytes,
}

impl Content {
    /// Returns `None` if the origin is not valid.
    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        if bytes.first() != Some(&TAG) {
            return Some(Self { origin: None, records: bytes });
        }
        bytes.advance(1);
        let length = bytes.try_get_u32().ok()? as usize;
        let origin = codec::decode(bytes.get(..length)?).ok()?;
        Some(Self { origin: Some(origin), records: bytes.slice(length..) })
    }
}

const TAG: u8 = 9;
