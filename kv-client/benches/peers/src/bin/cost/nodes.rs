//! Processes whose work is counted.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use futures_util::future::try_join_all;
use kv_bench::connection::Connection;
use kv_bench::launcher::Launcher;
use kv_bench::processes;

use crate::callgrind;
use crate::doors::Addresses;

const NODE_COUNT_MAX: u16 = 3;
/// Number of ports of a cluster.
pub const PORT_COUNT: u16 = 2 * NODE_COUNT_MAX;
const START_TIME_MAX: Duration = Duration::from_secs(120);

/// Node that receives the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Receiver {
    /// Server that does no work.
    Floor,
    /// The only node of its cluster.
    Single,
    /// Leader of three nodes.
    Leader,
    /// One of its followers.
    Follower,
    /// As `single`, but the work of the native client is counted.
    Client,
}

/// Program under which the nodes run.
#[derive(Clone, Copy)]
pub enum Tool {
    None,
    Callgrind,
}

/// Running cluster. Dropping it kills its processes and removes its data.
pub struct Nodes {
    receiver: Receiver,
    launcher: Launcher,
    nodes: Vec<Addresses>,
    profile_count: usize,
}

impl Nodes {
    /// Starts empty nodes below `parent`.
    pub fn start(receiver: Receiver, tool: Tool, server: &Path, parent: &Path, port: u16) -> Result<Self> {
        let count =
            if matches!(receiver, Receiver::Leader | Receiver::Follower) { NODE_COUNT_MAX } else { 1 };
        let address = |offset: u16| format!("127.0.0.1:{}", port + offset);
        let members: Vec<_> = (0..count).map(|id| format!("{id}={}", address(id))).collect();
        let program = match receiver {
            Receiver::Floor => env::current_exe()?,
            _ => fs::canonicalize(server).with_context(|| server.display().to_string())?,
        };
        let mut launcher = Launcher::new(&parent.join(format!("cluster-{port}")), port..port + PORT_COUNT)?;
        let mut nodes = Vec::new();
        for id in 0..count {
            let addresses = Addresses { udp: address(id), http: address(NODE_COUNT_MAX + id) };
            let mut command = match tool {
                Tool::None => processes::command(&program),
                Tool::Callgrind => callgrind::command(&program),
            };
            if receiver == Receiver::Floor {
                command.args(["--serve-floor", &addresses.http]);
            } else {
                command.args(["run", "--id", &id.to_string(), "--members", &members.join(",")]);
                // The counts must depend neither on the number of cores, nor on elections among slowed nodes.
                command.args(["--data=data", "--http", &addresses.http, "--threads=1", "--round-trip=400ms"]);
            }
            launcher.start(id.into(), command)?;
            nodes.push(addresses);
        }
        Ok(Self { receiver, launcher, nodes, profile_count: 0 })
    }

    /// As [`Self::target`], but waits for a start or an election.
    pub async fn wait_for_target(&self) -> Result<Addresses> {
        self.launcher.wait_for(START_TIME_MAX, async || self.target().await).await
    }

    /// Returns the node that should receive the requests now.
    async fn target(&self) -> Result<Addresses> {
        for (position, node) in self.nodes.iter().enumerate() {
            let connection = Connection::open(&node.http).await?;
            if self.receiver == Receiver::Floor || connection.is_leader().await? {
                let next = usize::from(self.receiver == Receiver::Follower);
                return Ok(self.nodes[(position + next) % self.nodes.len()].clone());
            }
        }
        bail!("no node leads")
    }

    /// Waits for a leader, and returns the highest term among the nodes. Each election raises it.
    async fn term(&self) -> Result<u64> {
        self.wait_for_target().await?;
        let mut term = 0;
        if self.receiver != Receiver::Floor {
            for node in &self.nodes {
                let status = Connection::open(&node.http).await?.status().await?;
                term = term.max(status.raft_term);
            }
        }
        Ok(term)
    }

    pub fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.launcher.pids().into_iter()
    }

    /// Returns the files that the nodes have just written.
    fn next_profiles(&mut self) -> Result<Vec<PathBuf>> {
        self.profile_count += 1;
        let name = format!("profile.{}", self.profile_count);
        (0..self.nodes.len()).map(|node| Ok(self.launcher.node_folder(node)?.join(&name))).collect()
    }

    /// Returns how often the threads of all nodes have gone to sleep, and so had to be woken.
    pub fn wake_ups(&self) -> Result<u64> {
        let mut sum = 0;
        for pid in self.process_ids() {
            for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
                // The thread may have ended in the meantime.
                let Ok(status) = fs::read_to_string(thread?.path().join("status")) else { continue };
                let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
                sum += count.context("the kernel counts no context switches")?.trim().parse::<u64>()?;
            }
        }
        Ok(sum)
    }
}

/// Returns the term of each cluster, once it has a leader.
pub async fn terms(clusters: &[Nodes]) -> Result<Vec<u64>> {
    try_join_all(clusters.iter().map(Nodes::term)).await
}

/// Returns, for each cluster, the files with each node's work since the last call.
pub fn take_profiles(clusters: &mut [Nodes]) -> Result<Vec<Vec<PathBuf>>> {
    callgrind::dump(clusters.iter().flat_map(Nodes::process_ids))?;
    clusters.iter_mut().map(Nodes::next_profiles).collect()
}
