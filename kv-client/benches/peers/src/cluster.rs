//! Nodes of one contestant.

use anyhow::Result;
use kv_bench::launcher::Launcher;

use crate::contestant::Plan;
use crate::programs::Programs;

/// Cluster of one contestant. Dropping it kills its processes and removes its data.
pub struct Cluster<'a> {
    pub plan: Plan,
    pub nodes: Launcher,
    programs: &'a Programs,
}

impl<'a> Cluster<'a> {
    /// Creates a cluster without starting it. Fails if a port is in use.
    pub fn new(plan: Plan, programs: &'a Programs) -> Result<Self> {
        let nodes = Launcher::new(&plan.folder, plan.ports())?;
        Ok(Self { plan, nodes, programs })
    }

    pub fn start_all(&mut self) -> Result<()> {
        (0..self.plan.nodes).try_for_each(|node| self.start(node))
    }

    pub fn start(&mut self, node: usize) -> Result<()> {
        self.nodes.start(node, self.plan.command(self.programs, node)?)
    }
}
