//! Reads of the database that are under way. They hold no lock, so a slow disk delays no write.
//!
//! A read relies on the database not changing the items that it found in no memtable, and on their values staying in their
//! files. So the thread of the saves waits for the earlier reads before it changes either. Later reads never wait.

use std::collections::BTreeSet;

use parking_lot::{Condvar, Mutex};

/// All reads of one store.
#[derive(Default)]
pub(super) struct Readers {
    tickets: Mutex<Tickets>,
    ended: Condvar,
}

#[derive(Default)]
struct Tickets {
    next: u64,
    open: BTreeSet<u64>,
    /// A save waits. Without one, the end of a read needs no system call.
    is_awaited: bool,
}

/// Read that lasts until this is dropped.
pub(super) struct Reading<'a> {
    readers: &'a Readers,
    ticket: u64,
}

impl Readers {
    /// Begins a read. Call it before the memtables are unlocked.
    pub(super) fn begin(&self) -> Reading<'_> {
        let mut tickets = self.tickets.lock();
        let ticket = tickets.next;
        tickets.next += 1;
        tickets.open.insert(ticket);
        Reading { readers: self, ticket }
    }

    /// Blocks until the reads that have begun so far have ended. In a simulation there are none.
    pub(super) fn wait_for_earlier(&self) {
        let mut tickets = self.tickets.lock();
        assert!(!tickets.is_awaited, "only one save runs at a time");
        tickets.is_awaited = true;
        let end = tickets.next;
        let has_earlier = |tickets: &mut Tickets| tickets.open.first().is_some_and(|first| *first < end);
        self.ended.wait_while(&mut tickets, has_earlier);
        tickets.is_awaited = false;
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        let mut tickets = self.readers.tickets.lock();
        tickets.open.remove(&self.ticket);
        if tickets.is_awaited {
            self.readers.ended.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_save_waits_for_earlier_reads_only() {
        let readers = Readers::default();
        let earlier = readers.begin();
        thread::scope(|scope| {
            let save = scope.spawn(|| readers.wait_for_earlier());
            while !readers.tickets.lock().is_awaited {
                assert!(!save.is_finished(), "the save has not waited");
                thread::yield_now();
            }
            let _later = readers.begin();
            drop(earlier);
            save.join().unwrap();
        });
    }
}
