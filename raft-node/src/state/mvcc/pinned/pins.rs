//! Pins: revisions that the readers of this node still need.
//!
//! A pin is only a number in a list. When the history drops a revision after that number, the node copies what
//! goes with it ([`crate::state::mvcc::pinned`]). Nothing that an entry can read depends on pins.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

/// Keeps the state at a revision, and all changes after it, readable on this node until it is dropped.
///
/// A pin behind the history is lost if it is neither read nor advanced for 30 seconds, if pins need more memory or
/// disk space than they may have, or if the node installs a snapshot without its revision.
pub struct Pin {
    pins: Pins,
    key: PinKey,
    has_state: bool,
}

impl Pin {
    /// Returns the pinned revision.
    pub fn revision(&self) -> u64 {
        self.key.revision
    }

    /// Returns whether the state at the pinned revision can be read. Otherwise the changes of the next revision lack the
    /// versions that they have replaced.
    pub fn has_state(&self) -> bool {
        self.has_state
    }

    /// Returns a pin of only the changes after its revision.
    pub(crate) fn without_state(mut self) -> Self {
        self.has_state = false;
        self
    }

    /// Releases the states before `revision`. An earlier revision leaves the pin where it is.
    pub fn advance(&mut self, revision: u64) {
        self.has_state |= revision > self.key.revision;
        let mut list = self.pins.0.lock();
        list.idle_checks.remove(&self.key);
        self.key.revision = self.key.revision.max(revision);
        list.idle_checks.insert(self.key, 0);
    }

    /// Notes that the reader is not stalled.
    pub(crate) fn touch(&self) {
        if let Some(idle_checks) = self.pins.0.lock().idle_checks.get_mut(&self.key) {
            *idle_checks = 0;
        }
    }
}

impl Clone for Pin {
    fn clone(&self) -> Self {
        let mut pin = self.pins.add(self.revision());
        pin.has_state = self.has_state;
        pin
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.pins.0.lock().idle_checks.remove(&self.key);
    }
}

impl fmt::Debug for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pin").field(&self.revision()).finish()
    }
}

/// Error of a read with a [`Pin`].
#[derive(Debug, thiserror::Error)]
pub enum PinError {
    /// The node no longer has what the reader needs.
    #[error("the history now begins at revision {oldest}")]
    Lost {
        /// Oldest revision of the history.
        oldest: u64,
    },
    /// The disk failed.
    #[error("{0}")]
    Disk(io::Error),
}

/// All pins of an engine. Clones share them. No other lock is taken while this one is held.
#[derive(Clone, Default)]
pub(crate) struct Pins(Arc<Mutex<List>>);

#[derive(Default)]
struct List {
    next_id: u64,
    /// Pins that are not lost, each with the number of checks that found it behind the history since its last use.
    idle_checks: BTreeMap<PinKey, u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PinKey {
    revision: u64,
    id: u64,
}

impl Pins {
    /// Adds a pin.
    pub(crate) fn add(&self, revision: u64) -> Pin {
        let mut list = self.0.lock();
        list.next_id += 1;
        let key = PinKey { revision, id: list.next_id };
        list.idle_checks.insert(key, 0);
        Pin { pins: self.clone(), key, has_state: true }
    }

    /// Returns the lowest pinned revision from `revision` on.
    pub(crate) fn first_from(&self, revision: u64) -> Option<u64> {
        let list = self.0.lock();
        list.idle_checks.range(PinKey { revision, id: 0 }..).next().map(|(key, _)| key.revision)
    }

    /// Counts a check for the pins before the revision `oldest`, and removes those whose readers have stalled.
    pub(crate) fn remove_stalled(&self, oldest: u64) {
        let mut list = self.0.lock();
        let mut stalled = Vec::new();
        for (key, idle_checks) in list.idle_checks.range_mut(..PinKey { revision: oldest, id: 0 }) {
            *idle_checks += 1;
            if *idle_checks > IDLE_CHECKS_MAX {
                stalled.push(*key);
            }
        }
        for key in stalled {
            list.idle_checks.remove(&key);
        }
    }
}

/// Number of checks, one each second, that an unused pin behind the history survives.
pub(crate) const IDLE_CHECKS_MAX: u32 = 30;
