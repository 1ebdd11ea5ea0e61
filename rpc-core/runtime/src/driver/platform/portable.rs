//! Implementation for macOS, Windows and other systems. `linux.rs` describes each item.

use std::io;
use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::io::Interest;

pub(crate) const fn monotonic_ns() -> Option<u64> {
    None
}

/// On macOS, this clock continues while the machine sleeps, and [`std::time::Instant`] does not. A client must notice
/// that its lease has expired meanwhile.
#[cfg(unix)]
pub(crate) fn since_boot() -> Option<Duration> {
    nix::time::clock_gettime(nix::time::ClockId::CLOCK_MONOTONIC).ok().map(Duration::from)
}

#[cfg(not(unix))]
pub(crate) const fn since_boot() -> Option<Duration> {
    None
}

pub(crate) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    if address.ip() != Ipv6Addr::UNSPECIFIED {
        return UdpSocket::bind(address);
    }

    let socket = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
    socket.set_only_v6(false)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// quinn-udp enables timestamps only on Linux, so this matters only with `--cfg kv_portable`.
pub(crate) fn without_timestamps(_socket: &Registered) {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let _ = nix::sys::socket::setsockopt(
        _socket.get_ref(),
        nix::sys::socket::sockopt::ReceiveTimestampns,
        &false,
    );
}

/// Socket that is registered with the current tokio runtime, for both directions.
#[derive(Debug)]
pub(crate) struct Registered(tokio::net::UdpSocket);

impl Registered {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        tokio::net::UdpSocket::from_std(socket).map(Self)
    }

    pub(crate) const fn get_ref(&self) -> &tokio::net::UdpSocket {
        &self.0
    }

    pub(crate) fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        mut recv: impl FnMut() -> io::Result<bool>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.poll_recv_ready(cx))?;
            match self.0.try_io(Interest::READABLE, &mut recv) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                received => return Poll::Ready(received.map(drop)),
            }
        }
    }

    pub(crate) fn poll_send(
        &self,
        cx: &mut Context<'_>,
        send: impl Fn() -> io::Result<()>,
    ) -> Poll<io::Result<()>> {
        // The first attempt does not wait for the runtime, which takes a turn to learn that a new socket has room.
        let mut sent = send();
        while sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            ready!(self.0.poll_send_ready(cx))?;
            sent = self.0.try_io(Interest::WRITABLE, &send);
        }
        Poll::Ready(sent)
    }
}

pub(crate) const fn cpu_time() -> Option<Duration> {
    None
}

pub(crate) const fn resident_and_peak_memory() -> Option<(u64, u64)> {
    None
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn a_send_that_would_block_is_repeated() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        let socket = Registered::new(socket).unwrap();

        let is_full = Cell::new(true);
        let send = || if is_full.replace(false) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) };
        poll_fn(|cx| socket.poll_send(cx, send)).await.unwrap();
    }
}
