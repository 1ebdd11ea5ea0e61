//! Nodes with the interface for bytes on the machines of `jepsen_sim`, and the requests that scripted tests make.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use jepsen_sim::Machines;
use raft_node::command::{Record, SESSIONS_MAX};
use raft_node::config::Timers;
use raft_node::disk::Disk;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::machine::{ApplyContext, Rows, StateMachine};
use raft_node::outcome::{OpenOutcome, WriteOutcome};
use raft_node::resolver::{KnownAddresses, Literal, NameCache};
use raft_node::status::{Phase, Role, Status};
use raft_node::{Boot, ChangeError, Host, MemberChange, Node, NodeConfig, StartError};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::driver::names;
use rpc_core::peer::Peer;
use rpc_core::runtime::{BoxFuture, Instant, Runtime};
use rpc_core::security::Security;
use rpc_core::sim::{World, sweep};

use crate::support::counter::{Counter, add, number};

/// Highest format level of this version.
pub(crate) const LEVEL: u8 = 11;
/// Time limit for any condition that a test waits for, in virtual time.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// Nodes in a simulated world, by number. A node keeps its number, address and disk even if its id changes.
pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) observer: Runtime,
    pub(crate) nodes: BTreeMap<u64, Node<Machine>>,
    /// Nodes whose counters are wrong.
    pub(crate) miscounting: BTreeSet<u64>,
    /// Nodes that get a different address than [`address`] at their next start.
    pub(crate) moved: BTreeSet<u64>,
    /// Two nodes that get each other's address at their next start.
    pub(crate) exchanged: Option<[u64; 2]>,
    /// Names of the nodes. If there are any, the members are listed with them, and not with addresses.
    pub(crate) names: Option<Names>,
    /// Size of the session table of nodes that are started next.
    pub(crate) sessions_max: usize,
    /// Highest format level of nodes that are started next.
    pub(crate) level_max: u8,
    runtimes: BTreeMap<u64, Runtime>,
    machines: Machines,
    configure: fn(&mut NodeConfig),
}

/// State machine with counters, which are wrong on some nodes.
pub(crate) struct Machine {
    is_wrong: bool,
    sessions_max: usize,
    level_max: u8,
}

impl StateMachine for Machine {
    fn apply(&self, context: &ApplyContext, rows: &mut dyn Rows, command: &Bytes) -> io::Result<Bytes> {
        if self.is_wrong {
            rows.put(b"wrong", Bytes::from_static(b"row"))?;
        }
        Counter.apply(context, rows, command)
    }

    fn sessions_max(&self) -> usize {
        self.sessions_max
    }

    fn level_max(&self) -> u8 {
        self.level_max
    }
}

/// Resolver that knows addresses, and names like `node4:7301` from the second request on, since lookups take
/// time.
#[derive(Default)]
pub(crate) struct LateNames {
    pub(crate) asked: Mutex<BTreeSet<String>>,
}

impl KnownAddresses for LateNames {
    fn resolve(&self, address: &str) -> Option<SocketAddr> {
        let name = address.strip_circumfix("node", ":7301");
        let Some(number) = name.and_then(|number| number.parse().ok()) else {
            return Literal.resolve(address);
        };
        let is_new = self.asked.lock().expect("no panic before").insert(address.to_owned());
        (!is_new).then(|| self::address(number))
    }
}

/// Names like `node1:7301`, as a name server knows them.
#[derive(Clone, Default)]
pub(crate) struct Names(Arc<Mutex<BTreeMap<String, SocketAddr>>>);

impl Names {
    pub(crate) fn set(&self, name: String, address: SocketAddr) {
        self.0.lock().expect("no panic before").insert(name, address);
    }
}

impl names::Resolver for Names {
    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        let found = self.0.lock().expect("no panic before").get(&name).copied();
        let answer = found.map(|address| vec![address]).ok_or_else(|| io::Error::other("no such host"));
        Box::pin(ready(answer))
    }
}

impl Cluster {
    /// Creates `count` nodes with empty disks, without starting them.
    pub(crate) fn new(seed: u64, count: u64) -> Self {
        Self::with(seed, count, |_| {})
    }

    /// As [`Cluster::new`], but changes every node's configuration.
    pub(crate) fn with(seed: u64, count: u64, configure: fn(&mut NodeConfig)) -> Self {
        let machines = Machines::new(seed, count);
        let world = machines.world().clone();
        if std::env::var_os("TRACE").is_some_and(|value| !value.is_empty()) {
            world.print_trace(|line| eprintln!("{line}"));
        }
        let observer = world.observer();
        let (nodes, miscounting, moved) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let (sessions_max, level_max, runtimes) = (SESSIONS_MAX, LEVEL, BTreeMap::new());
        Self {
            world,
            observer,
            nodes,
            miscounting,
            moved,
            exchanged: None,
            names: None,
            sessions_max,
            level_max,
            runtimes,
            machines,
            configure,
        }
    }

    /// Starts a cluster of three and waits for a leader. Returns its number.
    pub(crate) fn three(seed: u64) -> (Self, u64) {
        Self::started(seed, 3, |_| {})
    }

    /// As [`Cluster::three`], with `count` nodes and their configuration.
    pub(crate) fn started(seed: u64, count: u64, configure: fn(&mut NodeConfig)) -> (Self, u64) {
        let mut cluster = Self::with(seed, count, configure);
        cluster.start_all();
        let leader = cluster.leader();
        (cluster, leader)
    }

    pub(crate) fn numbers(&self) -> Vec<u64> {
        self.machines.ids()
    }

    /// Returns the numbers of all nodes except `number`. There must be `COUNT` of them.
    pub(crate) fn others<const COUNT: usize>(&self, number: u64) -> [u64; COUNT] {
        let others: Vec<u64> = self.numbers().into_iter().filter(|other| *other != number).collect();
        others.try_into().expect("as many nodes as the test expects")
    }

    pub(crate) fn start_all(&mut self) {
        for number in self.numbers() {
            self.start(number);
        }
    }

    pub(crate) fn start(&mut self, number: u64) {
        self.try_start(number).expect("the node starts");
    }

    /// Starts `number` with a different configuration.
    pub(crate) fn start_with(&mut self, number: u64, configure: fn(&mut NodeConfig)) {
        let usual = std::mem::replace(&mut self.configure, configure);
        self.start(number);
        self.configure = usual;
    }

    pub(crate) fn try_start(&mut self, number: u64) -> Result<(), StartError> {
        let Host { runtime, disk, socket, .. } = self.machines.boot(number, self.address(number));
        self.runtimes.insert(number, runtime.clone());
        if let Some(names) = &self.names {
            names.set(self.listed(number), self.address(number));
        }
        let members = self.numbers().into_iter().map(|it| (it, self.listed(it))).collect();
        let mut config = NodeConfig::new(number, members);
        config.engine.unsaved_size_max = UNSAVED_SIZE_MAX;
        (self.configure)(&mut config);
        let is_wrong = self.miscounting.contains(&number);
        let machine = Machine { is_wrong, sessions_max: self.sessions_max, level_max: self.level_max };
        let known: Arc<dyn KnownAddresses> = match self.names.clone() {
            Some(names) => {
                Arc::new(NameCache::with_resolver(runtime.clone(), self.address(number), Arc::new(names)))
            }
            None => Arc::new(LateNames::default()),
        };
        let starting = runtime.clone().spawn("start", async move {
            let boot = Boot::open(runtime.clone(), disk, Arc::new(machine), config).await?;
            let peer = Peer::builder(runtime)
                .services(boot.services())
                .security(Security::insecure())
                .start(socket)
                .expect("method names differ");
            Ok(boot.start(peer, known))
        });
        let node = self.world.run(async move { starting.await.expect("the start ends") })?;
        self.nodes.insert(number, node);
        Ok(())
    }

    /// Returns the address of a node in the configurations: its name, if the cluster has names.
    pub(crate) fn listed(&self, number: u64) -> String {
        match &self.names {
            Some(_) => format!("node{number}:7301"),
            None => self.address(number).to_string(),
        }
    }

    /// Returns the address at which a node listens if it is started now.
    pub(crate) fn address(&self, number: u64) -> SocketAddr {
        let place = match self.exchanged {
            Some([one, two]) if number == one => two,
            Some([one, two]) if number == two => one,
            _ => number,
        };
        let mut address = address(place);
        if self.moved.contains(&number) {
            address.set_port(8301);
        }
        address
    }

    /// Cuts the power of a node and returns a copy of its disk.
    pub(crate) fn copy_disk(&mut self, number: u64) -> SimDisk {
        self.crash(number);
        self.machines.disk(number).copy()
    }

    /// Cuts the power of a node. Data that was not durable may be lost.
    pub(crate) fn crash(&mut self, number: u64) {
        self.nodes.remove(&number);
        self.machines.cut_power(number);
    }

    /// Cuts the power of all nodes.
    pub(crate) fn crash_all(&mut self) {
        for number in self.numbers() {
            self.crash(number);
        }
    }

    /// Cuts the power of a node, and starts it again.
    pub(crate) fn restart(&mut self, number: u64) {
        self.crash(number);
        self.start(number);
    }

    /// As [`Cluster::restart`], with another disk.
    pub(crate) fn restart_with(&mut self, number: u64, disk: SimDisk) {
        self.crash(number);
        self.machines.replace_disk(number, disk);
        self.start(number);
    }

    /// As [`Cluster::restart`], with an empty disk. Returns when the node knows that its data is lost.
    pub(crate) fn restart_empty(&mut self, number: u64) {
        self.wipe(number);
        self.start(number);
        self.until("it knows that it was lost", |cluster| {
            matches!(cluster.status(number).phase, Phase::Replaced { .. })
        });
    }

    /// Stops a node and replaces its disk with an empty one.
    pub(crate) fn wipe(&mut self, number: u64) {
        self.crash(number);
        self.machines.disk(number).wipe();
    }

    /// Swaps the disks of two nodes.
    pub(crate) fn swap_disks(&mut self, one: u64, two: u64) {
        let other = self.machines.replace_disk(two, self.machines.disk(one).clone());
        self.machines.replace_disk(one, other);
    }

    /// Gives `number` the disk of the same node in another cluster. Returns its previous disk.
    pub(crate) fn take_disk(&mut self, number: u64, other: &Self) -> SimDisk {
        self.machines.replace_disk(number, other.machines.disk(number).clone())
    }

    pub(crate) fn give_disk(&mut self, number: u64, disk: SimDisk) {
        self.machines.replace_disk(number, disk);
    }

    /// Opens the disk of a stopped node.
    pub(crate) fn open_disk(&self, number: u64) -> Disk {
        self.machines.disk(number).open(&self.observer)
    }

    /// Makes the next sync of a node's disk fail.
    pub(crate) fn fail_disk(&self, number: u64) {
        self.machines.disk(number).fail_syncs(1);
    }

    /// Sets the free space on a node's disk in bytes. With 0, its syncs fail.
    pub(crate) fn set_free(&self, number: u64, bytes: u64) {
        self.machines.disk(number).set_free(bytes);
    }

    /// Sets the duration of every sync of a node's disk.
    pub(crate) fn slow_disk(&self, number: u64, sync_time: Duration) {
        let options = SimDiskOptions { sync_time_min: sync_time, sync_time_max: sync_time };
        self.machines.disk(number).set_options(options);
    }

    /// Begins or ends a time in which no sync of a node returns.
    pub(crate) fn stall_disk(&self, number: u64, is_stalled: bool) {
        self.machines.disk(number).set_stalled(is_stalled);
    }

    /// Cuts `number` off from all others, in both directions.
    pub(crate) fn isolate(&self, number: u64) {
        self.machines.partition(&[number]);
    }

    /// Sets the time that messages between two nodes take in each direction.
    pub(crate) fn link(&self, one: u64, two: u64, time: Duration) {
        let time = time.as_micros() as u32;
        let policy = LinkPolicy { delay_min_us: time, delay_max_us: time, ..LinkPolicy::default() };
        self.world.set_link(one, two, policy);
        self.world.set_link(two, one, policy);
    }

    pub(crate) fn heal(&self) {
        self.machines.heal_links();
    }

    pub(crate) fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T {
        self.world.run(future)
    }

    /// Runs the world for this virtual time.
    pub(crate) fn pass(&self, time: Duration) {
        let observer = self.observer.clone();
        self.run(async move { observer.sleep(time).await });
    }

    pub(crate) fn status(&self, number: u64) -> Status {
        self.nodes[&number].status()
    }

    /// Runs the world until `condition` holds.
    pub(crate) fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let end = self.world.now() + PATIENCE;
        while !condition(self) {
            let states: Vec<_> = self.nodes.values().map(Node::status).collect();
            assert!(self.world.now() < end, "waited in vain until {what}; {states:#?}");
            self.pass(Duration::from_millis(10));
        }
    }

    /// Returns the number of the leader that a majority follows.
    pub(crate) fn leader(&self) -> u64 {
        self.until("a majority follows one leader", |cluster| cluster.led().is_some());
        self.led().expect("just seen")
    }

    pub(crate) fn led(&self) -> Option<u64> {
        let majority = self.numbers().len() / 2 + 1;
        let leads = |number: &&u64| self.status(**number).role == Role::Leader;
        let leader = *self.nodes.keys().filter(leads).max_by_key(|number| self.status(**number).vote.term)?;
        let id = self.status(leader).id;
        let follows = |number: &&u64| self.status(**number).leader.is_some_and(|it| it.id == id);
        (self.nodes.keys().filter(follows).count() >= majority).then_some(leader)
    }

    pub(crate) fn other_than(&self, number: u64) -> u64 {
        *self.nodes.keys().find(|other| **other != number).expect("there are several")
    }

    /// Waits until all running nodes have the same state.
    pub(crate) fn agree(&self) {
        self.until("all nodes hold the same state", |cluster| {
            let mut states = cluster.nodes.values().map(Node::status);
            let first = states.next().expect("a node runs");
            first.applied.is_some()
                && states.all(|it| (it.applied, it.state_hash) == (first.applied, first.state_hash))
        });
    }

    /// Sends a request to node `number`, with a deadline in `time` from now. Returns the answer.
    pub(crate) fn ask<T, F>(
        &self,
        number: u64,
        time: Duration,
        request: impl FnOnce(Node<Machine>, Instant) -> F,
    ) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.run(request(self.nodes[&number].clone(), self.deadline(number, time)))
    }

    /// Changes the members or the leader through node `number`.
    pub(crate) fn change(
        &self,
        number: u64,
        change: MemberChange,
        time: Duration,
    ) -> Result<u64, ChangeError> {
        self.ask(number, time, async move |node, deadline| node.change(change, deadline).await)
    }

    /// Replaces member `old`, whose disk is empty, through node `number`.
    pub(crate) fn replace(&self, number: u64, old: u64, time: Duration) -> Result<u64, ChangeError> {
        self.change(number, MemberChange::Replace { old, address: None }, time)
    }

    /// Returns the time in `time` from now on the clock of node `number`.
    pub(crate) fn deadline(&self, number: u64, time: Duration) -> Instant {
        self.runtimes[&number].now() + time
    }

    /// Opens a session through node `number`.
    pub(crate) fn open(&self, number: u64, nonce: u128) -> Session {
        match self.ask(number, PATIENCE, async move |node, deadline| node.open_session(nonce, deadline).await)
        {
            OpenOutcome::Opened { session } => Session { id: session, sequence: 0 },
            other => panic!("not opened: {other:?}"),
        }
    }

    /// Writes (session, sequence), which adds `amount` to the counter `name`.
    pub(crate) fn write(
        &self,
        number: u64,
        session: u64,
        sequence: u64,
        amount: u64,
        time: Duration,
    ) -> WriteOutcome {
        // A stopped node does not answer even at the deadline, so the caller has its own timeout.
        let (observer, patience) = (self.observer.clone(), time + Duration::from_secs(1));
        self.ask(number, time, async move |node, deadline| {
            let write = node.write(session, sequence, 1, add("x", amount), deadline);
            observer.timeout(patience, write).await.unwrap_or(WriteOutcome::Unknown)
        })
    }

    pub(crate) fn resolve(&self, number: u64, session: u64, sequence: u64, time: Duration) -> WriteOutcome {
        self.ask(number, time, async move |node, deadline| node.resolve(session, sequence, deadline).await)
    }

    /// Adds 1 to the counter `name` through node `number`. Earlier answers of the session are dropped.
    pub(crate) fn add_row(&self, number: u64, session: &mut Session, name: &str) {
        session.sequence += 1;
        let (id, sequence, body) = (session.id, session.sequence, add(name, 1));
        self.ask(number, PATIENCE, async move |node, deadline| {
            node.write(id, sequence, sequence, body, deadline).await
        });
    }

    /// Adds `amount` through node `number`. Returns the new value of the counter.
    pub(crate) fn add(&self, number: u64, session: &mut Session, amount: u64) -> u64 {
        session.sequence += 1;
        match self.write(number, session.id, session.sequence, amount, PATIENCE) {
            WriteOutcome::Settled(record) => value(&record),
            other => panic!("not settled: {other:?}"),
        }
    }
}

/// Configures a node for a test that mostly waits. Heartbeats would take most of its CPU time, so Raft's timers are
/// longer, except in the full sweep.
pub(crate) fn idle(config: &mut NodeConfig) {
    config.timers = sweep::pick(Timers::for_round_trip(Duration::from_millis(1_500)), Timers::default());
}

/// Session with the last used sequence.
pub(crate) struct Session {
    pub(crate) id: u64,
    pub(crate) sequence: u64,
}

/// Returns the counter's value in a record.
pub(crate) fn value(record: &Record) -> u64 {
    number(&record.detail)
}

pub(crate) fn address(number: u64) -> SocketAddr {
    Machines::address(number)
}

/// Maximum size of the unsaved state in bytes. It is small, so that tests with a few hundred writes include
/// many saves.
const UNSAVED_SIZE_MAX: usize = 2_000;
