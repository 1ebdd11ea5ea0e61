//! Processes whose work is counted.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use kv_bench::connection::Connection;
use kv_bench::message::{StatusRequest, StatusResponse};
use kv_bench::processes::{self, Process};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::callgrind;
use crate::doors::Addresses;

const NODE_COUNT_MAX: u16 = 3;
const START_TIME_MAX: Duration = Duration::from_secs(120);
const START_PAUSE: Duration = Duration::from_millis(200);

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
    nodes: Vec<Node>,
    profile_count: usize,
}

struct Node {
    process: Process,
    addresses: Addresses,
    folder: TempDir,
}

impl Nodes {
    /// Starts empty nodes below `parent`.
    pub fn start(receiver: Receiver, tool: Tool, server: &Path, parent: &Path, port: u16) -> Result<Self> {
        let count = if matches!(receiver, Receiver::Floor | Receiver::Single) { 1 } else { NODE_COUNT_MAX };
        let address = |offset: u16| format!("127.0.0.1:{}", port + offset);
        let members: Vec<_> = (0..count).map(|id| format!("{id}={}", address(id))).collect();
        let program = match receiver {
            Receiver::Floor => env::current_exe()?,
            _ => fs::canonicalize(server).with_context(|| server.display().to_string())?,
        };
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
            let folder = tempfile::tempdir_in(parent)?;
            let process = Process::start(command, folder.path(), &folder.path().join("log"))?;
            nodes.push(Node { process, addresses, folder });
        }
        Ok(Self { receiver, nodes, profile_count: 0 })
    }

    /// As [`Self::target`], but waits for a start or an election.
    pub async fn wait_for_target(&self) -> Result<Addresses> {
        let deadline = Instant::now() + START_TIME_MAX;
        loop {
            let error = match self.target().await {
                Ok(target) => return Ok(target),
                Err(error) => error,
            };
            for node in &self.nodes {
                if let Some(status) = node.process.ended()? {
                    bail!("a node ended ({status}): {}", fs::read_to_string(node.folder.path().join("log"))?);
                }
            }
            if Instant::now() > deadline {
                return Err(error.context("the cluster did not start"));
            }
            sleep(START_PAUSE).await;
        }
    }

    /// Returns the node that should receive the requests now.
    pub async fn target(&self) -> Result<Addresses> {
        for (position, node) in self.nodes.iter().enumerate() {
            let connection = Connection::open(&node.addresses.http).await?;
            if self.receiver == Receiver::Floor || leads(&connection).await? {
                let next = usize::from(self.receiver == Receiver::Follower);
                return Ok(self.nodes[(position + next) % self.nodes.len()].addresses.clone());
            }
        }
        bail!("no node leads")
    }

    pub fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().map(|node| node.process.id())
    }

    /// Returns the files with each node's work since the last call.
    pub fn take_profiles(&mut self) -> Result<Vec<PathBuf>> {
        callgrind::dump(self.process_ids())?;
        self.profile_count += 1;
        let name = format!("profile.{}", self.profile_count);
        Ok(self.nodes.iter().map(|node| node.folder.path().join(&name)).collect())
    }

    /// Returns how often the threads of all nodes have gone to sleep, and so had to be woken.
    pub fn wake_ups(&self) -> Result<u64> {
        let mut sum = 0;
        for node in &self.nodes {
            for thread in fs::read_dir(format!("/proc/{}/task", node.process.id()))? {
                // The thread may have ended in the meantime.
                let Ok(status) = fs::read_to_string(thread?.path().join("status")) else { continue };
                let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
                sum += count.context("the kernel counts no context switches")?.trim().parse::<u64>()?;
            }
        }
        Ok(sum)
    }
}

async fn leads(node: &Connection) -> Result<bool> {
    let status: StatusResponse =
        node.ask("/etcdserverpb.Maintenance/Status", &StatusRequest::default()).await?;
    Ok(status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader))
}
