//! Nodes, disks and links of two clusters, and the troubles that they have at the moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kv_server::server::{Server, ServerConfig};
use parking_lot::{Mutex, MutexGuard};
use raft_node::NodeConfig;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::machine::HistoryLimits;
use raft_node::resolver::Literal;
use raft_node::status::Role;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use rpc_core::security::{Security, SharedKey};
use rpc_core::sim::{Capacity, World};

use super::SITE_NODES;
use crate::plan::FaultKind;
use crate::runner::Effects;
use crate::workload::Recorder;

/// One of the two clusters. The first one takes writes at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Site {
    First,
    Second,
}

impl Site {
    pub(super) const BOTH: [Self; 2] = [Self::First, Self::Second];

    pub(super) fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }

    /// Returns the numbers of its nodes, which are unique in the world.
    pub(super) fn nodes(self) -> Vec<u64> {
        let before = if self == Self::First { 0 } else { SITE_NODES };
        (before + 1..=before + SITE_NODES).collect()
    }

    fn of(node: u64) -> Self {
        if node <= SITE_NODES { Self::First } else { Self::Second }
    }
}

pub(super) fn all_nodes() -> Vec<u64> {
    (1..=2 * SITE_NODES).collect()
}

pub(super) fn address(machine: u64) -> SocketAddr {
    let port = u16::try_from(7_300 + machine).expect("numbers of machines are small");
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// Fault that lasts until it is ended. Several may overlap.
#[derive(Clone, Debug)]
pub(super) enum Trouble {
    /// The nodes have crashed.
    Down(Vec<u64>),
    Paused(u64),
    /// The node reaches no other node of its site.
    Isolated(u64),
    /// The links between the node and the others of its site have a long delay.
    Distant(u64),
    /// The nodes reach no node of the other site.
    Cut(Vec<u64>),
    /// Nothing from this site reaches the other one.
    Mute(Site),
    /// The links between the sites lose, repeat and reorder datagrams.
    Lossy,
    /// The links from this site to the other one have a low rate.
    Narrow(Site),
    SlowDisks(Site),
    /// Only the operator and the other site reach this site.
    Hidden(Site),
}

impl Trouble {
    fn kind(&self) -> Option<FaultKind> {
        match self {
            Self::Down(_) => Some(FaultKind::Kill),
            Self::Paused(_) => Some(FaultKind::Pause),
            Self::Isolated(_) => Some(FaultKind::Isolate),
            Self::Distant(_) => Some(FaultKind::SlowNode),
            Self::Cut(_) => Some(FaultKind::Partition),
            Self::Mute(_) => Some(FaultKind::OneWay),
            Self::Lossy => Some(FaultKind::Loss),
            Self::Narrow(_) => Some(FaultKind::Narrow),
            Self::SlowDisks(_) => Some(FaultKind::SlowDisk),
            Self::Hidden(_) => None,
        }
    }

    /// Changes the policy of the link between two nodes.
    fn impair(&self, from: u64, to: u64, policy: &mut LinkPolicy) {
        let is_local = Site::of(from) == Site::of(to);
        let touches = |node: &u64| from == *node || to == *node;
        match self {
            Self::Isolated(node) => policy.cut |= is_local && touches(node),
            Self::Cut(nodes) => policy.cut |= !is_local && nodes.iter().any(touches),
            Self::Mute(site) => policy.cut |= !is_local && Site::of(from) == *site,
            Self::Distant(node) if is_local && touches(node) => {
                policy.delay_min_us = DISTANT_DELAY_US;
                policy.delay_max_us = DISTANT_DELAY_US;
            }
            Self::Lossy if !is_local => {
                policy.loss = LOSSY_SHARE;
                policy.duplicate = LOSSY_SHARE;
                policy.replay = LOSSY_SHARE;
                policy.delay_max_us = LOSSY_DELAY_US_MAX;
            }
            _ => {}
        }
    }
}

/// Handle of a trouble that has begun.
#[must_use = "the trouble lasts until it is ended"]
pub(super) struct Begun(usize);

/// Two simulated clusters with the same key. Clones are handles to the same ones.
#[derive(Clone)]
pub(super) struct Sites {
    world: World,
    recorder: Recorder,
    disks: Arc<BTreeMap<u64, SimDisk>>,
    security: Security,
    has_small_history: bool,
    lease_reads: bool,
    /// Maximum state that the nodes keep only in memory, in bytes.
    unsaved_size_max: usize,
    /// Log entries that a leader keeps for a node that is away, and that every node keeps.
    log_kept: (u64, u64),
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Present troubles, by their numbers among the faults of the history.
    troubles: BTreeMap<usize, Trouble>,
    running: BTreeSet<u64>,
    paused: BTreeSet<u64>,
    /// Running nodes that have finished their start.
    servers: BTreeMap<u64, Server>,
    machine_count: u64,
    /// Machines of the clients, without those of the operator.
    clients: Vec<u64>,
    effects: Effects,
    failures: Vec<String>,
}

impl Sites {
    pub(super) fn start(
        world: &World,
        recorder: Recorder,
        has_small_history: bool,
        lease_reads: bool,
    ) -> Self {
        let mut random = world.fork_random();
        let new_disk = if random.below(4) == 0 { SimDisk::with_journal } else { SimDisk::new };
        let disk = |node| (node, new_disk(world.fork_random(), SimDiskOptions::default()));
        let disks = Arc::new(all_nodes().into_iter().map(disk).collect());
        let mut key = [0; 32];
        random.fill(&mut key);
        let is_encrypted = random.below(4) == 0;
        let sites = Self {
            world: world.clone(),
            recorder,
            disks,
            security: if is_encrypted {
                Security::shared_key(SharedKey::new(key))
            } else {
                Security::insecure()
            },
            has_small_history,
            lease_reads,
            unsaved_size_max: UNSAVED_SIZES[random.below(UNSAVED_SIZES.len() as u64) as usize],
            log_kept: LOGS_KEPT[random.below(LOGS_KEPT.len() as u64) as usize],
            state: Arc::default(),
        };
        sites.apply_troubles();
        sites
    }

    pub(super) fn clock(&self) -> Runtime {
        self.world.observer()
    }

    /// Starts a machine for clients.
    pub(super) fn client_machine(&self) -> (Runtime, Peer) {
        let number = self.next_machine();
        self.state().clients.push(number);
        self.set_links();
        self.start_machine(number)
    }

    /// Starts a machine from which no site is hidden.
    pub(super) fn operator_machine(&self) -> (Runtime, Peer) {
        self.start_machine(self.next_machine())
    }

    pub(super) fn begin(&self, trouble: Trouble) -> Begun {
        let name = trouble.kind().map_or_else(|| "operator".to_owned(), |kind| kind.to_string());
        let number = self.recorder.begin_event(name, format!("{trouble:?}"));
        if let Trouble::Narrow(site) = trouble {
            // Only once, because this empties the queues.
            self.narrow_links(site);
        }
        {
            let mut state = self.state();
            if let Some(kind) = trouble.kind() {
                *state.effects.entry(kind).or_default() += 1;
            }
            state.troubles.insert(number, trouble);
        }
        self.apply_troubles();
        Begun(number)
    }

    pub(super) fn end(&self, begun: Begun) {
        let Some(trouble) = self.state().troubles.remove(&begun.0) else { return };
        if matches!(trouble, Trouble::Narrow(_)) {
            self.world.widen_links();
        }
        self.recorder.end_event(begun.0);
        self.apply_troubles();
    }

    /// Begins a trouble that ends by itself.
    pub(super) fn suffer(&self, trouble: Trouble, duration: Duration) {
        let begun = self.begin(trouble);
        let sites = self.clone();
        self.clock().spawn("trouble", async move {
            sites.clock().sleep(duration).await;
            sites.end(begun);
        });
    }

    /// Ends all troubles.
    pub(super) fn heal(&self) {
        let numbers: Vec<usize> = self.state().troubles.keys().copied().collect();
        for number in numbers {
            self.end(Begun(number));
        }
    }

    /// Returns the nodes of a site that run and are not paused.
    pub(super) fn servers(&self, site: Site) -> Vec<(u64, Server)> {
        let state = self.state();
        let awake = site.nodes().into_iter().filter(|node| !state.paused.contains(node));
        awake.filter_map(|node| Some((node, state.servers.get(&node)?.clone()))).collect()
    }

    pub(super) fn leader(&self, site: Site) -> Option<u64> {
        let leads = |(_, server): &(u64, Server)| server.node().status().role == Role::Leader;
        self.servers(site).into_iter().find(leads).map(|(node, _)| node)
    }

    /// Returns the highest revision that a running node of the site has applied.
    pub(super) fn newest_revision(&self, site: Site) -> u64 {
        let newest = |(_, server): (u64, Server)| server.node().look(|rows, _| rows.span().newest);
        self.servers(site).into_iter().map(newest).max().unwrap_or_default()
    }

    /// Returns the lowest revision that a running node of the site has in its history.
    pub(super) fn oldest_revision(&self, site: Site) -> u64 {
        let oldest = |(_, server): (u64, Server)| server.node().look(|rows, _| rows.span().oldest);
        self.servers(site).into_iter().map(oldest).min().unwrap_or_default()
    }

    pub(super) fn effects(&self) -> Effects {
        self.state().effects.clone()
    }

    /// Returns the nodes that ended on their own, with the reasons.
    pub(super) fn failures(&self) -> Vec<String> {
        self.state().failures.clone()
    }

    fn next_machine(&self) -> u64 {
        let mut state = self.state();
        state.machine_count += 1;
        FIRST_MACHINE + state.machine_count
    }

    fn start_machine(&self, number: u64) -> (Runtime, Peer) {
        let runtime = self.world.start(number);
        let socket = self.world.bind(number, address(number));
        let peer = Peer::builder(runtime.clone()).security(self.security.clone()).start(socket);
        (runtime, peer.expect("the default settings of a peer are valid"))
    }

    /// Brings nodes, disks and links into the state that the present troubles describe.
    fn apply_troubles(&self) {
        let troubles: Vec<Trouble> = self.state().troubles.values().cloned().collect();
        for node in all_nodes() {
            let is_down =
                troubles.iter().any(|it| matches!(it, Trouble::Down(nodes) if nodes.contains(&node)));
            let is_paused =
                troubles.iter().any(|it| matches!(it, Trouble::Paused(paused) if *paused == node));
            let is_slow =
                troubles.iter().any(|it| matches!(it, Trouble::SlowDisks(site) if *site == Site::of(node)));
            self.disks[&node].set_options(if is_slow { SLOW_DISK } else { SimDiskOptions::default() });
            if is_down {
                self.crash(node);
            } else {
                self.start_node(node);
                self.set_paused(node, is_paused);
            }
        }
        self.set_links();
    }

    fn set_links(&self) {
        let state = self.state();
        self.world.heal_links();
        for from in all_nodes() {
            for to in all_nodes().into_iter().filter(|to| *to != from) {
                let mut policy = LinkPolicy::default();
                (policy.delay_min_us, policy.delay_max_us) =
                    if Site::of(from) == Site::of(to) { LOCAL_DELAYS_US } else { SITE_DELAYS_US };
                for trouble in state.troubles.values() {
                    trouble.impair(from, to, &mut policy);
                }
                self.world.set_link(from, to, policy);
            }
        }
        let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
        for trouble in state.troubles.values() {
            let Trouble::Hidden(site) = trouble else { continue };
            for node in site.nodes() {
                for client in &state.clients {
                    self.world.set_link(*client, node, cut);
                    self.world.set_link(node, *client, cut);
                }
            }
        }
    }

    fn narrow_links(&self, site: Site) {
        let capacity =
            Capacity { rate_bytes_per_s: NARROW_RATE, queue_max: NARROW_QUEUE, ..Capacity::default() };
        for from in site.nodes() {
            for to in site.other().nodes() {
                self.world.set_capacity(from, to, capacity);
            }
        }
    }

    fn set_paused(&self, node: u64, is_paused: bool) {
        if is_paused && self.state().paused.insert(node) {
            self.world.pause(node);
        } else if !is_paused && self.state().paused.remove(&node) {
            self.world.resume(node);
        }
    }

    fn crash(&self, node: u64) {
        let server = {
            let mut state = self.state();
            if !state.running.remove(&node) {
                return;
            }
            state.paused.remove(&node);
            state.servers.remove(&node)
        };
        self.world.crash(node);
        self.disks[&node].crash();
        drop(server);
    }

    fn start_node(&self, node: u64) {
        if !self.state().running.insert(node) {
            return;
        }
        let runtime = self.world.start(node);
        let disk = self.disks[&node].open(&runtime);
        let socket = self.world.bind(node, address(node));
        let members = Site::of(node).nodes().into_iter().map(|node| (node, address(node).to_string()));
        let mut config = NodeConfig::new(node, members.collect());
        config.lease_reads = self.lease_reads;
        config.engine.unsaved_size_max = self.unsaved_size_max;
        (config.log.entries_max, config.log.entries) = self.log_kept;
        let config = ServerConfig::new(config, self.security.clone());
        let sites = self.clone();
        runtime.clone().spawn("node", async move {
            let reason = match Server::start(runtime, disk, socket, config, Arc::new(Literal)).await {
                Ok(server) => {
                    if sites.has_small_history {
                        server.node().limit_history(SMALL_HISTORY);
                    }
                    sites.state().servers.insert(node, server.clone());
                    server.fatal().await
                }
                Err(error) => error.to_string(),
            };
            sites.state().failures.push(format!("node {node}: {reason}"));
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Number below those of the machines of clients.
const FIRST_MACHINE: u64 = 1_000;
/// Least and greatest delay within a site and between the sites, in microseconds.
const LOCAL_DELAYS_US: (u32, u32) = (50, 500);
const SITE_DELAYS_US: (u32, u32) = (5_000, 6_000);
/// Delay of [`Trouble::Distant`], in microseconds.
const DISTANT_DELAY_US: u32 = 200_000;
/// Probability of each fault of [`Trouble::Lossy`], per million, and its greatest delay in microseconds.
const LOSSY_SHARE: u32 = 150_000;
const LOSSY_DELAY_US_MAX: u32 = 80_000;
/// Rate of [`Trouble::Narrow`] in bytes per second, and the longest time that a datagram waits for it.
const NARROW_RATE: u64 = 300_000;
const NARROW_QUEUE: Duration = Duration::from_millis(20);
const SLOW_DISK: SimDiskOptions =
    SimDiskOptions { sync_time_min: Duration::from_millis(80), sync_time_max: Duration::from_millis(160) };
/// Limits of a small history: a few seconds of the workload.
const SMALL_HISTORY: HistoryLimits = HistoryLimits { size_max: 16 << 10, ..HistoryLimits::DEFAULT };
/// Limits on unsaved state, in bytes. A node that restarts applies its log again from the last save.
const UNSAVED_SIZES: [usize; 2] = [2_000, 256 * 1024];
/// Values of [`Sites::log_kept`]. With the second one, a node that was away needs a snapshot.
const LOGS_KEPT: [(u64, u64); 2] = [(300, 100), (20, 8)];
