//! Opening a node's data. If it is damaged, the socket first serves its repair.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use kv_server_machine::KvMachine;
use kv_server_node::memory::mebibytes_for;
use raft_node::disk::Disk;
use raft_node::mvcc::IndexTooLarge;
use raft_node::resolver::KnownAddresses;
use raft_node::{Boot, Rescue, StartError};
use rpc_core::driver::{DatagramSocket, Probe};
use rpc_core::endpoint::{Datagram, Transmit};
use rpc_core::peer::Peer;
use rpc_core::rpc::Services;
use rpc_core::runtime::Runtime;

use super::config::ServerConfig;

type Socket = Box<dyn DatagramSocket>;

/// Node whose data is not open yet.
pub(super) struct Opening<'a> {
    pub(super) runtime: &'a Runtime,
    pub(super) disk: Disk,
    pub(super) config: &'a ServerConfig,
    pub(super) resolver: &'a Arc<dyn KnownAddresses>,
}

impl Opening<'_> {
    /// Opens the data, and gives the socket back. `start_peer` serves it with the given methods for other nodes.
    pub(super) async fn open(
        self,
        socket: Socket,
        start_peer: &(dyn Fn(Services, Socket) -> Result<Peer, StartError> + Sync),
    ) -> Result<(Boot<KvMachine>, Socket), StartError> {
        let damage = match self.boot().await {
            Err(damage @ StartError::Damaged(_)) => damage,
            boot => return Ok((boot?, socket)),
        };
        let rescue = Rescue::examine(self.runtime, &self.disk, &self.config.node).await.ok_or(damage)?;

        let socket = SharedSocket(socket.into());
        let peer = start_peer(rescue.services(), Box::new(socket.clone()))?;
        self.config.repairing.notify_one();
        let repaired = rescue.repair(peer.clone(), Arc::clone(self.resolver)).await;
        peer.close().await;

        let count = repaired?;
        let boot = self.boot().await?;
        boot.count_repairs(count);
        Ok((boot, Box::new(socket)))
    }

    async fn boot(&self) -> Result<Boot<KvMachine>, StartError> {
        let settings = self.config.startup_settings();
        Boot::open_with(
            self.runtime.clone(),
            self.disk.clone(),
            Arc::new(KvMachine),
            self.config.node.clone(),
            settings,
        )
        .await
    }
}

/// Names the memory that the node needs, if it has too little for its data. Returns other errors as they are.
pub(super) fn explain_shortage(error: StartError) -> StartError {
    if let StartError::Disk(cause) = &error
        && let Some(IndexTooLarge { size }) = cause.get_ref().and_then(|cause| cause.downcast_ref())
    {
        let needed = mebibytes_for(*size as u64);
        return StartError::Config(format!(
            "the keys do not fit into the memory of this node: it needs {needed} MiB"
        ));
    }
    error
}

/// Socket that outlasts its first peer.
#[derive(Clone)]
struct SharedSocket(Arc<dyn DatagramSocket>);

impl DatagramSocket for SharedSocket {
    fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    fn poll_recv(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> Poll<io::Result<()>> {
        self.0.poll_recv(cx, datagrams)
    }

    fn try_recv(&self, datagrams: &mut Vec<Datagram>) -> io::Result<Option<()>> {
        self.0.try_recv(datagrams)
    }

    fn can_spin(&self) -> bool {
        self.0.can_spin()
    }

    fn poll_send(&self, cx: &mut Context<'_>, transmit: &Transmit, contents: &[u8]) -> Poll<()> {
        self.0.poll_send(cx, transmit, contents)
    }

    fn poll_try_send(
        &self,
        cx: &mut Context<'_>,
        transmit: &Transmit,
        contents: &[u8],
    ) -> Poll<io::Result<()>> {
        self.0.poll_try_send(cx, transmit, contents)
    }

    fn probe(&self, remote: SocketAddr) -> Option<Probe> {
        self.0.probe(remote)
    }

    fn segments_max(&self) -> usize {
        self.0.segments_max()
    }
}
