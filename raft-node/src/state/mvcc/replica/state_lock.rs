//! Lock of the replica, and the few values that can be read without it.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::Replica;
use crate::state::mvcc::Applied;

/// Replica that readers on any thread share with the rounds of entries. A panic in a round leaves it torn.
pub(crate) struct StateLock {
    replica: RwLock<Replica>,
    summary: Mutex<Summary>,
}

/// Values that each message or request needs, so it must not wait for a round to get them. They are never older than
/// a state that a reader has seen.
#[derive(Clone, Copy)]
pub(crate) struct Summary {
    pub(crate) applied: Applied,
    pub(crate) level: u8,
    pub(crate) mark: u8,
    pub(crate) cluster: Option<u128>,
    pub(crate) only_member: Option<u64>,
    pub(crate) lost_version_count: usize,
}

impl Summary {
    fn of(replica: &Replica) -> Self {
        let mut members = replica.head.membership.nodes();
        Self {
            applied: replica.applied,
            level: replica.head.level(),
            mark: replica.head.timeline.map_or(0, |timeline| timeline.mark),
            cluster: replica.head.cluster,
            only_member: members.next().filter(|_| members.next().is_none()).map(|(id, _)| *id),
            lost_version_count: replica.lost.len(),
        }
    }
}

impl StateLock {
    pub(crate) fn new(replica: Replica) -> Self {
        Self { summary: Mutex::new(Summary::of(&replica)), replica: RwLock::new(replica) }
    }

    pub(crate) fn summary(&self) -> Summary {
        *self.summary.lock()
    }

    /// Locks for reading. A round that waits goes first, unless this thread reads already: they would wait for each other.
    pub(crate) fn read(&self) -> ReadGuard<'_> {
        let depth = READ_DEPTH.replace(READ_DEPTH.get() + 1);
        ReadGuard(if depth == 0 { self.replica.read() } else { self.replica.read_recursive() })
    }

    pub(crate) fn write(&self) -> WriteGuard<'_> {
        WriteGuard { replica: self.replica.write(), summary: &self.summary }
    }
}

thread_local! {
    /// Number of read guards of this thread.
    static READ_DEPTH: Cell<usize> = const { Cell::new(0) };
}

pub(crate) struct ReadGuard<'a>(RwLockReadGuard<'a, Replica>);

impl Deref for ReadGuard<'_> {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.0
    }
}

impl Drop for ReadGuard<'_> {
    fn drop(&mut self) {
        READ_DEPTH.set(READ_DEPTH.get() - 1);
    }
}

pub(crate) struct WriteGuard<'a> {
    replica: RwLockWriteGuard<'a, Replica>,
    summary: &'a Mutex<Summary>,
}

impl Deref for WriteGuard<'_> {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl DerefMut for WriteGuard<'_> {
    fn deref_mut(&mut self) -> &mut Replica {
        &mut self.replica
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        // The replica is unlocked only after this.
        *self.summary.lock() = Summary::of(&self.replica);
    }
}
