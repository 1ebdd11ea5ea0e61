//! Commands about following, and their outcomes. All of them are parts of the log format.

use bytes::Bytes;
use kv_client_protocol::api::SourceConfig;
use raft_types::Tip;
use rpc_core::rpc::codec::CodecError;
use serde::{Deserialize, Serialize};

use crate::lease::SourceLease;
use crate::{decode_as, encode_as, stored};

/// Command. It has no session, so a repeat must have no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Command {
    /// Order of an operator, which was checked when the cluster had applied `seen` orders.
    Order { seen: u64, order: Order },
    /// Work of the leader in an epoch.
    Step { epoch: u64, step: Step },
    /// Request of a standby to its source, with the standby's epoch.
    Fence {
        #[serde(rename = "follower")]
        standby: u128,
        epoch: u64,
        is_raised: bool,
    },
}

/// [`FollowOrder`](kv_client_protocol::api::FollowOrder), with what its node has found out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Begins to follow a source.
    Start {
        /// Addresses of the source.
        #[serde(with = "stored")]
        config: Box<SourceConfig>,
        /// Id of the source's cluster.
        source: u128,
        /// Revision of the source, which it had after this cluster had reached its own.
        revision: u64,
        /// Revision of this cluster before that.
        own_revision: u64,
        /// Addresses of the source's members.
        members: Vec<String>,
        /// The keys of this cluster are given up.
        replace: bool,
        /// Secrets that `config` lacks. Since format level 8.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        secrets: Option<Sealed>,
    },
    /// Begins a switch, which fences the source.
    Switch,
    /// Gives the switch up.
    Abort,
    /// Takes over from the fenced source.
    Finish,
    /// Skips this many revisions.
    Force(u64),
    /// Lifts this cluster's own fence.
    Unfence,
    /// As `Force`, and the cluster with the id `successor` then fences the source once it answers. Since format level 8.
    ForceAndFence {
        /// Number of revisions to skip.
        skipped: u64,
        /// Id of this cluster.
        successor: u128,
    },
}

/// Encrypted secrets of a source. Each member keeps their key outside the log and the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// Random name of the key.
    pub key_id: u128,
    /// Encrypted secrets.
    pub bytes: Bytes,
}

/// Part of the leader's work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Step {
    /// Begins the next epoch, in which only the sender works. It has the last log entry of the source.
    Claim { source_entry: u64 },
    /// Applies the encoded records of whole revisions, if `after` is the newest one.
    Apply {
        after: u64,
        records: Bytes,
        /// As [`Step::SourceTip`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tip: Option<Tip>,
    },
    /// Adds a part of a large revision to the pile, if that has `number` parts.
    #[serde(rename = "Pile")]
    Stage { number: u64, part: Part },
    /// Applies the `count` parts of the pile as the revision `revision`, if `after` is the newest one.
    #[serde(rename = "ApplyPile")]
    ApplyStaged { after: u64, revision: u64, count: u64 },
    /// Begins a copy of the source at a revision, which is not below the newest one.
    BeginCopy { revision: u64 },
    /// Adds differences to the copy, if that has `number` parts. Then it has all of those before the key `next`, and is
    /// complete if there is none. `passed` has the keys of the source before that key.
    Copy { number: u64, records: Bytes, next: Option<Bytes>, passed: KeyTotals },
    /// Adds or corrects leases, and ends those in `gone` that have no keys.
    Leases { present: Vec<SourceLease>, gone: Vec<u64> },
    /// Sets or removes rows of users and roles. They then have this version of the source, if it is known.
    Access { changes: Vec<(Bytes, Option<Bytes>)>, version: Option<u64> },
    /// Notes that changes of users follow for which the source may have checked no rights. Only earlier releases propose it.
    UncheckedAccess,
    /// Notes the addresses of the source's members.
    Members(Vec<String>),
    /// The fenced source has this revision and this log entry, and all of it is verified.
    Ready { revision: u64, source_entry: u64 },
    /// The fence is gone, although the switch needs it.
    Unready,
    /// The fence is lifted, as it should be.
    Unfenced,
    /// Stops until an operator decides. With `is_diverged`, only a new copy helps.
    Halt { reason: String, is_diverged: bool },
    /// Notes a command that the source has committed. Since format level 8, as are the next ones.
    SourceTip(Tip),
    /// Takes the one attempt of a switch to raise the fence, if it is left.
    TryFence,
    /// The source of a forced switch takes no more writes of its own.
    OldSiteSettled,
}

/// Number and size of some of the source's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyTotals {
    /// Number of keys.
    pub count: u64,
    /// Size in bytes, without the values.
    pub size: u64,
}

impl KeyTotals {
    /// Counts a key.
    pub fn add(&mut self, key: &[u8]) {
        self.count += 1;
        self.size += key.len() as u64;
    }

    /// Counts the keys of `other`.
    pub fn add_all(&mut self, other: Self) {
        self.count += other.count;
        self.size += other.size;
    }
}

/// Part of a pile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Part {
    /// Encoded records of keys.
    Records(Bytes),
    /// Deletes all keys from `first` to `last`, or those of them that have the lease.
    Deletes { first: Bytes, last: Bytes, lease: Option<u64> },
}

/// Result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command has taken effect.
    Done,
    /// The state is not the one for which it was proposed. Nothing was changed.
    Outdated,
    /// The source's revision with this number does not follow from the one before. Earlier ones are applied.
    Diverged(u64),
    /// Nothing was changed.
    Refused(Objection),
}

/// Reason why an order or a fence is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Objection {
    /// The cluster has keys, leases or users that are not those of the source.
    HasData,
    /// The cluster's revision is above the source's.
    IsAhead,
    /// Keys are still being moved to a new format, or a copy is being installed.
    IsBusy,
    /// A switch is under way.
    IsSwitching,
    /// The cluster has no source.
    NotFollowing,
    /// It has no whole copy of its source.
    NoCopy,
    /// It waits for an operator.
    IsHalted,
    /// The switch has not caught up with the fenced source.
    NotReady,
    /// The cluster that should be fenced is a standby itself, or is fenced for another one.
    IsStandby,
    /// An operator has lifted the fence of this switch.
    WasLifted,
}

impl Command {
    /// Encodes the command for the log.
    ///
    /// # Errors
    /// Never fails in practice: plain data always has an encoding.
    pub fn encode(&self) -> Result<Bytes, CodecError> {
        encode_as(FIRST_BYTE, self, 0)
    }

    /// Returns `None` for any other command of the machine.
    pub(crate) fn decode(command: &[u8]) -> Option<Self> {
        decode_as(FIRST_BYTE, command)
    }

    /// Returns whether a leader with a full disk accepts the command. A switch away from such a cluster must work.
    pub(crate) fn is_small(&self) -> bool {
        !matches!(self, Self::Step { step: Step::Apply { .. } | Step::Stage { .. } | Step::Copy { .. }, .. })
    }
}

/// First byte of these commands. The lower ones are those of clients (`sender`).
const FIRST_BYTE: u8 = 8;
