//! Implementation for Linux.

mod socket_diag;

use std::io;

use socket2::Socket;

pub(crate) use self::socket_diag::SocketDiag;

/// Makes writes wait while `socket` has `size` unsent bytes. Bytes that are on their way do not count, so this does not slow
/// a distant client.
pub(crate) fn limit_unsent(socket: &Socket, size: usize) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(size as u32)
}
