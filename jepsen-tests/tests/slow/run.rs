//! Tests `jepsen-tests run` for scripts, with real processes: verdicts, files, and complete cleanup.

use std::fs;
use std::path::Path;

use rpc_core::sim::sweep;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::run::{jepsen, processes_in, run, serving, signal};

#[test]
fn real_processes_keep_every_promise_and_the_files_tell_so() {
    let folder = TempDir::new().expect("a folder");
    let out = folder.path().to_str().expect("text");
    let faults = "partition,kill,pause,duplicate";
    let (code, stdout, stderr) = run(&["--faults", faults, "--time", "12s", "--seed", "4", "--out", out]);
    assert_eq!(code, Some(0), "{stdout}\n{stderr}");
    assert!(stdout.starts_with("linearizable: "), "{stdout}");
    assert!(stdout.contains("--time 12s --seed 4 --out "), "the command to repeat is told: {stdout}");

    let summary = fs::read(folder.path().join("summary.json")).expect("a summary");
    let summary: serde_json::Value = serde_json::from_slice(&summary).expect("JSON");
    assert_eq!(summary["verdict"], "passed");
    for kind in faults.split(',') {
        assert!(summary["faults"][kind].as_u64() >= Some(1), "{kind}: {summary:#}");
    }
    let history = folder.path().join("history.jsonl");
    let lines = fs::read_to_string(&history).expect("a history");
    let count = |what: &str| lines.lines().filter(|line| line.contains(what)).count() as u64;
    assert_eq!(Some(count(r#""process":"#)), summary["operations"].as_u64());
    assert!(count(r#""op":"nemesis","f":"kill""#) >= 1, "faults stand in the history");
    let verdict = jepsen(&["verdict"]).arg(&history).output().expect("the command runs");
    assert_eq!(verdict.status.code(), Some(0), "{verdict:?}");

    let mut names: Vec<_> = fs::read_dir(folder.path())
        .expect("a folder")
        .map(|entry| entry.expect("an entry").file_name().into_string().expect("text"))
        .collect();
    names.sort();
    let expected =
        ["history.jsonl", "node1.log", "node2.log", "node3.log", "plan.json", "report.html", "summary.json"];
    assert_eq!(names, expected, "the data of a run that passed is gone");
    assert!(processes_in(folder.path()).is_empty());

    let ending: Vec<&str> = stdout.lines().rev().take(3).collect();
    assert!(ending[2].starts_with("PASSED: ") && ending[0].ends_with("report.html"), "{stdout}");
    let writes = summary["writes"].as_object().expect("counts").values().filter_map(|it| it.as_u64());
    assert_eq!(writes.sum::<u64>(), count(r#""process":"#) - count(r#""op":"get""#));
    report_passes_only_the_checked_history(folder.path(), &lines);
}

fn report_passes_only_the_checked_history(folder: &Path, history: &str) {
    let page_of = |history: &str| {
        fs::write(folder.join("history.jsonl"), history).expect("a history");
        assert!(jepsen(&["report"]).arg(folder).output().expect("the command runs").status.success());
        fs::read_to_string(folder.join("report.html")).expect("a report")
    };
    let page = page_of(history);
    for part in ["class=\"passed\"", "<title>term ", "<title>killed", "<title>cut from ", "majority left"] {
        assert!(page.contains(part), "{part} is missing");
    }

    let read = history.lines().find(|line| line.contains(r#""op":"get""#) && line.contains(r#""value":""#));
    let read = read.expect("a read of a value");
    let invented = read.replace(r#""value":""#, r#""value":"invented"#);
    assert!(page_of(&history.replace(read, &invented)).contains("class=\"failed\""));
    assert!(page_of(&history.replace(&format!("{read}\n"), "")).contains("class=\"void\""));
}

#[cfg(all(target_os = "linux", not(kv_portable)))]
#[test]
fn leaders_hand_over_disks_fill_up_and_lose_their_power() {
    if let Some(what) = jepsen_tests::mounts::missing() {
        assert!(
            std::env::var_os("CI").is_none(),
            "no disk of a node's own, and under CI there must be: {what}"
        );
        eprintln!("SKIPPED: no disk was full and none lost its power: {what}");
        return;
    }
    let folder = TempDir::new().expect("a folder");
    let out = folder.path().to_str().expect("text");
    let faults = "power-loss,disk-full,transfer";
    let time = sweep::pick("10s", "20s");
    let (code, stdout, stderr) = run(&["--faults", faults, "--time", time, "--seed", "1", "--out", out]);
    assert_eq!(code, Some(0), "{stdout}\n{stderr}");
    let summary = fs::read(folder.path().join("summary.json")).expect("a summary");
    let summary: serde_json::Value = serde_json::from_slice(&summary).expect("JSON");
    for kind in faults.split(',') {
        assert!(summary["faults"][kind].as_u64() >= Some(1), "{kind}: {summary:#}");
    }
    let logs = (1..=3).map(|node| fs::read_to_string(folder.path().join(format!("node{node}.log"))));
    let logs: String = logs.map(|log| log.expect("a log")).collect();
    assert!(logs.contains("the disk is full"), "no node noticed:\n{logs}");
    let mounts = fs::read_to_string("/proc/mounts").expect("Linux");
    assert!(!mounts.contains(out), "nobody else sees the disks: {mounts}");
}

#[test]
fn a_node_that_ends_on_its_own_is_a_failure_and_its_disk_is_kept() {
    let folder = TempDir::new().expect("a folder");
    let (mut child, lines) = serving(folder.path(), "5s");
    let nodes = processes_in(folder.path());
    let (victim, _) = nodes.iter().find(|(_, line)| line.contains("--id 2")).expect("node 2 runs");
    signal(*victim, Signal::KILL);
    let said: Vec<String> = lines.collect();
    assert_eq!(child.wait().expect("it ends").code(), Some(9), "{}", said.join("\n"));
    let summary = fs::read(folder.path().join("summary.json")).expect("a summary");
    let summary: serde_json::Value = serde_json::from_slice(&summary).expect("JSON");
    let reason = summary["reason"].as_str().expect("a reason");
    assert!(reason.contains("ended on their own: node 2 (signal: 9"), "{reason}");
    let data = Path::new(summary["data"].as_str().expect("a folder of data"));
    assert!(data.join("node2").is_dir());
    assert!(processes_in(folder.path()).is_empty());
}

#[test]
fn an_interrupt_ends_all_nodes_and_keeps_the_history() {
    let folder = TempDir::new().expect("a folder");
    let (mut child, lines) = serving(folder.path(), "60s");
    assert_eq!(processes_in(folder.path()).len(), 3);
    signal(child.id().cast_signed(), Signal::INT);
    let said: Vec<String> = lines.collect();
    let status = child.wait().expect("it ends");
    assert_eq!(status.code(), Some(130), "{}", said.join("\n"));
    assert!(processes_in(folder.path()).is_empty());
    let summary = fs::read_to_string(folder.path().join("summary.json")).expect("a summary");
    assert!(summary.contains(r#""verdict": "interrupted""#), "{summary}");
    assert!(folder.path().join("history.jsonl").is_file());
}
