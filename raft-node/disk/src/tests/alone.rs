//! Tests whose effects on sled, or whose measurements, concern the whole process.

use std::process::Command;

/// Returns whether this is a separate process for the calling test. If not, runs the test in one.
pub(super) fn is_alone() -> bool {
    if std::env::var_os(ALONE).is_some() {
        return true;
    }
    let thread = std::thread::current();
    let name = thread.name().expect("the harness names the thread after its test");
    let mut child = Command::new(std::env::current_exe().unwrap());
    let output = child.args(["--exact", name, "--nocapture"]).env(ALONE, "1").output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && said.contains("1 passed"), "{said}");
    false
}

const ALONE: &str = "RAFT_NODE_TEST_ALONE";
