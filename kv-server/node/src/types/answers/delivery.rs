//! Progress of a connection as its socket reports it, and the time after which one without progress is stalled.

use std::time::Duration;

/// Time between two looks for stalled connections. If the HTTP server's own thread was busy for long, that counts as one
/// interval, and not against the client.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// State of the bytes that were written to a socket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delivery {
    /// Number of bytes that the peer has acknowledged.
    pub size: u64,
    /// The peer has room for further bytes, and the network has yet to deliver them.
    pub is_in_transit: bool,
}

/// Returns the number of looks without progress after which a connection is stalled.
pub fn stalled_looks(is_in_transit: bool) -> u32 {
    if is_in_transit {
        // TCP doubles its pause after each lost retransmission, so a crowded link can be silent for seconds.
        40
    } else {
        // A slow reader opens its window only now and then.
        12
    }
}
