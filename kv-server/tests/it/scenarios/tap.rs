//! Sockets that record their calls in a transcript, and lose packets on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use rpc_core::driver::DatagramSocket;
use rpc_core::endpoint::{Datagram, Transmit};
use rpc_core::sim::SimSocket;
use rpc_core::wire::frame::Frame;
use rpc_core::wire::packet::{Header, SHORT_HEADER_SIZE};
use rpc_core::wire::seal;
use rpc_core::wire::varint::Reader;

use super::messages::{self, Method, Names};

/// Node by its id, or the client.
pub(super) type Party = u64;
pub(super) const CLIENT: Party = 0;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Request,
    Response,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Link {
    pub(super) from: Party,
    pub(super) to: Party,
}

/// Output of a script, and the faults of its network.
#[derive(Default)]
pub(super) struct Transcript {
    pub(super) lines: Vec<String>,
    pub(super) is_quiet: bool,
    pub(super) cut: BTreeSet<Link>,
    /// Nodes that have crashed.
    pub(super) down: BTreeSet<Party>,
    /// The next such message that the transcript shows is lost.
    pub(super) drop_next: BTreeSet<(Kind, Link)>,
    /// Methods of the calls that are shown, by the link of the request and the number of the call.
    calls: BTreeMap<(Link, u64), Method>,
    /// Messages that were sent, by the id of their connection and the number of the call.
    sent: BTreeSet<(Kind, u64, u64)>,
    names: Names,
}

impl Transcript {
    /// Adds a line. A repetition tells nothing new, and is left out.
    pub(super) fn note(&mut self, subject: &str, text: &str) {
        let line = format!("{subject:<13}{text}");
        if !self.is_quiet && !self.lines.contains(&line) {
            self.lines.push(line);
        }
    }

    /// Notes the messages in a packet. Returns whether it arrives.
    fn pass(&mut self, link: Link, packet: &Bytes) -> bool {
        let mut is_lost = self.cut.contains(&link) || self.down.contains(&link.to);
        let Ok(Header::Short { dcid, .. }) = Header::read(packet) else { return !is_lost };
        // A reset has no valid checksum.
        let Some(frames) = seal::checked(packet, SHORT_HEADER_SIZE) else { return !is_lost };

        let mut reader = Reader::new(&frames);
        while !reader.is_empty() {
            let Some((kind, call, mut text)) = self.describe(link, Frame::read(&mut reader).unwrap()) else {
                continue;
            };
            if !self.sent.insert((kind, dcid, call)) {
                text += ", retransmitted";
            }
            is_lost |= self.drop_next.remove(&(kind, link));
            if is_lost {
                text += "  LOST";
            }
            self.note(&format!("{} -> {}", name(link.from), name(link.to)), &text);
        }
        !is_lost
    }

    /// Returns a message with the number of its call, or `None` if it is not shown.
    fn describe(&mut self, link: Link, frame: Frame) -> Option<(Kind, u64, String)> {
        match frame {
            Frame::Request { call, head, body } => {
                self.calls.remove(&(link, call));
                let method = Method::of(head.method)?;
                let text = self.names.request(method, &messages::body(head.form, &body))?;
                self.calls.insert((link, call), method);
                Some((Kind::Request, call, text))
            }
            Frame::Response { call, status, form, body } => {
                let method = self.calls.get(&(Link { from: link.to, to: link.from }, call))?;
                Some((
                    Kind::Response,
                    call,
                    messages::response(*method, status, &messages::body(form, &body)),
                ))
            }
            _ => None,
        }
    }
}

pub(super) fn name(party: Party) -> String {
    if party == CLIENT { "client".to_owned() } else { party.to_string() }
}

pub(super) fn address(party: Party) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], FIRST_PORT + party as u16))
}

/// Socket whose packets pass the transcript.
pub(super) struct Tap {
    pub(super) socket: SimSocket,
    pub(super) transcript: Arc<Mutex<Transcript>>,
}

impl DatagramSocket for Tap {
    fn local_addr(&self) -> SocketAddr {
        self.socket.local_addr()
    }

    fn poll_recv(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> Poll<io::Result<()>> {
        self.socket.poll_recv(cx, datagrams)
    }

    fn poll_send(&self, cx: &mut Context<'_>, transmit: &Transmit, contents: &[u8]) -> Poll<()> {
        let party = |address: SocketAddr| Party::from(address.port() - FIRST_PORT);
        let link = Link { from: party(self.local_addr()), to: party(transmit.destination) };
        let arrives = self.transcript.lock().unwrap().pass(link, &Bytes::copy_from_slice(contents));
        if arrives { self.socket.poll_send(cx, transmit, contents) } else { Poll::Ready(()) }
    }

    fn segments_max(&self) -> usize {
        1
    }
}

const FIRST_PORT: u16 = 7_300;
