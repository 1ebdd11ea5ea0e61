//! Types shared by executor and network: the lives of a node, and datagrams in flight.

use std::net::SocketAddr;

use crate::driver::Datagram;

/// Number of a node's start. Handles of an earlier life have no effect.
pub(super) type Generation = u64;

/// Datagram in flight.
pub(super) struct Arrival {
    pub(super) to: SocketAddr,
    pub(super) datagram: Datagram,
}
