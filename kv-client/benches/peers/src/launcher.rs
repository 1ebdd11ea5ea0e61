//! The one launcher of clusters: a directory and a log for each node, and their processes.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::signal::Signal;
use tokio::time::sleep;

use crate::processes::Process;
use crate::usage::resident_mb;

const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Nodes of one cluster, numbered from 0. Dropping it kills them and removes their data.
pub struct Launcher {
    folder: PathBuf,
    running: BTreeMap<usize, Process>,
}

/// Returns the working directory of a node within its cluster's directory, and creates it if necessary.
pub fn node_folder(cluster: &Path, node: usize) -> Result<PathBuf> {
    let folder = cluster.join(format!("node{}", node + 1));
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

impl Launcher {
    /// Creates `folder`, and starts no node yet. Fails if one of the cluster's ports is in use.
    pub fn new(folder: &Path, ports: impl Iterator<Item = u16>) -> Result<Self> {
        for port in ports {
            let address = (Ipv4Addr::LOCALHOST, port);
            TcpListener::bind(address).with_context(|| format!("TCP port {port} (--port)"))?;
            UdpSocket::bind(address).with_context(|| format!("UDP port {port} (--port)"))?;
        }
        fs::create_dir(folder)?;
        Ok(Self { folder: folder.to_owned(), running: BTreeMap::new() })
    }

    pub fn node_folder(&self, node: usize) -> Result<PathBuf> {
        node_folder(&self.folder, node)
    }

    /// Starts a node. Must be called from the main thread, because a child dies with the thread that started it.
    pub fn start(&mut self, node: usize, command: Command) -> Result<()> {
        let process = Process::start(command, &self.node_folder(node)?, &self.log(node))?;
        self.running.insert(node, process);
        Ok(())
    }

    /// Repeats `probe` until it succeeds. Fails early if a node has exited.
    pub async fn wait_for<T>(&self, timeout: Duration, probe: impl AsyncFn() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + timeout;
        loop {
            let error = match probe().await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            self.check()?;
            if Instant::now() > deadline {
                return Err(error.context("the cluster did not start"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends SIGTERM to all nodes at once, and waits until they have exited.
    pub fn stop_all(&mut self) -> Result<()> {
        for process in self.running.values() {
            process.signal(Signal::SIGTERM)?;
        }
        while let Some((_, process)) = self.running.pop_first() {
            process.wait(STOP_TIMEOUT)?;
        }
        Ok(())
    }

    pub fn kill(&mut self, node: usize) {
        self.running.remove(&node);
    }

    pub fn signal(&self, node: usize, signal: Signal) -> Result<()> {
        self.running.get(&node).context("it does not run")?.signal(signal)
    }

    pub fn pids(&self) -> Vec<u32> {
        self.running.values().map(Process::id).collect()
    }

    /// Returns the resident memory of the largest node in MB.
    pub fn largest_mb(&self) -> Result<f64> {
        let sizes = self.pids().into_iter().map(resident_mb).collect::<Result<Vec<_>>>()?;
        Ok(sizes.into_iter().fold(0.0, f64::max))
    }

    /// Fails if a node has exited, with the last lines of its log.
    pub fn check(&self) -> Result<()> {
        for (node, process) in &self.running {
            if let Some(status) = process.ended()? {
                bail!("node {} ended ({status}): {}", node + 1, self.log_tail(*node));
            }
        }
        Ok(())
    }

    fn log(&self, node: usize) -> PathBuf {
        self.folder.join(format!("node{}.log", node + 1))
    }

    fn log_tail(&self, node: usize) -> String {
        let log = fs::read(self.log(node)).unwrap_or_default();
        let text = String::from_utf8_lossy(&log);
        let lines: Vec<_> = text.lines().collect();
        // valgrind adds its summary after the node's own last line.
        lines[lines.len().saturating_sub(10)..].join(" / ")
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        self.running.clear();
        // The temporary directory above it removes whatever remains.
        let _ = fs::remove_dir_all(&self.folder);
    }
}
