//! Makes processes take turns, so that neither the scheduler nor the speed of the machine decides what a batch holds.
//!
//! On one core with the policy `SCHED_FIFO`, each thread runs until it waits. So the callers send a whole wave, its receiver
//! handles all of it, and only then does the next node run.

use std::fs;
use std::process::{self, Command};

use anyhow::{Context, Result, ensure};

/// Processes that take turns: this one and the nodes.
pub struct Turns {
    process_ids: Vec<u32>,
    /// Cores on which they ran before, as a list for `taskset`.
    cores: String,
}

impl Turns {
    /// The nodes must be warmed up. While valgrind translates new code, one of them could hold the core for an election timeout.
    pub fn begin(nodes: impl Iterator<Item = u32>) -> Result<Self> {
        let status = fs::read_to_string("/proc/self/status")?;
        let cores = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let cores = cores.context("the kernel names no cores")?.trim().to_owned();
        let turns = Self { process_ids: [process::id()].into_iter().chain(nodes).collect(), cores };

        let last_core = turns.cores.rsplit([',', '-']).next().unwrap_or(&turns.cores);
        turns.set("taskset", &["--cpu-list", last_core])?;
        turns.set("chrt", &["--fifo", "1"]).context("the counts need root, or `ulimit -r 1`")?;
        Ok(turns)
    }

    pub fn end(self) -> Result<()> {
        self.set("chrt", &["--other", "0"])?;
        self.set("taskset", &["--cpu-list", &self.cores])
    }

    /// Applies a setting to all threads of the processes.
    fn set(&self, program: &str, setting: &[&str]) -> Result<()> {
        for process_id in &self.process_ids {
            let mut command = Command::new(program);
            command.args(["--all-tasks", "--pid"]).args(setting).arg(process_id.to_string());
            let mut run = || command.output().with_context(|| format!("{program}, a part of util-linux"));
            // Both programs give up if a thread ends after they have listed it.
            if !run()?.status.success() {
                let again = run()?;
                ensure!(again.status.success(), "{}", String::from_utf8_lossy(&again.stderr).trim());
            }
        }
        Ok(())
    }
}
