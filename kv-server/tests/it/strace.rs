//! Test of durability with a trace of system calls: the sync must come before the answer.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::support::process::{Client, free_ports, single, wrapped};

/// Number of traced puts.
const PUTS: usize = 20;
/// Minimum size of an answer. A datagram that only acknowledges is smaller.
const ANSWER_SIZE_MIN: usize = 48;

#[tokio::test]
async fn the_sync_comes_before_the_answer() {
    if Command::new("strace")
        .args(["-f", "true"])
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
    {
        let folder = tempfile::tempdir().unwrap();
        let trace = traced_puts(folder.path()).await;
        check(&trace).unwrap();
        // The check must be able to fail: it refuses the same trace without its syncs.
        let without: Vec<&str> = trace.lines().filter(|line| !line.contains("fdatasync")).collect();
        check(&without.join("\n")).unwrap_err();
        return;
    }
    assert!(std::env::var_os("CI").is_none(), "strace does not work here, and under CI it must");
    eprintln!("SKIPPED: strace does not work here, so no system call was looked at");
}

/// Runs a single node under strace, and some puts one after the other. Returns the trace of its system calls.
async fn traced_puts(folder: &Path) -> String {
    let (port, file) = (free_ports(1), folder.join("trace"));
    let calls = "trace=recvmsg,recvmmsg,sendmsg,sendmmsg,sendto,fdatasync";
    let mut strace = tokio::process::Command::new("strace");
    strace.args(["-f", "-s", "4096", "-e", calls, "-o"]).arg(&file).stderr(Stdio::null());
    let node = wrapped(strace, &single(port, &folder.join("data"))).into_std().spawn().unwrap();
    let node = Traced(node);
    // Not the library: during a slow sync it probes the node, and the answer would pass for that of the put.
    let client = Client::start();
    for number in 0..PUTS {
        client.put(port, "key", &marker(number)).await;
    }
    drop(node);
    fs::read_to_string(file).unwrap()
}

/// Traced process. The process and its tracer end when this is dropped.
struct Traced(Child);

impl Drop for Traced {
    fn drop(&mut self) {
        // The node is the only child of strace, which ends with it.
        let _ = Command::new("pkill").args(["-TERM", "-P", &self.0.id().to_string()]).status();
        let _ = self.0.wait();
    }
}

fn marker(number: usize) -> String {
    format!("marker-{number:04}-of-the-trace")
}

/// Checks that after the receipt of each marker, a sync completed before the first datagram that can be the
/// answer was sent.
fn check(trace: &str) -> Result<(), String> {
    let lines: Vec<&str> = trace.lines().collect();
    for number in 0..PUTS {
        let received = lines
            .iter()
            .position(|line| line.contains("recv") && line.contains(&marker(number)))
            .ok_or_else(|| format!("put {number} was not received"))?;
        let answered = lines[received..]
            .iter()
            .position(|line| {
                line.contains("send") && sent_size(line).is_some_and(|size| size >= ANSWER_SIZE_MIN)
            })
            .ok_or_else(|| format!("put {number} was not answered"))?;
        let between = &lines[received..received + answered];
        if !between.iter().any(|line| line.contains("fdatasync") && line.trim_end().ends_with("= 0")) {
            return Err(format!("put {number} was answered before a sync:\n{}", between.join("\n")));
        }
    }
    Ok(())
}

/// Returns the size of the data in a send call: the length of its first buffer.
fn sent_size(line: &str) -> Option<usize> {
    let (_, rest) = line.split_once("iov_len=")?;
    rest.split(|byte: char| !byte.is_ascii_digit()).next()?.parse().ok()
}
