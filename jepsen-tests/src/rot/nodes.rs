//! Three nodes whose disks have the journal of a real one.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv_client::Client;
use kv_server::server::{Server, ServerConfig};
use raft_node::disk::locked;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::resolver::Literal;
use raft_node::{MemberChange, NodeConfig};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::runtime::{Instant, Runtime};
use rpc_core::security::Security;
use rpc_core::sim::{OBSERVER, World};

pub(crate) const NODES: [u64; 3] = [1, 2, 3];
/// Time limit of each step.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// Running server, or the reason why its process has ended.
type Process = Result<Server, String>;

pub(super) struct Nodes {
    pub(super) world: World,
    pub(super) clock: Runtime,
    pub(super) disks: BTreeMap<u64, SimDisk>,
    pub(super) members: Vec<u64>,
    /// Number of log entries that a node keeps. With many, a value shares its bytes with its entry.
    log_entries: u64,
    lease_reads: bool,
    peer: Peer,
    runtimes: Mutex<BTreeMap<u64, Runtime>>,
    /// Nodes that are down or starting have none.
    processes: Arc<Mutex<BTreeMap<u64, Process>>>,
}

pub(super) fn address(node: u64) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 7_300 + node as u16))
}

impl Nodes {
    pub(super) fn new(world: &World, log_entries: u64, lease_reads: bool) -> Result<Self, String> {
        let peer = Peer::builder(world.observer()).start_insecure(world.bind(OBSERVER, address(100)));
        let disk = |node| (node, SimDisk::with_journal(world.fork_random(), SimDiskOptions::default()));
        Ok(Self {
            world: world.clone(),
            clock: world.observer(),
            disks: NODES.map(disk).into(),
            members: NODES.to_vec(),
            log_entries,
            lease_reads,
            peer: peer.map_err(|error| error.to_string())?,
            runtimes: Mutex::default(),
            processes: Arc::default(),
        })
    }

    pub(super) fn start(&self, node: u64) {
        let runtime = self.world.start(node);
        locked(&self.runtimes).insert(node, runtime.clone());
        let socket = self.world.bind(node, address(node));
        let disk = self.disks[&node].open(&runtime);
        let mut config =
            NodeConfig::new(node, self.members.iter().map(|id| (*id, address(*id).to_string())).collect());
        config.log.entries = self.log_entries;
        config.lease_reads = self.lease_reads;
        let config = ServerConfig::new(config, Security::insecure());
        let processes = Arc::clone(&self.processes);
        runtime.clone().spawn("node", async move {
            let reason = match Server::start(runtime, disk, socket, config, Arc::new(Literal)).await {
                Ok(server) => {
                    locked(&processes).insert(node, Ok(server.clone()));
                    server.fatal().await
                }
                Err(error) => error.to_string(),
            };
            locked(&processes).insert(node, Err(reason));
        });
    }

    /// Cuts the power of a node.
    pub(super) fn crash(&self, node: u64) {
        self.world.crash(node);
        self.disks[&node].crash();
        locked(&self.processes).remove(&node);
    }

    /// Returns a running node.
    pub(super) fn server(&self, node: u64) -> Result<Server, String> {
        let process = locked(&self.processes).get(&node).cloned();
        process
            .unwrap_or_else(|| Err("it has not started".to_owned()))
            .map_err(|why| format!("node {node}: {why}"))
    }

    /// Returns the deadline of a step on the clock of a node.
    pub(super) fn deadline(&self, node: u64) -> Instant {
        locked(&self.runtimes)[&node].now() + PATIENCE
    }

    pub(super) fn has_ended(&self, node: u64) -> bool {
        locked(&self.processes).get(&node).is_some_and(Result::is_err)
    }

    pub(super) fn serves(&self, node: u64) -> bool {
        self.server(node).is_ok_and(|server| server.node().status().is_ready() && server.node().has_data())
    }

    pub(super) fn client(&self) -> Client {
        let endpoints = self.members.iter().map(|node| address(*node).into());
        Client::builder(self.clock.clone(), self.peer.clone()).endpoints(endpoints).timeout(PATIENCE).build()
    }

    /// Cuts a node off from the others for some time.
    pub(super) fn isolate(&self, node: u64, time: Duration) {
        for other in NODES.into_iter().filter(|other| *other != node) {
            let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
            self.world.set_link(node, other, cut);
            self.world.set_link(other, node, cut);
        }
        let world = self.world.clone();
        self.clock.spawn("heal", async move {
            world.observer().sleep(time).await;
            world.heal_links();
        });
    }

    pub(super) async fn until(&self, what: &str, is_reached: impl Fn() -> bool) -> Result<(), String> {
        let deadline = self.clock.now() + PATIENCE;
        while !is_reached() {
            if self.clock.now() >= deadline {
                let phases = NODES.map(|node| self.server(node).map(|server| server.node().status().phase));
                return Err(format!("not in time: {what}; {phases:?}"));
            }
            self.clock.sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Waits until all members serve the same state.
    pub(super) async fn agree(&self) -> Result<(), String> {
        let hash = |node| self.server(node).map(|server| server.node().status().state_hash);
        let agrees = |node: &u64| self.serves(*node) && hash(*node) == hash(self.members[0]);
        self.until("all members serve one state", || self.members.iter().all(agrees)).await
    }

    /// Replaces a node by an empty one.
    pub(super) async fn rebuild(&self, node: u64) -> Result<(), String> {
        self.crash(node);
        self.disks[&node].wipe();
        self.start(node);
        let asked = node % 3 + 1;
        let other = self.server(asked)?;
        let members = other.node().status().members;
        let old =
            members.iter().find(|it| it.address == address(node).to_string()).ok_or("it is no member")?.id;
        let deadline = self.clock.now() + PATIENCE;
        while let Err(error) =
            other.node().change(MemberChange::Replace { old, address: None }, self.deadline(asked)).await
        {
            if self.clock.now() >= deadline {
                return Err(format!("node {node} is not replaced: {error}"));
            }
            self.clock.sleep(Duration::from_millis(500)).await;
        }
        self.agree().await
    }
}
