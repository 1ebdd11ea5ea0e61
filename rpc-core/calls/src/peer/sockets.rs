//! The socket of a peer, and those that it has opened for addresses that went silent.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use rpc_core_runtime::driver::{Datagram, DatagramSocket, Probe, Transmit};

/// Opens a socket on a free port.
pub(super) type OpenSocket = Box<dyn Fn() -> io::Result<Box<dyn DatagramSocket>> + Send + Sync>;

/// Sockets of a peer. Each address is served by one of them, so the others keep their port when one goes silent.
pub(super) struct Sockets {
    first: Box<dyn DatagramSocket>,
    moved: BTreeMap<SocketAddr, Box<dyn DatagramSocket>>,
    open: Option<OpenSocket>,
    /// Each ends with the task that has begun it.
    examined: BTreeMap<SocketAddr, Weak<Examination>>,
}

/// Probes of one address, and their first error.
pub(super) struct Examination(Mutex<(Probe, Option<io::Error>)>);

impl Examination {
    pub(super) fn send(&self) {
        let (probe, error) = &mut *self.0.lock();
        if error.is_none() {
            *error = probe().err();
        }
    }

    pub(super) fn take_error(&self) -> Option<io::Error> {
        self.0.lock().1.take()
    }
}

impl Sockets {
    pub(super) fn new(first: Box<dyn DatagramSocket>, open: Option<OpenSocket>) -> Self {
        Self { first, moved: BTreeMap::new(), open, examined: BTreeMap::new() }
    }

    /// Begins to probe `address`, if the socket can.
    pub(super) fn examine(&mut self, address: SocketAddr) -> Option<Arc<Examination>> {
        self.examined.retain(|_, examination| examination.strong_count() > 0);
        let examination = Arc::new(Examination(Mutex::new((self.first.probe(address)?, None))));
        self.examined.insert(address, Arc::downgrade(&examination));
        Some(examination)
    }

    /// Gives `address` a new socket. Returns false if this peer may not open one, or cannot.
    pub(super) fn change_port(&mut self, address: SocketAddr) -> bool {
        let Some(open) = &self.open else { return false };
        match open() {
            Ok(socket) => {
                tracing::debug!(%address, port = socket.local_addr().port(), "no answer, trying another source port");
                self.moved.insert(address, socket);
                true
            }
            Err(error) => {
                tracing::debug!(%address, %error, "no socket for another source port");
                false
            }
        }
    }

    pub(super) fn close_port(&mut self, address: SocketAddr) {
        self.moved.remove(&address);
    }

    fn socket_for(&self, address: SocketAddr) -> &dyn DatagramSocket {
        &**self.moved.get(&address).unwrap_or(&self.first)
    }

    /// Receives from the first socket, without what comes from addresses that have moved away. A REPLY there would complete
    /// a setup for the wrong port, and a reset there is not meant for the connection that has left.
    fn poll_first(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> io::Result<()> {
        while datagrams.is_empty() && self.first.poll_recv(cx, datagrams)?.is_ready() {
            datagrams.retain(|datagram| !self.moved.contains_key(&datagram.from));
        }
        Ok(())
    }
}

impl DatagramSocket for Sockets {
    fn local_addr(&self) -> SocketAddr {
        self.first.local_addr()
    }

    fn poll_recv(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> Poll<io::Result<()>> {
        if self.moved.is_empty() {
            return self.first.poll_recv(cx, datagrams);
        }
        debug_assert!(datagrams.is_empty(), "the driver handles each batch before it asks for the next");
        self.poll_first(cx, datagrams)?;
        for socket in self.moved.values() {
            let _ = socket.poll_recv(cx, datagrams)?;
        }
        if datagrams.is_empty() { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    fn try_recv(&self, datagrams: &mut Vec<Datagram>) -> io::Result<Option<()>> {
        let received = self.first.try_recv(datagrams)?;
        if self.moved.is_empty() {
            return Ok(received);
        }
        datagrams.retain(|datagram| !self.moved.contains_key(&datagram.from));
        for socket in self.moved.values() {
            socket.try_recv(datagrams)?;
        }
        Ok((!datagrams.is_empty()).then_some(()))
    }

    fn can_spin(&self) -> bool {
        self.first.can_spin()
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
        // A host sends about one ICMP error a second. Unless a probe goes first, the retransmissions get them all.
        if let Some(examination) = self.examined.get(&transmit.destination).and_then(Weak::upgrade) {
            examination.send();
        }
        self.socket_for(transmit.destination).poll_try_send(cx, transmit, contents)
    }

    fn segments_max(&self) -> usize {
        self.first.segments_max()
    }
}
