//! Callers whose answers have arrived, and who are woken in groups.
//!
//! A server answers a batch at once. If all its callers ran before their next requests left, the server would idle meanwhile, and
//! then the callers would. With groups, the server works on the requests of one while the next one runs.

use std::collections::VecDeque;
use std::task::Waker;

/// Minimum size of a group. Smaller ones cost more in datagrams and quorum rounds than they gain.
const GROUP_SIZE_MIN: usize = 24;

/// Callers that are yet to be woken, the earliest first. A drop wakes all.
#[derive(Default)]
pub(super) struct Answered(VecDeque<Waker>);

impl Answered {
    pub(super) fn add(&mut self, callers: Vec<Waker>) {
        self.0.extend(callers);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Divides the callers into equal groups of at least `size_min`, and wakes the first.
    pub(super) fn wake_group(&mut self, size_min: usize) {
        let group_count = (self.0.len() / size_min.max(GROUP_SIZE_MIN)).max(1);
        self.0.drain(..self.0.len() / group_count).for_each(Waker::wake);
    }
}

impl Drop for Answered {
    fn drop(&mut self) {
        self.0.drain(..).for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn groups_are_equal_and_nobody_is_forgotten() {
        for (callers, size_min, first_group) in
            [(1, 16, 1), (47, 16, 47), (64, 16, 32), (75, 16, 25), (256, 128, 128)]
        {
            let woken = Arc::new(Count(AtomicUsize::new(0)));
            let mut answered = Answered::default();
            answered.add(vec![Waker::from(Arc::clone(&woken)); callers]);
            answered.wake_group(size_min);
            assert_eq!(woken.0.load(Ordering::Relaxed), first_group);
            drop(answered);
            assert_eq!(woken.0.load(Ordering::Relaxed), callers);
        }
    }
}
