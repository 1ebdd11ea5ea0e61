//! Options that fix parts of a simulation which its seed otherwise determines. All commands that run seeds
//! share them.

use anyhow::anyhow;
use jepsen_tests::plan::FaultKind;
use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Chosen {
    /// Number of nodes [default: 3, 5 or 7, drawn from the seed]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=7))]
    nodes: Option<u64>,
    /// Kinds of faults that may happen [default: all]
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = simulated)]
    faults: Vec<FaultKind>,
    /// Workload of every client [default: a mix drawn from the seed]
    #[arg(long)]
    workload: Option<Workload>,
    /// Let leaders answer reads from their leases
    #[arg(long)]
    lease_reads: bool,
}

fn simulated(name: &str) -> anyhow::Result<FaultKind> {
    let kind: FaultKind = name.parse().map_err(anyhow::Error::msg)?;
    if kind.is_simulated() { Ok(kind) } else { Err(anyhow!("only real nodes have the fault `{kind}`")) }
}

impl Chosen {
    pub(crate) fn simulation(&self, seed: u64) -> Simulation {
        Simulation {
            nodes: self.nodes,
            kinds: self.faults.clone(),
            workload: self.workload,
            lease_reads: self.lease_reads,
            ..Simulation::new(seed)
        }
    }

    /// Returns the reason why these options cannot be combined, if there is one.
    pub(crate) fn conflict(&self) -> Option<String> {
        let is_fixed = self.nodes.is_some() || !self.faults.is_empty();
        let workload = self.workload.filter(|workload| workload.has_own_machines() && is_fixed)?;
        Some(format!("the workload `{workload}` cannot be combined with --nodes or --faults"))
    }

    /// Returns the same options as arguments of a command.
    pub(crate) fn words(&self) -> Vec<String> {
        let mut words = Vec::new();
        if let Some(nodes) = self.nodes {
            words.extend(["--nodes".to_owned(), nodes.to_string()]);
        }
        if !self.faults.is_empty() {
            let faults: Vec<String> = self.faults.iter().map(FaultKind::to_string).collect();
            words.extend(["--faults".to_owned(), faults.join(",")]);
        }
        if let Some(workload) = self.workload {
            words.extend(["--workload".to_owned(), workload.to_string()]);
        }
        if self.lease_reads {
            words.push("--lease-reads".to_owned());
        }
        words
    }
}
