//! `lock` and `elect`, over real UDP on loopback.

use std::process::Stdio;

use kv_client::calendar::rfc3339;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use crate::support::command::{Real, ended, interrupt, interrupted};
use crate::support::lock_commands::started;

#[tokio::test]
async fn a_command_runs_while_the_lock_is_held() {
    let real = Real::start();
    let script = "echo $KV_LOCK_KEY $KV_LOCK_TOKEN $KV_LOCK_LEASE; exit 7";
    let ran = real.run(&["lock", "jobs", "--", "sh", "-c", script]).await;
    assert_eq!((ran.code, &*ran.stderr), (Some(7), ""), "{ran:?}");
    let [key, token, lease] = ran.text().split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{ran:?}")
    };
    assert_eq!(key, format!("jobs/{lease}"));
    assert!(token.parse::<u64>().unwrap() > 100, "{ran:?}");
    assert_eq!(real.table.keys(), [""; 0], "it is released");

    // The store refuses the write with another fencing token. A command whose key is deleted is ended.
    let script = r#"[ "$0" != former ] || KV_LOCK_TOKEN=$((KV_LOCK_TOKEN - 1))
        [ "$0" != delete ] || { "$1" delete "$KV_LOCK_KEY" -q; exec tail -f /dev/null; }
        [ "$0" != leave ] || exec "$1" delete "$KV_LOCK_KEY" -q
        "$1" txn -q <<EOF
        {"if":[{"key":"$KV_LOCK_KEY","create_rev":$KV_LOCK_TOKEN}],"then":[{"put":"report","value":"$0"}]}
EOF"#;
    for (word, code) in [("keep", 0), ("former", 4), ("delete", 9), ("leave", 9)] {
        let command = ["sh", "-c", script, word, env!("CARGO_BIN_EXE_kv-client")];
        let guarded = real.run(&[&["lock", "jobs", "--"], &command[..]].concat()).await;
        assert_eq!(guarded.code, Some(code), "{word}: {guarded:?}");
    }
    assert_eq!(real.run(&["list", "report", "--values"]).await.text(), "report\tkeep\n");

    let missing = real.run(&["lock", "jobs", "--", "/does/not/exist"]).await;
    missing.says(127, "cannot run `/does/not/exist`: No such file");
    let killed = real.run(&["lock", "jobs", "--", "sh", "-c", "kill -9 $$"]).await;
    assert_eq!(killed.code, Some(137), "{killed:?}");
}

#[tokio::test]
async fn with_no_wait_a_lock_that_is_held_ends_the_command() {
    let real = Real::start();
    let (holder, _) = started(&real, &["lock", "jobs", "--no-wait"]).await;
    let refused = real.run(&["lock", "jobs", "--no-wait", "--", "echo", "ran"]).await;
    refused.says(4, &format!("`jobs` is not acquired: held by process {} on ", holder.id().unwrap()));
    assert_eq!((refused.text(), real.table.keys().len()), ("", 1));
    interrupted(holder, "-INT").await;
    assert_eq!(real.run(&["lock", "jobs", "--no-wait", "--", "echo", "ran"]).await.text(), "ran\n");
    assert_eq!(real.table.keys(), [""; 0]);
}

/// Arguments for a job with a period so long that no test sees its end.
const ONCE: [&str; 6] = ["lock", "jobs", "--once-per", "400d", "--no-wait", "--"];

#[tokio::test]
async fn one_of_many_callers_runs_the_job_of_a_period() {
    let real = Real::start();
    let job = [&ONCE[..], &["sh", "-c", "echo ran; exit 7"]].concat();
    for _ in 0..2 {
        let mut codes = Vec::new();
        let callers: Vec<_> = (0..4).map(|_| real.begin(&job)).collect();
        for caller in callers {
            let caller = ended(caller.wait_with_output().await.unwrap());
            assert!(caller.text() == "ran\n" || caller.stderr.contains("skipped: "), "{caller:?}");
            codes.extend(caller.code);
        }
        codes.sort_unstable();
        assert_eq!(codes, [0, 0, 0, 7]);
        real.run(&job).await.says(0, "skipped: `jobs` was started in this period, at 2");
        assert_eq!(real.table.keys(), ["jobs.last-run"]);
        real.run(&["put", "jobs.last-run", "2001-01-01T00:00:00.000Z by another"]).await;
    }
    for (value, problem) in
        [("2999-01-01T00:00:00.000Z by another", "in the future"), ("mine", "another value")]
    {
        real.run(&["put", "jobs.last-run", value]).await;
        real.run(&job).await.says(1, problem);
        assert_eq!(real.run(&["get", "jobs.last-run", "--raw"]).await.text(), value);
    }
}

#[tokio::test]
async fn a_job_that_does_not_start_leaves_its_period_to_others() {
    let real = Real::start();
    real.run(&ONCE[..5]).await.says(2, "<COMMAND>");
    real.run(&[&ONCE[..], &["/does/not/exist"]].concat()).await.says(127, "cannot run");
    let job = [&ONCE[..], &["echo", "ran"]].concat();
    let (holder, _) = started(&real, &["lock", "jobs"]).await;
    real.run(&job).await.says(4, "held by");
    interrupted(holder, "-INT").await;
    assert_eq!(real.run(&job).await.text(), "ran\n");
}

#[tokio::test]
async fn a_job_that_has_waited_into_a_later_period_does_not_run_again_in_it() {
    let real = Real::start();
    let (holder, _) = started(&real, &["lock", "jobs"]).await;
    let waiting = real.begin(&["lock", "jobs", "--once-per", "1s", "--", "echo", "ran"]);
    real.until(|table| table.keys().len() == 3).await;
    let taken_ms = real.runtime.wall_ms();
    real.until(|_| real.runtime.wall_ms() / 1_000 > taken_ms / 1_000).await;
    // By a clock that is ahead, so that it counts however long the rest takes.
    let other = format!("{} by another", rfc3339(taken_ms + 600_000));
    real.run(&["put", "jobs.last-run", &other]).await;
    interrupted(holder, "-INT").await;
    let waiting = ended(waiting.wait_with_output().await.unwrap());
    assert_eq!(waiting.text(), "");
    waiting.says(0, "skipped: ");
    assert_eq!(real.table.keys(), ["jobs.last-run"]);
}

#[tokio::test]
async fn a_signal_reaches_the_command_and_a_waiting_lock_leaves_nothing() {
    let real = Real::start();
    let script = "trap 'exit 9' INT; trap 'exit 8' TERM; echo ready; while :; do sleep 0.02; done";
    for (signal, code) in [("-INT", 9), ("-TERM", 8)] {
        let (child, _) = started(&real, &["lock", "jobs", "--", "sh", "-c", script]).await;
        let waiting = real.begin(&["lock", "jobs"]);
        real.until(|table| table.keys().len() == 2).await;
        let waiting = interrupted(waiting, signal).await;
        assert_eq!(waiting.code, Some(if signal == "-INT" { 130 } else { 143 }), "{waiting:?}");
        assert_eq!(real.table.keys().len(), 1, "the other one still holds it");
        assert_eq!(interrupted(child, signal).await.code, Some(code));
        assert_eq!(real.table.keys(), [""; 0]);
    }
}

#[tokio::test]
async fn with_nohup_a_lock_outlives_its_terminal() {
    let real = Real::start();
    // As `nohup` does.
    let script = r#"trap '' HUP; exec "$0" lock jobs -- cat"#;
    let mut command = Command::new("sh");
    command.args(["-c", script, env!("CARGO_BIN_EXE_kv-client")]).env("KV_ENDPOINTS", &real.endpoint);
    command.envs(crate::support::command::NO_SETTINGS);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut stdin, mut stdout) = (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()));
    let mut line = String::new();
    stdin.write_all(b"before\n").await.unwrap();
    stdout.read_line(&mut line).await.unwrap();
    interrupt(&child, "-HUP").await;
    // Time in which the signal would end it.
    assert_eq!(real.run(&["wait", "--ready"]).await.code, Some(0));
    stdin.write_all(b"after\n").await.unwrap();
    stdout.read_line(&mut line).await.unwrap();
    drop(stdin);
    assert_eq!((line.as_str(), child.wait().await.unwrap().code()), ("before\nafter\n", Some(0)));
}

#[tokio::test]
async fn a_candidate_leads_until_it_is_interrupted_or_its_lease_ends() {
    let real = Real::start();
    let elect = ["elect", "scheduler", "10.0.0.7:8080", "--output", "json"];
    let (leader, line) = started(&real, &elect).await;
    let line: serde_json::Value = serde_json::from_str(&line).unwrap();
    let lease = line["lease"].as_str().unwrap();
    assert_eq!(line["key"], format!("scheduler/{lease}"));
    let listed = real.run(&["list", "scheduler/", "--values"]).await;
    assert_eq!(listed.text(), format!("scheduler/{lease}\t10.0.0.7:8080\n"));
    assert_eq!(interrupted(leader, "-INT").await.code, Some(130));
    assert_eq!(real.table.keys(), [""; 0]);

    let (leader, line) = started(&real, &["elect", "scheduler", "x", "--ttl", "3s"]).await;
    let lease = line.split(['/', ',']).nth(1).unwrap();
    assert_eq!(real.run(&["lease", "revoke", lease]).await.code, Some(0));
    ended(leader.wait_with_output().await.unwrap()).says(9, "`scheduler` is lost: ");
}
