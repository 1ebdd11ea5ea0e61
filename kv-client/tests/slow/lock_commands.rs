//! `lock` and `elect`, over real UDP on loopback.

use std::time::Duration;

use kv_client::api::KvError;

use crate::support::command::{Real, ended, interrupted};
use crate::support::lock_commands::started;
use crate::support::played::Manner;

#[tokio::test]
async fn a_lock_waits_and_tells_for_which_process() {
    let real = Real::start();
    let (first, line) = started(&real, &["lock", "jobs"]).await;
    assert!(line.starts_with("locked with the key jobs/"), "{line}");
    let late = real.run(&["lock", "jobs", "--timeout", "3s"]).await;
    assert_eq!(late.code, Some(4), "{late:?}");
    let holder = format!("held by process {} on ", first.id().unwrap());
    let [waiting, over] = late.stderr.lines().collect::<Vec<_>>()[..] else { panic!("{late:?}") };
    assert!(waiting.starts_with("kv-client: waiting for `jobs`, ") && waiting.contains(&holder), "{late:?}");
    assert!(over.contains("`jobs` is not acquired within 3s: ") && over.contains(&holder), "{late:?}");
    assert_eq!(real.table.keys().len(), 1);

    let next = real.begin(&["lock", "jobs", "--", "true"]);
    real.until(|table| table.keys().len() == 2).await;
    let first = interrupted(first, "-INT").await;
    assert_eq!((first.code, &*first.stderr), (Some(130), "kv-client: interrupted\n"));
    assert_eq!(next.wait_with_output().await.unwrap().status.code(), Some(0));
    assert_eq!(real.table.keys(), [""; 0]);
}

#[tokio::test]
async fn a_waiting_lock_reports_nodes_that_do_not_answer() {
    let real = Real::start();
    let (_holder, _) = started(&real, &["lock", "jobs"]).await;
    let next = real.begin(&["lock", "jobs", "--ttl", "1h"]);
    real.until(|table| table.keys().len() == 2).await;
    real.table.set(1, Manner::Refuse(KvError::NoQuorum));
    let next = real.runtime.timeout(Duration::from_secs(20), next.wait_with_output()).await;
    ended(next.unwrap().unwrap()).says(5, "`jobs` is not acquired: no quorum answers");
}

#[tokio::test]
async fn the_whole_command_is_ended_before_its_lease() {
    let real = Real::start();
    // Both processes ignore SIGTERM.
    let script = "trap '' TERM; (while :; do sleep 0.02; done) & echo $$,$!; wait";
    let (child, processes) = started(&real, &["lock", "jobs", "--ttl", "3s", "--", "sh", "-c", script]).await;
    assert!(is_running(&processes));
    let begun = real.runtime.now();
    real.table.set(1, Manner::Refuse(KvError::NoQuorum));
    ended(child.wait_with_output().await.unwrap()).says(9, "`jobs` is lost: ");
    // Two seconds until it is lost, half a second for the command, and the time for the release.
    assert!(real.runtime.now() - begun > Duration::from_secs(1));
    assert!(!is_running(&processes));
}

/// Returns whether any process of a list with commas has not ended.
fn is_running(processes: &str) -> bool {
    let listed = std::process::Command::new("ps").args(["-o", "stat=", "-p", processes]).output().unwrap();
    String::from_utf8(listed.stdout).unwrap().lines().any(|state| !state.trim().starts_with('Z'))
}
