//! Counts the work of the native client. This program runs itself twice, with and without the measured requests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use kv_bench::processes;
use nix::sys::resource::{UsageWho, getrusage};

use crate::callgrind::{self, Work};
use crate::doors::{self, Addresses, Callers, Timing, wave_count};
use crate::nodes::Nodes;
use crate::table::{Cost, Load};
use crate::turns::Turns;

/// Part of a load that a child process sends.
#[derive(Clone, Copy)]
enum Part {
    WarmUp,
    All,
}

/// Sends a load to the node at `address`. This runs in the child.
pub async fn call(address: String, load: Load, is_warm_up: bool) -> Result<()> {
    let node = Addresses { udp: address, http: String::new() };
    let callers = Callers::warm_up(load.door, load.request, load.callers, &node).await?;
    if !is_warm_up {
        doors::run(&mut [callers], Timing::Free).await?;
    }
    Ok(())
}

/// Returns what one request of `load` costs its client. `program` is a build of this one.
pub async fn count(
    program: &Path,
    nodes: &Nodes,
    load: Load,
    folder: &Path,
    kept: Option<&Path>,
) -> Result<Cost> {
    let child = Child {
        program: fs::canonicalize(program)?,
        address: nodes.wait_for_target().await?.udp,
        load,
        folder,
    };
    let request_count = f64::from(wave_count(load.request, load.callers) * load.callers);
    let wake_ups = (child.wake_ups(Part::All)? - child.wake_ups(Part::WarmUp)?) / request_count;

    let turns = Turns::begin(nodes.process_ids())?;
    let warm_up = child.work(Part::WarmUp)?;
    let all = child.work(Part::All)?;
    turns.end()?;
    if let Some(kept) = kept {
        fs::create_dir_all(kept)?;
        fs::copy(folder.join("profile"), kept.join(load.words().join("-")))?;
    }
    Ok(Cost { work: all.combine(warm_up, |all, warm_up| all - warm_up).per(request_count), wake_ups })
}

struct Child<'a> {
    program: PathBuf,
    address: String,
    load: Load,
    folder: &'a Path,
}

impl Child<'_> {
    fn work(&self, part: Part) -> Result<Work> {
        self.run(callgrind::command(&self.program), part)?;
        callgrind::read(&[self.folder.join("profile")])
    }

    fn wake_ups(&self, part: Part) -> Result<f64> {
        // This counts only children that have ended, and so not the node.
        let total = || getrusage(UsageWho::RUSAGE_CHILDREN).map(|usage| usage.voluntary_context_switches());
        let before = total()?;
        self.run(processes::command(&self.program), part)?;
        Ok((total()? - before) as f64)
    }

    fn run(&self, mut command: Command, part: Part) -> Result<()> {
        let [_, _, request, callers] = self.load.words();
        command.args(["--call", &self.address, "--requests", &request, "--callers", &callers]);
        command.args(matches!(part, Part::WarmUp).then_some("--only-warm-up"));
        let ended = command.current_dir(self.folder).stderr(Stdio::piped()).output().context("the client")?;
        ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr).trim());
        Ok(())
    }
}
