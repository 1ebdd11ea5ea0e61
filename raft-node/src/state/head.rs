//! Replicated state except for its rows: the last part of a save, and the first part of a snapshot.

use std::io;

use bytes::Bytes;
use raft_types::Lineage;
use rpc_core::rpc::codec;
use serde::{Deserialize, Serialize};

use crate::command::SESSION_LIFETIME_MS_DEFAULT;
use crate::state::cluster_size::ClusterSize;
use crate::state::hash::hash_all;
use crate::state::history_limits::HistoryLimits;
use crate::state::levels::{LINEAGE_LEVEL, LONG_STEPS_LEVEL};
use crate::state::registry::{Registration, Registry};
use crate::state::retention::Retention;
use crate::types::{LogId, StoredMembership};

/// All data that applying can read besides rows and sessions. This is a durable format: CBOR with these
/// names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateHead {
    /// Last applied entry.
    #[serde(rename = "a")]
    pub(crate) last_applied: Option<LogId>,
    /// Last applied membership.
    #[serde(rename = "m")]
    pub(crate) membership: StoredMembership,
    /// Time in milliseconds that never goes back: the cluster clock, or, before format level 1, the highest
    /// wall clock in any applied command.
    #[serde(rename = "t")]
    pub(crate) time_ms: u64,
    /// Number added to a log index to get the number of an entry, which is never used again. Before format
    /// level 1, this is also its revision.
    #[serde(rename = "b")]
    pub(crate) revision_base: u64,
    /// Id of the cluster, once it is founded.
    #[serde(rename = "c")]
    pub(crate) cluster: Option<u128>,
    /// Lifetime of an unused session, in milliseconds of log time.
    #[serde(rename = "l")]
    pub(crate) session_lifetime_ms: u64,
    /// Sum (modulo 2^128) of the hashes of all rows, including sessions.
    #[serde(rename = "h")]
    pub(crate) rows_hash: u128,
    /// Fields since format level 1. They are not encoded before, because nodes of all versions must then have
    /// the same bytes.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(crate) timeline: Option<Timeline>,
    /// Registrations of the members. Since format level 7.
    #[serde(rename = "g", default, skip_serializing_if = "Registry::is_unused")]
    pub(crate) registry: Registry,
    /// Branches of the log that has led to this state. Since format level 8.
    #[serde(rename = "n", default, skip_serializing_if = "Lineage::is_empty")]
    pub(crate) lineage: Lineage,
}

/// Part of the state head since format level 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timeline {
    /// Format level, at least 1.
    #[serde(rename = "l")]
    pub(crate) level: u8,
    /// Revision of the last change.
    #[serde(rename = "r")]
    pub(crate) revision: u64,
    /// Revision at which level 1 began.
    #[serde(rename = "f")]
    pub(crate) first: u64,
    /// Oldest revision whose state can be read.
    #[serde(rename = "o")]
    pub(crate) oldest: u64,
    /// Cluster clock at which the cluster was restored from a backup; 0 if it was not.
    #[serde(rename = "b")]
    pub(crate) restored_ms: u64,
    /// Byte of the machine.
    #[serde(rename = "m")]
    pub(crate) mark: u8,
    /// Limits of the history that a leader has set; `None` for those of the machine. Since format level 4.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<HistoryLimits>,
    /// Number of changes of the revision `oldest`, its last ones, that are still to be removed. Since format level 7.
    #[serde(rename = "u", default, skip_serializing_if = "is_zero")]
    pub(crate) unforgotten: u64,
    /// Rule that keeps the newest revisions beyond the limits. Since format level 7.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub(crate) retention: Option<Retention>,
    /// Revision before which the machine has compacted the history. Since format level 7.
    #[serde(rename = "w", default, skip_serializing_if = "is_zero")]
    pub(crate) compacted: u64,
    /// Cluster clock of the last change that left the history although the retention covered it.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub(crate) cut_ms: Option<u64>,
    /// Size that an operator has ordered for the cluster. Since format level 7.
    #[serde(rename = "z", default, skip_serializing_if = "Option::is_none")]
    pub(crate) size: Option<ClusterSize>,
    /// Revision whose changes have a row of their own, because it has left the history as the newest one. Since format
    /// level 11.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept_changes: Option<u64>,
    /// Revision to which a restore has skipped. It has no changes. Since format level 11.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub(crate) restored_revision: Option<u64>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Default for StateHead {
    fn default() -> Self {
        Self {
            last_applied: None,
            membership: StoredMembership::default(),
            time_ms: 0,
            revision_base: 0,
            cluster: None,
            session_lifetime_ms: SESSION_LIFETIME_MS_DEFAULT,
            rows_hash: 0,
            timeline: None,
            registry: Registry::default(),
            lineage: Lineage::default(),
        }
    }
}

impl StateHead {
    /// Returns the number of the entry at `index`.
    pub(crate) fn entry_number(&self, index: u64) -> u64 {
        self.revision_base.saturating_add(index)
    }

    /// Returns the format level.
    pub(crate) fn level(&self) -> u8 {
        self.timeline.map_or(0, |timeline| timeline.level)
    }

    /// Returns the revision of the present state.
    pub(crate) fn revision(&self) -> u64 {
        if let Some(timeline) = self.timeline {
            return timeline.revision;
        }
        let index = self.last_applied.map_or(0, |id| id.index);
        // Elections before the first command must not pass the revision with which the cluster may begin.
        let has_command = self.cluster.is_some() || self.time_ms > 0;
        self.entry_number(if has_command { index } else { index.min(1) })
    }

    /// Begins a new cluster at a format level. Its revision is 1, as in etcd, and all changes are in its history.
    pub(crate) fn begin(&mut self, level: u8, wall_ms: u64) {
        self.time_ms = wall_ms;
        self.timeline = Some(Timeline { level, revision: 1, ..Timeline::default() });
    }

    /// Begins format level `level`. Revisions continue after the number of the entry at `index`, which is
    /// above every earlier one.
    pub(crate) fn raise(&mut self, level: u8, index: u64) {
        let revision = self.entry_number(index);
        let first = Timeline { revision, first: revision, oldest: revision, ..Timeline::default() };
        let timeline = self.timeline.get_or_insert(first);
        timeline.level = timeline.level.max(level);
    }

    /// Adds an entry with a command to the lineage.
    pub(crate) fn extend_lineage(&mut self, entry: LogId, content: &[u8]) {
        if self.level() < LINEAGE_LEVEL {
            return;
        }
        // Two copies of a cluster can elect the same node in the same term. Their first commands still differ, because
        // each has the leader's wall clock.
        self.lineage.extend(entry.index, |before| {
            let [digest, index, term, leader] =
                [before.digest, before.index, entry.leader_id.term, entry.leader_id.node_id]
                    .map(u64::to_be_bytes);
            hash_all([&digest, &index, &term, &leader, content]) as u64
        });
    }

    /// Sets the membership. The registrations follow it.
    pub(crate) fn set_membership(&mut self, membership: StoredMembership) {
        self.registry.follow(&self.membership, &membership);
        self.membership = membership;
    }

    /// Sets the registrations with the entry at `index`, unless they or the membership have changed after the entry
    /// at `seen`. Returns whether it has set them.
    pub(crate) fn register(&mut self, index: u64, seen: u64, members: Vec<Registration>) -> bool {
        let changed = self.registry.index.max(self.membership.log_id().map_or(0, |id| id.index));
        if changed <= seen {
            self.registry = Registry { index, members };
        }
        changed <= seen
    }

    /// Sets the cluster clock to that of a leader. Before format level 10, one call adds at most [`CLOCK_STEP_MAX_MS`].
    ///
    /// Since then, [the leader](crate::consensus::clock) takes longer steps while there are no leases. They must count at once:
    /// a clock that caught up over the next entries would run too fast for a new lease.
    pub(crate) fn set_clock(&mut self, clock_ms: u64) {
        let step_max = if self.level() < LONG_STEPS_LEVEL { CLOCK_STEP_MAX_MS } else { u64::MAX };
        let latest = self.time_ms.saturating_add(step_max);
        self.time_ms = self.time_ms.max(clock_ms.min(latest));
    }

    /// Returns the bytes that the state hash covers. They are equal for equal heads.
    pub(crate) fn to_bytes(&self) -> io::Result<Bytes> {
        // Each round encodes the head for its hash, and this holds that of five members.
        let mut bytes = Vec::with_capacity(1 << 10);
        codec::encode_onto(self, &mut bytes).map_err(io::Error::other)?;
        Ok(bytes.into())
    }

    /// Decodes the output of [`StateHead::to_bytes`].
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
        codec::decode(bytes).map_err(|error| error.to_string())
    }

    /// Returns the format level of an encoded head, or 0 if it names none. Every later format must keep it at this
    /// place. Unlike the version byte before a head, it is covered by a checksum, so it tells newer data from damage.
    pub(crate) fn level_in(bytes: &[u8]) -> u8 {
        #[derive(Deserialize)]
        struct AnyHead {
            #[serde(rename = "x")]
            timeline: AnyTimeline,
        }
        #[derive(Deserialize)]
        struct AnyTimeline {
            #[serde(rename = "l")]
            level: u8,
        }
        codec::decode(bytes).map_or(0, |head: AnyHead| head.timeline.level)
    }
}

/// Minimum difference between the last known revision and the first revision of a new cluster. It exceeds the
/// revisions of a cluster in eleven days with a million writes per second, and is small enough to remain an
/// exact integer in every JSON parser.
///
/// This is a part of the stored format: revisions have no other gaps, so a gap of this size shows every node
/// which revisions were skipped ([`VersionsRead::next_kept`](crate::machine::VersionsRead::next_kept)).
pub const REVISION_STEP: u64 = 1_000_000_000_000;

/// Maximum time in milliseconds that one entry adds to the cluster clock while there are leases.
pub(crate) const CLOCK_STEP_MAX_MS: u64 = 2_000;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::Membership;
    use openraft::alias::LeaderIdOf;

    use super::*;
    use crate::types::{Member, TypeConfig};

    /// Nodes compare a hash of these bytes, and stop if it differs. Log ids and membership are types of
    /// openraft: this test detects a version that serializes them differently before it is used in a cluster.
    #[test]
    fn the_bytes_that_nodes_compare_are_pinned() {
        let log_id = |term, index| LogId::new(LeaderIdOf::<TypeConfig> { term, node_id: 2 }, index);
        let member = |incarnation| Member { incarnation, address: "n:7301".to_owned() };
        let nodes = BTreeMap::from([(1, member(7)), (2, member(8)), (300, member(u128::MAX))]);
        let membership = Membership::new(vec![[1, 2].into(), [2].into()], nodes).unwrap();
        let head = StateHead {
            last_applied: Some(log_id(3, 70_000)),
            membership: StoredMembership::new(Some(log_id(1, 4)), membership),
            cluster: Some(5),
            ..StateHead::default()
        };
        let bytes = head.to_bytes().unwrap();
        assert_eq!(StateHead::from_bytes(&bytes), Ok(head));
        assert_eq!(bytes.escape_ascii().to_string(), PINNED);
    }

    #[test]
    fn a_clock_never_goes_back_and_moves_in_steps() {
        let mut head = StateHead { time_ms: 10_000, ..StateHead::default() };
        for (clock_ms, expected) in [(0, 10_000), (10_500, 10_500), (10_400, 10_500), (900_000, 12_500)] {
            head.set_clock(clock_ms);
            assert_eq!(head.time_ms, expected, "{clock_ms}");
        }
        for (level, expected) in [(LONG_STEPS_LEVEL - 1, 14_500), (LONG_STEPS_LEVEL, 900_000)] {
            head.raise(level, 1);
            head.set_clock(900_000);
            assert_eq!(head.time_ms, expected, "level {level}");
        }
    }

    #[test]
    fn revisions_continue_above_all_earlier_ones() {
        let mut head = StateHead { revision_base: 100, cluster: Some(1), ..StateHead::default() };
        head.last_applied = Some(LogId::new(LeaderIdOf::<TypeConfig> { term: 1, node_id: 1 }, 7));
        assert_eq!((head.timeline, head.revision()), (None, 107));
        head.raise(1, 8);
        assert_eq!((head.timeline.map(|timeline| timeline.level), head.revision()), (Some(1), 108));
        head.raise(1, 9);
        assert_eq!(head.revision(), 108, "raised once");
        assert_eq!(StateHead::from_bytes(&head.to_bytes().unwrap()), Ok(head));
    }

    /// In CBOR, the length of a short text is encoded as a letter before it: `dterm`.
    const PINNED: &str = concat!(
        r"\xa7aa\xa2ileader_id\xa2dterm\x03gnode_id\x02eindex\x1a\x00\x01\x11p",
        r"am\xa2flog_id\xa2ileader_id\xa2dterm\x01gnode_id\x02eindex\x04",
        r"jmembership\xa2gconfigs\x82\x82\x01\x02\x81\x02enodes\xa3",
        r"\x01\xa2kincarnation\x07gaddressfn:7301",
        r"\x02\xa2kincarnation\x08gaddressfn:7301",
        r"\x19\x01,\xa2kincarnation\xc2P\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xffgaddressfn:7301",
        r"at\x00ab\x00ac\x05al\x1a\x05&\\\x00ah\x00",
    );
}
