//! Limits and timeouts of an endpoint and its connections.

use std::time::Duration;

use super::congestion::Algorithm;

/// Limits and timeouts. The two ends of a connection may be configured differently: limits that the other end
/// must know are sent in the setup exchange, and each sender keeps to the smaller of the two.
#[derive(Clone, Debug)]
pub struct Config {
    /// Largest datagram sent or accepted, in bytes of UDP payload. Default 16,000. Only paths within a
    /// machine carry that much; there it saves a third of the processor time of calls with 1 KiB and more.
    /// Values are clamped to 1,200..=65,000. Each connection starts with 1,200, which every path carries, and
    /// searches for more when there is more to send than one packet: it probes this size, then those of jumbo
    /// frames and of Ethernet. Larger datagrams that arrive are still read.
    pub datagram_size_max: usize,
    /// Largest body of one request or response, in bytes. Default 64 MiB. A larger one is refused locally
    /// with [`SendError::TooLarge`](super::SendError::TooLarge); a peer that sends one is disconnected.
    pub message_size_max: usize,
    /// Open calls per connection and direction. Default 1,024. Above the limit a local request is refused
    /// with [`SendError::Busy`](super::SendError::Busy), a request of the peer is answered with SERVER_BUSY
    /// without being executed, and a peer far above it is disconnected. Cancellations that wait to be sent
    /// have the same limit.
    pub calls_max: u32,
    /// Bytes of large messages (those that do not fit one packet) that the peer may have started and that are
    /// not completely acknowledged, per lane. Default 16 MiB. One message of up to `message_size_max` is
    /// always allowed when it is alone in its lane; a peer above the limit is disconnected. Bounds the memory
    /// for reassembly.
    pub message_window: u64,
    /// Bytes of incoming large messages on all connections together. Default 256 MiB, at least
    /// `message_size_max`. They are charged before memory is allocated. A message for which there is no room
    /// waits, and the shortest goes first. A peer that begins messages and does not finish them holds its
    /// share until the calls are cancelled or the connection ends.
    pub reassembly_bytes_max: u64,
    /// Bytes of unacknowledged responses on all connections together. Default 256 MiB, at least
    /// `message_size_max`. Above the limit a response that does not fit one packet is replaced by SERVER_BUSY
    /// (executed); smaller ones are always sent.
    pub answers_bytes_max: u64,
    /// Connections that peers may hold open. Default 10,000. At the limit a new connection displaces the one
    /// that has been idle for longest, whose peer connects again with its next call. If none is idle, only
    /// the methods named by the peer's `Builder::vital` are served on a new connection; its other calls are
    /// answered with SERVER_BUSY, not executed. Connections that this side opens are not limited.
    pub connections_max: usize,
    /// Connections that one IP address (with all its ports) may hold open, if that is less than
    /// `connections_max`. Default 10,000. Above the limit a setup attempt is dropped and counted.
    pub connections_per_address_max: usize,
    /// Setup exchanges of one IP address (with all its ports) that wait for their first data packet. Default
    /// 5,000, half of the limit for all addresses together: as many clients on one machine can connect at the
    /// same time. Above the limit a setup attempt is dropped and counted; the peer repeats it.
    pub half_open_per_address_max: usize,
    /// Setup exchanges of all addresses that wait for their first data packet, from which on a client must
    /// prove its address with a cookie before any state is kept for it. Default 100. With 0 a cookie is
    /// always required, which costs every setup another round trip. A client that can only be accepted in
    /// place of an idle one is always asked for a cookie.
    pub cookies_above: usize,
    /// Packets that are sealed with one key before the next one is used. Default 2^23 (RFC 9001 section 6.6);
    /// 0 counts as 1.
    pub key_packets_max: u64,
    /// Maximum age of a key. Default 1 h.
    pub key_age_max: Duration,
    /// Maximum delay of an acknowledgement that waits for a packet to be sent with. Default 1 ms; more than
    /// 25 ms counts as 25 ms. Where responses often take longer than the delay, a larger value saves one
    /// datagram for each, but a lost request is repeated later by the same time.
    pub ack_delay_max: Duration,
    /// Round trip time assumed before the first measurement. Default 10 ms.
    pub initial_rtt: Duration,
    /// Maximum probe timeout, however often it has expired. After a partition, the peer is found again within
    /// this time. Default 1 s.
    pub pto_max: Duration,
    /// Time without a packet after which a connection with open calls is closed. Without open calls, the side
    /// that opened the connection closes it after the same time without traffic, or after the peer's value if
    /// that is smaller. The other side waits three times as long, so that it does not drop a connection that
    /// is about to be used. Default 10 s.
    pub idle_timeout: Duration,
    /// Time without a packet after which the peer is sent a PING, on a connection with open calls or one
    /// marked with [`Endpoint::keep`](crate::endpoint::Endpoint::keep). Default 3 s, at least 1 ms.
    pub keep_alive: Duration,
    /// Time after which an unanswered setup exchange fails and the connection is lost. Default 5 s. INIT is
    /// repeated after 20 ms, and then at intervals that grow fourfold up to 1 s.
    pub setup_timeout: Duration,
    /// Congestion control for packets that this side sends. Default [`Algorithm::Bbr`]; see
    /// [`Algorithm::custom`] for other controllers.
    pub congestion: Algorithm,
    /// Announces to the peer that this side accepts compressed bodies. Default true.
    pub compression: bool,
    /// Enables explicit congestion notification (RFC 3168): packets are marked, so that routers can report
    /// congestion instead of dropping packets, and the marks of received packets are reported to the peer.
    /// Both sides must enable it. Default true.
    pub ecn: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            datagram_size_max: 16_000,
            message_size_max: 64 << 20,
            calls_max: 1_024,
            message_window: 16 << 20,
            reassembly_bytes_max: 256 << 20,
            answers_bytes_max: 256 << 20,
            connections_max: 10_000,
            connections_per_address_max: 10_000,
            half_open_per_address_max: 5_000,
            cookies_above: 100,
            key_packets_max: 1 << 23,
            key_age_max: Duration::from_secs(3_600),
            ack_delay_max: Duration::from_millis(1),
            initial_rtt: Duration::from_millis(10),
            pto_max: Duration::from_secs(1),
            idle_timeout: Duration::from_secs(10),
            keep_alive: Duration::from_secs(3),
            setup_timeout: Duration::from_secs(5),
            congestion: Algorithm::default(),
            compression: true,
            ecn: true,
        }
    }
}
