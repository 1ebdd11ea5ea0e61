//! Requests about nodes instead of keys: status, health, members, snapshots, connections, traces, link
//! faults, version.

use std::net::SocketAddr;

use bytes::Bytes;
use raft_types::{Role, TraceStep};
use rpc_core::driver::fault::{Direction, FaultHits, LinkPolicy};
use serde::{Deserialize, Serialize};

use crate::api::{Hint, KvError};

/// Status of a node and its cluster at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Id of the node in the membership.
    pub id: u64,
    /// Random number of its data folder.
    pub incarnation: u128,
    /// Cluster of the node; `None` if it does not belong to one yet.
    pub cluster: Option<u128>,
    /// Phase in the lifecycle of the node, as text for people.
    pub phase: String,
    /// The node can serve requests: it is a member that knows a leader, or the leader with a quorum.
    pub ready: bool,
    /// Role in the current term.
    pub role: Role,
    /// Leader known to the node, which may be the node itself.
    pub leader: Option<Hint>,
    /// Current term.
    pub term: u64,
    /// Index of the last log entry.
    pub last_log: Option<u64>,
    /// Index of the last entry that the node knows to be committed.
    pub committed: Option<u64>,
    /// Index of the last entry included in the state machine.
    pub applied: Option<u64>,
    /// Index of the last entry in the snapshot.
    pub snapshot: Option<u64>,
    /// Revision of the last applied entry.
    pub revision: u64,
    /// Hash of the whole state at `applied`. It is equal on all nodes that have applied the same entries.
    pub state_hash: u128,
    /// Members of the cluster, by id.
    pub members: Vec<Member>,
    /// Number of open sessions.
    pub sessions: u64,
    /// Version of the server.
    pub version: String,
    /// Time since the start of the node, in milliseconds.
    pub uptime_ms: u64,
    /// Link faults can be set on the node.
    pub faults_enabled: bool,
    /// The traffic of the node is only checked for errors, not encrypted.
    pub insecure: bool,
    /// Counters since the start, by name. Where docs/reference/metrics.md lists a metric, the name is the same.
    pub counters: Vec<(String, u64)>,
}

/// One member, as known to the asked node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Id of the member.
    pub id: u64,
    /// Address of the member, as `host:port`.
    pub address: String,
    /// Random number of its data folder.
    pub incarnation: u128,
    /// The member is a voter.
    pub voter: bool,
    /// On the leader: last log index that the member has stored durably.
    pub matched: Option<u64>,
    /// On the leader: time since the member last acknowledged the leader, in milliseconds.
    pub ack_age_ms: Option<u64>,
}

/// Health of one process and its disk. It does not depend on a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Process and disk work.
    pub healthy: bool,
    /// Description of the failure in one sentence.
    pub reason: Option<String>,
}

/// Result of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// Id of the new member, which is now a voter; of the removed member; or of the new leader.
    pub id: u64,
}

/// Reason why a change was not made. The change can be repeated.
pub type ChangeError = raft_types::ChangeError<KvError>;

impl From<KvError> for ChangeError {
    fn from(error: KvError) -> Self {
        Self::Refused(error)
    }
}

/// Snapshot of the whole state. It can be read in parts from the node that wrote it. The node removes it when it is no
/// longer being read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotOffer {
    /// Name of the snapshot on this node.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// CRC32C of the whole snapshot.
    pub crc: u32,
    /// Log index of the last entry in the snapshot.
    pub index: u64,
    /// Revision of that entry. The snapshot contains every write up to this revision, and none above it.
    pub revision: u64,
}

/// Request for a part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// Name in the offer.
    pub name: String,
    /// Offset of the part in bytes.
    pub offset: u64,
}

/// Part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotBytes {
    /// Contents. They have at least one byte, unless the offset was at the end.
    pub bytes: Bytes,
}

/// Request for the connections of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionsRequest {
    /// Address whose connections are closed first.
    pub close: Option<SocketAddr>,
}

/// Connections of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connections {
    /// Id of the asked node.
    pub node: u64,
    /// Number of connections that were closed.
    pub closed: u64,
    /// Open connections with clients and other nodes.
    pub connections: Vec<Connection>,
}

/// One connection of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    /// Address of the peer.
    pub address: SocketAddr,
    /// The peer opened the connection.
    pub inbound: bool,
    /// The traffic is encrypted and authenticated.
    pub encrypted: bool,
    /// Time since the last valid packet from the peer, in milliseconds.
    pub idle_ms: u64,
    /// Smoothed round-trip time in microseconds.
    pub rtt_us: u64,
    /// Number of requests from the peer that are being served.
    pub serving: u64,
    /// Number of open requests to the peer.
    pub calling: u64,
    /// Number of bytes in datagrams from the peer.
    pub bytes_received: u64,
    /// Number of bytes in datagrams to the peer.
    pub bytes_sent: u64,
}

/// Request to change the link faults on a node's socket. They must have been enabled at its start. An empty
/// request changes nothing and returns the current faults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultsRequest {
    /// Seed for later random faults.
    pub seed: Option<u64>,
    /// Removes all faults before the ones in `set` are added.
    pub heal: bool,
    /// New policies of directed links.
    pub set: Vec<LinkFault>,
}

/// Policy of one directed link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkFault {
    /// Direction, as seen from the asked node.
    pub direction: Direction,
    /// Address of the peer.
    pub remote: SocketAddr,
    /// Treatment of the datagrams.
    pub policy: LinkPolicy,
}

/// Link faults after a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultsReply {
    /// Links with a policy.
    pub links: Vec<LinkFault>,
    /// Number of affected datagrams since the start. A test with faults that affected no datagram proves
    /// nothing.
    pub hits: FaultHits,
}

/// Request for the steps of one trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceRequest {
    /// Id of the trace.
    pub trace: u128,
}

/// Steps of a trace on one node. A node keeps only the latest steps, and none after a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traced {
    /// Id of the asked node.
    pub node: u64,
    /// Steps, in the order in which they ended.
    pub spans: Vec<TraceSpan>,
}

/// One step of a traced request on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceSpan {
    /// Number that the caller gave to the call being served.
    pub call: u64,
    /// Number of methods that passed the call on before this one; 0 for a client's call.
    pub hops: u64,
    /// Kind of the step.
    pub step: TraceStep,
    /// Time from the start of the step to this answer, in microseconds.
    pub age_us: u64,
    /// Duration of the step in microseconds.
    pub time_us: u64,
    /// Outcome in one word: `answered`, `refused`, `busy`, `unknown`, `given up`.
    pub outcome: String,
}

/// Version of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Version of the server.
    pub version: String,
    /// Version of the protocol that the server uses: [`crate::api::PROTOCOL`].
    pub protocol: u32,
}
