//! Knowledge about the other members beyond the replicated membership: the log positions that they have
//! acknowledged, and which of them this node has met since its start. It decides the role that this node may
//! take.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use parking_lot::{Mutex, MutexGuard};

use crate::bootstrap::introduction::Introduction;
use crate::consensus::old_copy::{Answers, Candidate, LogPosition, MemberRecords, Standing};
use crate::disk::Store;
use crate::storage::log::record::{decode_meta, encode_meta};

/// Knowledge of the other members.
pub(crate) struct Contacts {
    /// Incarnation of this node.
    own: u128,
    known: Mutex<Known>,
}

pub(super) struct Known {
    /// Role that this node may take in the cluster.
    pub(super) standing: Standing,
    /// Log positions that the members have acknowledged.
    pub(super) memory: MemberRecords,
    /// Part of `memory` that is stored on the disk.
    memory_saved: MemberRecords,
    /// Processes of other members that were met since the start, by incarnation.
    pub(super) met: BTreeMap<u128, u128>,
    /// Incarnations of the members that have reported what they know of this node since its start.
    pub(super) heard: BTreeSet<u128>,
}

impl Contacts {
    /// Loads the records of the node's last run. A node that stopped before it had caught up contacts the
    /// other members again. The acknowledged positions help the other members; the node can start without
    /// them.
    pub(super) fn load(store: &dyn Store, own: u128) -> Self {
        let is_old_copy = decode_meta(store, OLD_COPY).unwrap_or_else(|error| {
            tracing::warn!(%error, "this data may be an older copy: the other members are asked");
            Some(true)
        });
        let memory: Option<MemberRecords> = decode_meta(store, MEMORY).unwrap_or_else(|error| {
            tracing::warn!(%error, "what was known of the other members is forgotten");
            None
        });
        let memory = memory.unwrap_or_default();
        let known = Known {
            standing: match is_old_copy {
                Some(true) => Standing::Asking(Answers::default()),
                _ => Standing::Whole,
            },
            memory_saved: memory.clone(),
            memory,
            met: BTreeMap::new(),
            heard: BTreeSet::new(),
        };
        Self { own, known: Mutex::new(known) }
    }

    /// Returns whether this node's data is complete, as far as it knows.
    pub(crate) fn is_whole(&self) -> bool {
        self.lock().standing == Standing::Whole
    }

    /// Returns whether this node may vote for a candidate whose log ends at `last`.
    pub(crate) fn may_elect(&self, last: LogPosition) -> bool {
        self.lock().standing.may_elect(last)
    }

    /// Records that this node has exchanged introductions with a process of another member.
    pub(super) fn meet(&self, incarnation: u128, process: u128) {
        let met = &mut self.lock().met;
        if met.len() >= MET_MAX {
            met.clear();
        }
        met.insert(incarnation, process);
    }

    /// Makes the next message of a member wait for a new introduction.
    pub(super) fn forget(&self, incarnation: u128) {
        self.lock().met.remove(&incarnation);
    }

    /// Records what another member knows. Returns true if that reveals that this node's data, whose log ends
    /// at `last`, is an older copy. `leader` is the one with which this node is up to date, if any.
    pub(super) fn hear(&self, other: &Introduction, last: LogPosition, leader: Option<Candidate>) -> bool {
        let mut known = self.lock();
        if known.heard.len() < MET_MAX {
            known.heard.insert(other.name.incarnation);
        }
        // A later leader will send its records itself, unless they come from a history that the cluster has left. With those, this
        // node would seem to belong to that history.
        let is_known = |incarnation| leader.is_none_or(|it| other.memory.of(incarnation).leader() <= it);
        known.memory.merge(&other.memory, |incarnation| incarnation != self.own && is_known(incarnation));
        let is_revealed = other.memory.of(self.own) > last && known.standing == Standing::Whole;
        if is_revealed {
            known.standing = Standing::Asking(Answers::default());
        }
        is_revealed
    }

    /// Adds the acknowledged positions of the other members from a leader's heartbeat.
    pub(crate) fn remember(&self, memory: &MemberRecords) {
        self.lock().memory.merge(memory, |incarnation| incarnation != self.own);
    }

    /// Replaces the positions by those of the current members, and writes them to the store. The next sync
    /// makes them durable.
    pub(crate) fn save(&self, store: &dyn Store, memory: MemberRecords) -> io::Result<()> {
        let mut known = self.lock();
        if known.memory_saved != memory {
            encode_meta(store, MEMORY, &memory)?;
            known.memory.clone_from(&memory);
            known.memory_saved = memory;
        }
        Ok(())
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }
}

/// Record in the store with the acknowledged positions.
const MEMORY: &str = "members";
/// Record in the store that is true while the node has an older copy of its data.
pub(super) const OLD_COPY: &str = "old_copy";
/// Maximum number of processes of other members that this node remembers.
const MET_MAX: usize = 64;
