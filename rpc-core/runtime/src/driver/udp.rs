//! UDP socket based on quinn-udp and tokio. It sends and receives datagrams in batches, with GSO and GRO if
//! the kernel supports them.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quinn_udp::{EcnCodepoint, RecvMeta, UdpSockRef, UdpSocketState};

use super::platform::{Registered, bind, without_timestamps};
use super::{Datagram, DatagramSocket, Ecn, Probe, Transmit, canonical};

/// Number of receive buffers per call. With GRO each can hold up to 64 KiB of datagrams from one sender.
const BATCH_COUNT: usize = 8;
/// Size of a receive buffer in bytes: the maximum of one UDP receive.
const BUFFER_SIZE: usize = 64 * 1024;
/// Requested kernel buffer size for each direction, in bytes. The kernel limits it to net.core.{r,w}mem_max.
const KERNEL_BUFFER_SIZE: usize = 4 * 1024 * 1024;

/// Bound UDP socket. A socket on `[::]` also sends to and receives from IPv4 addresses. All addresses that it
/// returns are [`canonical`].
#[derive(Debug)]
pub struct UdpSocket {
    socket: Registered,
    state: RwLock<UdpSocketState>,
    local_addr: SocketAddr,
    /// Set if the kernel's socket uses IPv6, even if `local_addr` does not.
    is_ipv6: bool,
    is_batching: bool,
    /// Reused for every receive. Only the driver task locks it.
    buffers: Mutex<Vec<u8>>,
}

impl UdpSocket {
    /// Binds to `address` (port 0 selects a free port). Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the address is in use or does not belong to this machine, or if there is no current tokio
    /// runtime.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = bind(address)?;
        socket.set_nonblocking(true)?;
        let local_addr = canonical(socket.local_addr()?);
        let socket = Registered::new(socket)?;
        let state = configure(&socket)?;
        // With smaller kernel buffers only more datagrams are lost in bursts, so an error is ignored.
        let _ = state.set_recv_buffer_size(UdpSockRef::from(socket.get_ref()), KERNEL_BUFFER_SIZE);
        let _ = state.set_send_buffer_size(UdpSockRef::from(socket.get_ref()), KERNEL_BUFFER_SIZE);
        let buffers = Mutex::new(vec![0; BATCH_COUNT * BUFFER_SIZE]);
        let state = RwLock::new(state);
        Ok(Self { socket, state, local_addr, is_ipv6: address.is_ipv6(), is_batching: true, buffers })
    }

    /// Binds to a free port on all addresses, to reach peers of both IP versions. Uses only IPv4 on a machine
    /// without IPv6.
    ///
    /// # Errors
    /// As for [`UdpSocket::bind`].
    pub fn any() -> io::Result<Self> {
        Self::bind((Ipv6Addr::UNSPECIFIED, 0).into())
            .or_else(|_| Self::bind((Ipv4Addr::UNSPECIFIED, 0).into()))
    }

    /// Sends each datagram with a system call of its own (no GSO), for network cards that lose batches. Without this, each
    /// connection finds that out by itself, and tries batches again from time to time.
    #[must_use]
    pub const fn without_batching(mut self) -> Self {
        self.is_batching = false;
        self
    }

    /// Returns `destination` in the form that the kernel's socket accepts.
    fn as_sent(&self, destination: SocketAddr) -> SocketAddr {
        match destination.ip() {
            IpAddr::V4(ip) if self.is_ipv6 => (ip.to_ipv6_mapped(), destination.port()).into(),
            _ => destination,
        }
    }

    fn send(&self, datagrams: &quinn_udp::Transmit<'_>) -> io::Result<()> {
        let sent = self.state.read().try_send(UdpSockRef::from(self.socket.get_ref()), datagrams);

        // quinn-udp takes `EINVAL` for a system without GSO and ECN, and turns both off for all destinations, forever. But Linux
        // also returns it for a single one, as behind a blackhole route. A connection whose batches are lost stops them by itself.
        if sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput)
            && let Ok(state) = configure(&self.socket)
        {
            *self.state.write() = state;
        }
        sent
    }

    /// Receives once: appends a batch, which is never empty. Returns whether more datagrams may be waiting.
    fn recv(&self, datagrams: &mut Vec<Datagram>) -> io::Result<bool> {
        let mut buffers = self.buffers.lock();
        let mut metas = [RecvMeta::default(); BATCH_COUNT];
        let count = {
            let (chunks, _) = buffers.as_chunks_mut::<BUFFER_SIZE>();
            let mut chunks = chunks.iter_mut().map(|chunk| chunk.as_mut_slice());
            let mut slices: [IoSliceMut<'_>; BATCH_COUNT] =
                std::array::from_fn(|_| IoSliceMut::new(chunks.next().unwrap_or_default()));
            self.state.read().recv(UdpSockRef::from(self.socket.get_ref()), &mut slices, &mut metas)?
        };
        let before = datagrams.len();
        for (meta, chunk) in metas.iter().zip(buffers.as_chunks::<BUFFER_SIZE>().0).take(count) {
            let batch = &chunk[..meta.len.min(BUFFER_SIZE)];
            // Each datagram gets separate memory. It can be decrypted in place, and stored parts of it do not
            // keep the others in memory.
            let each = batch.chunks(meta.stride.max(1));
            let (from, ecn) = (canonical(meta.addr), received(meta.ecn));
            // A socket with a single address always answers from it.
            let is_wildcard = self.local_addr.ip().is_unspecified();
            let to = meta.dst_ip.filter(|_| is_wildcard).map(|ip| ip.to_canonical());
            datagrams.extend(each.map(|datagram| {
                let contents = Bytes::copy_from_slice(datagram);
                Datagram { from, to, ecn, contents }
            }));
        }
        if datagrams.len() == before {
            // The batch had only empty datagrams; more may follow.
            return Err(io::ErrorKind::Interrupted.into());
        }
        Ok(count == BATCH_COUNT.min(quinn_udp::BATCH_SIZE))
    }
}

impl DatagramSocket for UdpSocket {
    fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    fn poll_recv(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> Poll<io::Result<()>> {
        loop {
            match ready!(self.socket.poll_recv(cx, || self.recv(datagrams))) {
                // ICMP errors of earlier sends. Datagrams of other peers may follow.
                Err(error) if is_peer_error(&error) => {}
                received => return Poll::Ready(received),
            }
        }
    }

    fn try_recv(&self, datagrams: &mut Vec<Datagram>) -> io::Result<Option<()>> {
        match self.recv(datagrams) {
            Ok(_) => Ok(Some(())),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock || is_peer_error(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn can_spin(&self) -> bool {
        true
    }

    fn poll_send(&self, cx: &mut Context<'_>, transmit: &Transmit, contents: &[u8]) -> Poll<()> {
        self.poll_try_send(cx, transmit, contents).map(drop)
    }

    fn poll_try_send(
        &self,
        cx: &mut Context<'_>,
        transmit: &Transmit,
        contents: &[u8],
    ) -> Poll<io::Result<()>> {
        let datagrams = quinn_udp::Transmit {
            destination: self.as_sent(transmit.destination),
            ecn: sent(transmit.ecn),
            contents,
            segment_size: transmit.segment_size,
            src_ip: transmit.source,
        };
        self.socket.poll_send(cx, || {
            match self.send(&datagrams) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
                // These say nothing about the destination. The datagrams are lost, and smaller or single ones follow.
                Err(error) if quinn_udp::is_msg_size_err(&error) || transmit.segment_size.is_some() => {
                    tracing::trace!(destination = %transmit.destination, %error, "datagram not sent");
                    Ok(())
                }
                sent => sent,
            }
        })
    }

    /// Only a connected socket learns of ICMP errors by itself. Linux can report them to others too (`IP_RECVERR`), but then
    /// one peer that is down makes sends to the healthy ones fail.
    fn probe(&self, remote: SocketAddr) -> Option<Probe> {
        let mut local = self.socket.get_ref().local_addr().ok()?;
        local.set_port(0);
        let socket = bind(local).ok()?;
        socket.set_nonblocking(true).ok()?;
        socket.connect(self.as_sent(remote)).ok()?;
        Some(Box::new(move || {
            socket.send(&[])?;
            socket.take_error()?.map_or(Ok(()), Err)
        }))
    }

    fn segments_max(&self) -> usize {
        if self.is_batching { self.state.read().max_gso_segments() } else { 1 }
    }
}

/// Sets the options of a socket, and finds out what the kernel supports.
fn configure(socket: &Registered) -> io::Result<UdpSocketState> {
    let state = UdpSocketState::new(UdpSockRef::from(socket.get_ref()))?;
    without_timestamps(socket);
    Ok(state)
}

const fn sent(ecn: Ecn) -> Option<EcnCodepoint> {
    match ecn {
        Ecn::NotEct => None,
        Ecn::Ect1 => Some(EcnCodepoint::Ect1),
        Ecn::Ect0 => Some(EcnCodepoint::Ect0),
        Ecn::Ce => Some(EcnCodepoint::Ce),
    }
}

const fn received(ecn: Option<EcnCodepoint>) -> Ecn {
    match ecn {
        None => Ecn::NotEct,
        Some(EcnCodepoint::Ect1) => Ecn::Ect1,
        Some(EcnCodepoint::Ect0) => Ecn::Ect0,
        Some(EcnCodepoint::Ce) => Ecn::Ce,
    }
}

fn is_peer_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::HostUnreachable
            | io::ErrorKind::NetworkUnreachable
            | io::ErrorKind::PermissionDenied
            | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    /// Sends between two sockets on `address`, to `ip`. Every ECN codepoint must arrive unchanged, in single
    /// datagrams and in batches.
    async fn cross(address: IpAddr, ip: IpAddr) -> io::Result<()> {
        let (one, other) = (UdpSocket::bind((address, 0).into())?, UdpSocket::bind((address, 0).into())?);
        let destination = SocketAddr::new(ip, other.local_addr().port());
        let to = address.is_unspecified().then_some(ip);
        for ecn in [Ecn::Ect0, Ecn::NotEct, Ecn::Ce, Ecn::Ect1] {
            for (size, segment_size) in [(40, None), (100, Some(40))] {
                if segment_size.is_some() && one.segments_max() == 1 {
                    continue;
                }
                let contents = vec![7; size];
                let transmit = Transmit { destination, source: to, size, segment_size, ecn };
                poll_fn(|cx| one.poll_send(cx, &transmit, &contents)).await;
                let (mut received, mut bytes) = (Vec::new(), 0);
                while bytes < size {
                    poll_fn(|cx| other.poll_recv(cx, &mut received)).await?;
                    bytes = received.iter().map(|datagram: &Datagram| datagram.contents.len()).sum();
                }
                assert_eq!(received.len(), size.div_ceil(40));
                let from = SocketAddr::new(ip, one.local_addr().port());
                let is_right =
                    |datagram: &Datagram| (datagram.from, datagram.to, datagram.ecn) == (from, to, ecn);
                assert!(received.iter().all(is_right), "{address} to {ip}, {ecn:?}: {received:?}");
            }
        }
        Ok(())
    }

    /// As [`cross`], but passes on a machine without IPv6.
    async fn cross_ipv6(address: Ipv6Addr, ip: IpAddr) {
        match cross(address.into(), ip).await {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
            crossed => crossed.unwrap(),
        }
    }

    #[tokio::test]
    async fn marks_and_addresses_travel_in_the_ip_header() {
        cross(Ipv4Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into()).await.unwrap();
        for address in [Ipv6Addr::LOCALHOST, Ipv6Addr::UNSPECIFIED] {
            cross_ipv6(address, Ipv6Addr::LOCALHOST.into()).await;
        }
    }

    #[cfg(all(target_os = "linux", not(kv_portable)))]
    #[tokio::test]
    async fn a_socket_on_all_addresses_sends_from_a_second_one() {
        let second = IpAddr::from([127, 0, 0, 2]);
        cross(Ipv4Addr::UNSPECIFIED.into(), second).await.unwrap();
        cross_ipv6(Ipv6Addr::UNSPECIFIED, second).await;
    }

    /// Linux answers a send to port 0 with `EINVAL`, as it does behind a blackhole route.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn an_invalid_destination_ends_neither_batches_nor_marks() {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let segments_max = socket.segments_max();
        let to = |destination, segment_size| Transmit {
            destination,
            source: None,
            size: 80,
            segment_size,
            ecn: Ecn::Ect0,
        };
        for segment_size in [None, Some(40)] {
            let invalid = to((Ipv4Addr::LOCALHOST, 0).into(), segment_size);
            poll_fn(|cx| socket.poll_send(cx, &invalid, &[7; 80])).await;
            assert_eq!(socket.segments_max(), segments_max);

            poll_fn(|cx| socket.poll_send(cx, &to(socket.local_addr(), None), &[7; 80])).await;
            let mut received = Vec::new();
            poll_fn(|cx| socket.poll_recv(cx, &mut received)).await.unwrap();
            assert_eq!(received[0].ecn, Ecn::Ect0);
        }
    }
}
