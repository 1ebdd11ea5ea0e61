//! Listening sockets, as one source of connections.

use std::fmt::Display;
use std::future::poll_fn;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fs, io};

use futures_util::future::OptionFuture;
use rpc_core::driver::canonical;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};

use super::platform::{SocketDiag, limit_unsent};
use super::{Accepted, Connections, Listener, PROBE_INTERVAL};
use crate::config::{Access, Address, UnixAddress};
use crate::conn::buffered::Buffered;
use crate::conn::link::Link;
use crate::memory::sockets::Probe;

/// Any number of listening sockets.
#[derive(Default)]
pub(super) struct Sockets {
    all: Vec<(Socket, Access)>,
    /// Number of connections to Unix sockets so far.
    unix_count: u16,
    /// `None` if the kernel does not report the buffers of sockets.
    diag: Option<Arc<SocketDiag>>,
}

/// Socket of one connection.
pub(super) struct Stream {
    /// Not known to any tokio runtime yet. The one that serves the connection will watch it.
    socket: std::net::TcpStream,
    /// `None` if its buffers cannot be measured, and are kept small instead.
    probe: Option<Probe>,
}

enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener, PathBuf),
}

impl Sockets {
    /// Opens another socket, and returns its address.
    pub(super) fn listen(&mut self, Address { socket, access }: Address) -> io::Result<SocketAddr> {
        let listener = tcp_socket(socket).and_then(|socket| socket.listen(BACKLOG));
        let listener = listener.map_err(|error| not_opened(&error, socket, access))?;
        let bound = listener.local_addr()?;
        self.all.push((Socket::Tcp(listener), access));
        if self.diag.is_none() {
            match SocketDiag::open(bound) {
                Ok(diag) => self.diag = Some(Arc::new(diag)),
                Err(error) => {
                    tracing::info!(%error, "socket buffers cannot be measured, so they are kept small")
                }
            }
        }
        Ok(bound)
    }

    /// Opens a Unix socket, in the place of one that a crash has left behind.
    pub(super) fn listen_unix(&mut self, UnixAddress { path, access }: &UnixAddress) -> io::Result<()> {
        if is_abandoned(path) {
            // If this fails, so does the next step.
            let _ = fs::remove_file(path);
        }
        let listener =
            UnixListener::bind(path).map_err(|error| not_opened(&error, path.display(), *access))?;
        self.all.push((Socket::Unix(listener, path.clone()), *access));
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted<Stream>>> {
        for (place, (socket, access)) in self.all.iter().enumerate() {
            let accepted = match socket {
                Socket::Tcp(listener) => listener.poll_accept(cx).map(|accepted| {
                    let (socket, client) = accepted?;
                    let probe = self.diag.as_ref().and_then(|diag| probe(diag, &socket, client));
                    if let Err(error) = set_options(&socket, probe.is_some()) {
                        tracing::debug!(%error, "options of an HTTP connection not set");
                    }
                    io::Result::Ok((Stream { socket: socket.into_std()?, probe }, canonical(client)))
                }),
                Socket::Unix(listener, _) => listener.poll_accept(cx).map(|accepted| {
                    self.unix_count = self.unix_count.wrapping_add(1);
                    let socket = as_tcp(accepted?.0)?;
                    // Its peer is never far away. If this fails, the buffer is as large as by default.
                    let _ = SockRef::from(&socket).set_send_buffer_size(UNMEASURED_SIZE_MAX);
                    Ok((Stream { socket, probe: None }, unix_client(self.unix_count)))
                }),
            };
            if let Poll::Ready(accepted) = accepted {
                let access = *access;
                // This socket is asked last next time, so that a busy one does not starve the others.
                self.all.rotate_left(place + 1);
                return Poll::Ready(accepted.map(|(stream, client)| Accepted { stream, client, access }));
            }
        }
        Poll::Pending
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            // Otherwise the next start removes it.
            let _ = fs::remove_file(path);
        }
    }
}

impl Listener for Sockets {
    type Stream = Stream;

    fn next(&mut self) -> impl Future<Output = io::Result<Accepted<Stream>>> + Send {
        poll_fn(|cx| self.poll_accept(cx))
    }

    async fn serve(connections: &Connections, Stream { socket, probe }: Stream, link: &Arc<Link>) {
        let socket = match TcpStream::from_std(socket) {
            Ok(socket) => socket,
            Err(error) => return tracing::warn!(%error, "HTTP connection not accepted"),
        };
        let charge = probe.map(|probe| link.socket.get_or_init(|| connections.sockets.add(probe)));
        if let Some(charge) = charge {
            // Weak, because a write that is being settled keeps its reader after the socket is closed.
            let charge = Arc::downgrade(charge);
            link.reader
                .set_probe(move || charge.upgrade().map(|charge| charge.delivery()).unwrap_or_default());
        }
        let stream = Buffered::new(socket, charge.cloned(), connections.runtime.clone());
        tokio::select! {
            biased;
            () = connections.handshake_and_requests(stream, link) => {}
            Some(()) = OptionFuture::from(charge.map(|charge| charge.evicted())) => {
                tracing::info!(address = %link.address, "HTTP connection closed: it is stalled, and socket buffers take too much memory");
            }
        }
    }
}

fn probe(diag: &Arc<SocketDiag>, socket: &TcpStream, client: SocketAddr) -> Option<Probe> {
    let local = socket.local_addr().ok()?;
    let diag = Arc::clone(diag);
    Some(Box::new(move || diag.buffers(local, client)))
}

/// Changes the type of a stream. Both are read and written alike, and another type would compile the whole server again.
fn as_tcp(stream: UnixStream) -> io::Result<std::net::TcpStream> {
    Ok(OwnedFd::from(stream.into_std()?).into())
}

/// Binds a socket. `[::]` includes IPv4, whatever the default of the system is.
pub(crate) fn tcp_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

fn set_options(stream: &TcpStream, is_measured: bool) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL))?;
    // Otherwise, the kernel takes megabytes for a client that reads nothing, and small answers wait behind them.
    limit_unsent(&socket, if is_measured { UNSENT_SIZE_MAX } else { UNMEASURED_SIZE_MAX })?;
    stream.set_nodelay(true)
}

/// Returns the address that stands for a client of a Unix socket: no TCP client has it, and its port tells connections
/// apart.
fn unix_client(number: u16) -> SocketAddr {
    (Ipv6Addr::UNSPECIFIED, number).into()
}

fn is_abandoned(path: &Path) -> bool {
    let is_socket = path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket());
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    is_socket && std::os::unix::net::UnixStream::connect(path).is_err_and(is_refused)
}

fn not_opened(error: &io::Error, place: impl Display, access: Access) -> io::Error {
    let why = match error.kind() {
        io::ErrorKind::AddrInUse => "another program uses it".to_owned(),
        _ => error.to_string(),
    };
    let port = if access.is_monitoring() { "metrics port" } else { "HTTP port" };
    io::Error::new(error.kind(), format!("the {port} {place} cannot be opened: {why}"))
}

/// Number of unsent bytes in a socket at which writes wait.
const UNSENT_SIZE_MAX: usize = 128 << 10;
/// The same for a socket that has no charge.
const UNMEASURED_SIZE_MAX: usize = 16 << 10;
/// Number of connections that may wait to be accepted. The kernel lowers it to its own limit.
const BACKLOG: u32 = 4_096;
