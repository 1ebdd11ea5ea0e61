//! Listening sockets, as one source of connections.

use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::net::{TcpListener, TcpStream};

use super::{Accepted, Connections, Listener};
use crate::config::{Access, Address};
use crate::link::Link;

/// Any number of listening sockets.
#[derive(Default)]
pub(super) struct Sockets(Vec<(TcpListener, Access)>);

impl Sockets {
    /// Opens another socket, and returns its address.
    pub(super) fn listen(&mut self, Address { socket, access }: Address) -> io::Result<SocketAddr> {
        let listener = StdListener::bind(socket).and_then(|listener| {
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        });
        let listener = listener.map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::AddrInUse => "another program uses it".to_owned(),
                _ => error.to_string(),
            };
            let port = if access == Access::Monitoring { "metrics port" } else { "HTTP port" };
            io::Error::new(error.kind(), format!("the {port} {socket} cannot be opened: {why}"))
        })?;
        let bound = listener.local_addr()?;
        self.0.push((listener, access));
        Ok(bound)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted<TcpStream>>> {
        for (place, (listener, access)) in self.0.iter().enumerate() {
            if let Poll::Ready(accepted) = listener.poll_accept(cx) {
                let access = *access;
                // This socket is asked last next time, so that a busy one does not starve the others.
                self.0.rotate_left(place + 1);
                return Poll::Ready(accepted.map(|(stream, client)| Accepted { stream, client, access }));
            }
        }
        Poll::Pending
    }
}

impl Listener for Sockets {
    type Stream = TcpStream;

    fn next(&mut self) -> impl Future<Output = io::Result<Accepted<TcpStream>>> + Send {
        poll_fn(|cx| self.poll_accept(cx))
    }

    fn serve(
        connections: &Connections,
        stream: TcpStream,
        link: &Arc<Link>,
    ) -> impl Future<Output = ()> + Send {
        connections.handshake_and_requests(stream, link)
    }
}
