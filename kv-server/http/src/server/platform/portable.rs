//! Implementation for macOS and other Unix systems. `linux.rs` describes each item.

use std::io;
use std::net::SocketAddr;

use socket2::Socket;

use crate::memory::sockets::Buffers;

/// Has no values, because only Linux reports the buffers of a socket.
pub(crate) enum SocketDiag {}

impl SocketDiag {
    pub(crate) fn open(_listener: SocketAddr) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn buffers(&self, _local: SocketAddr, _peer: SocketAddr) -> Buffers {
        match *self {}
    }
}

/// Limits the whole send buffer instead. It also holds the bytes that are on their way, so it gets room for them.
pub(crate) fn limit_unsent(socket: &Socket, size: usize) -> io::Result<()> {
    socket.set_send_buffer_size(size + IN_FLIGHT_SIZE)
}

/// Number of bytes that a connection can send per round trip.
const IN_FLIGHT_SIZE: usize = 128 << 10;
