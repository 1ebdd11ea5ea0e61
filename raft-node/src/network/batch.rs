//! Requests that share one round of messages. The first one starts a task, which serves all that wait.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Requests that wait for the task; `None` while there is none.
pub(crate) struct Batch<T>(Mutex<Option<Vec<T>>>);

impl<T> Default for Batch<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Batch<T> {
    /// Adds a request. Returns whether the caller must start the task.
    pub(crate) fn add(&self, request: T) -> bool {
        let mut waiting = self.lock();
        let is_first = waiting.is_none();
        waiting.get_or_insert_default().push(request);
        is_first
    }

    /// Returns the number of requests that wait.
    pub(crate) fn count(&self) -> usize {
        self.lock().as_ref().map_or(0, Vec::len)
    }

    /// Returns the requests that were added since the last call.
    pub(crate) fn take(&self) -> Vec<T> {
        self.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Returns whether no request waits. The next one starts a new task.
    pub(crate) fn is_done(&self) -> bool {
        self.lock().take_if(|waiting| waiting.is_empty()).is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Vec<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_task_serves_the_requests_until_none_is_left() {
        let batch = Batch::default();
        assert_eq!([batch.add(1), batch.add(2)], [true, false]);
        assert_eq!((batch.count(), batch.take(), batch.count()), (2, vec![1, 2], 0));
        assert!(!batch.add(3) && !batch.is_done());
        assert_eq!(batch.take(), [3]);
        assert!(batch.is_done() && batch.add(4), "the next request starts a new task");
    }
}
