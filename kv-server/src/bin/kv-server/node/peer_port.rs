//! TCP side of the peer port under etcd's flags: its start, and what it must learn while the node runs.

pub(crate) mod files;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client::SystemNames;
use kv_http::peers::PeerConfig;
pub(crate) use kv_http::peers::PeerPort as Peers;
use kv_server::server::Server;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use tokio::net::TcpSocket;

use self::files::PeerFiles;
use crate::process::exit::Exit;

/// Configuration of the port.
pub(crate) struct PeerSettings {
    pub(crate) port: PeerConfig,
    /// Source of its certificates, if it has any.
    pub(crate) files: Option<PeerFiles>,
    /// Peer URLs of the members, until the node has those of its cluster.
    pub(crate) urls: Vec<String>,
    /// The node has a key file, so members that share it do not need this port.
    pub(crate) has_shared_key: bool,
}

/// Port that is reserved, and calls other members, but does not answer yet.
pub(crate) struct PeerPort {
    runtime: Runtime,
    peers: Peers,
    socket: Option<TcpSocket>,
}

impl PeerPort {
    /// Reserves the port, and lets `security` use the keys of other members. The tokio runtime below `runtime` must be entered.
    pub(crate) fn open(
        runtime: Runtime,
        settings: PeerSettings,
        security: &mut Security,
    ) -> Result<Self, Exit> {
        let PeerSettings { port, files, urls, has_shared_key } = settings;
        let socket = reserve(port.listen, port.trust.is_some() && !has_shared_key)?;
        let peers = Peers::new(runtime.clone(), port, Arc::new(SystemNames));
        peers.set_members(urls);
        if let Some(directory) = peers.directory() {
            *security = security.clone().with_directory(directory);
        }
        if let Some(files) = files {
            files.follow(&runtime, peers.clone());
        }
        Ok(Self { runtime, peers, socket })
    }

    pub(crate) fn peers(&self) -> Peers {
        self.peers.clone()
    }

    /// Answers from now on. Before the node runs, an answer over TCP alone would look like a firewall that blocks UDP.
    pub(crate) fn answer(&mut self) {
        if let Some(socket) = self.socket.take() {
            self.peers.serve(socket);
        }
    }

    /// Answers, and follows the members of the node's cluster.
    pub(crate) fn started(mut self, server: &Server) {
        self.answer();
        let Self { runtime, peers, .. } = self;
        if peers.directory().is_none() {
            return;
        }
        let node = server.node().clone();
        runtime.clone().spawn("peer URLs", async move {
            loop {
                let members = node.roster().members;
                let urls: Vec<String> = members.into_iter().flat_map(|member| member.peer_urls).collect();
                // A new or restored cluster does not list all members yet.
                if node.has_data()
                    && node.awaited_voters().is_none()
                    && urls.iter().all(|url| url.starts_with("http"))
                {
                    peers.set_members(urls);
                }
                runtime.sleep(INTERVAL).await;
            }
        });
    }
}

fn reserve(address: SocketAddr, is_needed: bool) -> Result<Option<TcpSocket>, Exit> {
    match Peers::bind(address) {
        Ok(socket) => Ok(Some(socket)),
        Err(error) if is_needed => {
            Err(Exit::Fatal(format!("the peer port {address} cannot be opened for TCP: {error}")))
        }
        Err(error) => {
            tracing::warn!(%error, %address, "the peer port is not open for TCP");
            Ok(None)
        }
    }
}

/// Time between two looks at the members.
const INTERVAL: Duration = Duration::from_millis(500);
