//! Counters of an endpoint, one per cause.

/// Totals since the endpoint was created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Datagrams sent.
    pub datagrams_sent: u64,
    /// Bytes in them.
    pub bytes_sent: u64,
    /// Datagrams received.
    pub datagrams_received: u64,
    /// Bytes in them.
    pub bytes_received: u64,
    /// Connections established, in either direction.
    pub connections_established: u64,
    /// Connections lost or closed after they were established.
    pub connections_lost: u64,
    /// Idle connections of peers that were closed to make room for others.
    pub connections_displaced: u64,
    /// Packets declared lost.
    pub packets_lost: u64,
    /// Frames sent again.
    pub frames_retransmitted: u64,
    /// Probe timeouts that expired.
    pub pto_expired: u64,
    /// Times that the datagram size of a path was raised.
    pub mtu_raised: u64,
    /// Times that the datagram size of a path was lowered.
    pub mtu_lowered: u64,
    /// Paths that lose batches of datagrams, and get single ones for that reason.
    pub batching_failed: u64,
    /// Times that a silent peer was tried from a new source port.
    pub ports_changed: u64,
    /// Sends that the operating system refused, such as for a firewall rule or a missing route.
    pub sends_failed: u64,
    /// New addresses of peers that were validated.
    pub paths_validated: u64,
    /// New addresses of peers that did not answer the path challenge.
    pub paths_failed: u64,
    /// Packets that arrived with a congestion mark (CE, RFC 3168).
    pub marks_received: u64,
    /// Paths that erase marks, invent them, or drop marked packets.
    pub ecn_failed: u64,
    /// Setup packets sent again.
    pub setups_retransmitted: u64,
    /// Requests that this side started.
    pub requests_sent: u64,
    /// Requests of peers that were passed to the layer above.
    pub requests_received: u64,
    /// Repeated requests of peers that were not executed again.
    pub requests_duplicate: u64,
    /// Requests of peers refused because their deadline had passed.
    pub requests_late: u64,
    /// Requests of peers refused because too many were open.
    pub requests_busy: u64,
    /// Requests of peers refused while draining.
    pub requests_draining: u64,
    /// Responses sent again for a repeated request.
    pub answers_repeated: u64,
    /// Always 0: responses are kept until they are acknowledged.
    pub answers_evicted: u64,
    /// Stateless resets sent for packets of unknown connections.
    pub resets_sent: u64,
    /// Stateless resets that ended a connection.
    pub resets_received: u64,
    /// Datagrams dropped: too short for their packet type.
    pub dropped_truncated: u64,
    /// Datagrams dropped: unknown packet type.
    pub dropped_bad_header: u64,
    /// Datagrams dropped: wrong checksum.
    pub dropped_bad_checksum: u64,
    /// Datagrams dropped: not sealed with the keys of their connection or handshake. They are forged,
    /// damaged, or too late for a key that was replaced.
    pub dropped_bad_seal: u64,
    /// Setup packets dropped: another security mode.
    pub dropped_wrong_mode: u64,
    /// Setup packets dropped: not the highest version that both sides support.
    pub dropped_downgrade: u64,
    /// Datagrams dropped: unknown connection.
    pub dropped_unknown_connection: u64,
    /// Datagrams dropped: not from the process of the peer that the connection was made with.
    pub dropped_wrong_epoch: u64,
    /// Datagrams dropped: malformed frame or setup body, or protocol violation.
    pub dropped_bad_frame: u64,
    /// Datagrams dropped: setup with an unsupported version.
    pub dropped_unknown_version: u64,
    /// Datagrams dropped: not from the peer's address, on a connection that is not open.
    pub dropped_unexpected_address: u64,
    /// Datagrams dropped: packet number received before, or too old to tell.
    pub dropped_duplicate: u64,
    /// Datagrams dropped: not expected in the state of the connection.
    pub dropped_unexpected: u64,
    /// Packets treated as lost because a large message in them had to wait for memory.
    pub dropped_reassembly_max: u64,
    /// Large messages that had to wait for memory.
    pub messages_held: u64,
    /// Setup packets dropped: limit of connections reached.
    pub dropped_connections_max: u64,
    /// Setup packets dropped: limit of connections for their address reached.
    pub dropped_address_max: u64,
    /// Setup packets that were answered with a cookie, without keeping any state.
    pub cookies_sent: u64,
    /// Peers that proved an identity that is not allowed.
    pub refused_identities: u64,
    /// Changes of the key that this side seals packets with.
    pub key_rotations: u64,
    /// Packets of unknown connections that were not answered with a reset because of the rate limit.
    pub dropped_resets_max: u64,
}

impl Counters {
    /// Number of reasons for which a received packet is dropped.
    pub const DROPS: usize = 17;

    /// Returns the dropped packets by reason: the fields that begin with `dropped_`.
    pub const fn drops(&self) -> [(&'static str, u64); Self::DROPS] {
        [
            ("truncated", self.dropped_truncated),
            ("bad_header", self.dropped_bad_header),
            ("bad_checksum", self.dropped_bad_checksum),
            ("bad_seal", self.dropped_bad_seal),
            ("wrong_mode", self.dropped_wrong_mode),
            ("downgrade", self.dropped_downgrade),
            ("unknown_connection", self.dropped_unknown_connection),
            ("wrong_epoch", self.dropped_wrong_epoch),
            ("bad_frame", self.dropped_bad_frame),
            ("unknown_version", self.dropped_unknown_version),
            ("unexpected_address", self.dropped_unexpected_address),
            ("duplicate", self.dropped_duplicate),
            ("unexpected", self.dropped_unexpected),
            ("reassembly_max", self.dropped_reassembly_max),
            ("connections_max", self.dropped_connections_max),
            ("address_max", self.dropped_address_max),
            ("resets_max", self.dropped_resets_max),
        ]
    }
}
