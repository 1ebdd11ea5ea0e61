//! Three nodes of one server, with a port for gRPC each.

use std::fs;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use kv_bench::connection::{Connection, Members};
use kv_bench::message::{Done, PutRequest, StatusRequest, StatusResponse};
use kv_bench::processes::Process;
use kv_bench::servers;
use kv_bench::usage::resident_mb;
use serde::Serialize;
use tokio::time::{Instant, sleep};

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
    folder: PathBuf,
    nodes: Vec<Process>,
    /// Addresses for gRPC, that of the leader first.
    addresses: Vec<String>,
    certificate: Option<Certificate>,
}

impl Cluster {
    /// Starts three empty nodes in `folder`, and waits until one of them leads and has committed a write.
    pub async fn start(server: Server, program: &Path, folder: &Path, setup: Setup) -> Result<Self> {
        let Setup { port, threads, has_tls } = setup;
        for port in port..port + 2 * NODES {
            let address = (Ipv4Addr::LOCALHOST, port);
            TcpListener::bind(address).with_context(|| format!("TCP port {port} (--port)"))?;
            UdpSocket::bind(address).with_context(|| format!("UDP port {port} (--port)"))?;
        }
        fs::create_dir(folder)?;
        let address = |port: u16| format!("127.0.0.1:{port}");
        let peers: Vec<_> = (port..port + NODES).map(address).collect();
        let certificate = has_tls.then(|| Certificate::create(folder)).transpose()?;
        let mut cluster =
            Self { folder: folder.to_owned(), nodes: Vec::new(), addresses: Vec::new(), certificate };
        for (node, port) in (port + NODES..port + 2 * NODES).enumerate() {
            let (data, clients) = (folder.join(format!("node{}", node + 1)), address(port));
            fs::create_dir(&data)?;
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
            let log = folder.join(format!("node{}.log", node + 1));
            cluster.nodes.push(Process::start(command, &data, &log)?);
            cluster.addresses.push(clients);
        }
        let deadline = Instant::now() + START_TIME_MAX;
        while let Err(error) = cluster.find_leader().await {
            cluster.check()?;
            if Instant::now() > deadline {
                return Err(error.context("the cluster did not start"));
            }
            sleep(START_PAUSE).await;
        }
        Ok(cluster)
    }

    /// Returns the address of one node and its certificate, if it demands TLS.
    pub fn secure_port(&self) -> Option<(&str, &Certificate)> {
        Some((&self.addresses[0], self.certificate.as_ref()?))
    }

    async fn find_leader(&mut self) -> Result<()> {
        if let Some((address, certificate)) = self.secure_port() {
            // Handshakes need no leader.
            return Handshaker::new(address, certificate)?.ask().await;
        }
        for node in 0..self.addresses.len() {
            let connection = Connection::open(&self.addresses[node]).await?;
            let status: StatusResponse =
                connection.ask("/etcdserverpb.Maintenance/Status", &StatusRequest::default()).await?;
            if status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader) {
                let put = PutRequest { key: "started".into(), ..PutRequest::default() };
                let _: Done = connection.ask("/etcdserverpb.KV/Put", &put).await?;
                self.addresses.swap(0, node);
                return Ok(());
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

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Process::id).collect()
    }

    /// Returns the resident memory of the largest node in MB.
    pub fn largest_mb(&self) -> Result<f64> {
        let sizes = self.pids().into_iter().map(resident_mb).collect::<Result<Vec<_>>>()?;
        Ok(sizes.into_iter().fold(0.0, f64::max))
    }

    /// Asks the nodes to stop, and waits for their ends.
    pub fn stop(mut self) -> Result<()> {
        for node in self.nodes.drain(..) {
            node.stop(STOP_TIME_MAX)?;
        }
        Ok(())
    }

    /// Fails if a node has ended.
    pub fn check(&self) -> Result<()> {
        for (node, process) in self.nodes.iter().enumerate() {
            if let Some(status) = process.ended()? {
                let log = fs::read_to_string(self.folder.join(format!("node{}.log", node + 1)));
                let log = log.unwrap_or_default();
                bail!("node {} ended ({status}): {}", node + 1, log.lines().last().unwrap_or_default());
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.clear();
        // The folder above removes the rest.
        let _ = fs::remove_dir_all(&self.folder);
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
const STOP_TIME_MAX: Duration = Duration::from_secs(30);
const START_PAUSE: Duration = Duration::from_millis(100);
