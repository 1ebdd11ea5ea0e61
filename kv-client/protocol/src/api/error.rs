//! Errors of requests, with the node to ask instead.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{SEQUENCE_WINDOW, SESSIONS_MAX};

/// Reason why a call was not answered. Each variant except [`KvError::Unknown`] is definite for the attempt
/// that received it: that attempt has no effect and never will.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KvError {
    /// Definite: this node is not the leader, and could not forward the request to the leader.
    #[serde(rename = "l")]
    #[error("{}", not_leader(.leader.as_ref()))]
    NotLeader {
        /// Leader known to the node.
        #[serde(rename = "l")]
        leader: Option<Hint>,
    },
    /// Definite: no quorum confirmed that this node is the leader.
    #[serde(rename = "q")]
    #[error("no quorum answers")]
    NoQuorum,
    /// Definite: a limit for work in flight was reached. Retry later.
    #[serde(rename = "b")]
    #[error("busy, try again in {retry_after_ms} ms")]
    Busy {
        /// Time to wait before a retry.
        #[serde(rename = "w")]
        retry_after_ms: u64,
    },
    /// Definite: a size exceeds its limit.
    #[serde(rename = "t")]
    #[error("the {what} of {size} bytes is larger than the limit of {max} bytes")]
    TooLarge {
        /// Object that is too large.
        #[serde(rename = "o")]
        what: Limited,
        /// Size in bytes.
        #[serde(rename = "s")]
        size: u64,
        /// Limit in bytes.
        #[serde(rename = "m")]
        max: u64,
    },
    /// Definite: a transaction has too many keys.
    #[serde(rename = "tk")]
    #[error("the transaction names {count} keys, more than the limit of {max}")]
    TooManyKeys {
        /// Number of keys.
        #[serde(rename = "n")]
        count: u64,
        /// Maximum number of keys.
        #[serde(rename = "m")]
        max: u64,
    },
    /// Definite: a key is empty. Keys have at least one byte.
    #[serde(rename = "e")]
    #[error("the key is empty; it must have at least one byte")]
    EmptyKey,
    /// Definite: the session table is full, and no session was opened.
    #[serde(rename = "sf")]
    #[error(
        "the cluster has {SESSIONS_MAX} open sessions, its limit; try again in a minute, or end unused ones \
         with `kv-client admin sessions --end-unused 1h`"
    )]
    SessionsFull,
    /// Definite: the session does not exist. The outcome of earlier attempts of the same write can no longer
    /// be determined.
    #[serde(rename = "sx")]
    #[error("the session has expired")]
    SessionExpired,
    /// Definite: the sequence is below the session's floor, so the outcome of the write was returned before. Or another
    /// write has its number, because a copy of the client uses the session.
    #[serde(rename = "st")]
    #[error("the answer was received before, or a copy of this client uses its session")]
    Stale,
    /// Definite: the sequence is [`SEQUENCE_WINDOW`] or more above the floor. A later attempt with a higher
    /// floor may succeed.
    #[serde(rename = "sr")]
    #[error("{SEQUENCE_WINDOW} writes of the session are not acknowledged yet")]
    RecordsFull,
    /// Definite: the node is stopping.
    #[serde(rename = "dr")]
    #[error("the node is stopping")]
    Draining,
    /// Definite: the node does not belong to a cluster, or not yet.
    #[serde(rename = "nm")]
    #[error("the node is not part of a cluster: {phase}")]
    NotMember {
        /// Phase of the node, in one sentence.
        #[serde(rename = "w")]
        phase: String,
    },
    /// Definite: the request is for another cluster than that of the node.
    #[serde(rename = "fc")]
    #[error("the node belongs to cluster {cluster:032x}")]
    ForeignCluster {
        /// Cluster of the node.
        #[serde(rename = "c")]
        cluster: u128,
    },
    /// Definite: the deadline passed before the write was proposed or the read could be served.
    #[serde(rename = "dl")]
    #[error("the time was over before the request could be served")]
    Deadline,
    /// Definite: the request is not allowed on this node.
    #[serde(rename = "dn")]
    #[error("denied: {reason}")]
    Denied {
        /// Reason in one sentence.
        #[serde(rename = "w")]
        reason: String,
    },
    /// Definite: the node's disk failed before the write was proposed, or during a read.
    #[serde(rename = "dk")]
    #[error("the node's disk failed: {reason}")]
    Disk {
        /// Error of the disk.
        #[serde(rename = "w")]
        reason: String,
    },
    /// Definite: the leader's disk is too full for writes. Reads continue, and writes are possible again once
    /// there is space.
    #[serde(rename = "df")]
    #[error("the leader's disk is full: {free} bytes are left, of which {reserve} are kept free")]
    DiskFull {
        /// Free space in bytes.
        #[serde(rename = "f")]
        free: u64,
        /// Space that is kept free, in bytes.
        #[serde(rename = "r")]
        reserve: u64,
    },
    /// Definite: the asked node no longer has all of the requested changes. The client must read the keys
    /// again, and continue to watch from there.
    #[serde(rename = "cp")]
    #[error("changes are forgotten: only those after revision {after} are known; read the keys again")]
    Compacted {
        /// Revision after which the node has all changes.
        #[serde(rename = "r")]
        after: u64,
    },
    /// Not definite: the request may take effect now, later or never.
    #[serde(rename = "u")]
    #[error("the outcome is unknown")]
    Unknown,
}

/// Objects whose size is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limited {
    /// A key.
    #[serde(rename = "k")]
    Key,
    /// A value.
    #[serde(rename = "v")]
    Value,
    /// A whole request.
    #[serde(rename = "r")]
    Request,
}

impl KvError {
    /// Returns whether the attempt that received this error certainly has no effect.
    pub fn is_definite(&self) -> bool {
        !matches!(self, Self::Unknown)
    }

    /// Returns the variant as one word, for programs (listed in docs/reference/json.md).
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotLeader { .. } => "not_leader",
            Self::NoQuorum => "no_quorum",
            Self::Busy { .. } => "busy",
            Self::TooLarge { .. } => "too_large",
            Self::TooManyKeys { .. } => "too_many_keys",
            Self::EmptyKey => "empty_key",
            Self::SessionsFull => "sessions_full",
            Self::SessionExpired => "session_expired",
            Self::Stale => "stale",
            Self::RecordsFull => "records_full",
            Self::Draining => "draining",
            Self::NotMember { .. } => "not_member",
            Self::ForeignCluster { .. } => "foreign_cluster",
            Self::Deadline => "deadline",
            Self::Denied { .. } => "denied",
            Self::Disk { .. } => "disk",
            Self::DiskFull { .. } => "disk_full",
            Self::Compacted { .. } => "compacted",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the leader to ask instead, if the error contains one.
    pub fn leader(&self) -> Option<&Hint> {
        match self {
            Self::NotLeader { leader } => leader.as_ref(),
            _ => None,
        }
    }

    pub(super) fn too_large(what: Limited, size: usize, max: usize) -> Self {
        Self::TooLarge { what, size: size as u64, max: max as u64 }
    }
}

impl fmt::Display for Limited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Key => "key",
            Self::Value => "value",
            Self::Request => "request",
        })
    }
}

/// Member to ask instead. It may be outdated, or not reachable for this client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint {
    /// Id of the member.
    #[serde(rename = "i")]
    pub id: u64,
    /// Address of the member, as `host:port`.
    #[serde(rename = "a")]
    pub address: String,
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} at {}", self.id, self.address)
    }
}

fn not_leader(leader: Option<&Hint>) -> String {
    leader.map_or_else(
        || "no leader is known".to_owned(),
        |leader| format!("not the leader, which is {leader}"),
    )
}
