//! Operations since the last sync, which a crash can lose.

/// Operations that are not durable yet, in order.
pub(super) struct Unsynced<T> {
    pub(super) operations: Vec<T>,
    /// Number of the operations before them.
    durable: u64,
}

impl<T> Default for Unsynced<T> {
    fn default() -> Self {
        Self { operations: Vec::new(), durable: 0 }
    }
}

impl<T> Unsynced<T> {
    /// Returns the number of operations so far.
    pub(super) fn count(&self) -> u64 {
        self.durable + self.operations.len() as u64
    }

    /// Removes and returns those of the first `count` operations that were not durable yet.
    pub(super) fn take(&mut self, count: u64) -> Vec<T> {
        let taken = count.min(self.count()).saturating_sub(self.durable);
        self.durable += taken;
        self.operations.drain(..taken as usize).collect()
    }
}
