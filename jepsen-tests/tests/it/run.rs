//! Tests `jepsen-tests run` for scripts, with real processes: verdicts, files, and complete cleanup.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::run::{jepsen, processes_in, run, serving, signal};

#[test]
fn what_makes_no_sense_is_a_usage_error_that_says_what_does() {
    let folder = TempDir::new().expect("a folder");
    let file = folder.path().join("file");
    fs::write(&file, "").expect("a file");
    let file = file.to_str().expect("text");
    for (arguments, said) in [
        (&["--faults", "fire"][..], "partition, isolate, one-way"),
        (&["--faults", "kill", "--time", "30"], "as in 30s"),
        (&["--time", "1s"], "from 5 s to 24 h"),
        (&["--nodes", "0"], "0 is not in 1..=7"),
        (&["--nodes", "1", "--faults", "kill,loss"], "`loss` needs 2 nodes"),
        (&["--cluster", "compose", "--faults", "corrupt"], "no fault `corrupt`"),
        (&["--cluster", "compose", "--workload", "grpc"], "`grpc` needs --cluster processes"),
        (&["--workload", "switch"], "`switch` needs machines that only `sim` has"),
        (&["--faults", "disconnect"], "no fault `disconnect`"),
        (&["--out", file], "cannot write into the folder"),
    ] {
        let (code, stdout, stderr) = run(arguments);
        assert_eq!(code, Some(2), "{arguments:?}: {stderr}");
        assert!(stderr.contains(said), "{arguments:?}: {stderr}");
        assert_eq!(stdout, "", "{arguments:?}");
    }
}

#[test]
fn a_machine_without_disks_to_spare_refuses_their_faults() {
    let nothing = TempDir::new().expect("a folder");
    let refused = jepsen(&["run", "--faults", "kill,power-loss"]).env("PATH", nothing.path()).output();
    let refused = refused.expect("the command runs");
    assert_eq!(refused.status.code(), Some(2));
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(
        said.contains("the fault `power-loss` needs a disk for each node, not to be had here: "),
        "{said}"
    );
}

#[test]
fn nodes_end_when_the_harness_is_killed() {
    let folder = TempDir::new().expect("a folder");
    let (mut child, lines) = serving(folder.path(), "60s");
    signal(child.id().cast_signed(), Signal::KILL);
    child.wait().expect("it ends");
    drop(lines);
    // Each node stops when its pipe closes. That includes a transfer of leadership and a sync.
    let deadline = 30_000;
    for _ in 0..deadline / 20 {
        if processes_in(folder.path()).is_empty() {
            return;
        }
        let _ = Command::new("sleep").arg("0.02").status();
    }
    panic!("still there: {:?}", processes_in(folder.path()));
}
