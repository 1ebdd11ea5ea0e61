//! Cluster of one node on a machine of its own: a standby, or a trial restore.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client::Client;
use kv_server::server::{Server, ServerConfig};
use raft_node::NodeConfig;
use raft_node::disk::sim::SimDisk;
use raft_node::offline::Founder;
use raft_node::resolver::Literal;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::security::Security;

use super::layout::MACHINES;
use super::machines::Machines;
use super::network::{self, world_node};
use super::volume::empty_disk;

/// The machine. Its power is cut when it is dropped.
pub(super) struct Outpost {
    machines: Machines,
    pub(super) disk: SimDisk,
}

impl Outpost {
    /// Creates the machine with an empty folder. Only one may exist at a time.
    pub(super) fn new(machines: &Machines) -> Self {
        Self { machines: machines.clone(), disk: empty_disk(&machines.world) }
    }

    pub(super) fn address() -> SocketAddr {
        network::host(200)
    }

    pub(super) fn founder() -> Founder {
        Founder { id: 1, address: Self::address().to_string() }
    }

    pub(super) async fn start(&self) -> Result<Server, String> {
        let runtime = self.machines.world.start(NODE);
        let socket = self.machines.world.bind(NODE, Self::address());
        let config = ServerConfig::new(
            NodeConfig::new(1, vec![(1, Self::address().to_string())]),
            Security::insecure(),
        );
        let starting =
            Server::start(runtime.clone(), self.disk.open(&runtime), socket, config, Arc::new(Literal));
        let started = runtime.spawn("start", starting).await.map_err(|_| "the outpost has crashed")?;
        started.map_err(|error| format!("the outpost does not start: {error}"))
    }

    pub(super) fn stop(&self) {
        self.machines.world.crash(NODE);
        self.disk.crash();
    }

    /// Cuts it from all members. Clients still reach it, and healing the network ends this.
    pub(super) fn cut_off(&self) {
        for member in (0..MACHINES).map(world_node) {
            let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
            self.machines.world.set_link(NODE, member, cut);
            self.machines.world.set_link(member, NODE, cut);
        }
    }

    pub(super) fn client(&self) -> Client {
        let builder = Client::builder(self.machines.clock(), self.machines.peer.clone());
        builder.endpoints([Self::address().into()]).timeout(Duration::from_secs(10)).build()
    }
}

impl Drop for Outpost {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Number of the machine in the world.
const NODE: u64 = 100;
