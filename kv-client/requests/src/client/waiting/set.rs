//! The client's copy of a wait set. This module has no I/O.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;

use crate::api::{At, Awaited, KeyRange, WaitReply, WaitRequest};
use crate::outcome::Refusal;

/// End of a wait: the watch should poll now, or no node has answered.
pub(super) type Woken = Result<(), Refusal>;

/// Watches that are parked at one node.
#[derive(Debug, Default)]
pub(super) struct WaitSet {
    id: u64,
    version: u64,
    waiters: BTreeMap<u64, Waiter>,
    last_waiter: u64,
    /// Waiters that the next requests add.
    unsent: BTreeSet<u64>,
    /// Waiters that the next requests drop.
    dropped: Vec<u64>,
    /// Revision up to which no confirmed waiter has a change. It is kept once, so that a reply costs nothing for idle ones.
    quiet: Option<At>,
    /// Places of the waiters that were woken and have not left yet.
    woken: BTreeMap<u64, At>,
}

#[derive(Debug)]
struct Waiter {
    keys: KeyRange,
    after: At,
    /// The node has answered the request that added it.
    is_confirmed: bool,
    wake: oneshot::Sender<Woken>,
}

impl Waiter {
    /// Returns the revision from which its watch continues.
    fn place(&self, quiet: Option<At>) -> At {
        quiet.filter(|quiet| self.is_confirmed && quiet.revision >= self.after.revision).unwrap_or(self.after)
    }
}

impl WaitSet {
    /// Adds a waiter, and returns its id.
    pub(super) fn enter(&mut self, keys: KeyRange, after: At, wake: oneshot::Sender<Woken>) -> u64 {
        self.last_waiter += 1;
        self.waiters.insert(self.last_waiter, Waiter { keys, after, is_confirmed: false, wake });
        self.unsent.insert(self.last_waiter);
        self.last_waiter
    }

    /// Removes a waiter, and returns the revision from which its watch continues.
    pub(super) fn leave(&mut self, id: u64) -> At {
        self.wake(id, Ok(()));
        self.woken.remove(&id).expect("a waiter leaves once")
    }

    /// Returns the revision from which the watch of a waiter would continue. The waiter has not left.
    pub(super) fn place(&self, id: u64) -> At {
        self.waiters.get(&id).map_or_else(|| self.woken[&id], |waiter| waiter.place(self.quiet))
    }

    fn wake(&mut self, id: u64, woken: Woken) {
        let Some(waiter) = self.waiters.remove(&id) else { return };
        self.woken.insert(id, waiter.place(self.quiet));
        if !self.unsent.remove(&id) {
            self.dropped.push(id);
        }
        // It may be leaving.
        let _ = waiter.wake.send(woken);
    }

    pub(super) fn wake_all(&mut self, woken: &Woken) {
        while let Some(&id) = self.waiters.keys().next() {
            self.wake(id, woken.clone());
        }
    }

    /// Wakes the waiters that the node has not accepted, after it has refused `request`. The others stay parked.
    pub(super) fn note_refusal(&mut self, request: &WaitRequest) {
        self.dropped.extend(&request.dropped);
        self.unsent
            .extend(request.added.iter().map(|added| added.id).filter(|id| self.waiters.contains_key(id)));
        while let Some(&id) = self.unsent.first() {
            self.wake(id, Ok(()));
        }
    }

    pub(super) fn waiter_count(&self) -> usize {
        self.waiters.len()
    }

    /// Begins a set with a new id, to which all waiters must be added.
    pub(super) fn reopen(&mut self, id: u64) {
        self.id = id;
        self.version = 0;
        self.dropped.clear();
        let quiet = self.quiet.take();
        for (id, waiter) in &mut self.waiters {
            waiter.after = waiter.place(quiet);
            waiter.is_confirmed = false;
            self.unsent.insert(*id);
        }
    }

    /// Returns whether there is something to add or to drop.
    pub(super) fn has_changes(&self) -> bool {
        !self.unsent.is_empty() || !self.dropped.is_empty()
    }

    /// Returns the next request, or `None` if no waiter is left here or at the node.
    pub(super) fn next_request(&mut self, wait_ms: u32) -> Option<WaitRequest> {
        if self.waiters.is_empty() && self.dropped.is_empty() {
            return None;
        }
        let mut added = Vec::new();
        while added.len() < WaitRequest::ADDED_MAX
            && let Some(id) = self.unsent.pop_first()
        {
            let waiter = &self.waiters[&id];
            added.push(Awaited { id, keys: waiter.keys.clone(), after: waiter.after });
        }
        let dropped = self.dropped.split_off(self.dropped.len().saturating_sub(WaitRequest::DROPPED_MAX));
        Some(WaitRequest { set: self.id, version: self.version, added, dropped, wait_ms })
    }

    pub(super) fn note_reply(&mut self, request: &WaitRequest, reply: &WaitReply) {
        // First, because the new revision does not hold for these.
        for id in &reply.ready {
            self.wake(*id, Ok(()));
        }

        for added in &request.added {
            if let Some(waiter) = self.waiters.get_mut(&added.id) {
                waiter.is_confirmed = true;
            }
        }
        self.quiet = Some(At { cluster: Some(reply.cluster), revision: reply.revision });
        self.version += u64::from(request.is_change());
    }
}
