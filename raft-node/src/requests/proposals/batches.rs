//! Batches of proposals. Each append costs every node a sync and some messages, however few entries it has. So a
//! node first receives the requests that have already arrived, and logs them together.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;
use tokio::task::yield_now;

/// Proposals of one node that wait for their batch.
#[derive(Default)]
pub(super) struct Batches {
    /// The next batch has its first proposal, which ends the wait of the others.
    is_open: AtomicBool,
    complete: Notify,
}

impl Batches {
    /// Adds a proposal to the next batch, and waits until that is complete. No timer is involved.
    pub(super) async fn join(&self) {
        // Created first, so that no end of a batch is missed.
        let complete = self.complete.notified();
        if self.is_open.swap(true, Ordering::SeqCst) {
            return complete.await;
        }
        let _first = First(self);
        // Twice, because the first poll of a handler has no waker.
        yield_now().await;
        yield_now().await;
    }
}

/// First proposal of a batch. Dropping it completes the batch, also if its caller has given up.
struct First<'a>(&'a Batches);

impl Drop for First<'_> {
    fn drop(&mut self) {
        self.0.is_open.store(false, Ordering::SeqCst);
        self.0.complete.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn proposals_wait_until_the_first_one_goes_on_or_gives_up() {
        let batches = Batches::default();
        for gives_up in [false, true] {
            let [mut first, mut second] = [(); 2].map(|()| Box::pin(batches.join()));
            assert!(first.as_mut().now_or_never().is_none());
            assert!((0..5).all(|_| second.as_mut().now_or_never().is_none()));
            if gives_up {
                drop(first);
            } else {
                assert!((0..2).any(|_| first.as_mut().now_or_never().is_some()));
            }
            assert!(second.now_or_never().is_some());
        }
    }
}
