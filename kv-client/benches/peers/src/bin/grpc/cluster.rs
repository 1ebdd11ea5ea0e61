//! Three nodes of one server, with a port for gRPC each.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::ValueEnum;
use kv_bench::connection::{Connection, Members};
use kv_bench::launcher::Launcher;
use kv_bench::message::{Done, PutRequest};
use kv_bench::servers;
use serde::Serialize;

use crate::handshakes::{Certificate, Handshaker};
use crate::load::Client;

/// Server that speaks etcd's gRPC API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Server {
    Ours,
    /// Earlier version of ours.
    Baseline,
    Etcd,
}

/// Settings of all nodes.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// First of six ports.
    pub port: u16,
    /// Number of threads for requests, unless each server chooses it.
    pub threads: Option<usize>,
    /// The ports for gRPC demand TLS. Such a cluster serves only for handshakes.
    pub has_tls: bool,
}

/// Running cluster. Dropping it kills its processes and removes its data.
pub struct Cluster {
    pub nodes: Launcher,
    /// Addresses for gRPC, that of the leader first.
    addresses: Vec<String>,
    certificate: Option<Certificate>,
}

impl Cluster {
    /// Starts three empty nodes in `folder`, and waits until one of them leads and has committed a write.
    pub async fn start(server: Server, program: &Path, folder: &Path, setup: Setup) -> Result<Self> {
        let Setup { port, threads, has_tls } = setup;
        let nodes = Launcher::new(folder, port..port + 2 * NODES)?;
        let address = |port: u16| format!("127.0.0.1:{port}");
        let peers: Vec<_> = (port..port + NODES).map(address).collect();
        let certificate = has_tls.then(|| Certificate::create(folder)).transpose()?;
        let mut cluster = Self { nodes, addresses: Vec::new(), certificate };
        for (node, port) in (port + NODES..port + 2 * NODES).enumerate() {
            let data = cluster.nodes.node_folder(node)?;
            let clients = address(port);
            let mut command = match server {
                Server::Etcd => servers::etcd(program, &data, node, &peers, &clients),
                Server::Ours | Server::Baseline => {
                    let mut command = servers::kv_server(program, &data, node, &peers);
                    command.args(["--http", &clients]);
                    command
                }
            };
            match (server, threads) {
                (Server::Ours, Some(threads)) => {
                    command.arg(format!("--threads={threads}"));
                }
                (Server::Etcd, Some(threads)) => {
                    command.env("GOMAXPROCS", threads.to_string());
                }
                // The baseline may have no such setting.
                (Server::Baseline, _) | (_, None) => {}
            }
            if let Some(certificate) = &cluster.certificate {
                demand_tls(&mut command, server, certificate, &clients);
            }
            cluster.nodes.start(node, command)?;
            cluster.addresses.push(clients);
        }

        let leader = cluster.nodes.wait_for(START_TIME_MAX, async || cluster.find_leader().await).await?;
        cluster.addresses.swap(0, leader);
        Ok(cluster)
    }

    /// Returns the address of one node and its certificate, if it demands TLS.
    pub fn secure_port(&self) -> Option<(&str, &Certificate)> {
        Some((&self.addresses[0], self.certificate.as_ref()?))
    }

    /// Returns the position of the leader, once it has committed a write.
    async fn find_leader(&self) -> Result<usize> {
        if let Some((address, certificate)) = self.secure_port() {
            // Handshakes need no leader.
            Handshaker::new(address, certificate)?.ask().await?;
            return Ok(0);
        }
        for node in 0..self.addresses.len() {
            let connection = Connection::open(&self.addresses[node]).await?;
            if connection.is_leader().await? {
                let put = PutRequest { key: "started".into(), ..PutRequest::default() };
                let _: Done = connection.ask("/etcdserverpb.KV/Put", &put).await?;
                return Ok(node);
            }
        }
        bail!("no node leads")
    }

    /// Opens a connection to each member.
    pub async fn members(&self) -> Result<Members> {
        Ok(Members::new(self.connect(self.addresses.len()).await?))
    }

    /// Opens connections to the members in turn, beginning with the leader.
    pub async fn connect(&self, count: usize) -> Result<Vec<Connection>> {
        let mut connections = Vec::with_capacity(count);
        for address in self.addresses.iter().cycle().take(count) {
            connections.push(Connection::open(address).await?);
        }
        Ok(connections)
    }
}

fn demand_tls(command: &mut Command, server: Server, files: &Certificate, address: &str) {
    let Certificate { certificate, key } = files;
    if server == Server::Etcd {
        // These replace the earlier flags of the same names.
        let url = format!("https://{address}");
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        command.arg("--cert-file").arg(certificate).arg("--key-file").arg(key);
    } else {
        command.arg("--http-tls-cert").arg(certificate).arg("--http-tls-key").arg(key);
    }
}

/// Number of nodes, which is also the number of ports of each kind.
const NODES: u16 = 3;
/// Time limit for the first write.
const START_TIME_MAX: Duration = Duration::from_secs(20);
