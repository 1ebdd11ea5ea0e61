//! Simulated cluster: the real crates in virtual time, with nodes, disks, network and clocks derived from one
//! seed.

mod monitor;
mod port;
mod resizer;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kv_server::server::{PrefixQuota, Server, ServerConfig};
use parking_lot::{Mutex, MutexGuard};
use raft_node::disk::RESERVE_MAX;
use raft_node::disk::sim::{CutPoint, SimDisk, SimDiskOptions};
use raft_node::machine::HistoryLimits;
use raft_node::resolver::Literal;
use raft_node::{MemberChange, NodeConfig, Profile};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::{BoxFuture, Instant, Runtime};
use rpc_core::security::{Security, SharedKey};
use rpc_core::sim::{Capacity, CapacityHits, MiddleboxHits, World};

use self::port::SimPort;
use super::leadership::{Leadership, Terms};
use super::operator::{self, Away, Operator};
use super::{ClientMachine, Cluster, ClusterError, Connection, Hits, LinkState};
use crate::invariants::{self, Invariants};
use crate::plan::{CUT_POINTS, Fault, FaultKind, HEALTHY, Who};

/// Time limit for a node to stop, or for a leader to transfer its leadership.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// Maximum time that a datagram waits for a link with low bandwidth.
const NARROW_QUEUE: Duration = Duration::from_millis(100);
/// Rate of an exact clock, in parts per million.
const EXACT_RATE: u32 = 1_000_000;
/// Interval at which the invariants are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(25);
/// Number of entries at the end of each log that are checked.
const LOOK_ENTRIES: u64 = 24;
/// First number for client machines. Node faults do not affect them.
const CLIENTS: u64 = 1_000;
/// Number of the client that changes the members.
const OPERATOR: u64 = 400;
/// Log entries that a leader keeps for a node that is away, and that every node keeps. They are few, so that
/// such a node needs a snapshot, in some clusters after a very short time.
const LOGS_KEPT: [(u64, u64); 3] = [(75, 12), (10, 2), (10, 2)];
/// Limits on unsaved state, in bytes: each round is saved, there are many saves between two snapshots, or
/// there are none.
const UNSAVED_SIZES: [usize; 3] = [0, 2_000, 256 * 1024];
/// Level of [`Format::Held`].
const HELD_LEVEL: u8 = raft_node::SERVING_LEVEL;
/// Time from which the first node no longer holds the level, with [`Format::Raised`].
const RAISE_TIME: Duration = Duration::from_secs(5);
/// Limits of a small history: a few seconds of a workload.
const SMALL_HISTORY: HistoryLimits = HistoryLimits { size_max: 48 << 10, ..HistoryLimits::DEFAULT };

/// Settings of all nodes of a simulated cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions {
    /// Leaders answer reads from their leases.
    pub lease_reads: bool,
    /// Each node has an HTTP port.
    pub has_ports: bool,
    /// Revisions leave the history after a few seconds.
    pub has_small_history: bool,
    /// Returns the quotas of every node, given the ids of all.
    pub quotas: Option<QuotasOf>,
    /// Format of the cluster.
    pub format: Format,
}

type QuotasOf = fn(&[u64]) -> Vec<PrefixQuota>;

/// Format level of a simulated cluster during a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// The newest level, from the start.
    #[default]
    Newest,
    /// All nodes hold the cluster at the lowest level at which it serves, as during an upgrade.
    Held,
    /// The first node holds it there, until it is restarted in the middle of the run.
    Raised,
}

/// Simulated cluster. Clones are handles to the same cluster.
#[derive(Clone)]
pub struct SimCluster {
    world: World,
    nodes: Vec<u64>,
    disks: Arc<BTreeMap<u64, SimDisk>>,
    security: Security,
    /// Maximum state that the nodes keep only in memory, in bytes.
    unsaved_size_max: usize,
    /// Log entries that a leader keeps for a node that is away, and that every node keeps.
    log_kept: (u64, u64),
    options: NodeOptions,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    dead: BTreeSet<u64>,
    /// Nodes whose next sync fails.
    failing: BTreeSet<u64>,
    /// Nodes that stopped because of a failed disk.
    failed: BTreeSet<u64>,
    paused: BTreeSet<u64>,
    suspended: BTreeSet<u64>,
    away: Away,
    /// Nodes with flipped bits on their disks; true once the node detected them.
    flipped: BTreeMap<u64, bool>,
    operator: Option<Operator>,
    links: LinkState,
    /// Nodes that the resizer has cut off from all others, whatever the plan does to the links.
    cut_off: Vec<u64>,
    /// The faults are over.
    is_healed: bool,
    /// Nodes with slow disks, with the number of syncs before the fault.
    slow: BTreeMap<u64, u64>,
    /// Faults since the disks were last healed.
    disk_faults: DiskFaults,
    are_links_narrow: bool,
    /// Nodes whose sends fail, and those whose batches of datagrams vanish.
    failing_sends: BTreeSet<u64>,
    dropping_batches: BTreeSet<u64>,
    are_clocks_drifting: bool,
    /// Number of steps of the plan so far.
    step_count: u64,
    /// Hits that no other component counts.
    hits: BTreeMap<FaultKind, u64>,
    servers: BTreeMap<u64, Server>,
    ports: BTreeMap<u64, SimPort>,
    /// Number of connections to all ports so far.
    connections: u16,
    /// Number of starts of each node.
    generations: BTreeMap<u64, u64>,
    leadership: Leadership,
    terms: Terms,
    failures: Vec<String>,
    violations: Vec<String>,
}

#[derive(Default)]
struct DiskFaults {
    stalled: BTreeSet<u64>,
    full: BTreeSet<u64>,
    /// Highest mean duration of a slow disk's syncs.
    sync_time: Duration,
}

impl SimCluster {
    /// Starts `count` nodes in `world`. Its seed determines all choices, including encryption and its key.
    /// With `lease_reads` leaders answer reads from their leases.
    pub fn start(world: &World, count: u64, lease_reads: bool) -> Self {
        Self::start_on(world, count, NodeOptions { lease_reads, ..NodeOptions::default() }, SimDisk::new)
    }

    /// As [`SimCluster::start`], with any options, and disks from `new_disk`.
    pub(crate) fn start_on(
        world: &World,
        count: u64,
        options: NodeOptions,
        new_disk: fn(SeededRandom, SimDiskOptions) -> SimDisk,
    ) -> Self {
        let nodes: Vec<u64> = (1..=count).collect();
        let disk = || new_disk(world.fork_random(), SimDiskOptions::default());
        let disks = nodes.iter().map(|node| (*node, disk())).collect();
        let mut random = world.fork_random();
        let mut key = [0; 32];
        random.fill(&mut key);
        let encrypted = random.below(2) == 1;
        let security =
            if encrypted { Security::shared_key(SharedKey::new(key)) } else { Security::insecure() };
        let unsaved_size_max = UNSAVED_SIZES[random.below(UNSAVED_SIZES.len() as u64) as usize];
        let log_kept = LOGS_KEPT[random.below(LOGS_KEPT.len() as u64) as usize];
        let (world, disks, state) = (world.clone(), Arc::new(disks), Arc::default());
        let cluster = Self { world, nodes, disks, security, unsaved_size_max, log_kept, options, state };
        for node in cluster.nodes.clone() {
            cluster.start_node(node);
        }
        let clock = cluster.world.observer();
        clock.spawn("invariants", cluster.clone().watch(clock.clone()));
        if options.format == Format::Raised {
            clock.spawn("raise", cluster.clone().raise(clock.clone()));
        }
        cluster
    }

    /// Restarts the node that holds the format level, as soon as it runs without a fault.
    async fn raise(self, clock: Runtime) {
        let node = self.nodes[0];
        let is_well = || {
            let State { servers, paused, suspended, failing, failed, flipped, .. } = &*self.state();
            let is_faulty = [paused, suspended, failing, failed].iter().any(|nodes| nodes.contains(&node));
            servers.contains_key(&node) && !is_faulty && !flipped.contains_key(&node)
        };
        clock.sleep(RAISE_TIME).await;
        while !is_well() {
            clock.sleep(LOOK_INTERVAL).await;
        }
        self.kill(&[node]);
        self.state().dead.remove(&node);
        self.start_node(node);
    }

    /// Returns the level at which a node that starts now holds the cluster.
    fn level_max(&self, node: u64) -> Option<u8> {
        let holds = match self.options.format {
            Format::Newest => false,
            Format::Held => true,
            Format::Raised => node == self.nodes[0] && self.world.now() < RAISE_TIME,
        };
        holds.then_some(HELD_LEVEL)
    }

    /// Checks the invariants of all nodes at intervals, until one is violated.
    async fn watch(self, clock: Runtime) {
        let mut invariants = Invariants::default();
        // By node: its number of starts and of syncs when its log was last read. The log is read again only
        // after a change.
        let mut synced: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        loop {
            clock.sleep(LOOK_INTERVAL).await;
            let servers = {
                let state = self.state();
                let generation = |node: &u64| state.generations.get(node).copied().unwrap_or_default();
                let servers =
                    state.servers.iter().map(|(node, server)| (*node, generation(node), server.clone()));
                servers.collect::<Vec<_>>()
            };
            let mut newest = None;
            for (number, generation, server) in servers {
                let status = server.node().status();
                let probe = server.node().probe(&status);
                newest = newest.max(probe.applied);
                if status.role == kv_client::api::Role::Leader {
                    self.state().terms.record(status.vote.term, number, clock.now());
                }
                let held =
                    status.members.iter().filter_map(|member| Some((member.incarnation, member.matched?)));
                invariants.acknowledged(held, status.committed.map_or(0, |committed| committed.index));
                let node = invariants::Node { id: status.id, incarnation: status.incarnation, generation };
                let from = (probe.last_log_index.unwrap_or_default() + 1).saturating_sub(LOOK_ENTRIES);
                let syncs = (generation, self.disks[&number].sync_count());
                let log = if synced.insert(number, syncs) == Some(syncs) {
                    Vec::new()
                } else {
                    // A failed disk is handled elsewhere.
                    server.node().probe_log(from, LOOK_ENTRIES).unwrap_or_default()
                };
                if let Err(broken) = invariants.look(node, &probe, &log) {
                    clock.trace(|| broken.clone());
                    self.state().violations.push(broken);
                    return;
                }
            }
            if let Some(newest) = newest {
                self.state().leadership.look(clock.now(), newest);
            }
        }
    }

    fn start_node(&self, node: u64) {
        let runtime = self.world.start(node);
        let disk = self.disks[&node].open(&runtime);
        let socket = self.world.bind(node, address(node));
        let members = self.nodes.iter().map(|node| (*node, address(*node).to_string())).collect();
        let mut config = NodeConfig::new(node, members);
        config.lease_reads = self.options.lease_reads;
        config.engine.unsaved_size_max = self.unsaved_size_max;
        (config.log.entries_max, config.log.entries) = self.log_kept;
        *self.state().generations.entry(node).or_default() += 1;
        if self.options.has_ports {
            let port = SimPort::open(&runtime, address(node));
            self.state().ports.insert(node, port);
        }
        let (cluster, started, security) = (self.clone(), runtime.clone(), self.security.clone());
        let level_max = self.level_max(node);
        runtime.spawn("node", async move {
            let config = ServerConfig { level_max, ..ServerConfig::new(config, security) };
            let starting = Server::start(started, disk, socket, config, Arc::new(Literal));
            let reason = match starting.await {
                Ok(server) => {
                    cluster.started(node, &server);
                    server.fatal().await
                }
                Err(error) => error.to_string(),
            };
            if cluster.has_noticed(node, &reason) {
                let clock = cluster.world.observer();
                clock.spawn("exit", async move { cluster.kill(&[node]) });
                return;
            }
            let mut state = cluster.state();
            if state.failing.remove(&node) {
                state.failed.insert(node);
            } else {
                state.failures.push(format!("node {node}: {reason}"));
            }
        });
    }

    fn started(&self, node: u64, server: &Server) {
        // As a process does, so that registrations pass through snapshots, replacements and the comparison of states.
        server.node().publish(Profile::new(format!("node{node}"), Vec::new(), Vec::new()));
        if let Some(quotas) = self.options.quotas {
            server.set_prefix_quotas(quotas(&self.nodes));
        }
        if self.options.has_small_history {
            server.node().limit_history(SMALL_HISTORY);
        }
        let mut state = self.state();
        if server.node().condition().repair_count > 0 {
            *state.hits.entry(FaultKind::Flip).or_default() += 1;
        }
        if let Some(port) = state.ports.get(&node) {
            port.started(server);
        }
        state.servers.insert(node, server.clone());
    }

    fn set_links(&self) {
        let state = self.state();
        self.world.heal_links();
        for from in &self.nodes {
            for to in self.nodes.iter().filter(|to| *to != from) {
                if state.cut_off.contains(from) || state.cut_off.contains(to) {
                    self.world.set_link(*from, *to, LinkPolicy { cut: true, ..HEALTHY });
                } else if let Some(policy) = state.links.of(*from, *to) {
                    self.world.set_link(*from, *to, policy);
                }
            }
        }
    }

    fn narrow_links(&self, rate_bytes_per_s: u64) {
        self.state().are_links_narrow = true;
        let capacity = Capacity { rate_bytes_per_s, queue_max: NARROW_QUEUE, ..Capacity::default() };
        for from in &self.nodes {
            for to in self.nodes.iter().filter(|to| *to != from) {
                self.world.set_capacity(*from, *to, capacity);
            }
        }
    }

    fn kill(&self, nodes: &[u64]) -> u64 {
        let mut killed = 0;
        for node in nodes {
            let process = {
                let mut state = self.state();
                killed += u64::from(state.dead.insert(*node));
                state.paused.remove(node);
                state.suspended.remove(node);
                (state.servers.remove(node), state.ports.remove(node))
            };
            self.world.crash(*node);
            self.disks[node].crash();
            drop(process);
        }
        killed
    }

    /// Makes the disks of these nodes fail with `fail`; the nodes must then stop.
    fn fail_disks(&self, nodes: &[u64], fail: impl Fn(&SimDisk)) {
        for node in nodes {
            let mut state = self.state();
            if !state.dead.contains(node) && !state.failed.contains(node) {
                state.failing.insert(*node);
                fail(&self.disks[node]);
            }
        }
    }

    /// Asks a node to stop, as SIGTERM does. Unsynced data remains, as after the end of a process.
    fn stop(&self, node: u64) {
        let mut state = self.state();
        if state.paused.contains(&node) || state.suspended.contains(&node) || !state.dead.insert(node) {
            return;
        }
        let Some(server) = state.servers.remove(&node) else { return };
        let port = state.ports.remove(&node);
        *state.hits.entry(FaultKind::Rolling).or_default() += 1;
        drop(state);
        let clock = self.world.observer();
        // A node that takes longer is killed when it is restarted.
        clock.spawn("stop", async move {
            if let Some(port) = port
                && port.close().await.is_err()
            {
                return;
            }
            // A failure of the node is reported by its own task.
            let _ = server.shutdown(STOP_GRACE).await;
        });
    }

    /// Transfers the leadership, and counts the fault if that succeeds.
    fn transfer(&self, leader: Option<u64>) {
        let Some((leader, server)) =
            leader.and_then(|leader| Some((leader, self.state().servers.get(&leader).cloned()?)))
        else {
            return;
        };
        let (state, clock) = (Arc::clone(&self.state), self.world.observer());
        let patience = self.world.runtime(leader).now() + STOP_GRACE;
        clock.spawn("transfer", async move {
            let next = server.node().change(MemberChange::Lead { id: None }, patience).await;
            if next.is_ok_and(|next| next != leader) {
                *lock(&state).hits.entry(FaultKind::Transfer).or_default() += 1;
            }
        });
    }

    /// Returns those of the selected nodes that may be away: the others must remain a quorum, whatever
    /// happens to these.
    fn spare(&self, who: &Who, leader: Option<u64>) -> Vec<u64> {
        self.state().away.begin(who.resolve(&self.nodes, leader), self.nodes.len())
    }

    fn operator(&self) -> Result<Operator, ClusterError> {
        if let Some(operator) = &self.state().operator {
            return Ok(operator.clone());
        }
        let operator = Operator::new(self, OPERATOR)?;
        Ok(self.state().operator.insert(operator).clone())
    }

    /// Removes `node` from the members. Once it may return, it starts with an empty disk and is added again.
    async fn remove(self, operator: Operator, node: u64) {
        let server = self.state().servers.get(&node).cloned();
        let Some(server) = server else {
            // The node does not run, so its member id is unknown.
            self.state().away.end(node);
            return;
        };
        operator.remove(server.node().status().id).await;
        drop(server);
        self.count(FaultKind::Members, 1);
        while !self.state().away.returns(node) {
            self.world.observer().sleep(operator::PAUSE).await;
        }
        self.renew(operator, node).await;
    }

    /// Replaces `node`, whose disk is lost.
    async fn replace(self, operator: Operator, node: u64) {
        self.clone().renew(operator, node).await;
        self.count(FaultKind::Members, 1);
    }

    /// Starts `node` with an empty disk and adds it as a new member.
    async fn renew(self, operator: Operator, node: u64) {
        self.restart_empty(node);
        operator.take_in(address(node)).await;
        self.state().away.end(node);
    }

    fn restart_empty(&self, node: u64) {
        self.kill(&[node]);
        self.disks[&node].wipe();
        self.state().dead.remove(&node);
        self.start_node(node);
    }

    /// Flips bits on the disk of `node`, and starts it.
    fn flip(&self, node: u64, bits: u64) {
        self.kill(&[node]);
        (0..bits).for_each(|_| self.disks[&node].flip_bit());
        {
            let mut state = self.state();
            state.flipped.insert(node, false);
            state.dead.remove(&node);
        }
        self.start_node(node);
    }

    /// Replaces the nodes with flipped bits. This includes nodes that detected nothing: an operator does not
    /// trust such a disk either.
    fn rebuild(&self) -> Result<(), ClusterError> {
        let flipped: Vec<u64> = self.state().flipped.keys().copied().collect();
        self.kill(&flipped);
        self.state().flipped.clear();
        for node in flipped {
            self.world.observer().spawn("renew", self.clone().renew(self.operator()?, node));
        }
        Ok(())
    }

    /// Returns whether the process of `node`, which ended with `reason`, ended because it detected flipped
    /// bits.
    fn has_noticed(&self, node: u64, reason: &str) -> bool {
        let mut state = self.state();
        let State { flipped, hits, servers, .. } = &mut *state;
        let Some(noticed) = flipped.get_mut(&node).filter(|_| reason.contains("damaged")) else {
            return false;
        };
        // It is started again, as by a supervisor, and detects them again.
        *hits.entry(FaultKind::Flip).or_default() += u64::from(!std::mem::replace(noticed, true));
        servers.remove(&node);
        true
    }

    /// Adds to the hits of faults of `kind`.
    fn count(&self, kind: FaultKind, hits: u64) {
        *self.state().hits.entry(kind).or_default() += hits;
    }

    /// Returns the selected nodes that run, and counts each as hit by a fault of `kind`.
    fn alive(&self, who: &Who, leader: Option<u64>, kind: FaultKind) -> Vec<u64> {
        let mut state = self.state();
        let State { dead, failed, hits, .. } = &mut *state;
        let mut nodes = who.resolve(&self.nodes, leader);
        nodes.retain(|node| !dead.contains(node) && !failed.contains(node));
        *hits.entry(kind).or_default() += nodes.len() as u64;
        nodes
    }

    /// Makes syncs take `mean_ms` on average.
    fn slow_disks(&self, nodes: &[u64], mean_ms: u32) {
        let mean = Duration::from_millis(u64::from(mean_ms));
        let slow = SimDiskOptions { sync_time_min: mean / 2, sync_time_max: mean * 3 / 2 };
        for node in nodes {
            let disk = &self.disks[node];
            disk.set_options(slow);
            self.state().slow.entry(*node).or_insert_with(|| disk.sync_count());
        }
        let faults = &mut self.state().disk_faults;
        faults.sync_time = faults.sync_time.max(mean);
    }

    fn stall_disks(&self, nodes: &[u64]) {
        for node in nodes {
            self.disks[node].set_stalled(true);
            self.state().disk_faults.stalled.insert(*node);
        }
    }

    fn heal_disks(&self) {
        self.state().disk_faults = DiskFaults::default();
        let slow = std::mem::take(&mut self.state().slow);
        let mut syncs = 0;
        for (node, before) in slow {
            syncs += self.disks[&node].sync_count() - before;
        }
        self.count(FaultKind::SlowDisk, syncs);
        for disk in self.disks.values() {
            disk.set_free(u64::MAX);
            disk.set_stalled(false);
            disk.set_options(SimDiskOptions::default());
        }
    }

    fn restart(&self) {
        let (failing, failed) = {
            let mut state = self.state();
            (std::mem::take(&mut state.failing), std::mem::take(&mut state.failed))
        };
        // Some nodes have not noticed yet that their disks are broken.
        let broken = failing.iter().filter(|node| self.disks[node].is_broken());
        self.kill(&broken.copied().chain(failed).collect::<Vec<_>>());
        // Also reset disks that failed for another reason than the pending fault.
        for disk in self.disks.values() {
            disk.fail_syncs(0);
            disk.cut_at(None);
        }
        let dead = std::mem::take(&mut self.state().dead);
        for node in dead {
            self.start_node(node);
        }
    }

    fn pause(&self, nodes: &[u64]) {
        for node in nodes {
            let mut state = self.state();
            if !state.dead.contains(node) && state.paused.insert(*node) {
                *state.hits.entry(FaultKind::Pause).or_default() += 1;
                drop(state);
                self.world.pause(*node);
            }
        }
    }

    fn resume(&self) {
        let paused = std::mem::take(&mut self.state().paused);
        for node in paused {
            self.world.resume(node);
        }
    }

    fn suspend(&self, nodes: &[u64]) {
        for node in nodes {
            let mut state = self.state();
            if !state.dead.contains(node) && state.suspended.insert(*node) {
                drop(state);
                self.world.suspend(*node);
            }
        }
    }

    fn wake(&self) {
        let suspended = std::mem::take(&mut self.state().suspended);
        for node in suspended {
            self.world.wake(node);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock()
}

fn address(node: u64) -> SocketAddr {
    let port = u16::try_from(7_300 + node).expect("node numbers are small");
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

impl Cluster for SimCluster {
    fn nodes(&self) -> Vec<u64> {
        self.nodes.clone()
    }

    fn address(&self, node: u64) -> SocketAddr {
        address(node)
    }

    fn clock(&self) -> Runtime {
        self.world.observer()
    }

    fn client(&self, client: u64) -> Result<(Runtime, Peer), ClusterError> {
        let number = CLIENTS + client;
        let runtime = self.world.start(number);
        let socket = self.world.bind(number, address(number));
        let peer = Peer::builder(runtime.clone()).security(self.security.clone());
        let peer = peer.free_ports(self.world.free_ports(number)).start(socket);
        Ok((runtime, peer.map_err(|error| ClusterError(error.to_string()))?))
    }

    fn client_machine(&self, client: u64) -> Option<ClientMachine> {
        let number = CLIENTS + client;
        let runtime = self.world.start(number);
        let sockets = [number, number + 1].map(|client| self.world.bind(number, address(client)));
        Some(ClientMachine { runtime, sockets, security: self.security.clone() })
    }

    fn connect(&self, node: u64) -> BoxFuture<io::Result<Box<dyn Connection>>> {
        let mut state = self.state();
        state.connections = state.connections.wrapping_add(1);
        let from = SocketAddr::from((Ipv4Addr::LOCALHOST, state.connections));
        let connected = match state.ports.get(&node) {
            Some(port) => port.connect(from).map(|stream| Box::new(stream) as Box<dyn Connection>),
            None => Err(io::ErrorKind::ConnectionRefused.into()),
        };
        Box::pin(std::future::ready(connected))
    }

    fn has_small_history(&self) -> bool {
        self.options.has_small_history
    }

    fn loses_batches(&self) -> bool {
        !self.state().dropping_batches.is_empty()
    }

    fn pause_client(&self, client: u64, is_paused: bool) {
        let number = CLIENTS + client;
        if is_paused { self.world.pause(number) } else { self.world.resume(number) }
    }

    async fn apply(&self, fault: &Fault, leader: Option<u64>) -> Result<(), ClusterError> {
        let resolve = |who: &Who| who.resolve(&self.nodes, leader);
        self.state().step_count += 1;
        match fault {
            Fault::Partition(_)
            | Fault::IsolateLeader
            | Fault::OneWay(_)
            | Fault::Bridge(_)
            | Fault::Ring(_)
            | Fault::Links(_)
            | Fault::LinksOf(..) => {
                self.state().links.apply(fault, &self.nodes, leader);
                self.set_links();
            }
            Fault::Narrow(rate) => self.narrow_links(*rate),
            Fault::FailSends(who) => {
                let nodes = &mut self.state().failing_sends;
                nodes.extend(resolve(who));
                self.world.fail_sends(nodes.iter().copied());
            }
            Fault::DropBatches(who) => {
                let nodes = &mut self.state().dropping_batches;
                nodes.extend(resolve(who));
                self.world.drop_batches(nodes.iter().copied());
            }
            Fault::Recreate(who) => {
                self.kill(&resolve(who));
                resolve(who).into_iter().for_each(|node| self.world.recreate_behind_nat(address(node)));
            }
            Fault::HealLinks => {
                self.state().failing_sends.clear();
                self.world.fail_sends([]);
                self.state().links = LinkState::default();
                self.state().are_links_narrow = false;
                self.world.widen_links();
                self.set_links();
            }
            Fault::Kill(who) => self.count(FaultKind::Kill, self.kill(&resolve(who))),
            Fault::Stop(node) => self.stop(*node),
            Fault::FailSync(who) => self.fail_disks(&resolve(who), |disk| disk.fail_syncs(1)),
            Fault::Cut(who, point) => self.fail_disks(&resolve(who), |disk| disk.cut_at(Some(*point))),
            Fault::Restart => self.restart(),
            Fault::FillDisk(who) => {
                resolve(who).iter().for_each(|node| self.disks[node].set_free(RESERVE_MAX / 2));
                self.state().disk_faults.full.extend(resolve(who));
            }
            Fault::SlowDisk(who, ms) => self.slow_disks(&resolve(who), *ms),
            Fault::StallDisk(who) => self.stall_disks(&resolve(who)),
            Fault::HealDisks => self.heal_disks(),
            Fault::ClockRate(who, rate) => {
                self.state().are_clocks_drifting = true;
                let nodes = self.alive(who, leader, FaultKind::ClockRate);
                nodes.into_iter().for_each(|node| self.world.set_clock_rate(node, *rate));
            }
            Fault::ClockJump(who, ms) => {
                let nodes = self.alive(who, leader, FaultKind::ClockJump);
                nodes.into_iter().for_each(|node| self.world.jump_wall_clock(node, *ms));
            }
            Fault::HealClocks => {
                self.state().are_clocks_drifting = false;
                self.nodes.iter().for_each(|node| self.world.set_clock_rate(*node, EXACT_RATE));
            }
            Fault::Pause(who) => self.pause(&resolve(who)),
            Fault::Resume => self.resume(),
            Fault::Suspend(who) => self.suspend(&resolve(who)),
            Fault::Wake => self.wake(),
            Fault::Transfer => self.transfer(leader),
            Fault::Remove(who) => {
                for node in self.spare(who, leader) {
                    self.world.observer().spawn("remove", self.clone().remove(self.operator()?, node));
                }
            }
            Fault::Lose(who) => {
                for node in self.spare(who, leader) {
                    self.world.observer().spawn("replace", self.clone().replace(self.operator()?, node));
                }
            }
            Fault::Return => self.state().away.may_return(),
            Fault::Flip(who, bits) => {
                self.spare(who, leader).into_iter().for_each(|node| self.flip(node, *bits));
            }
            Fault::Rebuild => self.rebuild()?,
            Fault::Done => {}
            Fault::PowerLoss(_) | Fault::Disconnect(_) | Fault::Connect => {
                return Err(ClusterError(format!("simulated nodes have no fault for `{fault}`")));
            }
        }
        Ok(())
    }

    async fn heal(&self) -> Result<(), ClusterError> {
        self.state().is_healed = true;
        let (links, disks, clocks) = (Fault::HealLinks, Fault::HealDisks, Fault::HealClocks);
        let members = [Fault::Return, Fault::Rebuild];
        let nodes = [links, disks, clocks, Fault::Resume, Fault::Wake, Fault::Restart];
        for end in nodes.into_iter().chain(members) {
            self.apply(&end, None).await?;
        }
        Ok(())
    }

    async fn release(&self) -> Result<(), ClusterError> {
        Ok(())
    }

    async fn hits(&self) -> Hits {
        let mut others = self.state().hits.clone();
        let CapacityHits { overflowed, too_large, .. } = self.world.capacity_hits();
        others.insert(FaultKind::Narrow, overflowed + too_large);
        let MiddleboxHits { stale, batches, failed } = self.world.middlebox_hits();
        others.insert(FaultKind::StaleNat, stale);
        others.insert(FaultKind::LostBatches, batches);
        others.insert(FaultKind::SendErrors, failed);
        let disks = |count: fn(&SimDisk) -> u64| self.disks.values().map(count).sum::<u64>();
        others.insert(FaultKind::Cut, disks(|disk| disk.cut_count(&CUT_POINTS)));
        others.insert(FaultKind::Install, disks(|disk| disk.cut_count(&[CutPoint::Switched])));
        others.insert(FaultKind::Disk, disks(SimDisk::failed_count));
        others.insert(FaultKind::DiskFull, disks(SimDisk::full_count));
        others.insert(FaultKind::StalledDisk, disks(SimDisk::stalled_count));
        others.insert(FaultKind::Suspend, self.world.missed_count());
        Hits { links: self.world.fault_hits(), others }
    }

    async fn violations(&self) -> Vec<String> {
        self.state().violations.clone()
    }

    async fn leaderless(&self) -> Option<Vec<(Instant, Instant)>> {
        Some(self.state().leadership.gaps().to_vec())
    }

    fn terms(&self) -> Option<Terms> {
        Some(self.state().terms.clone())
    }

    async fn failures(&self) -> Vec<String> {
        self.state().failures.clone()
    }
}

/// Maximum time after the faults until every node must serve again, in virtual time.
pub const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// Returns the world of a seed, and the generator for its plan.
pub fn world(seed: u64) -> (World, SeededRandom) {
    let world = World::new(seed);
    let random = world.fork_random();
    (world, random)
}
