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

use rpc_core::driver::canonical;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};

use super::{Accepted, Connections, Listener, PROBE_INTERVAL};
use crate::config::{Access, Address, UnixAddress};
use crate::conn::link::Link;

/// Any number of listening sockets.
#[derive(Default)]
pub(super) struct Sockets {
    all: Vec<(Socket, Access)>,
    /// Number of connections to Unix sockets so far.
    unix_count: u16,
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

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted<TcpStream>>> {
        for (place, (socket, access)) in self.all.iter().enumerate() {
            let accepted = match socket {
                Socket::Tcp(listener) => listener.poll_accept(cx).map_ok(|(stream, client)| {
                    if let Err(error) = set_options(&stream) {
                        tracing::debug!(%error, "options of an HTTP connection not set");
                    }
                    (stream, canonical(client))
                }),
                Socket::Unix(listener, _) => listener.poll_accept(cx).map(|accepted| {
                    self.unix_count = self.unix_count.wrapping_add(1);
                    Ok((as_tcp(accepted?.0)?, unix_client(self.unix_count)))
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

/// Changes the type of a stream. Both are read and written alike, and another type would compile the whole server again.
fn as_tcp(stream: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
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

fn set_options(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL))?;
    // Otherwise, the kernel takes megabytes for a client that reads nothing, and small answers wait behind them.
    #[cfg(target_os = "linux")]
    socket.set_tcp_notsent_lowat(128 << 10)?;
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

/// Number of connections that may wait to be accepted. The kernel lowers it to its own limit.
const BACKLOG: u32 = 4_096;
