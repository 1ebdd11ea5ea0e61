//! Helpers of the tests in `run`.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};

pub(crate) fn jepsen(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-tests"));
    command.args(arguments);
    command
}

pub(crate) fn run(arguments: &[&str]) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } =
        jepsen(&["run"]).args(arguments).stdin(Stdio::null()).output().expect("the command runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (status.code(), text(stdout), text(stderr))
}

/// Returns the node processes that use `folder`, with their ids and command lines.
pub(crate) fn processes_in(folder: &Path) -> Vec<(i32, String)> {
    let folder = folder.canonicalize().expect("the folder is there");
    let folder = folder.to_str().expect("text");
    let listed =
        Command::new("ps").args(["-A", "-ww", "-o", "pid=", "-o", "command="]).output().expect("ps runs");
    let listed = String::from_utf8_lossy(&listed.stdout);
    let processes = listed.lines().map(|line| {
        let (pid, command) = line.trim_start().split_once(' ').expect("two columns");
        (pid.parse().expect("a process id"), command.to_owned())
    });
    processes.filter(|(_, line)| line.contains("--supervised") && line.contains(folder)).collect()
}

/// Starts a run and waits until the cluster serves. Returns the process and the rest of its standard error.
pub(crate) fn serving(folder: &Path, time: &str) -> (Child, impl Iterator<Item = String>) {
    let out = folder.to_str().expect("text");
    let mut child = jepsen(&["run", "--time", time, "--faults", "pause", "--out", out])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command runs");
    let mut lines = BufReader::new(child.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let mut before = Vec::new();
    while let Some(line) = lines.next() {
        if line.contains("the cluster serves") {
            return (child, lines);
        }
        before.push(line);
    }
    child.wait().expect("it ends");
    panic!("it never served:\n{}", before.join("\n"));
}

pub(crate) fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).expect("a process id"), signal).expect("it runs");
}
