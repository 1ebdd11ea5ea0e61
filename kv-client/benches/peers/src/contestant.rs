//! Stores in the comparison: how their nodes are started, and how their clients connect.

mod etcd;
mod nats;
mod ours;
mod redis;
mod zookeeper;

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use clap::ValueEnum;
use kv_bench::launcher;
use serde::Serialize;

use crate::programs::{Programs, first_line};
use crate::store::Store;

/// Store in the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Contestant {
    /// kv-server, through kv-client.
    Ours,
    Etcd,
    /// NATS JetStream key-value.
    Nats,
    Zookeeper,
    /// Without consensus, as an upper limit.
    Redis,
}

impl Contestant {
    pub const ALL: [Self; 5] = [Self::Ours, Self::Etcd, Self::Nats, Self::Zookeeper, Self::Redis];

    /// Returns the guarantees of its answers.
    pub fn facts(self) -> &'static str {
        match self {
            Self::Ours => {
                "put: fsynced on a majority, exactly once; get: linearizable, a round to a quorum; over UDP"
            }
            Self::Etcd => {
                "put: fsynced on a majority; get: linearizable, a round to a quorum; gRPC without TLS"
            }
            Self::Nats => {
                "JetStream KV, 3 replicas, `sync_interval: always` (its default is 2 minutes): put fsynced on a \
                 majority; get: from the stream's leader, without a quorum, so that a deposed one may answer stale"
            }
            Self::Zookeeper => {
                "put: fsynced on a majority; get: sync and read, by its own documents not quite linearizable"
            }
            Self::Redis => {
                "no consensus, so a limit rather than a peer: `appendfsync always` on all three and WAIT 1, which \
                 waits until a replica has received, not synced; nobody is elected; get: from the primary"
            }
        }
    }

    /// Returns the version of its server, or the reason why it cannot be started.
    pub fn version(self, programs: &Programs) -> Result<String> {
        let version = match self {
            Self::Ours => first_line(&programs.kv_server, &["version"]),
            Self::Etcd => first_line(&programs.etcd, &["--version"]),
            Self::Nats => first_line(&programs.nats_server, &["--version"]),
            Self::Redis => first_line(&programs.redis_server, &["--version"]),
            Self::Zookeeper => first_line(
                &programs.java,
                &["-cp", &programs.zookeeper, "org.apache.zookeeper.version.VersionInfoMain"],
            ),
        }?;
        // Redis also prints details of its build.
        Ok(version.split(" sha=").next().unwrap_or_default().to_owned())
    }

    /// Returns whether another node takes over if the leader fails.
    pub fn elects(self) -> bool {
        self != Self::Redis
    }

    /// Returns the number of clients that write the initial keys in parallel.
    pub fn fillers(self) -> usize {
        match self {
            // Each client writes with single puts.
            Self::Ours => 128,
            Self::Etcd | Self::Nats | Self::Zookeeper | Self::Redis => 4,
        }
    }
}

impl fmt::Display for Contestant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ours => "ours",
            Self::Etcd => "etcd",
            Self::Nats => "nats",
            Self::Zookeeper => "zookeeper",
            Self::Redis => "redis",
        })
    }
}

/// Size, folder and ports of a contestant's cluster.
#[derive(Clone, Debug)]
pub struct Plan {
    pub contestant: Contestant,
    /// Number of nodes.
    pub nodes: usize,
    /// Separate folder, empty at first.
    pub folder: PathBuf,
    /// First of its hundred ports.
    pub port_base: u16,
}

impl Plan {
    /// Returns the folder for a node's data, and creates it if necessary.
    pub fn node_folder(&self, node: usize) -> Result<PathBuf> {
        launcher::node_folder(&self.folder, node)
    }

    /// Returns the command that starts a node, for the first and every later start.
    pub fn command(&self, programs: &Programs, node: usize) -> Result<Command> {
        match self.contestant {
            Contestant::Ours => ours::command(self, &programs.kv_server, node),
            Contestant::Etcd => etcd::command(self, &programs.etcd, node),
            Contestant::Nats => nats::command(self, &programs.nats_server, node),
            Contestant::Zookeeper => zookeeper::command(self, &programs.java, &programs.zookeeper, node),
            Contestant::Redis => redis::command(self, &programs.redis_server, node),
        }
    }

    /// Returns the client interface of the cluster.
    pub fn store(&self) -> Box<dyn Store> {
        match self.contestant {
            Contestant::Ours => Box::new(ours::Ours::new(self)),
            Contestant::Etcd => Box::new(etcd::Etcd::new(self)),
            Contestant::Nats => Box::new(nats::Nats::new(self)),
            Contestant::Zookeeper => Box::new(zookeeper::Zookeeper::new(self)),
            Contestant::Redis => Box::new(redis::Redis::new(self)),
        }
    }

    /// Returns the ports that the cluster may use.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        (0..self.nodes).flat_map(move |node| (0..SERVICES).map(move |service| self.port(node, service)))
    }

    /// Returns `127.0.0.1:port` of a node's first, second or third service. Clients use the first.
    fn address(&self, node: usize, service: u16) -> String {
        format!("127.0.0.1:{}", self.port(node, service))
    }

    fn port(&self, node: usize, service: u16) -> u16 {
        self.port_base + node as u16 * 10 + service
    }

    /// Returns this address of all nodes, each after the prefix `before`.
    fn addresses(&self, before: &str, service: u16) -> Vec<String> {
        (0..self.nodes).map(|node| format!("{before}{}", self.address(node, service))).collect()
    }

    /// Writes a file unless it exists, so only at the first start of a node.
    fn write_once(path: &Path, text: &str) -> Result<()> {
        if !path.exists() {
            fs::write(path, text)?;
        }
        Ok(())
    }
}

/// Maximum number of services per node: for clients, for other nodes, and for elections.
const SERVICES: u16 = 3;
