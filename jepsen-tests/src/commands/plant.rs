//! `jepsen-tests plant`: checks that the simulation finds known bugs.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::process::{Child, Command, Stdio};

use rpc_core::plant::{self, Bug};

use super::Exit;

/// Insert known bugs into the code, one at a time, and run simulations until one fails.
///
/// Needs a build that can do this: cargo run --release -p jepsen-tests --features rpc-core/plant -- plant
/// --all
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Bugs to insert; without names and --all they are listed
    names: Vec<String>,
    /// Insert all bugs
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// Seeds to run per bug before giving up
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Bugs to test in parallel
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=64))]
    jobs: u64,
}

/// Returns the known bugs of all crates.
fn bugs() -> Vec<Bug> {
    let of_node = [
        &raft_node::plant::BUGS[..],
        raft_node::plant::JOURNAL_BUGS,
        raft_node::plant::LIFECYCLE_BUGS,
        raft_node::plant::HEALTH_BUGS,
        raft_node::plant::DAMAGE_BUGS,
        raft_node::plant::WITNESS_BUGS,
    ]
    .concat();
    let of_server = [
        &kv_server_cluster::plant::BUGS[..],
        &kv_server_cluster::plant::SWITCH_BUGS,
        &kv_server_cluster::plant::QUOTA_BUGS,
        kv_server_cluster::plant::COUNTER_BUGS,
        &kv_server_cluster::plant::accident_bugs(),
    ]
    .concat();
    [
        &plant::BUGS[..],
        &plant::PATH_BUGS,
        &of_node,
        &kv_client::plant::BUGS,
        &of_server,
        kv_client::plant::CLONE_BUGS,
    ]
    .concat()
}

pub(crate) fn run(args: &Args) -> Exit {
    let known = bugs();
    if !args.all && args.names.is_empty() {
        for bug in known {
            println!("{:<28} {}", bug.name, bug.mistake);
        }
        return Exit::Linearizable;
    }
    let unknown = args.names.iter().find(|name| !known.iter().any(|bug| bug.name == *name));
    if let Some(name) = unknown {
        let why = format_args!("unknown bug `{name}`; `jepsen-tests plant` lists the names");
        return Exit::Usage.because(why);
    }
    if !plant::ENABLED {
        return Exit::Usage.because("this build cannot put bugs in; build it with --features rpc-core/plant");
    }
    let is_meant = |bug: &Bug| args.all || args.names.iter().any(|name| name == bug.name);
    match catch(&known.into_iter().filter(is_meant).collect::<Vec<_>>(), args) {
        Ok(0) => Exit::Linearizable,
        Ok(missed) => {
            println!("{missed} NOT CAUGHT");
            Exit::Inconclusive
        }
        Err(error) => Exit::Inconclusive.because(error),
    }
}

/// Searches for a failing seed for each of `bugs`. Returns the number of bugs that were not caught.
fn catch(bugs: &[Bug], args: &Args) -> io::Result<usize> {
    let (mut needed, mut missed) = (Vec::new(), 0);
    let mut running: VecDeque<(Bug, Child)> = VecDeque::new();
    let mut waiting = bugs.iter();
    loop {
        while (running.len() as u64) < args.jobs {
            let Some(bug) = waiting.next() else { break };
            running.push_back((*bug, start(bug, args)?));
        }
        let Some((bug, child)) = running.pop_front() else { break };
        match caught(&child.wait_with_output()?, args.from) {
            Some((seeds, why)) => {
                println!("{:<28} caught, {seeds} seeds: {why}", bug.name);
                needed.push(seeds);
            }
            None => {
                println!("{:<28} NOT CAUGHT in {} seeds: {}", bug.name, args.seeds, bug.mistake);
                missed += 1;
            }
        }
        io::stdout().flush()?;
    }
    needed.sort_unstable();
    if let (Some(median), Some(most)) = (needed.get(needed.len() / 2), needed.last()) {
        println!("{} of {} caught; median {median} seeds, at most {most}", needed.len(), bugs.len());
    }
    Ok(missed)
}

fn start(bug: &Bug, args: &Args) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["sim", "--stop", "--seeds", &args.seeds.to_string(), "--from", &args.from.to_string()]);
    // The searches for the bugs already run in parallel.
    command.args(["--jobs", "1"]);
    if let Some(workload) = workload_for(bug) {
        command.args(["--workload", workload]);
    }
    if raft_node::plant::HEALTH_BUGS.contains(bug) {
        // A seed has only a few of these long faults, and most kinds change no claim.
        command.args(["--faults", "stalled-disk,partition,bridge"]);
    }
    if plant::PATH_BUGS.contains(bug) {
        command.args(["--faults", "stale-nat,lost-batches"]);
    }
    if bug.name == "two-are-a-quorum" {
        // It takes a leader that is cut off together with one follower.
        command.args(["--nodes", "5", "--faults", "partition"]);
    }
    command.env(plant::VARIABLE, bug.name).env("KV_LOG", "off");
    command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
}

/// Returns the workload that finds a bug, if the clients of every simulation do not.
fn workload_for(bug: &Bug) -> Option<&'static str> {
    match bug.name {
        "lease-by-wall-clock" | "lease-from-election" => Some("lease"),
        "past-with-next" => Some("history"),
        "removed-leader-reads" => Some("resize"),
        "guard-without-key" => Some("lock"),
        "result-saved-late" | "decision-written-twice" | "worker-without-fence" | "cancel-without-undo" => {
            Some("transfer")
        }
        _ if kv_client::plant::CLONE_BUGS.contains(bug) => Some("clone"),
        _ if kv_server_cluster::plant::BUGS.contains(bug) => Some("grpc"),
        _ if kv_server_cluster::plant::COUNTER_BUGS.contains(bug) => Some("increment"),
        _ if kv_server_cluster::plant::QUOTA_BUGS.contains(bug) => Some("quota"),
        _ if kv_server_cluster::plant::SWITCH_BUGS.contains(bug) => Some("switch"),
        _ if kv_server_cluster::plant::accident_bugs().contains(bug) => Some("operator"),
        _ if raft_node::plant::LIFECYCLE_BUGS.contains(bug) => Some("operator"),
        _ if raft_node::plant::HEALTH_BUGS.contains(bug) => Some("health"),
        _ if raft_node::plant::DAMAGE_BUGS.contains(bug) => Some("rot"),
        _ => None,
    }
}

/// Returns the number of seeds that ran, and the failure of the last one; `None` if all passed.
fn caught(output: &std::process::Output, from: u64) -> Option<(u64, String)> {
    if output.status.code() != Some(9) {
        return None;
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let failed = text.lines().rev().find(|line| line.starts_with("seed ") && line.contains(": FAILED: "))?;
    let (head, why) = failed.split_once(": FAILED: ")?;
    let seed: u64 = head.split(' ').nth(1)?.parse().ok()?;
    let mut why: String = why.chars().take(WHY_CHARS_MAX).collect();
    if why.chars().count() == WHY_CHARS_MAX {
        why.push_str("...");
    }
    Some((seed - from + 1, why))
}

/// Maximum length of the failure shown, in characters.
const WHY_CHARS_MAX: usize = 110;
