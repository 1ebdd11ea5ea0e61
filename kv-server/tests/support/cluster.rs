//! Cluster of servers in a simulated world.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Consistency, GetRequest, KvClient, KvClusterClient, KvError, KvNodeClient, OpenRequest, Opened,
    ResolveRequest, Resolved, Status, WriteAnswer, WriteOp, WriteReply, WriteRequest,
};
use kv_client::{Client, Outcome};
use kv_server::server::{LocalServer, Server, ServerConfig};
use raft_node::NodeConfig;
use raft_node::config::Timers;
use raft_node::disk::Disk;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::resolver::Literal;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use rpc_core::sim::{OBSERVER, World, sweep};

use crate::support::poll;

pub(crate) const ALL: [u64; 3] = [1, 2, 3];
/// Time limit of any operation, in virtual time.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);
/// Time limit of one call.
pub(crate) const CALL: Duration = Duration::from_secs(5);

/// Cluster in its own simulated world, with a client.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) clock: Runtime,
    pub(crate) client: Peer,
    disks: Arc<BTreeMap<u64, SimDisk>>,
    servers: Arc<Mutex<BTreeMap<u64, (Server, Runtime)>>>,
    configure: fn(&mut ServerConfig),
}

/// Runs `test` on a cluster of `count` nodes, all of them started.
pub(crate) fn on_cluster<F>(seed: u64, count: u64, test: impl FnOnce(Cluster) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    simulate(seed, count, |_| {}, test);
}

/// As [`on_cluster`], for a test that mostly waits.
pub(crate) fn on_idle_cluster<F>(seed: u64, count: u64, test: impl FnOnce(Cluster) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    simulate(seed, count, idle, test);
}

/// Makes Raft's timers longer, except in the full sweep. Heartbeats would take most CPU time of a test that waits.
pub(crate) fn idle(config: &mut ServerConfig) {
    config.node.timers = sweep::pick(Timers::for_round_trip(Duration::from_millis(1_000)), Timers::default());
}

/// As [`on_cluster`], with settings of the nodes.
pub(crate) fn simulate<F>(
    seed: u64,
    count: u64,
    configure: fn(&mut ServerConfig),
    test: impl FnOnce(Cluster) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    simulate_boxed(seed, count, configure, Box::new(|cluster| Box::pin(test(cluster))));
}

/// Not generic, so that it is not compiled again for each test.
fn simulate_boxed(
    seed: u64,
    count: u64,
    configure: fn(&mut ServerConfig),
    test: Box<dyn FnOnce(Cluster) -> rpc_core::runtime::BoxFuture<()> + '_>,
) {
    let world = World::new(seed);
    let clock = world.observer();
    let socket = world.bind(OBSERVER, SocketAddr::from((Ipv4Addr::LOCALHOST, 9_000)));
    let mut config = ServerConfig::new(NodeConfig::new(1, Vec::new()), Security::insecure());
    configure(&mut config);
    let client = Peer::builder(clock.clone()).security(config.security).start(socket).unwrap();
    let disk = |node| (node, SimDisk::new(world.fork_random(), SimDiskOptions::default()));
    let disks = Arc::new((1..=count).map(disk).collect());
    let cluster = Cluster { world: world.clone(), clock, client, disks, servers: Arc::default(), configure };
    let started = cluster.clone();
    let test = test(cluster);
    world.run(async move {
        for node in 1..=count {
            started.start(node).await;
        }
        test.await;
    });
}

/// Returns the two other nodes of three.
pub(crate) fn others(node: u64) -> Vec<u64> {
    ALL.into_iter().filter(|other| *other != node).collect()
}

pub(crate) fn address(node: u64) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 7_300 + u16::try_from(node).unwrap()))
}

pub(crate) fn key(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Request for the value of a key.
pub(crate) fn get(name: &str, consistency: Consistency) -> GetRequest {
    GetRequest { key: key(name), consistency }
}

pub(crate) fn put(name: &str, value: &str) -> WriteOp {
    WriteOp::Put { key: key(name), value: key(value) }
}

impl Cluster {
    /// Starts another cluster in the same world, whose nodes have these ids.
    pub(crate) async fn other_site(&self, nodes: &[u64]) -> Self {
        let disk = |node: &u64| (*node, SimDisk::new(self.world.fork_random(), SimDiskOptions::default()));
        let site = Self {
            disks: Arc::new(nodes.iter().map(disk).collect()),
            servers: Arc::default(),
            ..self.clone()
        };
        for node in nodes {
            site.start(*node).await;
        }
        site
    }

    /// Starts `count` nodes in the same world, whose stores keep their values in journal files.
    pub(crate) async fn with_journals(&self, count: u64) -> Self {
        let disk = |node| (node, SimDisk::with_journal(self.world.fork_random(), SimDiskOptions::default()));
        let site = Self {
            disks: Arc::new((1..=count).map(disk).collect()),
            servers: Arc::default(),
            ..self.clone()
        };
        for node in 1..=count {
            site.start(node).await;
        }
        site
    }

    /// Changes several bytes wherever the files of a node have `marker`.
    pub(crate) fn rot(&self, node: u64, marker: &str) {
        self.disks[&node].rot_at(marker.as_bytes(), 0, &[0xff; 6]);
    }

    /// Starts a node. A restarted node keeps its disk.
    pub(crate) async fn start(&self, node: u64) {
        self.start_with(node, |_| {}).await;
    }

    /// Crashes a node, and starts it with further settings.
    pub(crate) async fn restart_with(&self, node: u64, change: impl FnOnce(&mut ServerConfig)) {
        self.crash(node);
        self.start_with(node, change).await;
    }

    /// As [`Cluster::start`], with further settings of this node.
    pub(crate) async fn start_with(&self, node: u64, change: impl FnOnce(&mut ServerConfig)) {
        let runtime = self.world.start(node);
        let socket = self.world.bind(node, address(node));
        let disk = self.disks[&node].open(&runtime);
        let members = self.disks.keys().map(|id| (*id, address(*id).to_string())).collect();
        let mut config = ServerConfig::new(NodeConfig::new(node, members), Security::insecure());
        config.node.engine.unsaved_size_max = UNSAVED_SIZE_MAX;
        (self.configure)(&mut config);
        change(&mut config);
        let starting = Server::start(runtime.clone(), disk, socket, config, Arc::new(Literal));
        let server = runtime.spawn("start", starting).await.unwrap().unwrap();
        self.servers.lock().unwrap().insert(node, (server, runtime));
    }

    /// Cuts the power of a node.
    pub(crate) fn crash(&self, node: u64) {
        self.world.crash(node);
        self.disks[&node].crash();
        self.servers.lock().unwrap().remove(&node);
    }

    /// Returns a copy of a node's disk.
    pub(crate) fn disk(&self, node: u64) -> Disk {
        self.disks[&node].copy().open(&self.clock)
    }

    /// Empties the disk of a crashed node.
    pub(crate) fn wipe(&self, node: u64) {
        self.disks[&node].wipe();
    }

    /// Returns the cluster on images of its disks. All nodes must have crashed, and only one of the two may run at a time.
    pub(crate) fn copy(&self) -> Self {
        let disks = self.disks.iter().map(|(node, disk)| (*node, disk.copy()));
        Self { disks: Arc::new(disks.collect()), servers: Arc::default(), ..self.clone() }
    }

    /// Makes the next sync of a node's disk fail.
    pub(crate) fn fail_disk(&self, node: u64) {
        self.disks[&node].fail_syncs(1);
    }

    /// Sets the duration of the syncs that begin from now on, on all disks.
    #[cfg(feature = "http")]
    pub(crate) fn set_sync_times(&self, options: SimDiskOptions) {
        for disk in self.disks.values() {
            disk.set_options(options);
        }
    }

    /// Sets the duration of the syncs that begin from now on, on a node's disk.
    pub(crate) fn set_sync_time(&self, node: u64, time: Duration) {
        self.disks[&node].set_options(SimDiskOptions { sync_time_min: time, sync_time_max: time });
    }

    /// Sets the free space on a node's disk.
    pub(crate) fn set_free(&self, node: u64, bytes: u64) {
        self.disks[&node].set_free(bytes);
    }

    /// Returns a copy of all that is on a node's disk. The node keeps running.
    pub(crate) fn disk_image(&self, node: u64) -> Disk {
        self.disks[&node].copy().open(&self.clock)
    }

    pub(crate) fn server(&self, node: u64) -> Server {
        self.servers.lock().unwrap()[&node].0.clone()
    }

    /// Returns the runtime of a running node. Its tasks end when the node crashes.
    pub(crate) fn runtime(&self, node: u64) -> Runtime {
        self.servers.lock().unwrap()[&node].1.clone()
    }

    /// Returns a runtime and the disk of a crashed node. Crash it again before it starts.
    pub(crate) fn offline(&self, node: u64) -> (Runtime, Disk) {
        let runtime = self.world.start(node);
        let disk = self.disks[&node].open(&runtime);
        (runtime, disk)
    }

    /// Returns a node as its port sees it. Each call creates another port, with its own sessions.
    pub(crate) fn port(&self, node: u64) -> LocalServer {
        LocalServer::of(&self.server(node), &self.clock)
    }

    /// Returns a client for the service of one node.
    pub(crate) fn at(&self, node: u64) -> KvClient {
        KvClient::new(self.client.remote(address(node)))
    }

    pub(crate) fn node_at(&self, node: u64) -> KvNodeClient {
        KvNodeClient::new(self.client.remote(address(node)))
    }

    pub(crate) fn admin_at(&self, node: u64) -> KvClusterClient {
        KvClusterClient::new(self.client.remote(address(node)))
    }

    pub(crate) async fn status(&self, node: u64) -> Option<Status> {
        self.node_at(node).status().timeout(CALL).await.ok()
    }

    /// Waits until `check` returns a value.
    pub(crate) async fn eventually<T, F: Future<Output = Option<T>>>(
        &self,
        what: &str,
        check: impl Fn() -> F,
    ) -> T {
        poll::eventually(&self.clock, DEADLINE, what, check).await
    }

    /// Waits until all of `nodes` are ready and report the same leader, which is one of them. Returns its id.
    pub(crate) async fn leader(&self, nodes: &[u64]) -> u64 {
        self.eventually("one leader", async || {
            let mut leaders = Vec::new();
            for node in nodes {
                let status = self.status(*node).await?;
                leaders.push(status.leader.filter(|_| status.ready)?.id);
            }
            let leader = *leaders.first()?;
            (nodes.contains(&leader) && leaders.iter().all(|other| *other == leader)).then_some(leader)
        })
        .await
    }

    /// Opens a session through `node`, which must serve now or soon.
    pub(crate) async fn session(&self, node: u64) -> Session {
        let nonce = self.clock.random_u128();
        let opened = self
            .eventually("a session", async || {
                self.at(node).open_session(OpenRequest { nonce }).timeout(CALL).await.ok()
            })
            .await;
        Session { cluster: self.clone(), opened }
    }

    /// Waits until all nodes follow one leader, and opens a session through it.
    pub(crate) async fn session_of_leader(&self) -> (u64, Session) {
        let nodes: Vec<u64> = self.disks.keys().copied().collect();
        let leader = self.leader(&nodes).await;
        (leader, self.session(leader).await)
    }

    /// Returns the value of a key, read through `node`.
    pub(crate) async fn get(&self, node: u64, name: &str) -> Option<Bytes> {
        let request = get(name, Consistency::Linearizable);
        let reply = self
            .eventually("a read", async || self.at(node).get(request.clone()).timeout(CALL).await.ok())
            .await;
        reply.value.map(|versioned| versioned.value)
    }

    /// Returns a client of the whole cluster.
    pub(crate) fn library(&self) -> Client {
        let endpoints = self.disks.keys().map(|node| address(*node).into());
        Client::builder(self.clock.clone(), self.client.clone()).endpoints(endpoints).build()
    }

    /// Returns a client of the whole cluster with a socket of its own.
    pub(crate) fn connect(&self, port: u16, security: Security) -> (Client, Peer) {
        let socket = self.world.bind(OBSERVER, SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let peer = Peer::builder(self.clock.clone()).security(security).start(socket).unwrap();
        let endpoints = self.disks.keys().map(|node| address(*node).into());
        (Client::builder(self.clock.clone(), peer.clone()).endpoints(endpoints).build(), peer)
    }

    /// Writes continuously for `time`, as a program with the client library does. Returns the longest time
    /// without an answer.
    pub(crate) async fn longest_outage(&self, time: Duration) -> Duration {
        let client = self.library();
        let (begun, mut answered, mut longest) = (self.clock.now(), self.clock.now(), Duration::ZERO);
        while self.clock.now() - begun < time {
            if let Outcome::Committed { .. } = client.put(key("k"), key("v")).await {
                longest = longest.max(self.clock.now() - answered);
                answered = self.clock.now();
            }
            self.clock.sleep(Duration::from_millis(20)).await;
        }
        longest.max(self.clock.now() - answered)
    }

    /// Cuts the links between a node and all other nodes, in both directions. The client can still reach it.
    pub(crate) fn isolate(&self, node: u64) {
        for other in self.disks.keys().filter(|other| **other != node) {
            let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
            self.world.set_link(node, *other, cut);
            self.world.set_link(*other, node, cut);
        }
    }
}

/// Session whose writes are numbered by the test.
pub(crate) struct Session {
    cluster: Cluster,
    pub(crate) opened: Opened,
}

impl Session {
    pub(crate) fn request(&self, sequence: u64, op: WriteOp) -> WriteRequest {
        let Opened { cluster, session, .. } = self.opened;
        WriteRequest { cluster, session, sequence, floor: 1, op }
    }

    /// Sends a write to `node` once, without retries.
    pub(crate) async fn attempt(
        &self,
        node: u64,
        sequence: u64,
        op: WriteOp,
    ) -> Result<WriteAnswer, CallError<KvError>> {
        let request = self.request(sequence, op);
        self.cluster.at(node).write(request.clone()).timeout(CALL).once().await
    }

    /// Asks `node` for the outcome of a write. If it has none, the write is rolled back.
    pub(crate) async fn resolve(&self, node: u64, sequence: u64) -> Resolved {
        let Opened { cluster, session, .. } = self.opened;
        let request = ResolveRequest { cluster, session, sequence, floor: 0 };
        self.cluster.at(node).resolve(request).timeout(CALL).await.unwrap()
    }

    /// Writes through `node`, which must serve. Returns the outcome.
    pub(crate) async fn write(&self, node: u64, sequence: u64, op: WriteOp) -> WriteReply {
        self.attempt(node, sequence, op).await.unwrap().reply
    }
}

/// Maximum size of the unsaved state in bytes. It is small, so that tests with a few hundred writes include
/// many saves.
const UNSAVED_SIZE_MAX: usize = 2_000;
