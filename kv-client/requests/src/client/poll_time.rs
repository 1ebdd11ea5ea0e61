//! Time for which a node may hold the long poll of a watch.

use crate::client::{Client, TIMEOUT_DEFAULT};

impl Client {
    /// Returns the time for which a node may hold the next request of a watch.
    pub(crate) fn watch_wait_ms(&self) -> u32 {
        let wait_ms = if self.timeout() < TIMEOUT_DEFAULT { WAIT_SHORT_MS } else { WAIT_MS };
        // The random part keeps thousands of watches that started together from sending their requests at the
        // same time.
        wait_ms - self.random_below(wait_ms / 5)
    }
}

/// Maximum time for which a node may hold a request. Meanwhile, only keep-alives are sent, which also show
/// whether the node has failed. The answer moves the watch on, so that it can continue at another node even
/// if the history there is short.
const WAIT_MS: u32 = 10_000;
/// The same for a client whose timeout is too short for keep-alives. It is below their interval of 3 s, so
/// that a watch without changes sends only its requests.
pub(crate) const WAIT_SHORT_MS: u32 = 2_750;
