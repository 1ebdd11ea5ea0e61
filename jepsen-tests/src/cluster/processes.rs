//! Real `kv-server` processes on loopback, with real disks. Nodes are killed with SIGKILL and paused with
//! SIGSTOP. Links are broken by seeded policies inside the nodes' sockets, which are set through the service
//! of the store. A run may give each node a separate disk, which can be filled or lose its power.
//!
//! All processes end together with this one, however it ends: dropped children are killed, and each node
//! stops when the pipe that this process holds is closed.

mod disk;
mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::try_join_all;
use kv_client::api::{
    FaultsReply, FaultsRequest, KvClusterClient, KvError, KvNodeClient, LinkFault, MemberChange,
};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::driver::fault::{Direction, FaultHits, LinkPolicy};
use rpc_core::driver::key_file;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::random::SeededRandom;
use rpc_core::rpc::CallError;
use rpc_core::runtime::{BoxFuture, Runtime};
use rpc_core::security::{Security, SharedKey};
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use self::disk::Disk;
use super::operator::Away;
use super::ports::free_addresses;
use super::{Cluster, ClusterError, Connection, Hits, LinkState};
use crate::plan::{Fault, FaultKind};

/// Time limit for a running node to apply its link faults. A starting node opens its disk first, which takes
/// long on a busy machine.
const OBEDIENCE: Duration = Duration::from_secs(30);
/// Time limit for one request to a node.
const ATTEMPT: Duration = Duration::from_millis(250);
/// Time limit for a node to stop on request.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for a leader to transfer its leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval of the check for nodes that ended because their disk was full.
const SUPERVISION_PAUSE: Duration = Duration::from_millis(100);
/// Part of the last log line of such a node.
const NO_SPACE: &str = "No space left on device";
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// Cluster of processes. Clones are handles to the same cluster; dropping the last one ends the processes.
#[derive(Clone)]
pub struct ProcessCluster {
    inner: Arc<Inner>,
}

struct Inner {
    runtime: Runtime,
    program: PathBuf,
    /// Folder with one data folder per node.
    data: PathBuf,
    /// Separate disks of the nodes, if the run uses them.
    disks: BTreeMap<u64, Disk>,
    /// Folder with the log files of the nodes.
    logs: PathBuf,
    seed: u64,
    /// File with the key shared by nodes and clients.
    key_file: PathBuf,
    security: Security,
    /// Addresses of the nodes for UDP, and of their HTTP ports.
    addresses: BTreeMap<u64, SocketAddr>,
    has_ports: bool,
    admin: Peer,
    state: Mutex<State>,
    /// Held while processes are ended and started.
    restart_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    nodes: BTreeMap<u64, Node>,
    away: Away,
    /// Nodes with flipped bits in their files; true once the node detected them.
    flipped: BTreeMap<u64, bool>,
    /// Nodes to be started with `--rebuild`.
    rebuilding: BTreeSet<u64>,
    /// Set when no process may be started any more.
    is_over: bool,
    links: LinkState,
    /// Hits by processes that have ended.
    hits_before: FaultHits,
    failures: Vec<String>,
    /// Number of nodes hit, by kind of fault.
    others: BTreeMap<FaultKind, u64>,
}

#[derive(Default)]
struct Node {
    process: Option<Child>,
    is_paused: bool,
    /// Killed by a fault, to be started again.
    is_killed: bool,
    /// The disk is full now.
    is_full: bool,
    /// The disk was full at some time while this process ran, so the process may end because of it.
    was_full: bool,
    /// The process ended because the disk was full, and must be started again.
    is_starved: bool,
    /// The process ended because the node could not be rebuilt yet.
    has_given_up: bool,
    /// Number of processes started for this node.
    generations: u64,
    /// Set once this process draws its faults from the seed of the run.
    is_seeded: bool,
    /// Hits at the last request.
    hits: FaultHits,
}

impl Node {
    /// Returns whether the process, whose end `words` describe, has ended because a fault filled its disk.
    fn has_starved(&self, words: &str) -> bool {
        self.was_full && words.contains(NO_SPACE)
    }
}

/// Programs, folders and size of a cluster of processes.
#[derive(Clone, Debug)]
pub struct ProcessOptions {
    /// Path of the binary `kv-server`.
    pub program: PathBuf,
    /// Number of nodes.
    pub nodes: u64,
    /// Empty folder for the nodes' data.
    pub data: PathBuf,
    /// Folder for the nodes' logs, `node1.log` and so on. Existing files are overwritten.
    pub logs: PathBuf,
    /// Seed that determines which datagrams the link faults hit.
    pub seed: u64,
    /// Gives each node a separate disk, as disk faults require. This process must have its own mount
    /// namespace ([`crate::mounts`]).
    pub own_disks: bool,
    /// Gives each node an HTTP port.
    pub has_ports: bool,
}

impl ProcessCluster {
    /// Starts the processes. Must be called within the tokio runtime of `runtime`.
    ///
    /// # Errors
    /// Fails if a process does not start or does not accept link faults.
    pub async fn start(runtime: Runtime, options: ProcessOptions) -> Result<Self, ClusterError> {
        let ProcessOptions { program, nodes, data, logs, seed, own_disks, has_ports } = options;
        let addresses = free_addresses(&runtime, nodes)?;
        let mut key = [0; 32];
        runtime.fill_random(&mut key);
        let (key, key_file) = (SharedKey::new(key), data.join("key"));
        key_file::write(&key_file, &key).map_err(|error| ClusterError(error.to_string()))?;
        let security = Security::shared_key(key);
        let with_disks = 1..=if own_disks { nodes } else { 0 };
        let disks = with_disks.clone().map(|id| Disk::new(data.join(format!("disk{id}"))));
        let disks = with_disks.zip(try_join_all(disks).await?).collect();
        let inner = Inner {
            admin: peer(&runtime, security.clone())?,
            security,
            key_file,
            runtime,
            program,
            data,
            disks,
            logs,
            seed,
            addresses,
            has_ports,
            state: Mutex::default(),
            restart_lock: tokio::sync::Mutex::default(),
        };
        let cluster = Self { inner: Arc::new(inner) };
        for id in cluster.nodes() {
            let log = cluster.log(id);
            File::create(&log).map_err(|error| cannot("write", &log, &error))?;
            cluster.spawn(id)?;
        }
        cluster.obey_all().await?;
        if own_disks {
            let clock = &cluster.inner.runtime;
            clock.spawn("supervisor", supervise(clock.clone(), Arc::downgrade(&cluster.inner)));
        }
        Ok(cluster)
    }

    /// Returns the path of a node's log.
    pub fn log(&self, id: u64) -> PathBuf {
        self.inner.logs.join(format!("node{id}.log"))
    }

    fn folder(&self, id: u64) -> PathBuf {
        let Inner { disks, data, .. } = &*self.inner;
        disks.get(&id).map_or(&**data, Disk::folder).join(format!("node{id}"))
    }

    /// Starts the process of a node, always with the same arguments except for `--rebuild`.
    fn spawn(&self, id: u64) -> Result<(), ClusterError> {
        let Inner { program, addresses, .. } = &*self.inner;
        let log = self.log(id);
        let log = File::options().append(true).open(&log).map_err(|error| cannot("write", &log, &error))?;
        let members: Vec<String> =
            addresses.iter().map(|(member, address)| format!("{member}={address}")).collect();
        let mut command = Command::new(program);
        // Settings in the user's environment are meant for other nodes.
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_setting(name)) {
            command.env_remove(name);
        }
        let http = self.inner.has_ports.then(|| format!("--http={}", addresses[&id]));
        let child = command
            .args(["run", "--enable-faults", "--supervised", "--id", &id.to_string()])
            // More threads than cores are interrupted at more places. Earlier programs ignore the variable.
            .env(
                "KV_THREADS",
                (4 * std::thread::available_parallelism().map_or(1, usize::from)).min(64).to_string(),
            )
            .args(http)
            .args(["--members", &members.join(","), "--data"])
            .arg(self.folder(id))
            .arg("--key-file")
            .arg(&self.inner.key_file)
            .args(self.state().rebuilding.contains(&id).then_some("--rebuild"))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            // Ctrl-C in the terminal reaches only this process, which then ends the nodes itself.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| cannot("start", program, &error))?;
        let mut state = self.state();
        let node = state.nodes.entry(id).or_default();
        let (generations, is_full) = (node.generations + 1, node.is_full);
        *node = Node { process: Some(child), generations, is_full, was_full: is_full, ..Node::default() };
        Ok(())
    }

    /// Sets the link faults of all running nodes. The others receive them when they start.
    async fn obey_all(&self) -> Result<(), ClusterError> {
        let obey = |id| {
            let cluster = self.clone();
            self.inner.runtime.spawn("link faults", async move { cluster.obey(id).await })
        };
        let tasks: Vec<_> = self.nodes().into_iter().map(obey).collect();
        for task in tasks {
            task.await.map_err(|_| ClusterError("a task of the harness ended early".to_owned()))??;
        }
        Ok(())
    }

    /// Sets the link faults of one node, if it is running.
    async fn obey(&self, id: u64) -> Result<(), ClusterError> {
        let deadline = self.inner.runtime.now() + OBEDIENCE;
        loop {
            if !self.is_running(id) {
                return Ok(());
            }
            let error = match self.ask(id, self.request(id)).await {
                Ok(_) => {
                    self.node(id, |node| node.is_seeded = true);
                    return Ok(());
                }
                Err(CallError::Method(error)) => {
                    return Err(ClusterError(format!("node {id} does not break its links: {error}")));
                }
                Err(CallError::Rpc(error)) => error,
            };
            let is_waiting = {
                let state = self.state();
                state.rebuilding.contains(&id) || state.nodes.get(&id).is_some_and(|node| node.is_full)
            };
            if is_waiting {
                // The node waits for disk space or for the other nodes. It receives its faults when it can
                // serve.
                return Ok(());
            }
            if self.inner.runtime.now() >= deadline {
                let log = self.log(id);
                return Err(ClusterError(format!(
                    "node {id} runs, but did not answer within {} s: {error} (its log: {})",
                    OBEDIENCE.as_secs(),
                    log.display()
                )));
            }
            self.inner.runtime.sleep(PAUSE).await;
        }
    }

    /// Returns all link faults of a node. A cut is set at both ends, so it also holds while one of them is
    /// down.
    fn request(&self, id: u64) -> FaultsRequest {
        let state = self.state();
        let node = state.nodes.get(&id);
        let is_seeded = node.is_none_or(|node| node.is_seeded);
        let generation = node.map_or(0, |node| node.generations);
        let mut set = Vec::new();
        for (other, remote) in self.inner.addresses.iter().filter(|(other, _)| **other != id) {
            let outgoing = LinkPolicy {
                cut: state.links.is_cut(id, *other),
                ..state.links.policy(id, *other).unwrap_or_default()
            };
            let incoming = LinkPolicy { cut: state.links.is_cut(*other, id), ..LinkPolicy::default() };
            for (direction, policy) in [(Direction::Outgoing, outgoing), (Direction::Incoming, incoming)] {
                if policy != LinkPolicy::default() {
                    set.push(LinkFault { direction, remote: *remote, policy });
                }
            }
        }
        let seed = (!is_seeded)
            .then(|| SeededRandom::new(self.inner.seed ^ (id << 48) ^ (generation << 32)).next_u64());
        FaultsRequest { seed, heal: true, set }
    }

    /// Reads the hits of a node. A node that cannot answer now was asked before it was stopped.
    async fn look(&self, id: u64) {
        if self.is_running(id) {
            // Without an answer the previous numbers remain: they may be too low, but never too high.
            let _ = self.ask(id, FaultsRequest::default()).await;
        }
    }

    async fn ask(&self, id: u64, request: FaultsRequest) -> Result<FaultsReply, CallError<KvError>> {
        let remote = self.inner.admin.remote(self.address(id));
        let reply = KvNodeClient::new(remote).faults(request).timeout(ATTEMPT).await?;
        self.node(id, |node| node.hits = reply.hits);
        Ok(reply)
    }

    async fn look_all(&self) {
        let look = |id| {
            let cluster = self.clone();
            self.inner.runtime.spawn("link hits", async move { cluster.look(id).await })
        };
        let tasks: Vec<_> = self.nodes().into_iter().map(look).collect();
        for task in tasks {
            // A task that ended early read nothing, like a request without an answer.
            let _ = task.await;
        }
    }

    async fn kill(&self, ids: &[u64]) {
        for id in ids {
            self.look(*id).await;
        }
        let killed = self.end(ids).await;
        self.count(FaultKind::Kill, killed);
    }

    /// Cuts the power of these nodes and their disks.
    async fn lose_power(&self, ids: &[u64]) -> Result<(), ClusterError> {
        let mut disks = Vec::new();
        for id in ids {
            self.look(*id).await;
            if let Some(disk) = self.inner.disks.get(id)
                && self.state().nodes.get(id).is_some_and(|node| node.process.is_some())
            {
                // Stop the process first: otherwise it would notice that its disk fails, and report it to the
                // other nodes.
                self.signal(*id, Signal::STOP)?;
                disks.push(disk);
            }
        }
        try_join_all(disks.iter().map(|disk| disk.cut())).await?;
        self.end(ids).await;
        let lost = try_join_all(disks.iter().map(|disk| disk.recover())).await?;
        self.count(FaultKind::PowerLoss, lost.into_iter().filter(|lost| *lost).count() as u64);
        Ok(())
    }

    /// Kills the processes of these nodes. Returns the number of processes.
    async fn end(&self, ids: &[u64]) -> u64 {
        let mut dying = Vec::new();
        {
            let mut state = self.state();
            let State { nodes, hits_before, .. } = &mut *state;
            for id in ids {
                if let Some(node) = nodes.get_mut(id)
                    && let Some(process) = node.process.take()
                {
                    *hits_before += std::mem::take(&mut node.hits);
                    (node.is_killed, node.is_paused) = (true, false);
                    dying.push(process);
                }
            }
        }
        let count = dying.len() as u64;
        end(dying).await;
        count
    }

    /// Asks a node to stop, and waits for its end.
    async fn stop(&self, id: u64) -> Result<(), ClusterError> {
        if !self.is_running(id) {
            return Ok(());
        }
        self.look(id).await;
        self.signal(id, Signal::TERM)?;
        let process = {
            let mut state = self.state();
            let State { nodes, hits_before, .. } = &mut *state;
            let Some(node) = nodes.get_mut(&id) else { return Ok(()) };
            *hits_before += std::mem::take(&mut node.hits);
            node.is_killed = true;
            node.process.take()
        };
        let Some(mut process) = process else { return Ok(()) };
        // `wait` would close the pipe first, and the node also stops when its pipe closes.
        let _pipe = process.stdin.take();
        let ended = self.inner.runtime.timeout(STOP_TIMEOUT, process.wait()).await;
        match ended {
            Ok(Ok(status)) if status.success() => self.count(FaultKind::Rolling, 1),
            Ok(Ok(status)) => {
                let words = obituary(id, status, &self.log(id));
                let mut state = self.state();
                // A stop writes to the disk, and reports it if that has no space.
                let has_starved = state.nodes.get(&id).is_some_and(|node| node.has_starved(&words));
                if !has_starved && !state.is_refusal(id, status, &words) {
                    state.failures.push(words);
                }
            }
            Ok(Err(error)) => return Err(ClusterError(format!("node {id} was not waited for: {error}"))),
            Err(_) => {
                let late = format!("node {id} was asked to stop, and did not within {STOP_TIMEOUT:?}");
                self.state().failures.push(late);
                end(vec![process]).await;
            }
        }
        Ok(())
    }

    async fn restart(&self) -> Result<(), ClusterError> {
        let killed: Vec<u64> =
            self.state().nodes.iter().filter(|(_, node)| node.is_killed).map(|(id, _)| *id).collect();
        for id in killed {
            self.spawn(id)?;
        }
        self.obey_all().await
    }

    async fn pause(&self, ids: &[u64]) -> Result<(), ClusterError> {
        for id in ids.iter().filter(|id| self.is_running(**id)) {
            self.look(*id).await;
            self.signal(*id, Signal::STOP)?;
            self.node(*id, |node| node.is_paused = true);
            self.count(FaultKind::Pause, 1);
        }
        Ok(())
    }

    async fn resume(&self) -> Result<(), ClusterError> {
        let paused: Vec<u64> =
            self.state().nodes.iter().filter(|(_, node)| node.is_paused).map(|(id, _)| *id).collect();
        for id in paused {
            self.signal(id, Signal::CONT)?;
            self.node(id, |node| node.is_paused = false);
        }
        self.obey_all().await
    }

    fn fill_disks(&self, ids: &[u64]) -> Result<(), ClusterError> {
        for id in ids {
            if let Some(disk) = self.inner.disks.get(id) {
                disk.fill()?;
                self.node(*id, |node| (node.is_full, node.was_full) = (true, true));
                self.count(FaultKind::DiskFull, u64::from(self.is_running(*id)));
            }
        }
        Ok(())
    }

    fn empty_disks(&self) -> Result<(), ClusterError> {
        for (id, disk) in &self.inner.disks {
            disk.empty()?;
            self.node(*id, |node| node.is_full = false);
        }
        Ok(())
    }

    /// Asks the leader to transfer its leadership, as `kv-client leader move` does.
    async fn transfer(&self, leader: Option<u64>) {
        let Some(leader) = leader else { return };
        let client = KvClusterClient::new(self.inner.admin.remote(self.address(leader)));
        let moved = client.member_change(MemberChange::Lead { id: None }).timeout(TRANSFER_TIMEOUT).await;
        // A transfer that failed or was not confirmed in time does not count.
        self.count(FaultKind::Transfer, u64::from(moved.is_ok_and(|moved| moved.id != leader)));
    }

    fn signal(&self, id: u64, signal: Signal) -> Result<(), ClusterError> {
        let state = self.state();
        // The child has not been waited for, so its process id cannot have been reused.
        let process = state.nodes.get(&id).and_then(|node| node.process.as_ref());
        let pid = process.and_then(Child::id).and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let Some(pid) = pid else { return Ok(()) };
        kill_process(pid, signal).map_err(|error| ClusterError(format!("no signal to node {id}: {error}")))
    }

    /// Returns whether a node can answer now. Also detects processes that ended on their own.
    fn is_running(&self, id: u64) -> bool {
        let mut state = self.state();
        let State { nodes, hits_before, .. } = &mut *state;
        let Some(node) = nodes.get_mut(&id) else { return false };
        let Some(process) = &mut node.process else { return false };
        let Ok(Some(status)) = process.try_wait() else { return !node.is_paused };
        let words = obituary(id, status, &self.log(id));
        node.process = None;
        *hits_before += std::mem::take(&mut node.hits);
        if node.has_starved(&words) {
            node.is_starved = true;
        } else if !state.is_refusal(id, status, &words) {
            state.failures.push(words);
        }
        false
    }

    /// Adds to the hits of faults of `kind`.
    fn count(&self, kind: FaultKind, hits: u64) {
        *self.state().others.entry(kind).or_default() += hits;
    }

    fn node(&self, id: u64, change: impl FnOnce(&mut Node)) {
        if let Some(node) = self.state().nodes.get_mut(&id) {
            change(node);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock()
    }
}

impl Cluster for ProcessCluster {
    fn nodes(&self) -> Vec<u64> {
        self.inner.addresses.keys().copied().collect()
    }

    fn address(&self, node: u64) -> SocketAddr {
        self.inner.addresses[&node]
    }

    fn clock(&self) -> Runtime {
        self.inner.runtime.clone()
    }

    fn client(&self, _client: u64) -> Result<(Runtime, Peer), ClusterError> {
        Ok((self.inner.runtime.clone(), peer(&self.inner.runtime, self.inner.security.clone())?))
    }

    fn connect(&self, node: u64) -> BoxFuture<io::Result<Box<dyn Connection>>> {
        let address = self.address(node);
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    }

    async fn apply(&self, fault: &Fault, leader: Option<u64>) -> Result<(), ClusterError> {
        let _guard = self.inner.restart_lock.lock().await;
        let nodes = self.nodes();
        if self.state().links.apply(fault, &nodes, leader) {
            return self.obey_all().await;
        }
        match fault {
            Fault::Kill(who) => {
                self.kill(&who.resolve(&nodes, leader)).await;
                Ok(())
            }
            Fault::PowerLoss(who) => self.lose_power(&who.resolve(&nodes, leader)).await,
            Fault::Stop(node) => self.stop(*node).await,
            Fault::Restart => self.restart().await,
            Fault::Pause(who) => self.pause(&who.resolve(&nodes, leader)).await,
            Fault::Resume => self.resume().await,
            Fault::FillDisk(who) => self.fill_disks(&who.resolve(&nodes, leader)),
            Fault::HealDisks => {
                self.empty_disks()?;
                self.obey_all().await
            }
            Fault::Transfer => {
                self.transfer(leader).await;
                Ok(())
            }
            Fault::Remove(who) => {
                self.spare(who, leader).into_iter().for_each(|node| self.begin(self.clone().remove(node)));
                Ok(())
            }
            Fault::Lose(who) => {
                self.spare(who, leader).into_iter().for_each(|node| self.begin(self.clone().lose(node)));
                Ok(())
            }
            Fault::Return => {
                self.state().away.may_return();
                Ok(())
            }
            Fault::Flip(who, bits) => {
                for node in self.spare(who, leader) {
                    self.flip(node, *bits).await?;
                }
                Ok(())
            }
            Fault::Rebuild => {
                self.rebuild_flipped();
                Ok(())
            }
            Fault::Done => Ok(()),
            other => Err(ClusterError(format!("processes have no fault for `{other}`"))),
        }
    }

    async fn heal(&self) -> Result<(), ClusterError> {
        let _guard = self.inner.restart_lock.lock().await;
        self.state().links = LinkState::default();
        self.empty_disks()?;
        self.resume().await?;
        self.restart().await?;
        self.state().away.may_return();
        self.rebuild_flipped();
        Ok(())
    }

    async fn release(&self) -> Result<(), ClusterError> {
        self.state().is_over = true;
        let nodes = std::mem::take(&mut self.state().nodes);
        end(nodes.into_values().filter_map(|node| node.process).collect()).await;
        Ok(())
    }

    async fn hits(&self) -> Hits {
        self.look_all().await;
        let state = self.state();
        let mut links = state.hits_before;
        state.nodes.values().for_each(|node| links += node.hits);
        Hits { links, others: state.others.clone() }
    }

    async fn failures(&self) -> Vec<String> {
        for id in self.nodes() {
            self.is_running(id);
        }
        self.state().failures.clone()
    }
}

/// Restarts nodes that ended because their disk was full, as a supervisor does in production.
async fn supervise(clock: Runtime, cluster: Weak<Inner>) {
    while let Some(inner) = cluster.upgrade() {
        let cluster = ProcessCluster { inner };
        for id in cluster.nodes() {
            if cluster.is_running(id) || !cluster.state().nodes.get(&id).is_some_and(|node| node.is_starved) {
                continue;
            }
            let started = cluster.spawn(id);
            if let Err(error) = started.and(cluster.obey(id).await) {
                cluster.state().failures.push(error.to_string());
            }
        }
        drop(cluster);
        clock.sleep(SUPERVISION_PAUSE).await;
    }
}

/// Creates a peer with a new socket on loopback.
pub(super) fn peer(runtime: &Runtime, security: Security) -> Result<Peer, ClusterError> {
    let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let socket = socket.map_err(|error| ClusterError(format!("no socket for a client: {error}")))?;
    Peer::builder(runtime.clone())
        .security(security)
        .start(socket)
        .map_err(|error| ClusterError(error.to_string()))
}

fn is_setting(name: &OsString) -> bool {
    name.to_str().is_some_and(|name| name.starts_with("KV_") && name != "KV_LOG")
}

/// Kills the processes, all at once, and waits for their end.
async fn end(mut processes: Vec<Child>) {
    for process in &mut processes {
        // An error means that the process has already ended.
        let _ = process.start_kill();
    }
    for mut process in processes {
        let _ = process.wait().await;
    }
}

/// Describes the unexpected end of a node, with the last line of its log.
fn obituary(id: u64, status: ExitStatus, log: &Path) -> String {
    let lines =
        File::open(log).ok().map(BufReader::new).into_iter().flat_map(BufRead::lines).map_while(Result::ok);
    let last = lines.filter(|line| !line.trim().is_empty()).last().unwrap_or_default();
    format!("node {id} ({status}): {last} ({})", log.display())
}

fn cannot(what: &str, path: &Path, error: &io::Error) -> ClusterError {
    ClusterError(format!("cannot {what} {}: {error}", path.display()))
}
