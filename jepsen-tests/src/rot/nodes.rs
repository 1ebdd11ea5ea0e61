//! Three nodes whose disks have the journal of a real one.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kv_client::Client;
use kv_server::server::Server;
use parking_lot::Mutex;
use raft_node::NodeConfig;
use raft_node::disk::sim::SimDisk;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::runtime::{Instant, Runtime};
use rpc_core::sim::{OBSERVER, World};

use super::process::Machine;
use crate::operator::volume::Trap;

pub(crate) const NODES: [u64; 3] = [1, 2, 3];
/// Time limit of each step.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// Number of starts after which a damaged node must be back.
const STARTS_MAX: usize = 4;

/// Running server, or the reason why its process has ended.
type Process = Result<Server, String>;

/// Clones are handles to the same nodes.
#[derive(Clone)]
pub(super) struct Nodes {
    pub(super) world: World,
    pub(super) clock: Runtime,
    pub(super) machines: BTreeMap<u64, Arc<Machine>>,
    pub(super) members: Vec<u64>,
    /// Number of log entries that a node keeps. With many, a value shares its bytes with its entry.
    log_entries: u64,
    lease_reads: bool,
    peer: Peer,
    runtimes: Arc<Mutex<BTreeMap<u64, Runtime>>>,
    /// Nodes that are down or starting have none.
    processes: Arc<Mutex<BTreeMap<u64, Process>>>,
}

pub(super) fn address(node: u64) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 7_300 + node as u16))
}

impl Nodes {
    pub(super) fn new(world: &World, log_entries: u64, lease_reads: bool) -> Result<Self, String> {
        let peer = Peer::builder(world.observer()).start_insecure(world.bind(OBSERVER, address(100)));
        let machine = |node| (node, Arc::new(Machine::new(world, node, address(node))));
        Ok(Self {
            world: world.clone(),
            clock: world.observer(),
            machines: NODES.map(machine).into(),
            members: NODES.to_vec(),
            log_entries,
            lease_reads,
            peer: peer.map_err(|error| error.to_string())?,
            runtimes: Arc::default(),
            processes: Arc::default(),
        })
    }

    pub(super) fn start(&self, node: u64) {
        let runtime = self.world.start(node);
        self.runtimes.lock().insert(node, runtime.clone());
        let mut config =
            NodeConfig::new(node, self.members.iter().map(|id| (*id, address(*id).to_string())).collect());
        config.log.entries = self.log_entries;
        config.lease_reads = self.lease_reads;

        let nodes = self.clone();
        runtime.clone().spawn("node", async move {
            let started = |server| drop(nodes.processes.lock().insert(node, Ok(server)));
            match Arc::clone(&nodes.machines[&node]).run(runtime, config, started).await {
                // A task of the node cannot end that node.
                Ok(()) => drop(nodes.clock.clone().spawn("restart", async move { nodes.restart(node) })),
                Err(reason) => drop(nodes.processes.lock().insert(node, Err(reason))),
            }
        });
    }

    /// Cuts the power of a node.
    pub(super) fn crash(&self, node: u64) {
        self.world.crash(node);
        self.machines[&node].volume.crash();
        self.processes.lock().remove(&node);
    }

    pub(super) fn restart(&self, node: u64) {
        self.crash(node);
        self.start(node);
    }

    /// Returns the present storage of a node.
    pub(super) fn disk(&self, node: u64) -> Result<SimDisk, String> {
        self.machines[&node].volume.own_storage().map_err(|error| format!("node {node}: {error}"))
    }

    /// Returns and forgets the damage for which a node has set its data aside.
    pub(super) fn take_given_up(&self, node: u64) -> Vec<String> {
        std::mem::take(&mut self.machines[&node].given_up.lock())
    }

    /// Returns a running node.
    pub(super) fn server(&self, node: u64) -> Result<Server, String> {
        let process = self.processes.lock().get(&node).cloned();
        process
            .unwrap_or_else(|| Err("it has not started".to_owned()))
            .map_err(|why| format!("node {node}: {why}"))
    }

    /// Returns the deadline of a step on the clock of a node.
    pub(super) fn deadline(&self, node: u64) -> Instant {
        self.runtimes.lock()[&node].now() + PATIENCE
    }

    pub(super) fn has_ended(&self, node: u64) -> bool {
        self.processes.lock().get(&node).is_some_and(Result::is_err)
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

    /// Waits until all three nodes vote and serve one state. Like a supervisor, it only starts `node` again when it has ended.
    pub(super) async fn supervise(&self, node: u64) -> Result<(), String> {
        let volume = &self.machines[&node].volume;
        let needs_start = || self.has_ended(node) || matches!(volume.trap(), Trap::Sprung(_));
        let is_whole = || {
            let Ok(status) = self.server(node).map(|server| server.node().status()) else { return false };
            let voters: Vec<u64> = status.members.iter().filter(|it| it.voter).map(|it| it.id).collect();
            self.serves(node)
                && voters.contains(&status.id)
                && voters.len() == NODES.len()
                && status.members.len() == NODES.len()
        };
        for _ in 0..STARTS_MAX {
            self.until("a damaged member votes again", || is_whole() || needs_start()).await?;
            let is_done = !needs_start();
            volume.set_trap(Trap::Off);
            if is_done {
                return self.agree().await;
            }
            self.restart(node);
        }
        Err(format!("node {node} is in a crash loop"))
    }
}
