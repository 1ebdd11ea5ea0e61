//! Knowledge that the cluster has removed this node. It ends if the node is taken back.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

#[derive(Default)]
pub struct Removal {
    is_removed: AtomicBool,
    changed: Notify,
}

impl Removal {
    pub fn set(&self, is_removed: bool) {
        if self.is_removed.swap(is_removed, Ordering::SeqCst) != is_removed {
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::SeqCst)
    }

    /// Waits until the node is removed.
    pub(crate) async fn wait(&self) {
        loop {
            // Created before the check, so that no later change is missed.
            let changed = self.changed.notified();
            if self.is_removed() {
                return;
            }
            changed.await;
        }
    }
}
