//! Messages between nodes, in types that are independent of openraft and of the log format: CBOR with short
//! names, and entries as bytes that were encoded once. Every message except an introduction is sent in an
//! [`Envelope`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership};
use raft_types::Profile;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;

use crate::consensus::freshness::Stamp;
use crate::consensus::old_copy::{LogPosition, MemberRecords};
use crate::outcome::NodeRefusal;
use crate::state::client_command::ClientCommand;
use crate::storage::identity::NodeName;
use crate::types::{Entry, Member, Proposal, Vote};

/// Version of all messages in this module.
pub(crate) const VERSION: u8 = 1;

/// Sender, receiver and cluster of a message. Every message carries it, so it is a byte string of fixed
/// layout, big-endian:
///
/// ```text
/// | version u8 | cluster u128 | from: id u64, incarnation u128 | to: id u64, incarnation u128 |
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ByteArray<HEADER_SIZE>", into = "ByteArray<HEADER_SIZE>")]
pub(crate) struct Header {
    /// [`VERSION`] of the sender.
    pub(crate) version: u8,
    /// The sender's cluster.
    pub(crate) cluster: u128,
    /// The sender.
    pub(crate) from: NodeName,
    /// The receiver.
    pub(crate) to: NodeName,
}

const HEADER_SIZE: usize = 1 + 16 + 2 * (8 + 16);

impl From<Header> for ByteArray<HEADER_SIZE> {
    fn from(Header { version, cluster, from, to }: Header) -> Self {
        let mut bytes = [0; HEADER_SIZE];
        bytes[0] = version;
        bytes[1..17].copy_from_slice(&cluster.to_be_bytes());
        for (name, position) in [(from, 17), (to, 41)] {
            bytes[position..position + 8].copy_from_slice(&name.id.to_be_bytes());
            bytes[position + 8..position + 24].copy_from_slice(&name.incarnation.to_be_bytes());
        }
        Self::new(bytes)
    }
}

impl From<ByteArray<HEADER_SIZE>> for Header {
    fn from(bytes: ByteArray<HEADER_SIZE>) -> Self {
        let number = |position: usize, size: usize| {
            bytes[position..position + size].iter().fold(0, |number, byte| number << 8 | u128::from(*byte))
        };
        let name =
            |position| NodeName { id: number(position, 8) as u64, incarnation: number(position + 8, 16) };
        Self { version: bytes[0], cluster: number(1, 16), from: name(17), to: name(41) }
    }
}

/// A message with its header.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Envelope<T> {
    #[serde(rename = "h")]
    pub(crate) header: Header,
    #[serde(rename = "b")]
    pub(crate) body: T,
}

/// Reasons for refusing a message, which then had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Denied {
    /// The receiver uses another version.
    #[serde(rename = "v")]
    Version(u8),
    /// The receiver belongs to another cluster, or to none and does not join this one.
    #[serde(rename = "c")]
    Cluster(Option<u128>),
    /// The receiver is another node.
    #[serde(rename = "n")]
    NotMe(NodeName),
    /// The receiver knows another incarnation for the sender's id: the sender's data was lost or replaced.
    #[serde(rename = "y")]
    NotYou(NodeName),
    /// The receiver is starting or stopping.
    #[serde(rename = "r")]
    NotRunning,
    /// This stream of appends has ended. The sender starts a new one.
    #[serde(rename = "s")]
    StreamOver,
    /// The contents of the message are inconsistent.
    #[serde(rename = "m")]
    Malformed,
    /// The receiver's disk failed, or the receiver refused the data.
    #[serde(rename = "d")]
    Disk(String),
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(version) => write!(f, "it uses protocol version {version}, this node {VERSION}"),
            Self::Cluster(Some(cluster)) => write!(f, "it belongs to another cluster, {cluster:032x}"),
            Self::Cluster(None) => f.write_str("it belongs to no cluster"),
            Self::NotMe(name) => write!(f, "it is node {}, incarnation {:032x}", name.id, name.incarnation),
            Self::NotYou(name) => {
                write!(f, "it knows node {} with other data, incarnation {:032x}", name.id, name.incarnation)
            }
            Self::NotRunning => f.write_str("it is not running"),
            Self::StreamOver => f.write_str("this stream of appends has ended"),
            Self::Malformed => f.write_str("it could not read the message"),
            Self::Disk(reason) => write!(f, "its disk failed: {reason}"),
        }
    }
}

/// Vote: term, node, and whether a quorum agreed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballot(u64, u64, bool);

impl From<Vote> for Ballot {
    fn from(vote: Vote) -> Self {
        Self(vote.leader_id.term, vote.leader_id.node_id, vote.committed)
    }
}

impl From<Ballot> for Vote {
    fn from(Ballot(term, node, committed): Ballot) -> Self {
        Self { leader_id: RaftLeaderId::new(term, node), committed }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LogEntry(LogPosition, Content);

/// Payload of a log entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Content {
    #[serde(rename = "b")]
    Blank,
    #[serde(rename = "n")]
    Command(Bytes),
    #[serde(rename = "m")]
    Members {
        #[serde(rename = "v")]
        voters: Vec<BTreeSet<u64>>,
        #[serde(rename = "m")]
        members: BTreeMap<u64, (u128, String)>,
    },
}

impl From<Entry> for LogEntry {
    fn from(entry: Entry) -> Self {
        let content = match entry.payload {
            EntryPayload::Blank => Content::Blank,
            EntryPayload::Normal(Proposal(bytes)) => Content::Command(bytes),
            EntryPayload::Membership(membership) => Content::Members {
                voters: membership.get_joint_config().clone(),
                members: membership
                    .nodes()
                    .map(|(id, member)| (*id, (member.incarnation, member.address.clone())))
                    .collect(),
            },
        };
        Self(entry.log_id.into(), content)
    }
}

impl LogEntry {
    /// Converts the entry into openraft's type. Fails if its contents are inconsistent.
    pub(crate) fn into_entry(self) -> Result<Entry, Denied> {
        let Self(position, content) = self;
        let payload = match content {
            Content::Blank => EntryPayload::Blank,
            Content::Command(bytes) => EntryPayload::Normal(Proposal(bytes)),
            Content::Members { voters, members } => {
                let member = |(id, (incarnation, address))| (id, Member { incarnation, address });
                let nodes: BTreeMap<u64, Member> = members.into_iter().map(member).collect();
                EntryPayload::Membership(Membership::new(voters, nodes).map_err(|_| Denied::Malformed)?)
            }
        };
        Ok(RaftEntry::new(position.into(), payload))
    }
}

/// Request to append entries. Without entries, it is a heartbeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Append {
    /// Vote of the leader.
    #[serde(rename = "v")]
    pub(crate) vote: Ballot,
    /// Log id of the entry before the first one in this message.
    #[serde(rename = "p")]
    pub(crate) previous: Option<LogPosition>,
    /// Last entry that the leader knows to be committed.
    #[serde(rename = "c")]
    pub(crate) commit: Option<LogPosition>,
    /// Entries to append.
    #[serde(rename = "e")]
    pub(crate) entries: Vec<LogEntry>,
    /// Commit index and quorum age of the leader at the time of sending.
    #[serde(rename = "a")]
    pub(crate) known: Option<KnownCommit>,
    /// Last timestamp that the sender has received from the receiver. It was created before this message.
    #[serde(rename = "s")]
    pub(crate) stamp: Option<Stamp>,
    /// Log positions that the members have acknowledged; only in heartbeats.
    #[serde(rename = "m", default, skip_serializing_if = "MemberRecords::is_empty")]
    pub(crate) memory: MemberRecords,
}

/// Commit index of a leader and its age: until `age_us` ago, no leader had committed a later entry.
///
/// This may differ from `commit` in the same append, which openraft may have created long before, for a
/// follower that was unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownCommit {
    /// Index of the last committed entry.
    #[serde(rename = "c")]
    pub(crate) commit: u64,
    /// Age of the last quorum acknowledgement, in microseconds.
    #[serde(rename = "a")]
    pub(crate) age_us: u64,
}

/// [`Append`] with its position in a stream. The appends of a stream are processed in order, however they
/// arrive.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StreamAppend {
    /// Number of the stream. A later stream of the same process has a higher number and ends the earlier one.
    #[serde(rename = "s")]
    pub(crate) stream: u64,
    /// Position in the stream, from 0.
    #[serde(rename = "q")]
    pub(crate) sequence: u64,
    #[serde(rename = "a")]
    pub(crate) append: Append,
}

/// Answer to an append.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Appended {
    /// The log durably contains all entries up to this one.
    #[serde(rename = "m")]
    Matching(Option<LogPosition>),
    /// The log does not contain the previous entry.
    #[serde(rename = "c")]
    Conflict(LogPosition),
    /// The receiver has a higher vote.
    #[serde(rename = "h")]
    HigherVote(Ballot),
}

/// Answer to an append, with a timestamp of the receiver's clock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Stamped(pub(crate) Appended, pub(crate) Stamp);

/// Request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    #[serde(rename = "v")]
    pub(crate) vote: Ballot,
    #[serde(rename = "l")]
    pub(crate) last: Option<LogPosition>,
    /// The leader asked the candidate to take over.
    #[serde(rename = "t")]
    pub(crate) transfer: bool,
}

/// Answer to a request for a vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Voted {
    #[serde(rename = "v")]
    pub(crate) vote: Ballot,
    #[serde(rename = "g")]
    pub(crate) granted: bool,
    #[serde(rename = "l")]
    pub(crate) last: Option<LogPosition>,
}

/// Request of a leader that the receiver takes over.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    #[serde(rename = "v")]
    pub(crate) from_leader: Ballot,
    #[serde(rename = "t")]
    pub(crate) to: u64,
    #[serde(rename = "l")]
    pub(crate) last: Option<LogPosition>,
}

/// Answer to a transfer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Transferred {
    #[serde(rename = "o")]
    Accepted,
    /// The receiver's vote or log differs from what the leader expects. The text is only for people.
    #[serde(rename = "r")]
    Refused(String),
}

/// Part of a snapshot. The answer is the number of contiguous bytes that the receiver has from the start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotPart {
    #[serde(rename = "n")]
    pub(crate) name: String,
    #[serde(rename = "o")]
    pub(crate) offset: u64,
    #[serde(rename = "b")]
    pub(crate) bytes: Bytes,
}

/// End of a snapshot transfer: the receiver verifies and installs the snapshot. The answer is the receiver's
/// vote.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotFinish {
    #[serde(rename = "n")]
    pub(crate) name: String,
    #[serde(rename = "v")]
    pub(crate) vote: Ballot,
}

/// Command of a client that another node forwards to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ask(#[serde(with = "AskForm")] pub(crate) ClientCommand);

/// Short names of the variants and fields of a command in [`Ask`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "ClientCommand")]
enum AskForm {
    #[serde(rename = "o")]
    Open {
        #[serde(rename = "n")]
        nonce: u128,
    },
    #[serde(rename = "w")]
    Write {
        #[serde(rename = "s")]
        session: u64,
        #[serde(rename = "q")]
        sequence: u64,
        #[serde(rename = "f")]
        floor: u64,
        #[serde(rename = "b")]
        body: Bytes,
    },
    #[serde(rename = "r")]
    Resolve {
        #[serde(rename = "s")]
        session: u64,
        #[serde(rename = "q")]
        sequence: u64,
        #[serde(rename = "f")]
        floor: u64,
    },
    #[serde(rename = "c")]
    Close {
        #[serde(rename = "s")]
        session: u64,
    },
    #[serde(rename = "b")]
    Submit {
        #[serde(rename = "b")]
        body: Bytes,
    },
}

/// Answer of the leader to a command that another node forwarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AskAnswer {
    #[serde(rename = "o")]
    Opened(u64),
    #[serde(rename = "m")]
    SessionsFull,
    #[serde(rename = "r")]
    Settled {
        /// True if the write was applied, false if it was rolled back.
        #[serde(rename = "a")]
        applied: bool,
        #[serde(rename = "r")]
        revision: u64,
        #[serde(rename = "d")]
        detail: Bytes,
        /// State of the leader that includes the write. Version 0.1.5 does not send it.
        #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
        applied_at: Option<AppliedAt>,
    },
    #[serde(rename = "x")]
    SessionExpired,
    #[serde(rename = "s")]
    Stale,
    #[serde(rename = "l")]
    RecordsFull,
    #[serde(rename = "c")]
    Closed,
    /// The command was certainly not proposed.
    #[serde(rename = "n")]
    Refused(NodeRefusal),
    /// The command was proposed, and its outcome is unknown.
    #[serde(rename = "u")]
    Lost,
}

/// Applied state of a node. Later states are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AppliedAt {
    /// Index of the last applied entry.
    #[serde(rename = "i")]
    pub(crate) index: u64,
    #[serde(rename = "r")]
    pub(crate) revision: u64,
}

/// Highest format level that a node supports. It is sent without an envelope, so that a node can be asked
/// before it is a member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Supported {
    #[serde(rename = "i")]
    pub(crate) incarnation: u128,
    /// Highest level to which the node agrees.
    #[serde(rename = "l")]
    pub(crate) level: u8,
    /// Higher level that its program supports, if a setting holds it back.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub(crate) program_level: Option<u8>,
}

impl Supported {
    /// Returns whether the node can read the formats of a level.
    pub(crate) fn reads(&self, level: u8) -> bool {
        level <= self.program_level.unwrap_or(self.level)
    }
}

/// Request of a node that the leader records its profile.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Publish {
    /// Id in the configuration of the sender.
    #[serde(rename = "o")]
    pub(crate) number: u64,
    #[serde(rename = "p")]
    pub(crate) profile: Profile,
}

/// Space on the full disk of a member, in bytes: less than `reserve` is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shortage {
    #[serde(rename = "f")]
    pub(crate) free: u64,
    #[serde(rename = "r")]
    pub(crate) reserve: u64,
}

/// State of a member when it asks for a read index.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Witness {
    #[serde(rename = "v")]
    pub(crate) vote: Ballot,
    /// Index of the last entry that it knows to be committed.
    #[serde(rename = "c")]
    pub(crate) committed: Option<u64>,
}

/// Answer to a request for a read index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadIndex {
    /// A read that waits until this index is applied is linearizable.
    #[serde(rename = "i")]
    At(u64),
    #[serde(rename = "n")]
    Refused(NodeRefusal),
}

#[cfg(test)]
mod tests {
    use rpc_core::rpc::codec;

    use super::*;

    #[test]
    fn a_header_has_the_bytes_that_its_layout_says() {
        let name = |id| NodeName { id, incarnation: u128::from(id) << 100 | 3 };
        let header = Header { version: 7, cluster: u128::MAX - 1, from: name(5), to: name(u64::MAX) };
        let bytes = codec::encode(&header).unwrap();
        assert_eq!((bytes.len(), &bytes[..4]), (2 + HEADER_SIZE, &[0x58, 65, 7, 0xff][..]));
        assert_eq!(bytes[2 + 17..2 + 25], 5_u64.to_be_bytes());
        assert_eq!(codec::decode::<Header>(&bytes), Ok(header));
    }

    #[test]
    fn an_append_survives_the_wire_and_carries_bytes_as_bytes() {
        let member = Member { incarnation: u128::MAX, address: "a:1".into() };
        let membership = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, member)])).unwrap();
        let position = LogPosition(3, 1, 9);
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal(Bytes::from(vec![0xff; 1_000]))),
            EntryPayload::Membership(membership),
        ];
        let entries: Vec<Entry> =
            payloads.into_iter().map(|payload| RaftEntry::new(position.into(), payload)).collect();
        let append = Append {
            vote: Ballot(3, 1, true),
            previous: Some(position),
            commit: None,
            entries: entries.iter().cloned().map(LogEntry::from).collect(),
            known: Some(KnownCommit { commit: 7, age_us: 5 }),
            stamp: Some(Stamp(u64::MAX, 6)),
            memory: MemberRecords::default(),
        };
        let bytes = codec::encode(&append).unwrap();
        assert!(bytes.len() < 1_200, "{}", bytes.len());
        let read: Append = codec::decode(&bytes).unwrap();
        let entries_read: Result<Vec<Entry>, Denied> =
            read.entries.into_iter().map(LogEntry::into_entry).collect();
        assert_eq!(format!("{:?}", entries_read.unwrap()), format!("{entries:?}"));
    }

    #[test]
    fn forwarded_commands_have_the_bytes_that_every_version_sends() {
        let body = Bytes::from_static(b"\xff");
        let commands: [(ClientCommand, &[u8]); 5] = [
            (ClientCommand::Open { nonce: 1 }, b"\xa1\x61o\xa1\x61n\x01"),
            (
                ClientCommand::Write { session: 1, sequence: 2, floor: 3, body: body.clone() },
                b"\xa1\x61w\xa4\x61s\x01\x61q\x02\x61f\x03\x61b\x41\xff",
            ),
            (
                ClientCommand::Resolve { session: 1, sequence: 2, floor: 3 },
                b"\xa1\x61r\xa3\x61s\x01\x61q\x02\x61f\x03",
            ),
            (ClientCommand::Close { session: 1 }, b"\xa1\x61c\xa1\x61s\x01"),
            (ClientCommand::Submit { body }, b"\xa1\x61b\xa1\x61b\x41\xff"),
        ];
        for (command, bytes) in commands {
            assert_eq!(codec::encode(&Ask(command)).unwrap(), bytes);
        }
    }

    #[test]
    fn voters_that_are_no_members_are_malformed() {
        let entry = LogEntry(
            LogPosition(1, 1, 1),
            Content::Members {
                voters: vec![BTreeSet::from([1, 2])],
                members: BTreeMap::from([(1, (5, "a:1".into()))]),
            },
        );
        assert_eq!(entry.into_entry().err(), Some(Denied::Malformed));
    }
}
