//! Nodes of one contestant: start, stop, and kill.

use std::fs;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::Signal;

use crate::contestant::Plan;
use crate::programs::Programs;
use kv_bench::processes::Process;

/// Cluster of one contestant. Dropping it kills its processes and removes its data.
pub struct Cluster<'a> {
    pub plan: Plan,
    programs: &'a Programs,
    nodes: Vec<Option<Process>>,
}

impl<'a> Cluster<'a> {
    /// Creates a cluster without starting it. Fails if a port is in use.
    pub fn new(plan: Plan, programs: &'a Programs) -> Result<Self> {
        for port in plan.ports() {
            let address = (Ipv4Addr::LOCALHOST, port);
            TcpListener::bind(address).with_context(|| format!("TCP port {port} (--port)"))?;
            UdpSocket::bind(address).with_context(|| format!("UDP port {port} (--port)"))?;
        }
        fs::create_dir(&plan.folder)?;
        let nodes = (0..plan.nodes).map(|_| None).collect();
        Ok(Self { plan, programs, nodes })
    }

    pub fn start_all(&mut self) -> Result<()> {
        (0..self.plan.nodes).try_for_each(|node| self.start(node))
    }

    /// Starts a node. Must be called from the main thread, because a child dies with the thread that started
    /// it.
    pub fn start(&mut self, node: usize) -> Result<()> {
        let command = self.plan.command(self.programs, node)?;
        let process = Process::start(command, &self.plan.node_folder(node)?, &self.plan.log(node))?;
        self.nodes[node] = Some(process);
        Ok(())
    }

    /// Asks all nodes to stop, as an operator does, and waits for their end.
    pub fn stop_all(&mut self) -> Result<()> {
        for node in self.nodes.iter().flatten() {
            node.signal(Signal::SIGTERM)?;
        }
        self.nodes.iter_mut().filter_map(Option::take).try_for_each(|node| node.stop(STOP_PATIENCE))
    }

    pub fn kill(&mut self, node: usize) {
        self.nodes[node] = None;
    }

    pub fn signal(&self, node: usize, signal: Signal) -> Result<()> {
        self.nodes[node].as_ref().context("it does not run")?.signal(signal)
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().flatten().map(Process::id).collect()
    }

    /// Fails if a node has ended, with the last lines of its log.
    pub fn check(&self) -> Result<()> {
        for (node, process) in self.nodes.iter().enumerate() {
            let ended = process.as_ref().map(Process::ended).transpose()?.flatten();
            if let Some(status) = ended {
                bail!("node {} ended ({status}): {}", node + 1, self.last_words(node));
            }
        }
        Ok(())
    }

    /// Returns the last lines of a node's log.
    fn last_words(&self, node: usize) -> String {
        let log = fs::read(self.plan.log(node)).unwrap_or_default();
        let text = String::from_utf8_lossy(&log);
        let lines: Vec<_> = text.lines().rev().take(3).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join(" / ")
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        self.nodes.clear();
        // The folder above removes the rest.
        let _ = fs::remove_dir_all(&self.plan.folder);
    }
}

/// Time limit for nodes to stop.
const STOP_PATIENCE: Duration = Duration::from_secs(30);
