//! TCP side of the peer port, on which members with etcd's peer certificates get each other's keys (docs/reference/security.md).
//!
//! Each process draws a key that it keeps only in memory. It hands that key to every peer that passes etcd's checks over
//! mutual TLS, and the peer connects to it over UDP with that key. So there is no secret that members must share, or
//! that outlasts a restart. The TLS connection stays open, and its end tells the peer that the key has ended.
//!
//! `trust` has the checks, `door` hands out this node's key, and `links` fetches the keys of others. After the
//! handshake, only the server speaks. It repeats one line every second:
//!
//! ```text
//! key <64 hex digits>     or once, before it closes:     refused <reason>
//! ```
//!
//! This module serves no client, and does not know the node.

mod caller_address;
mod door;
mod known;
mod links;
mod own_key;
mod refusal;
mod trust;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rpc_core::driver::names::Resolver;
use rpc_core::runtime::Runtime;
use rpc_core::security::Directory;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

pub use self::door::DESCRIPTORS_MAX;
use self::known::{Known, RecordingNames};
use self::links::Links;
pub use self::links::Plain;
pub use self::trust::{PeerTls, PeerTrust, Roots};
use crate::server::tcp_socket;

/// Configuration of the TCP side of a peer port.
#[derive(Clone)]
pub struct PeerConfig {
    /// Address of the UDP socket, which this one shares.
    pub listen: SocketAddr,
    /// `None` for a member without certificates. Its port only shows that TCP is open.
    pub trust: Option<PeerTrust>,
    /// Connections that go without encryption.
    pub plain: Plain,
}

/// TCP side of a peer port. Clones share it.
#[derive(Clone)]
pub struct PeerPort {
    runtime: Runtime,
    known: Arc<Known>,
    links: Option<Links>,
}

impl PeerPort {
    /// Creates the port. `names` resolves the hosts of other members. `runtime` must have tokio's I/O.
    pub fn new(runtime: Runtime, config: PeerConfig, names: Arc<dyn Resolver>) -> Self {
        let known = Arc::new(Known::new(names));
        let PeerConfig { listen, trust, plain } = config;
        let links = trust.map(|trust| Links::new(runtime.clone(), listen, trust, plain, Arc::clone(&known)));
        Self { runtime, known, links }
    }

    /// Reserves the address, on which connections are refused until [`PeerPort::serve`].
    ///
    /// # Errors
    /// Fails if the address is in use, or does not belong to this machine.
    pub fn bind(listen: SocketAddr) -> io::Result<TcpSocket> {
        tcp_socket(listen)
    }

    /// Answers peers as long as the runtime lives.
    pub fn serve(&self, socket: TcpSocket) {
        self.runtime.spawn("peer port", door::serve(self.runtime.clone(), socket, self.links.clone()));
    }

    /// Returns the keys for the UDP sockets of this node, if it has certificates.
    pub fn directory(&self) -> Option<Arc<dyn Directory>> {
        self.links.clone().map(|links| Arc::new(links) as _)
    }

    /// Returns the additional time that a member may need to reach this node after its start.
    pub fn listen_time(&self) -> Duration {
        if self.links.is_some() { links::CONNECT_TIME_MAX * 2 } else { Duration::ZERO }
    }

    /// Returns the resolver that the node must use, because certificates are made for names.
    pub fn names(&self) -> Arc<dyn Resolver> {
        Arc::new(RecordingNames(Arc::clone(&self.known)))
    }

    /// Sets the peer URLs of the members.
    pub fn set_members(&self, urls: Vec<String>) {
        if self.known.set_members(urls)
            && let Some(links) = &self.links
        {
            links.announce();
        }
    }

    /// Uses other certificates for new connections. If further ones are revoked, their holders lose this node's key.
    pub fn set_trust(&self, trust: PeerTrust) {
        if let Some(links) = &self.links {
            links.set_trust(trust);
        }
    }

    /// Returns why the member at `address` and this one do not accept each other's certificates.
    pub fn distrust(&self, address: SocketAddr) -> Option<String> {
        self.links.as_ref()?.distrust(address)
    }

    /// Returns whether a program answers at a TCP address. The kernel accepts connections for a stopped one too.
    pub async fn answers(&self, address: SocketAddr) -> bool {
        let ask = async {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
            stream.read_u8().await
        };
        matches!(self.runtime.timeout(ANSWER_TIME_MAX, ask).await, Ok(Ok(_)))
    }
}

const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
