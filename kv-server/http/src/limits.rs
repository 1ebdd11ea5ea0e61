//! Limits of the HTTP port. They bound its memory, its tasks and its open requests to the node.

use std::time::Duration;

/// Maximum numbers of things that exist at the same time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Connections. Requests on further ones are answered with status 503.
    pub(crate) connections: usize,
    /// Requests that are being served, besides the three kinds below. Further ones wait for [`SLOT_WAIT`], and are then answered with status
    /// 429.
    pub(crate) requests: usize,
    /// Requests that change keys. They wait for disks, and must not keep reads waiting. An apiserver has up to 200 at
    /// once. As `requests` at the limit.
    pub(crate) writes: usize,
    /// Requests that may take for ever: watches, and those that wait for a lock or an election. As `requests`
    /// at the limit.
    pub(crate) streams: usize,
    /// Requests with a password. They wait for a hash or a pause, and must not keep others waiting. As `requests` at the limit.
    pub(crate) logins: usize,
    /// Requests that wait for their turn. Further ones are answered with status 429 at once.
    pub(crate) waiting: usize,
    /// Watches of all streams. Further ones are canceled.
    pub(crate) watches: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 512,
            requests: 128,
            writes: 256,
            streams: 8_192,
            logins: 8_192,
            waiting: 8_192,
            watches: 7_680,
        }
    }
}

/// Each watch has an open call to the node, unless another one has the same keys. Reads and writes need some
/// too.
const _: () = assert!(7_680 + 512 <= kv_client::CALLS_MAX);

/// Time for which a request waits for its turn.
pub(crate) const SLOT_WAIT: Duration = Duration::from_secs(1);
/// As [`SLOT_WAIT`], for gRPC. Programs send hundreds of requests at once on one connection, and have time
/// limits of their own.
pub(crate) const GRPC_SLOT_WAIT: Duration = Duration::from_secs(10);
/// Maximum number of requests at the same time on one connection with HTTP/2.
pub(crate) const CONNECTION_REQUESTS_MAX: u32 = 8_192;
/// Maximum size in bytes of the body that one request of HTTP/2 holds before it is read.
pub(crate) const UNREAD_SIZE_MAX: u32 = 256 * 1024;
/// As [`UNREAD_SIZE_MAX`], for all requests of a connection. h2 ends a connection on which small frames wait that
/// would use half of it with 256 bytes each. This is enough for 8,192 watches that begin at once.
pub(crate) const CONNECTION_UNREAD_SIZE_MAX: u32 = 4 * 1024 * 1024;
/// Maximum size in bytes of an answer that one request of HTTP/2 holds until the client takes it, beside the
/// part that was made last.
pub(crate) const UNSENT_SIZE_MAX: usize = 64 * 1024;
/// Maximum size of a request's body in bytes: a value, or a transaction with 2 MiB of keys and values in base
/// 64.
pub(crate) const BODY_SIZE_MAX: usize = 4 * 1024 * 1024;
/// Maximum size in bytes of a request of etcd's API in protocol buffers. It is the one of etcd: what a
/// program stores here, it can store there.
pub(crate) const REQUEST_SIZE_MAX: usize = 3 * 512 * 1024;
/// Maximum time in which a body must arrive.
pub(crate) const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum size of one message in the body of a stream, in bytes.
pub(crate) const MESSAGE_SIZE_MAX: usize = 64 * 1024;
/// Maximum size of the request line and the headers together, in bytes. A key of 4 KiB takes 12 KiB.
pub(crate) const HEAD_SIZE_MAX: usize = 64 * 1024;
/// Maximum size in bytes of the keys and values that are collected for one answer, because it is sorted,
/// filtered or that of a transaction. Other answers are sent page by page, and may be of any size.
pub(crate) const COLLECTED_SIZE_MAX: usize = 8 * 1024 * 1024;
/// Maximum size in bytes of the previous values of one revision in a watch, which are one answer. A history of the
/// default size has at most a quarter of it.
pub(crate) const PREVIOUS_SIZE_MAX: usize = 256 * 1024 * 1024;
