//! Inputs of a node's life, whichever command line they come from.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::{Role, Status};
use kv_client_protocol::endpoint::Endpoint;
use kv_client_requests::Client;
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::names::Resolver;
use rpc_core::peer::Peer;
use rpc_core::runtime::{BoxFuture, Runtime};

use super::advice::Notice;
use super::evidence::Evidence;
use crate::data_dir::{DataDir, Standing};
use crate::server::ServerConfig;

/// Network and operator of a node, real or simulated.
pub trait Surroundings: Send + Sync {
    /// Opens a socket on a free port.
    ///
    /// # Errors
    /// Fails if the system has none.
    fn socket(&self) -> io::Result<Box<dyn DatagramSocket>>;

    /// Returns the resolver of host names.
    fn names(&self) -> Arc<dyn Resolver>;

    /// Reports a step that the node has taken by itself.
    fn tell(&self, sentence: &str);

    /// Reports that the node needs an operator, or with `None`, that the last notice no longer holds.
    fn advise(&self, notice: Option<&Notice>);

    /// Reports that the node has begun to serve. It does so at least if it runs as `etcd`.
    fn serves(&self) {}

    /// Returns whether a program answers over TCP at the address of a member.
    fn answers_tcp(&self, _address: SocketAddr) -> BoxFuture<bool> {
        Box::pin(std::future::ready(false))
    }

    /// Returns why this node and the member at `address` do not accept each other's certificates.
    fn distrust(&self, _address: SocketAddr) -> Option<String> {
        None
    }
}

/// Settings of one process of a node.
#[derive(Clone)]
pub struct StartupConfig {
    /// Time and tasks.
    pub runtime: Runtime,
    /// Network and operator.
    pub surroundings: Arc<dyn Surroundings>,
    /// Settings of the node. The inputs of the decision that follow from the socket, the size and the directory are filled in at the start.
    pub server: ServerConfig,
    /// Data directory.
    pub data_dir: DataDir,
    /// Record of the node's cluster outside that directory, if it keeps one.
    pub evidence: Option<Evidence>,
    /// Result of [`DataDir::prepare`].
    pub standing: Standing,
    /// An empty node replaces the member whose data it has lost, and a node sets data aside that it cannot repair.
    pub replace_lost: bool,
    /// An operator has asked for that now, and for the check of all data.
    pub rebuild: bool,
    /// The node runs as `etcd`, among scripts that were written for it.
    pub is_etcd: bool,
    /// etcd may start in the directory, without this node's writes.
    pub allows_etcd_rollback: bool,
}

impl StartupConfig {
    /// Lets the next start see what scripts for etcd do to `member/` from now on. Also call this after a clean stop.
    pub fn mark_data_dir(&self) {
        if self.is_etcd {
            self.data_dir.mark(&self.runtime);
        }
    }

    /// Returns whether a node that only an operator can replace ends, as etcd does, so that its supervisor shows a failure.
    pub(super) fn ends_if_lost(&self) -> bool {
        self.is_etcd && self.server.size.is_none()
    }

    /// Returns the addresses at which a cluster with a size has members if it has outgrown this node's setting.
    pub(super) fn unlisted(&self) -> Vec<String> {
        self.server.size.iter().flat_map(|size| size.further()).collect()
    }

    /// Returns whether the settings let an empty node replace its lost self.
    pub(super) fn replaces_lost(&self) -> bool {
        self.server.size.as_ref().map_or(self.replace_lost || self.rebuild, |size| size.replaces_lost)
    }

    pub(super) fn tell_not_rebuilt(&self, obstacle: &str) {
        self.surroundings.tell(&format!("this member does not rebuild itself, because {obstacle}"));
    }

    /// Opens a client for the nodes at these addresses.
    pub(super) fn contact(&self, addresses: &[String]) -> Result<Contact, String> {
        let endpoints: Vec<Endpoint> = addresses.iter().filter_map(|address| address.parse().ok()).collect();
        let socket = self.surroundings.socket().map_err(|error| error.to_string())?;
        let peer = Peer::builder(self.runtime.clone()).security(self.server.security.clone()).start(socket);
        let peer = peer.map_err(|error| error.to_string())?;
        let client = Client::builder(self.runtime.clone(), peer.clone())
            .endpoints(endpoints)
            .resolver(self.surroundings.names())
            .timeout(CALL_TIMEOUT)
            .build();
        Ok(Contact { client, peer, runtime: self.runtime.clone() })
    }
}

/// Client with which a node asks other members. Its socket closes when it is dropped.
pub(super) struct Contact {
    pub(super) client: Client,
    peer: Peer,
    runtime: Runtime,
}

impl Contact {
    /// Returns the socket address and the status of the leader of `cluster`, if a quorum follows one. Nodes of other
    /// clusters may answer at some of the `addresses`.
    pub(super) async fn leader(&self, cluster: u128, addresses: &[String]) -> Option<(SocketAddr, Status)> {
        for address in addresses {
            let Some((socket, status)) = self.ready_member(cluster, address).await else { continue };
            let leader = match status.leader.as_ref().filter(|_| status.role != Role::Leader) {
                Some(leader) => self.ready_member(cluster, &leader.address).await,
                None => Some((socket, status)),
            };
            if leader.as_ref().is_some_and(|(_, status)| status.role == Role::Leader) {
                return leader;
            }
        }
        None
    }

    /// Returns whether a node answers at `socket`.
    pub(super) async fn answers(&self, socket: SocketAddr) -> bool {
        self.client.node(socket).status().timeout(STATUS_TIMEOUT).once().await.is_ok()
    }

    /// Returns whether a node at `socket` has completed the handshake, so that it has the same key.
    pub(super) fn is_connected(&self, socket: SocketAddr) -> bool {
        self.peer.process_at(socket).is_some()
    }

    async fn ready_member(&self, cluster: u128, address: &str) -> Option<(SocketAddr, Status)> {
        self.member(cluster, address).await.filter(|(_, status)| status.ready)
    }

    /// Returns the socket address and the status of the node at `address`, if it belongs to `cluster`.
    pub(super) async fn member(&self, cluster: u128, address: &str) -> Option<(SocketAddr, Status)> {
        for socket in self.client.addresses(address).await.ok()? {
            if let Ok(status) = self.client.node(socket).status().timeout(STATUS_TIMEOUT).once().await {
                return (status.cluster == Some(cluster)).then_some((socket, status));
            }
        }
        None
    }
}

impl Drop for Contact {
    fn drop(&mut self) {
        let peer = self.peer.clone();
        self.runtime.spawn("close", async move { peer.close().await });
    }
}

/// Time limit of a request that needs a quorum.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the status of one node, including the handshake.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
