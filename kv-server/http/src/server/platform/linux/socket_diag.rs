//! Sizes of the buffers of TCP sockets, from Linux's `sock_diag`, as `ss -m` shows them. Unlike `SO_MEMINFO`, it needs no
//! `unsafe`. See sock_diag(7).
//!
//! ```text
//! header      length u32 | type u16 | flags u16 | sequence u32 | sender u32
//! request     header | family u8 | protocol u8 | attributes u8 | 0 u8 | states u32 | socket
//! socket      local port u16 | peer's port u16 | local address [16] | peer's address [16] | interface u32 | cookie u64
//! answer      header | family u8 | state u8 | 2 bytes | socket | expiry u32 | unread u32 | queued u32 | 8 bytes | attributes
//! attribute   length u16 | type u16 | content, padded to 4 bytes
//! ```
//! Ports and addresses are big-endian, and all else has the byte order of the machine.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};

use bytes::BufMut;
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

use crate::memory::sockets::Buffers;

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
const INET_DIAG_INFO: u16 = 2;
const INET_DIAG_SKMEMINFO: u16 = 7;

const REQUEST_SIZE: usize = 72;
/// Positions in an answer.
const TYPE_AT: usize = 4;
const STATE_AT: usize = 17;
const QUEUED_AT: usize = 76;
const ATTRIBUTES_AT: usize = 88;
/// Positions in the attribute with the memory: of what is received, reserved in advance, and queued for sending.
const RMEM_ALLOC_AT: usize = 4;
const FWD_ALLOC_AT: usize = 20;
const WMEM_QUEUED_AT: usize = 24;
/// Position of the peer's receive window in the attribute with `tcp_info`. Linux has it since 5.4.
const SND_WND_AT: usize = 232;

/// Connection to the kernel.
pub(crate) struct SocketDiag(Mutex<Socket>);

impl SocketDiag {
    /// Connects, and checks that the kernel reports the socket that listens at `listener`. Some sandboxes do not.
    pub(crate) fn open(listener: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
        // The kernel answers within the call that sends the request.
        socket.set_nonblocking(true)?;
        let diag = Self(Mutex::new(socket));
        diag.ask(listener, SocketAddr::new(listener.ip(), 0))?;
        Ok(diag)
    }

    /// Returns the buffers of a connection. They are empty if it is gone.
    pub(crate) fn buffers(&self, local: SocketAddr, peer: SocketAddr) -> Buffers {
        self.ask(local, peer).unwrap_or_default()
    }

    fn ask(&self, local: SocketAddr, peer: SocketAddr) -> io::Result<Buffers> {
        let mut answer = [0; 1024];
        let size = {
            let mut socket = self.0.lock();
            socket.send(&request(local, peer))?;
            socket.read(&mut answer)?
        };
        parse(&answer[..size]).ok_or_else(|| io::Error::other("the kernel does not report the socket"))
    }
}

fn request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let mut request = Vec::with_capacity(REQUEST_SIZE);
    request.put_u32_ne(REQUEST_SIZE as u32);
    request.put_u16_ne(SOCK_DIAG_BY_FAMILY);
    request.put_u16_ne(NLM_F_REQUEST);
    request.put_u64(0);

    let family = i32::from(Domain::for_address(local)) as u8;
    let attributes = 1 << (INET_DIAG_INFO - 1) | 1 << (INET_DIAG_SKMEMINFO - 1);
    request.put_slice(&[family, IPPROTO_TCP, attributes, 0]);
    request.put_u32(u32::MAX);

    request.put_u16(local.port());
    request.put_u16(peer.port());
    for address in [local, peer] {
        match address.ip() {
            IpAddr::V4(ip) => request.put_u128(u128::from(ip.to_bits()) << 96),
            IpAddr::V6(ip) => request.put_u128(ip.to_bits()),
        }
    }
    request.put_u32_ne(if let SocketAddr::V6(peer) = peer { peer.scope_id() } else { 0 });
    // Any cookie.
    request.put_u64(u64::MAX);
    request
}

/// Returns `None` for an error.
fn parse(answer: &[u8]) -> Option<Buffers> {
    if u16_at(answer, TYPE_AT)? != SOCK_DIAG_BY_FAMILY {
        return None;
    }
    // The listener stands in for a connection that is gone.
    if *answer.get(STATE_AT)? == TCP_LISTEN {
        return Some(Buffers::default());
    }

    let memory = attribute(answer, INET_DIAG_SKMEMINFO)?;
    let queued = size_at(answer, QUEUED_AT)?;
    // The reserve of an idle socket is small, and no reason to measure it again.
    let reserved = if queued > 0 { size_at(memory, FWD_ALLOC_AT)? } else { 0 };
    let output_size = size_at(memory, WMEM_QUEUED_AT)? + reserved;
    let input_size = size_at(memory, RMEM_ALLOC_AT)?;

    let window = attribute(answer, INET_DIAG_INFO).and_then(|info| size_at(info, SND_WND_AT));
    let is_in_transit = queued > 0 && window.is_some_and(|window| window > 0);
    Some(Buffers { queued, output_size, input_size, is_in_transit })
}

/// Returns the attribute of this type, with its length and type.
fn attribute(answer: &[u8], wanted: u16) -> Option<&[u8]> {
    let mut rest = answer.get(ATTRIBUTES_AT..)?;
    loop {
        let length = usize::from(u16_at(rest, 0)?).max(4);
        if u16_at(rest, 2)? == wanted {
            return rest.get(..length);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

fn u16_at(bytes: &[u8], position: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(position..)?.first_chunk()?))
}

/// The kernel keeps these sizes as signed numbers, which can be below 0 for a moment.
fn size_at(bytes: &[u8], position: usize) -> Option<usize> {
    Some(usize::try_from(i32::from_ne_bytes(*bytes.get(position..)?.first_chunk()?)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_buffers_of_both_ends_are_reported() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let diag = SocketDiag::open(server).unwrap();
        let _unread = TcpStream::connect(server).unwrap();
        let (mut stream, client) = listener.accept().unwrap();
        assert_eq!(diag.buffers(server, client), Buffers::default());

        stream.set_nonblocking(true).unwrap();
        let written: usize = std::iter::from_fn(|| stream.write(&[0; 1 << 16]).ok()).sum();
        let sender = diag.buffers(server, client);
        assert!((1..=written).contains(&sender.queued) && sender.output_size >= sender.queued, "{sender:?}");
        assert!(diag.buffers(client, server).input_size >= written - sender.queued);
        assert_eq!(diag.buffers(server, SocketAddr::new(client.ip(), 1)), Buffers::default());
    }
}
