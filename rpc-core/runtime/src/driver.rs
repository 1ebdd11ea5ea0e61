//! Sockets and clocks: the only module that uses the operating system.
//!
//! [`udp`] is the real socket (quinn-udp: batches, GSO, GRO), [`system`] the real runtime, [`names`] looks up
//! addresses, [`usage`] measures the cost of this process, and [`fault`] is the seeded link policy of both
//! the real and the simulated network.

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::task::{Context, Poll};

mod datagram;
pub mod fault;
pub mod names;
mod pauses;
mod platform;
pub mod system;
pub mod udp;
pub mod usage;

pub use self::datagram::{Datagram, Ecn, Transmit};

/// Sends an empty datagram to one address, which ignores it. Fails if the network has refused that one or an earlier one.
#[doc(hidden)]
pub type Probe = Box<dyn FnMut() -> io::Result<()> + Send>;

/// Socket for datagrams.
pub trait DatagramSocket: Send + Sync + 'static {
    /// Returns the address to which the socket is bound.
    fn local_addr(&self) -> SocketAddr;

    /// Appends a batch of received datagrams to `datagrams`; at least one when ready.
    fn poll_recv(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> Poll<io::Result<()>>;

    /// As [`DatagramSocket::poll_recv`], but returns immediately and registers no waker, for a driver that
    /// polls instead of sleeping. Returns `None` if there is no datagram, or if the socket does not implement
    /// it.
    ///
    /// # Errors
    /// As for `poll_recv`.
    fn try_recv(&self, _datagrams: &mut Vec<Datagram>) -> io::Result<Option<()>> {
        Ok(None)
    }

    /// Returns whether polling with [`DatagramSocket::try_recv`] is useful. It is not in a simulation, where
    /// polling does not advance time.
    fn can_spin(&self) -> bool {
        false
    }

    /// Sends the datagrams in `contents`. All have `transmit.segment_size` bytes except the last one, which
    /// may be shorter. The bits `transmit.ecn` are set in their IP headers if the socket supports it.
    /// Datagrams that the socket cannot send (a full buffer, an unreachable network) are lost, as on any
    /// network.
    fn poll_send(&self, cx: &mut Context<'_>, transmit: &Transmit, contents: &[u8]) -> Poll<()>;

    /// As [`DatagramSocket::poll_send`], but fails if no datagram can be sent to that destination.
    #[doc(hidden)]
    fn poll_try_send(
        &self,
        cx: &mut Context<'_>,
        transmit: &Transmit,
        contents: &[u8],
    ) -> Poll<io::Result<()>> {
        self.poll_send(cx, transmit, contents).map(Ok)
    }

    /// Returns a probe for the path to `remote`, if the socket has such.
    #[doc(hidden)]
    fn probe(&self, _remote: SocketAddr) -> Option<Probe> {
        None
    }

    /// Returns the maximum number of segments per send.
    fn segments_max(&self) -> usize;
}

impl DatagramSocket for Box<dyn DatagramSocket> {
    fn local_addr(&self) -> SocketAddr {
        (**self).local_addr()
    }

    fn poll_recv(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> Poll<io::Result<()>> {
        (**self).poll_recv(cx, datagrams)
    }

    fn try_recv(&self, datagrams: &mut Vec<Datagram>) -> io::Result<Option<()>> {
        (**self).try_recv(datagrams)
    }

    fn can_spin(&self) -> bool {
        (**self).can_spin()
    }

    fn poll_send(&self, cx: &mut Context<'_>, transmit: &Transmit, contents: &[u8]) -> Poll<()> {
        (**self).poll_send(cx, transmit, contents)
    }

    fn poll_try_send(
        &self,
        cx: &mut Context<'_>,
        transmit: &Transmit,
        contents: &[u8],
    ) -> Poll<io::Result<()>> {
        (**self).poll_try_send(cx, transmit, contents)
    }

    fn probe(&self, remote: SocketAddr) -> Option<Probe> {
        (**self).probe(remote)
    }

    fn segments_max(&self) -> usize {
        (**self).segments_max()
    }
}

/// Returns the canonical form of an address, which must be used in comparisons. An IPv4 address mapped to
/// IPv6 (`::ffff:192.0.2.1`, RFC 4291, section 2.5.5.2) becomes IPv4, and only link-local addresses keep
/// their interface.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, address.port()),
        IpAddr::V6(ip) => {
            let scope_id = match address {
                SocketAddr::V6(address) if ip.is_unicast_link_local() => address.scope_id(),
                _ => 0,
            };
            SocketAddrV6::new(ip, address.port(), 0, scope_id).into()
        }
    }
}

/// Returns whether a socket bound to `local` can send to `remote`. A socket on `[::]` reaches both IP
/// versions, any other only its own.
pub fn can_reach(local: SocketAddr, remote: SocketAddr) -> bool {
    let (local, remote) = (local.ip().to_canonical(), remote.ip().to_canonical());
    local.is_ipv4() == remote.is_ipv4() || (local.is_ipv6() && local.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_one_form() {
        for (written, one) in [
            ("[::ffff:192.0.2.1]:7", "192.0.2.1:7"),
            ("192.0.2.1:7", "192.0.2.1:7"),
            ("[2001:db8::1%3]:7", "[2001:db8::1]:7"),
            ("[fe80::1%3]:7", "[fe80::1%3]:7"),
            ("[::1]:7", "[::1]:7"),
        ] {
            assert_eq!(canonical(written.parse().unwrap()), one.parse().unwrap(), "{written}");
        }
    }

    #[test]
    fn only_a_socket_on_all_ipv6_addresses_reaches_both_versions() {
        for (local, reaches_v4, reaches_v6) in [
            ("0.0.0.0:1", true, false),
            ("127.0.0.1:1", true, false),
            ("[::ffff:127.0.0.1]:1", true, false),
            ("[::]:1", true, true),
            ("[::1]:1", false, true),
        ] {
            let reaches = |remote: &str| can_reach(local.parse().unwrap(), remote.parse().unwrap());
            let reached = (reaches("192.0.2.1:7"), reaches("[2001:db8::1]:7"));
            assert_eq!(reached, (reaches_v4, reaches_v6), "{local}");
            assert_eq!(reaches("[::ffff:192.0.2.1]:7"), reaches_v4, "{local}");
        }
    }
}
