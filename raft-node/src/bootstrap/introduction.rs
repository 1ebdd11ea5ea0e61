//! What nodes tell each other about themselves. This is a format of the wire.

use raft_types::Tip;
use serde::{Deserialize, Serialize};

use crate::consensus::old_copy::{LogPosition, MemberRecords, Progress, Voters};
use crate::consensus::witness::Witness;
use crate::state::contents::Contents;
use crate::storage::ancestry::Ancestry;
use crate::storage::identity::NodeName;

/// Information that a node sends about itself when it contacts another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    /// Id of the node in its configuration, under which the others list its address.
    #[serde(rename = "o")]
    pub(crate) configured: u64,
    /// Id and incarnation of the node.
    #[serde(rename = "n")]
    pub(crate) name: NodeName,
    /// Cluster of the node; `None` if it is empty.
    #[serde(rename = "c")]
    pub(crate) cluster: Option<u128>,
    /// Id and incarnation by which the sender's cluster knows the receiver, found by its id or address.
    #[serde(rename = "k")]
    pub(crate) knows_you: Option<NodeName>,
    /// Ids in the node's configuration, in ascending order.
    #[serde(rename = "l")]
    pub(crate) listed: Vec<u64>,
    /// Address of the node, if an operator has set it.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<String>,
    /// Vote of the node and the end of its log, once it has a cluster.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub(crate) progress: Option<Progress>,
    /// Voters known to the node; only in the answers of a member.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub(crate) voters: Option<Voters>,
    /// Log positions that the members have acknowledged, as far as the node knows.
    #[serde(rename = "m", default, skip_serializing_if = "MemberRecords::is_empty")]
    pub(crate) memory: MemberRecords,
    /// Address of the receiver, if it no longer answers at its address in the membership.
    #[serde(rename = "y", default, skip_serializing_if = "Option::is_none")]
    pub(crate) seen_at: Option<String>,
    /// Number of installed bytes of a snapshot, while the node installs one.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub(crate) installed: Option<u64>,
    /// It has a default, so that a node which is too old to send it can be named.
    #[serde(rename = "x", default)]
    pub(crate) info: Box<NodeInfo>,
}

impl Introduction {
    /// Returns whether the node runs a version before 0.1.4, which settles rival histories by other rules.
    pub(crate) fn is_too_old(&self) -> bool {
        !self.info.compares_histories
    }
}

/// State of a node and of its cluster, from which other nodes decide what to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeInfo {
    /// Random number of this start. It tells two copies of one folder apart.
    #[serde(rename = "p")]
    pub(crate) process: u64,
    /// Cluster token in the settings.
    #[serde(rename = "t")]
    pub(crate) token: Option<String>,
    /// Addresses at which the settings expect other members.
    #[serde(rename = "l")]
    pub(crate) listed: Vec<String>,
    /// The node takes part in a restore whose cluster has not begun to serve.
    #[serde(rename = "r")]
    pub(crate) is_restoring: bool,
    /// The node serves a restored state, and not all listed members have joined it yet.
    #[serde(rename = "g", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_growing: bool,
    /// Another member remembers entries that the node has acknowledged, and lacks.
    #[serde(rename = "o", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_old_copy: bool,
    /// The node decides between rival clusters by their histories. See [`Introduction::is_too_old`].
    #[serde(rename = "h", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) compares_histories: bool,
    /// Always set: without it, version 0.1.5 would take revisions for proof that a restored cluster has all changes.
    #[serde(rename = "b", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) compares_contents: bool,
    /// Fingerprint of its state, once it has heard of a cluster that was restored from its revision or a later one.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub(crate) contents: Option<Contents>,
    /// The node's folder holds data that was set aside.
    #[serde(rename = "u", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_set_aside: bool,
    /// Cluster with data that this empty node has met.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(crate) known_cluster: Option<u128>,
    /// See [`StartupSettings::objection`](crate::startup::StartupSettings::objection). Version 0.1.5 does not
    /// send this field and the next.
    #[serde(rename = "z", default, skip_serializing_if = "Option::is_none")]
    pub(crate) objection: Option<String>,
    /// An operator has just ordered this empty node to give up all earlier clusters.
    #[serde(rename = "so", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) starts_over: bool,
    #[serde(rename = "y")]
    pub(crate) ancestry: Option<Ancestry>,
    /// Applied membership.
    #[serde(rename = "m")]
    pub(crate) membership: Vec<MemberInfo>,
    /// Entry that set this membership.
    #[serde(rename = "s")]
    pub(crate) membership_since: LogPosition,
    #[serde(rename = "a")]
    pub(crate) applied: LogPosition,
    /// Newest entry that the node knows to be committed.
    #[serde(rename = "c")]
    pub(crate) witness: Witness,
    /// Last entry of its log.
    #[serde(rename = "e")]
    pub(crate) last_entry: Option<Witness>,
    /// Last command that it has applied.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub(crate) tip: Option<Tip>,
    /// Sender and receiver have committed different logs.
    #[serde(rename = "f")]
    pub(crate) is_apart: bool,
    #[serde(rename = "v")]
    pub(crate) revision: u64,
    /// Number of versioned rows. This field and the next are only for people.
    #[serde(rename = "k", default)]
    pub(crate) key_count: u64,
    /// Wall clock of the last revision in milliseconds since the Unix epoch, if it is known.
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    pub(crate) written_ms: Option<u64>,
    /// The state may differ from the one with which the cluster began.
    #[serde(rename = "w")]
    pub(crate) has_writes: bool,
    /// A quorum has confirmed the node's leader within the last second.
    #[serde(rename = "q")]
    pub(crate) serves: bool,
}

/// Node in a membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberInfo {
    #[serde(rename = "n")]
    pub(crate) name: NodeName,
    /// Id of the member, which outlasts its nodes.
    #[serde(rename = "m")]
    pub(crate) member: u64,
    #[serde(rename = "a")]
    pub(crate) address: String,
    #[serde(rename = "v")]
    pub(crate) votes: bool,
    /// Name that the member has published.
    #[serde(rename = "l")]
    pub(crate) label: Option<String>,
}
