//! Limits of the HTTP port. They bound its memory, its tasks and its open requests to the node.

use std::time::Duration;

/// Maximum numbers of things that exist at the same time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Connections. Requests on further ones are answered with status 503.
    pub(crate) connections: usize,
    /// Size of the memory budget in bytes.
    pub(crate) memory: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { connections: 512, memory: MEMORY_DEFAULT }
    }
}

/// Default size of the memory budget in bytes, and the least one that has room for a request of each kind.
pub(crate) const MEMORY_DEFAULT: usize = 768 << 20;
pub(crate) const MEMORY_MIN: usize = 128 << 20;
/// Maximum number of connections at all addresses for monitoring, and the size of their own budget in bytes.
pub(crate) const MONITORING_CONNECTIONS_MAX: usize = 64;
pub(crate) const MONITORING_MEMORY: usize = 16 << 20;

// Bytes that the budget is charged for things whose size is not known exactly. `tests/charges.rs` measures them.
/// Connection with its buffers.
pub(crate) const CONNECTION_COST: usize = 28 * 1024;
/// Further buffers of a connection with HTTP/2.
pub(crate) const HTTP2_COST: usize = 16 * 1024;
/// TLS of a connection.
pub(crate) const TLS_COST: usize = 12 * 1024;
/// Handshake of TLS, whose messages may have this size.
pub(crate) const HANDSHAKE_COST: usize = 64 * 1024;
/// Request with its task.
pub(crate) const REQUEST_COST: usize = 5 * 1024;
/// Request that may take for ever, with its tasks and its call to the node.
pub(crate) const LONG_REQUEST_COST: usize = 14 * 1024;
/// Watch at the port and at the node, besides its keys.
pub(crate) const WATCH_COST: usize = 1280;
/// Header, besides its name and its value.
pub(crate) const HEADER_COST: usize = 128;
/// Headers above [`SMALL_HEAD_SIZE_MAX`], or in several frames of HTTP/2, while they arrive.
pub(crate) const LARGE_HEAD_COST: usize = 4 * HEAD_SIZE_MAX;
/// Frame of HTTP/2 that was not read, besides its data.
pub(crate) const FRAME_COST: usize = 256;
/// Element of a list in a request, with its copies on the way to the log.
pub(crate) const PART_COST: usize = 1024;

/// Maximum number of requests at the same time on one connection with HTTP/2.
pub(crate) const CONNECTION_REQUESTS_MAX: u32 = 8_192;
/// Maximum size in bytes of an answer that one request of HTTP/2 holds until the client takes it, beside the
/// part that was made last.
pub(crate) const UNSENT_SIZE_MAX: usize = 64 * 1024;
/// Maximum size of a request's body in bytes: a value, or a transaction with 2 MiB of keys and values in base
/// 64.
pub(crate) const BODY_SIZE_MAX: usize = 4 * 1024 * 1024;
/// Default of the maximum size in bytes of a request of etcd's API in protocol buffers. It is the one of etcd: what a
/// program stores here, it can store there.
pub(crate) const REQUEST_SIZE_DEFAULT: usize = 3 * 512 * 1024;
/// Default of the maximum length of each list in a transaction, as in etcd.
pub(crate) const TXN_OPS_DEFAULT: usize = 128;
/// Maximum size in bytes of the body of a request that needs no user, such as a login.
pub(crate) const OPEN_BODY_SIZE_MAX: usize = 16 * 1024;
/// Maximum size in bytes of a body that is read without waiting for memory.
pub(crate) const SMALL_BODY_SIZE_MAX: usize = 64 * 1024;
/// Maximum number of elements in all lists of a request of etcd's API, nested ones included. Each list of a
/// transaction has a lower limit, which is checked after decoding.
pub(crate) const PARTS_MAX: usize = kv_server_machine::txn::PARTS_MAX;
/// Time for which a large body waits for memory.
pub(crate) const BODY_WAIT: Duration = Duration::from_secs(30);
/// Maximum time in which a body must arrive, without the time for which it waits for memory.
pub(crate) const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum time for which an answer waits for the end of a body that its request has no use for.
pub(crate) const DISCARD_TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum size of one message in the body of a stream, in bytes.
pub(crate) const MESSAGE_SIZE_MAX: usize = 64 * 1024;
/// Maximum size of the request line and the headers together, in bytes. A key of 4 KiB takes 12 KiB.
pub(crate) const HEAD_SIZE_MAX: usize = 64 * 1024;
/// Maximum size in bytes of unfinished headers of HTTP/1 that [`CONNECTION_COST`] covers.
pub(crate) const SMALL_HEAD_SIZE_MAX: usize = 8 * 1024;

/// Returns the flow-control window of a request of HTTP/2 in bytes. `backlog` is the size of the share that
/// is charged one window for each body that waits. The protocol begins with a window of 64 KiB.
pub(crate) fn stream_window(backlog: usize) -> usize {
    (backlog / 256).clamp(64 * 1024, 256 * 1024)
}

/// As [`stream_window`], for a connection. Bodies that wait must not fill it, or those that have memory could
/// not arrive. h2 ends a connection on which small frames wait that would use half of it with 256 bytes each;
/// 4 MiB are enough for 8,192 watches that begin at once.
pub(crate) fn connection_window(backlog: usize) -> usize {
    backlog + 4 * 1024 * 1024
}
