//! Work that continues where it was after its caller has stopped waiting.

use std::fmt;

use parking_lot::Mutex;
use rpc_core::runtime::BoxFuture;

/// Slot for a future that outlives a canceled wait, with its open requests. A clone is empty.
///
/// The mutex is never locked. It only makes the slot `Sync`.
pub(crate) struct Resumable<T>(Mutex<Option<BoxFuture<T>>>);

impl<T> Resumable<T> {
    /// Waits for the future that a canceled call has left, or else for the one that `start` returns.
    pub(crate) async fn resume_or<F>(&mut self, start: impl FnOnce() -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        let slot = self.0.get_mut();
        let output = slot.get_or_insert_with(|| Box::pin(start())).await;
        *slot = None;
        output
    }
}

impl<T> Default for Resumable<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T> Clone for Resumable<T> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl<T> fmt::Debug for Resumable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resumable").finish_non_exhaustive()
    }
}
