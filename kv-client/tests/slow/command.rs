//! The built command, over real UDP on loopback: exit codes, JSON, exact bytes, signals.

use std::time::Duration;

use kv_client::Token;
use kv_client::api::KvError;
use rpc_core::driver::{key_file, system};
use rpc_core::security::{Security, SharedKey};
use tokio::process::Command;

use crate::support::command::{NO_SETTINGS, Real, ended, interrupted, token_in, without_server};
use crate::support::played::{Manner, SLOW};

#[tokio::test]
async fn keys_are_listed_page_after_page() {
    let real = Real::start();
    for (key, value) in [("a", "0"), ("b/1", "1"), ("b/2", "2"), ("b/3", "3"), ("b0", "4")] {
        assert_eq!(real.run(&["put", key, value]).await.code, Some(0));
    }
    let table: [(&[&str], &str); 9] = [
        (&["list"], "a\nb/1\nb/2\nb/3\nb0\n"),
        (&["list", "b/"], "b/1\nb/2\nb/3\n"),
        (&["list", "b/", "--values"], "b/1\t1\nb/2\t2\nb/3\t3\n"),
        (&["list", "b/", "--count"], "3\n"),
        (&["list", "b/", "--count", "--output", "json"], "{\"count\":3}\n"),
        (&["list", "--from", "b/2", "--to", "b0"], "b/2\nb/3\n"),
        (&["list", "--limit", "3"], "a\nb/1\nb/2\n"),
        (&["list", "--limit", "0"], ""),
        (&["list", "c"], ""),
    ];
    for (arguments, printed) in table {
        let list = real.run(arguments).await;
        assert_eq!((list.code, list.text(), list.stderr.as_str()), (Some(0), printed, ""), "{arguments:?}");
    }
    let list = real.run(&["list", "b", "--limit", "1", "--output", "json"]).await;
    assert_eq!(list.text(), real.run(&["get", "b/1", "--output", "json"]).await.text());

    real.table.set(1, Manner::Refuse(KvError::NoQuorum));
    let refused = real.run(&["list", "--timeout", "2s"]).await;
    refused.says(5, "cannot read: no quorum answers");
    assert_eq!((refused.text(), &*refused.silence), ("", ""), "a refusal is an answer");
}

#[tokio::test]
async fn bench_has_connections_of_its_own_watches_and_a_rate() {
    let real = Real::start();
    let sizes = ["--clients", "4", "--connections", "3", "--watches", "5", "--keys", "2", "--rate", "10"];
    let bench = real.run(&[&["bench", "--seconds", "1", "--output", "json"][..], &sizes].concat()).await;
    assert_eq!(bench.code, Some(0), "{bench:?}");
    assert!(bench.stderr.contains("3 connections are open; 3 first requests were answered"), "{bench:?}");
    let report = bench.json();
    assert_eq!((&report["first"]["answered"], &report["connections"]), (&3.into(), &3.into()), "{report}");
    let committed = report["committed"].as_u64().unwrap();
    assert!((1..=10).contains(&committed), "{report}");
    // Three watches follow the first key, and two the second.
    let watches = &report["watches"];
    let (told, missing) = (watches["told"].as_u64().unwrap(), watches["missing"].as_u64().unwrap());
    assert!((2 * committed..=3 * committed).contains(&(told + missing)) && told > 0, "{report}");
    let node = &report["nodes"][0];
    assert_eq!(
        (&node["id"], &node["processor_ms"]),
        (&1.into(), &serde_json::Value::Null),
        "not told: {report}"
    );
}

#[tokio::test]
async fn a_large_batch_commits_puts_together_and_answers_each() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("batch");
    let put = |n: usize| format!("{{\"op\":\"put\",\"key\":\"k{n}\",\"value\":\"v{n}\"}}\n");
    std::fs::write(&file, (0..2_000).map(put).collect::<String>()).unwrap();
    let real = Real::start();
    real.run(&["put", "k7", "before"]).await;
    let batch = real.run(&["batch", file.to_str().unwrap()]).await;
    assert_eq!((batch.code, batch.text().lines().count()), (Some(0), 2_000), "{}", batch.stderr);
    for (number, line) in batch.text().lines().enumerate() {
        let answer: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!(
            (&answer["outcome"], &answer["existed"]),
            (&"committed".into(), &(number == 7).into()),
            "{line}"
        );
    }
    assert_eq!(real.run(&["list", "--count"]).await.text(), "2000\n");
    assert_eq!(real.table.calls(1, "commit"), 20);
}

#[tokio::test]
async fn a_batch_names_the_token_of_each_unknown_write_and_sends_nothing_that_it_cannot_read() {
    let real = Real::start();
    let puts =
        "{\"op\":\"put\",\"key\":\"a\",\"value\":\"1\"}\n{\"op\":\"put\",\"key\":\"b\",\"value\":\"2\"}\n";
    for wrong in ["nonsense", r#"{"op":"burn","key":"k"}"#] {
        let refused = real.run_with(&["batch"], format!("{puts}{wrong}\n")).await;
        refused.says(2, "line 3");
        refused.says(2, "nothing was sent");
    }
    assert_eq!(real.run_with(&["batch", "--token-file", "t"], puts).await.code, Some(2));
    assert_eq!(real.table.calls(1, "open_session"), 0);

    real.table.set(1, Manner::SwallowWrites);
    let unknown = real.run_with(&["batch", "--timeout", "2s"], puts).await;
    assert_eq!(unknown.code, Some(6), "{unknown:?}");
    let tokens: Vec<Token> = unknown.text().lines().map(token_in_json).collect();
    assert!(tokens.len() == 2 && tokens[0] != tokens[1], "{unknown:?}");
}

#[tokio::test]
async fn a_batch_sends_no_line_after_one_with_its_key_that_has_no_definite_outcome() {
    let real = Real::start();
    let lines = r#"{"op":"put","key":"a","value":"1"}
        {"op":"put","key":"a","value":"2"}
        {"op":"get","key":"a"}
        {"op":"put","key":"b","value":"1"}
        {"op":"put","key":"LONG","value":"1"}
        {"op":"put","key":"LONG","value":"2"}"#;
    let lines = lines.replace("LONG", &"k".repeat(4_097));
    real.table.set(1, Manner::SwallowWrites);
    let batch = real.run_with(&["batch", "--timeout", "2s"], lines).await;
    assert_eq!((batch.code, real.table.calls(1, "write")), (Some(6), 2), "{batch:?}");
    let answers = batch.text().lines().map(|line| serde_json::from_str(line).unwrap());
    let answers: Vec<serde_json::Value> = answers.collect();
    assert_eq!((&answers[0]["outcome"], &answers[3]["outcome"]), (&"unknown".into(), &"unknown".into()));
    assert_eq!(answers[1]["outcome"], "not_committed");
    assert_eq!(
        (&answers[1]["reason"], &answers[2]["error"]),
        (&"earlier_line".into(), &"earlier_line".into())
    );
    // What would be refused at any time holds nothing back.
    assert!(answers[4..].iter().all(|answer| answer["reason"] == "too_large"), "{batch:?}");
}

fn token_in_json(line: &str) -> Token {
    let answer: serde_json::Value = serde_json::from_str(line).unwrap();
    answer["token"].as_str().unwrap().parse().unwrap()
}

#[tokio::test]
async fn an_unknown_write_prints_the_line_that_settles_it() {
    let real = Real::start();
    real.run(&["put", "warm", "up"]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token").display().to_string();
    real.table.set(1, Manner::SwallowWrites);
    let put = real.run(&["put", "k", "v", "--timeout", "2s", "--token-file", &file]).await;
    put.says(6, &format!("kv-client --endpoints {} resolve kv1-", real.endpoint));
    let token = token_in(&put.stderr);
    assert_eq!(token_in(&std::fs::read_to_string(&file).unwrap()), token, "it was saved before it was sent");

    let unresolved =
        real.run(&["resolve", &token.to_string(), "--timeout", "300ms", "--output", "json"]).await;
    assert_eq!((unresolved.code, &unresolved.json()["outcome"]), (Some(6), &"unknown".into()));
    real.table.heal();
    real.run(&["resolve", "--token-file", &file]).await.says(5, "rolled back");
    let again = real.run(&["resolve", &token.to_string(), "--output", "json"]).await;
    assert_eq!(again.json()["reason"], "rolled_back");
}

#[tokio::test]
async fn health_is_of_the_node_and_readiness_of_the_quorum() {
    let real = Real::start();
    assert_eq!(real.run(&["health", "--local"]).await.code, Some(0));
    assert_eq!(real.run(&["wait", "--ready"]).await.code, Some(0));
    real.table.set(1, Manner::Refuse(KvError::NoQuorum));
    let sick = real.run(&["health", "--local", "--output", "json"]).await;
    assert_eq!((sick.code, &sick.json()["reason"]), (Some(1), &"the disk failed".into()));
    real.run(&["wait", "--ready", "--timeout", "2s"]).await.says(5, "no quorum answers");
}

#[tokio::test]
async fn a_member_that_copies_a_large_state_is_waited_for_unless_a_timeout_is_given() {
    let real = Real::start_with_learners();
    let added = real.run(&["member", "add", SLOW]).await;
    assert_eq!((added.code, added.text()), (Some(0), "the node at slow:7301 votes as node 5\n"), "{added:?}");
    assert_eq!(real.table.calls(1, "member_change"), 2, "it goes on by itself");

    let real = Real::start_with_learners();
    let line = format!("kv-client --endpoints {} member add slow:7301", real.endpoint);
    let late = real.run(&["member", "add", SLOW, "--timeout", "10s"]).await;
    for part in ["node 5 has no vote yet: ", " of 9.00 MiB received", &line] {
        late.says(6, part);
    }
    let again = real.run(&["member", "add", SLOW, "--timeout", "10s"]).await;
    assert_eq!(again.code, Some(0), "{again:?}");

    let real = Real::start_with_learners();
    let child = real.begin(&["member", "add", SLOW]);
    real.until_asked("member_change").await;
    let stopped = interrupted(child, "-INT").await;
    stopped.says(130, "may go on copying the state");
    stopped.says(130, "member add slow:7301");

    let status = real.run(&["status"]).await;
    assert!(status.text().contains("node 5 has no vote yet: "), "{status:?}");
    let json = real.run(&["status", "--output", "json"]).await.json();
    assert_eq!(
        (&json["learners"][0]["id"], &json["learners"][0]["snapshot"]["size"]),
        (&5.into(), &(9 << 20).into())
    );
}

#[tokio::test]
async fn without_a_server_nothing_is_applied_and_the_time_is_kept() {
    let clock = system::runtime(tokio::runtime::Handle::current());
    for arguments in
        [&["get", "k"][..], &["put", "k", "v"], &["delete", "k"], &["status"], &["wait", "--ready"]]
    {
        let begun = clock.now();
        let ended = without_server(&[arguments, &["--timeout", "400ms"]].concat()).await;
        assert_eq!(ended.code, Some(5), "{ended:?}");
        assert!(ended.stderr.starts_with("kv-client: ") && ended.stderr.lines().count() == 1, "{ended:?}");
        assert!(clock.now() - begun < Duration::from_secs(4), "{arguments:?}");
    }
    let token = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 }.to_string();
    assert_eq!(
        without_server(&["resolve", &token, "--timeout", "300ms"]).await.code,
        Some(6),
        "still unknown"
    );
}

#[tokio::test]
async fn a_write_without_a_session_is_not_committed_for_a_reason_that_is_known() {
    let real = Real::start();
    real.table.set(1, Manner::Refuse(KvError::Unknown));
    let put = real.run(&["put", "k", "v", "--timeout", "2s", "--output", "json"]).await;
    assert_eq!((put.code, &put.json()["outcome"]), (Some(5), &"not_committed".into()));
    assert_eq!(put.json()["reason"], "deadline");
}

#[tokio::test]
async fn silence_is_told_at_once_and_explained_at_the_end() {
    for arguments in
        [&["get", "k"][..], &["put", "k", "v"], &["list"], &["wait", "--ready"], &["bench", "--seconds", "1"]]
    {
        let ended = without_server(&[arguments, &["--timeout", "2s"]].concat()).await;
        assert_eq!(ended.code, Some(5), "{ended:?}");
        assert!(
            ended.silence.starts_with("kv-client: no node answers yet, still trying (127.0.0.1:"),
            "{ended:?}"
        );
        let all = format!("{}{}", ended.stderr, ended.text());
        assert!(all.contains("Are the servers running?") && !all.contains("setup exchange"), "{ended:?}");
    }
    for arguments in [&["health", "--local"][..], &["admin", "sessions"]] {
        let ended = without_server(&[arguments, &["--timeout", "300ms"]].concat()).await;
        ended.says(5, "did not answer within 300ms");
    }
}

#[tokio::test]
async fn a_printed_command_line_works_as_printed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("my key");
    let key = SharedKey::new([7; 32]);
    key_file::write(&path, &key).unwrap();
    let real = Real::start_with(Security::shared_key(key));
    real.table.set(1, Manner::SwallowWrites);
    let path = path.to_str().unwrap();
    let put = real.run(&["put", "k", "v", "--timeout", "2s", "--key-file", path]).await;
    assert_eq!(put.code, Some(6), "{put:?}");
    real.table.heal();
    let line = put.stderr.lines().last().unwrap().replacen("kv-client", env!("CARGO_BIN_EXE_kv-client"), 1);
    ended(Command::new("sh").args(["-c", &line]).envs(NO_SETTINGS).output().await.unwrap())
        .says(5, "rolled back");
}
