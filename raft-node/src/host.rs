//! The clock, socket and disk of a node. A program that takes all of it from a [`Host`] runs unchanged in a simulation.

mod blobs;

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use rpc_core::driver::udp::UdpSocket;
use rpc_core::driver::{DatagramSocket, system};
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use tokio::runtime::Handle;

pub use self::blobs::Blobs;
use crate::config::NodeConfig;
use crate::disk::{Disk, real};
use crate::network::resolver::{KnownAddresses, NameCache};

/// Clock, socket, disk and configuration of one node.
pub struct Host {
    /// Time, random numbers and tasks.
    pub runtime: Runtime,
    /// Id and members, with default timers and limits.
    pub config: NodeConfig,
    /// Protection of packets.
    pub security: Security,
    /// Socket for the other members, and for clients.
    pub socket: Box<dyn DatagramSocket>,
    /// Addresses for the names of members.
    pub resolver: Arc<dyn KnownAddresses>,
    /// Log and replicated state.
    pub disk: Disk,
    /// Data of the program that only this node has.
    pub blobs: Blobs,
}

impl Host {
    /// Binds `address` and opens `directory`, which is created if necessary. The node will run on the current tokio runtime.
    ///
    /// `peers` has the id and the `host:port` of each founding member. It may leave out this node, unless the others reach
    /// it at another address than the one that it binds.
    ///
    /// # Errors
    /// Fails if the address cannot be bound, if the directory is unusable or in use, or outside of a tokio runtime.
    pub fn open(
        id: u64,
        address: &str,
        peers: &[(u64, impl AsRef<str>)],
        directory: impl AsRef<Path>,
        security: Security,
    ) -> io::Result<Self> {
        let runtime = system::runtime(Handle::try_current().map_err(io::Error::other)?);
        let socket =
            bind(address).map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))?;
        let bound = socket.local_addr();

        let mut members: Vec<(u64, String)> =
            peers.iter().map(|(id, address)| (*id, address.as_ref().to_owned())).collect();
        if !members.iter().any(|(member, _)| *member == id) {
            if bound.ip().is_unspecified() {
                let advice =
                    format!("list node {id} among its peers, because they cannot reach it at {address}");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, advice));
            }
            members.push((id, bound.to_string()));
        }
        members.sort_unstable();

        let directory = directory.as_ref();
        let disk = real::open(directory).map_err(io::Error::other)?;
        let blobs = real::create_files(&directory.join("blobs"))?;
        Ok(Self {
            config: NodeConfig::new(id, members),
            security,
            socket: Box::new(socket),
            resolver: Arc::new(NameCache::new(runtime.clone(), bound)),
            disk,
            blobs: Blobs::new(runtime.clone(), blobs),
            runtime,
        })
    }
}

fn bind(address: &str) -> io::Result<UdpSocket> {
    // The other members try IPv4 first too.
    let found: Option<SocketAddr> = address.to_socket_addrs()?.min();
    UdpSocket::bind(found.ok_or(io::ErrorKind::AddrNotAvailable)?)
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Host({} on {})", self.config.id, self.socket.local_addr())
    }
}
