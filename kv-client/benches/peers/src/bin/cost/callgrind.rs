//! Runs a program under callgrind, and reads its profiles.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use kv_bench::processes;

/// Counts in a profile.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Work {
    pub instructions: f64,
    pub allocations: f64,
    pub clock_reads: f64,
    pub system_calls: f64,
}

impl Work {
    /// Returns the share of one among `count` requests.
    pub fn per(self, count: f64) -> Self {
        self.combine(self, |total, _| total / count)
    }

    pub fn combine(self, other: Self, each: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            instructions: each(self.instructions, other.instructions),
            allocations: each(self.allocations, other.allocations),
            clock_reads: each(self.clock_reads, other.clock_reads),
            system_calls: each(self.system_calls, other.system_calls),
        }
    }
}

/// Returns the command for `program`. Its profiles are `profile.1`, `profile.2` and so on, in its working folder.
pub fn command(program: &Path) -> Command {
    let mut command = processes::command(Path::new("valgrind"));
    command.args(["--tool=callgrind", "--callgrind-out-file=profile", "--compress-strings=no"]);
    command.args(["--collect-systime=yes", "--fair-sched=yes"]).arg(program);
    command
}

/// Makes processes write their next profiles at the same time, and count from zero again.
pub fn dump(pids: impl Iterator<Item = u32>) -> Result<()> {
    let order =
        |pid| Command::new("vgdb").arg(format!("--pid={pid}")).arg("dump").stderr(Stdio::null()).spawn();
    for order in pids.map(order).collect::<Vec<_>>() {
        ensure!(
            order.context("vgdb, a part of valgrind")?.wait()?.success(),
            "a node has written no profile"
        );
    }
    Ok(())
}

/// Returns the sum of some profiles.
pub fn read(profiles: &[PathBuf]) -> Result<Work> {
    let mut sum = Work::default();
    for profile in profiles {
        sum = sum.combine(parse(&fs::read_to_string(profile)?)?, |sum, count| sum + count);
    }
    Ok(sum)
}

fn parse(profile: &str) -> Result<Work> {
    let mut work = Work::default();
    let (mut caller, mut callee) = ("", "");
    for line in profile.lines() {
        if let Some(name) = line.strip_prefix("fn=") {
            caller = name;
        } else if let Some(name) = line.strip_prefix("cfn=") {
            callee = name;
        } else if let Some(calls) = line.strip_prefix("calls=") {
            if is_allocation(callee) && !caller.trim_start_matches('_').starts_with("mi_") {
                work.allocations += number(calls, 0)?;
            } else if callee.starts_with("clock_gettime") {
                work.clock_reads += number(calls, 0)?;
            }
        } else if let Some(totals) = line.strip_prefix("totals:") {
            work.instructions = number(totals, 0)?;
            work.system_calls = number(totals, 1)?;
        }
    }
    // Only under valgrind is a look at the clock a system call.
    work.system_calls -= work.clock_reads;
    Ok(work)
}

fn is_allocation(function: &str) -> bool {
    let names = ["mi_malloc", "mi_wmalloc", "mi_zalloc", "mi_wzalloc", "mi_realloc"];
    names.iter().any(|name| function.starts_with(name))
}

/// Returns a number of a line. callgrind leaves out zeros at its end.
fn number(line: &str, position: usize) -> Result<f64> {
    Ok(line.split_whitespace().nth(position).unwrap_or("0").parse()?)
}
