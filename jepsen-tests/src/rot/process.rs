//! One process of a node with `replace_lost`, from its folder to its end, as the program runs it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use kv_server::server::{Server, ServerConfig, StartError};
use kv_server_cluster::data_dir::Orders;
use kv_server_cluster::startup::{AfterDamage, End, Notice, StartupConfig, Surroundings};
use parking_lot::Mutex;
use raft_node::NodeConfig;
use raft_node::offline::Founder;
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::names::Resolver;
use rpc_core::runtime::{BoxFuture, Runtime};
use rpc_core::security::Security;
use rpc_core::sim::World;

use crate::operator::volume::SimVolume;

/// Machine of one node.
pub(super) struct Machine {
    pub(super) node: u64,
    pub(super) address: SocketAddr,
    pub(super) volume: SimVolume,
    /// Damage for which the node has set its data aside, until the story takes it.
    pub(super) given_up: Mutex<Vec<String>>,
    world: World,
    /// Number of sockets that it has opened beside the node's own.
    socket_count: AtomicU16,
}

impl Machine {
    pub(super) fn new(world: &World, node: u64, address: SocketAddr) -> Self {
        Self {
            node,
            address,
            volume: SimVolume::with_journal(world),
            given_up: Mutex::default(),
            world: world.clone(),
            socket_count: AtomicU16::new(0),
        }
    }

    /// Runs a process, and passes its server to `started`. Returns if the node starts again by itself.
    ///
    /// # Errors
    /// Returns the reason for which the process has exited.
    pub(super) async fn run(
        self: Arc<Self>,
        runtime: Runtime,
        config: NodeConfig,
        started: impl FnOnce(Server),
    ) -> Result<(), String> {
        let folder = self.volume.folder();
        let founder = Founder { id: self.node, address: self.address.to_string() };
        let plan = folder.plan(Orders::default(), &|_| ()).map_err(|error| format!("{error:?}"))?;
        let standing = folder.prepare(&runtime, plan, &founder, &|_| ()).await;
        let startup = StartupConfig {
            runtime: runtime.clone(),
            surroundings: Arc::clone(&self) as _,
            server: ServerConfig::new(config, Security::insecure()),
            data_dir: folder,
            evidence: None,
            standing: standing.map_err(|error| format!("{error:?}"))?,
            replace_lost: true,
            rebuild: false,
            is_etcd: false,
            allows_etcd_rollback: false,
        };

        let disk = self.volume.own_storage().map_err(|error| error.to_string())?.open(&runtime);
        let socket = self.world.bind(self.node, self.address);
        let (end, damage) = match startup.start(disk.clone(), Box::new(socket)).await {
            Ok(server) => {
                started(server.clone());
                (startup.attend(&server).await, server.node().status().phase.to_string())
            }
            Err(StartError::Damaged(damage)) => match startup.after_damage(Some(&disk), &damage).await {
                AfterDamage::End(end) => (end, damage),
                AfterDamage::Keep | AfterDamage::Needed(_) => return Err(damage),
            },
            Err(error) => return Err(error.to_string()),
        };
        match end {
            End::Restart => self.given_up.lock().push(damage),
            end => return Err(format!("{end:?}")),
        }
        Ok(())
    }
}

impl Surroundings for Machine {
    fn socket(&self) -> io::Result<Box<dyn DatagramSocket>> {
        // Each machine has a range of ports, because all share one IP address.
        let count = self.socket_count.fetch_add(1, Ordering::Relaxed);
        let port = self.node as u16 * PORTS_PER_MACHINE + count % PORTS_PER_MACHINE;
        Ok(Box::new(self.world.bind(self.node, SocketAddr::new(self.address.ip(), port))))
    }

    fn names(&self) -> Arc<dyn Resolver> {
        Arc::new(NoNames)
    }

    fn tell(&self, sentence: &str) {
        self.world.observer().trace(|| format!("node {}: {sentence}", self.node));
    }

    fn advise(&self, notice: Option<&Notice>) {
        if let Some(notice) = notice {
            self.tell(&notice.cause);
        }
    }
}

/// Resolver of nodes that have only IP addresses.
struct NoNames;

impl Resolver for NoNames {
    fn resolve(&self, _name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::NotFound.into())))
    }
}

const PORTS_PER_MACHINE: u16 = 10_000;
