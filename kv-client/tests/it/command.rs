//! The built command, over real UDP on loopback: exit codes, JSON, exact bytes, signals.

use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Stdio;

use kv_client::api::KvError;
use rpc_core::rpc::Services;
use rpc_core::security::Security;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::support::command::{NO_SETTINGS, Real, command, ended, interrupted, token_in, without_server};
use crate::support::played::{Manner, SNAPSHOT};

#[tokio::test]
async fn put_get_cas_delete_as_typed() {
    let real = Real::start();
    let put = real.run(&["put", "greeting", "hello"]).await;
    assert_eq!((put.code, put.text()), (Some(0), "committed at revision 102 (nothing was there before)\n"));
    let get = real.run(&["get", "greeting"]).await;
    assert_eq!((get.code, get.text()), (Some(0), "hello\n"));
    assert_eq!(real.run(&["cas", "greeting", "hello", "bye", "-q"]).await.text(), "");
    let failed = real.run(&["cas", "greeting", "hello", "again"]).await;
    failed.says(4, "the condition failed");
    failed.says(4, "the value differs");
    let missing = real.run(&["get", "nothing"]).await;
    missing.says(3, "key `nothing` not found");
    assert_eq!(missing.text(), "");
    assert_eq!(real.run(&["delete", "greeting"]).await.code, Some(0));
    let again = real.run(&["del", "greeting"]).await;
    assert!(again.code == Some(0) && again.text().starts_with("nothing to delete"), "{again:?}");
}

#[tokio::test]
async fn a_transaction_is_read_from_a_file_or_stdin() {
    let real = Real::start();
    assert_eq!(real.run(&["put", "a", "1"]).await.code, Some(0));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("txn.json");
    let txn = async |text: &str| {
        std::fs::write(&file, text).unwrap();
        real.run(&["txn", file.to_str().unwrap()]).await
    };
    let text = r#"{"if":[{"key":"b","absent":true},{"key":"a","value":"1"}],"put":{"a":"2","b":"2"}}"#;
    let done = txn(text).await;
    assert_eq!((done.code, done.stderr.as_str()), (Some(0), ""), "{done:?}");
    assert_eq!(real.run(&["list", "--values"]).await.text(), "a\t2\nb\t2\n");
    txn(text).await.says(4, "not committed: condition 1 failed at revision");
    txn(r#"{"if":[{"key":"b"}]}"#).await.says(2, "nothing was sent: the condition on `b` needs");
}

#[tokio::test]
async fn a_transaction_has_128_conditions_and_128_changes() {
    let real = Real::start();
    let txn = async |condition_count: usize, put_count: usize| {
        let conditions: Vec<_> =
            (0..condition_count).map(|n| format!(r#"{{"key":"k{n}","absent":true}}"#)).collect();
        let puts: Vec<_> = (0..put_count).map(|n| format!(r#""k{n}":"v""#)).collect();
        real.run_with(
            &["txn"],
            format!(r#"{{"if":[{}],"put":{{{}}}}}"#, conditions.join(","), puts.join(",")),
        )
        .await
    };
    txn(129, 1).await.says(8, "129 keys");
    txn(1, 129).await.says(8, "129 keys");
    txn(128, 128).await.says(0, "");
    assert_eq!(real.table.keys().len(), 128);
}

#[tokio::test]
async fn the_log_shows_calls_where_it_is_asked_to() {
    let real = Real::start();
    let put = real.command(&["put", "k", "v"]).env("KV_LOG", "rpc_core=debug").output().await.unwrap();
    let put = ended(put);
    assert_eq!((put.code, put.text().lines().count()), (Some(0), 1), "results only on stdout: {put:?}");
    let called = put.stderr.lines().find(|line| line.contains("DEBUG") && line.contains("called"));
    let called = called.unwrap_or_else(|| panic!("no call in the log: {put:?}"));
    for word in ["method=", "latency_us=", "code="] {
        assert!(called.contains(word), "no {word} in {called}");
    }
    assert_eq!(real.run(&["put", "k", "v"]).await.stderr, "", "nothing unless it is asked for");
}

/// The command waits only a second for the session to be closed. On a stalled machine, this may fail
/// once, but not many times in a row.
#[tokio::test]
async fn a_session_without_unknown_writes_is_closed() {
    let real = Real::start();
    for _ in 0..20 {
        assert_eq!(real.run(&["put", "k", "v"]).await.code, Some(0));
        if real.table.lock().sessions.is_empty() {
            return;
        }
        real.table.lock().sessions.clear();
    }
    panic!("20 sessions in a row were left open");
}

#[tokio::test]
async fn json_follows_its_schema() {
    let real = Real::start();
    let put = real.run(&["--output", "json", "put", "k", "v"]).await.json();
    assert_eq!(
        put,
        serde_json::json!({"outcome": "committed", "rev": 102, "reason": null, "token": null, "existed": false})
    );
    let get = real.run(&["get", "k", "--output", "json"]).await.json();
    assert_eq!((&get["value"], &get["mod_rev"], &get["found"]), (&"v".into(), &102.into(), &true.into()));
    let by_revision = real.run(&["cas", "k", "--rev", "102", "w", "--output", "json"]).await.json();
    assert_eq!(by_revision["outcome"], "committed");
    let failed = real.run(&["cas", "k", "--absent", "w", "--output", "json"]).await;
    assert_eq!((failed.code, &failed.json()["reason"]), (Some(4), &"condition_failed".into()));
    let missing = real.run(&["get", "no", "--output", "json"]).await;
    assert_eq!((missing.code, &missing.json()["found"]), (Some(3), &false.into()));
    let absent = real.run(&["delete", "no", "--output", "json"]).await;
    assert_eq!((absent.code, &absent.json()["existed"]), (Some(0), &false.into()));
    let status = real.run(&["status", "--output", "json"]).await.json();
    assert_eq!(status["cluster"], format!("{:032x}", 0xc1));
    assert_eq!((&status["leader"], &status["nodes"][0]["id"]), (&1.into(), &1.into()));
    let bench =
        real.run(&["bench", "--seconds", "1", "--clients", "4", "--mix", "50", "--output", "json"]).await;
    assert_eq!(bench.code, Some(0), "{bench:?}");
    assert!(bench.json()["put_latency_us"]["p99"].as_u64() > Some(0), "{bench:?}");
    assert!(bench.json()["get_latency_us"]["p999"].as_u64() > Some(0), "{bench:?}");
}

#[tokio::test]
async fn bench_reports_no_more_than_its_rate() {
    let bench = Real::start().run(&["bench", "--rate", "1", "--seconds", "1", "--output", "json"]).await;
    assert!(bench.json()["ops_per_s"].as_f64().unwrap() <= 1.0, "{bench:?}");
}

#[cfg(all(target_os = "linux", not(kv_portable)))]
#[tokio::test]
async fn bench_that_is_interrupted_before_its_load_reports_no_impossible_usage() {
    let real = Real::start();
    let bench = real.begin(&["bench", "--gets", "--keys", "1000000"]);
    real.until(|table| !table.keys().is_empty()).await;
    let ended = interrupted(bench, "-INT").await;
    assert!(ended.stderr.contains("writing 1000000 keys below bench/"), "{ended:?}");
    let text = ended.text();
    let own = text.lines().find(|line| line.starts_with("this command")).unwrap();
    let percent = own.split_whitespace().last().unwrap();
    assert!(percent == "-" || percent.parse::<f64>().unwrap() < 200.0, "{text}");
}

#[tokio::test]
async fn bench_removes_only_its_own_keys_unless_they_are_kept() {
    let real = Real::start();
    real.run(&["put", "own", "1"]).await;
    for (options, left) in [(&[][..], 1), (&["--keep"], 4), (&[], 4)] {
        let words = [&["bench", "--seconds", "100ms", "--mix", "50", "--keys", "3"], options].concat();
        assert_eq!(real.run(&words).await.code, Some(0));
        assert_eq!(real.run(&["list", "--count"]).await.text(), format!("{left}\n"));
    }
}

#[tokio::test]
async fn bench_removes_its_keys_after_a_signal() {
    let real = Real::start();
    for (name, code) in [("-INT", 130), ("-TERM", 143), ("-HUP", 129)] {
        let bench = real.begin(&["bench", "--seconds", "5m"]);
        real.until(|table| !table.keys().is_empty()).await;
        let ended = interrupted(bench, name).await;
        assert_eq!(ended.code, Some(code), "{ended:?}");
        assert_eq!(real.table.keys(), [""; 0], "{name}");
    }
}

#[tokio::test]
async fn bench_refuses_more_than_connections_or_the_machine_carry() {
    let many = without_server(&["bench", "--watches", "3000"]).await;
    many.says(2, "--watches 3000 with --clients 1 needs --connections 4 or more");
    let line = format!("ulimit -n 50; exec {} bench --connections 100", env!("CARGO_BIN_EXE_kv-client"));
    let few = ended(Command::new("sh").args(["-c", &line]).envs(NO_SETTINGS).output().await.unwrap());
    few.says(1, "kv-client: cannot open 100 UDP sockets, only ");
    assert!(few.stderr.trim_end().ends_with("`ulimit -n 200` allows them"), "{few:?}");
}

#[tokio::test]
async fn a_traced_put_tells_its_id_and_the_way_it_took() {
    let real = Real::start();
    let put = real.run(&["put", "k", "v", "--trace"]).await;
    let id = put.stderr.strip_prefix("kv-client: trace ").map(str::trim_end).unwrap().to_owned();
    assert_eq!((put.code, put.text()), (Some(0), "committed at revision 102 (nothing was there before)\n"));
    let trace = real.run(&["trace", &id]).await;
    assert_eq!(trace.code, Some(0), "{trace:?}");
    let steps: Vec<Vec<&str>> =
        trace.text().lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
    let [open, write] = steps.as_slice() else { panic!("{trace:?}") };
    assert_eq!((&open[1..6], open[7]), (&["1.250", "1", "kv.open_session", "for", "client"][..], "answered"));
    assert_eq!(&write[1..4], ["1.250", "1", "kv.write"]);
    // The node reports the age of each step. The second one arrived 1.5 ms after the first.
    assert_eq!((open[0], write[0]), ("0.000", "1.500"));

    let json = real.run(&["get", "k", "--trace", "--output", "json"]).await;
    assert_eq!(json.stderr, "", "the id is in the JSON");
    let id = json.json()["trace"].as_str().unwrap().to_owned();
    let trace = real.run(&["trace", &id, "--output", "json"]).await.json();
    assert_eq!((&trace["trace"], &trace["steps"][0]["method"]), (&id.into(), &"kv.read".into()), "{trace}");
    assert_eq!(trace["steps"][1], serde_json::Value::Null, "and nothing of the other one");
    let put = real.run(&["put", "k", "v", "--output", "json"]).await.json();
    assert_eq!(put.get("trace"), None, "not asked for");
}

#[tokio::test]
async fn a_batch_answers_each_line_in_its_place() {
    let real = Real::start();
    real.run(&["put", "here", "before"]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("batch").display().to_string();
    let mut lines: Vec<String> =
        (0..300).map(|n| format!(r#"{{"op":"put","key":"k{n}","value":"v{n}"}}"#)).collect();
    lines.push(r#"{"op":"get","key":"here"}"#.to_owned());
    lines.push(String::new());
    lines.push(r#"{"op":"delete","key":"here too"}"#.to_owned());
    lines.push(r#"{"op":"get","key":"nowhere"}"#.to_owned());
    std::fs::write(&file, lines.join("\n")).unwrap();
    let batch = real.run(&["batch", &file]).await;
    assert_eq!((batch.code, batch.stderr.as_str()), (Some(0), ""));
    let answers: Vec<serde_json::Value> =
        batch.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let [puts @ .., read, deleted, missing] = answers.as_slice() else { panic!("{batch:?}") };
    assert_eq!(puts.len(), 300);
    assert!(puts.iter().all(|put| put["outcome"] == "committed"), "{batch:?}");
    assert_eq!((&read["value"], &deleted["existed"]), (&"before".into(), &false.into()));
    assert_eq!(missing["found"], false);
    assert_eq!(real.table.lock().keyspace.present[&b"k299"[..]].value, Some("v299".into()));

    real.table.set(1, Manner::Refuse(KvError::NoQuorum));
    let refused = real.run(&["batch", &file, "--timeout", "300ms"]).await;
    assert_eq!((refused.code, refused.text().lines().count()), (Some(5), 303));
}

#[tokio::test]
async fn lines_of_a_batch_with_the_same_key_take_effect_in_their_order() {
    let put = |key: &str, value| format!("{{\"op\":\"put\",\"key\":\"{key}\",\"value\":\"{value}\"}}\n");
    let line = |op, key| format!("{{\"op\":\"{op}\",\"key\":\"{key}\"}}\n");
    let lines = [
        put("port", "80"),
        put("port", "8080"),
        line("get", "port"),
        put("old", "1"),
        line("delete", "old"),
        put("port", "443"),
    ]
    .concat();
    // In a large batch, puts are committed together.
    let others: String = (0..2_000).map(|number| put(&format!("other/{number}"), "")).collect();
    for (kind, lines) in [("write", lines.clone()), ("commit", lines + &others)] {
        let real = Real::start();
        real.table.set(1, Manner::DoFirstLate(kind));
        let batch = real.run_with(&["batch"], &lines).await;
        assert_eq!((batch.code, batch.text().lines().count()), (Some(0), lines.lines().count()));
        let read: serde_json::Value = serde_json::from_str(batch.text().lines().nth(2).unwrap()).unwrap();
        assert_eq!(read["value"], "8080", "{kind}");
        assert_eq!(real.run(&["get", "port"]).await.text(), "443\n", "{kind}");
        assert_eq!(real.run(&["get", "old"]).await.code, Some(3), "{kind}");
    }
}

#[tokio::test]
async fn a_trace_that_nobody_remembers_is_not_found() {
    let real = Real::start();
    real.run(&["trace", &"7".repeat(32)]).await.says(3, "no node remembers trace 777");
    let silent = without_server(&["trace", &"7".repeat(32), "--timeout", "200ms"]).await;
    assert_eq!(silent.code, Some(5), "{silent:?}");
}

#[tokio::test]
async fn values_are_exact_bytes_in_and_out() {
    let real = Real::start();
    let mut value = vec![0; 2_097_152];
    real.table.lock().random.fill(&mut value);
    assert_eq!(real.run_with(&["put", "blob", "-"], &value).await.code, Some(0));
    let get = real.run(&["get", "blob", "--raw"]).await;
    assert!(get.code == Some(0) && get.stdout == value, "{} bytes", get.stdout.len());
    let with_newline = real.run(&["get", "blob"]).await;
    assert_eq!(with_newline.stdout.len(), value.len() + 1);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("value");
    std::fs::write(&file, [0, 10, 255]).unwrap();
    assert_eq!(real.run(&["put", "file", &format!("@{}", file.display())]).await.code, Some(0));
    assert_eq!(real.run(&["get", "file", "--raw"]).await.stdout, [0, 10, 255]);
    assert_eq!(real.run(&["get", "file", "--output", "json"]).await.json()["value_b64"], "AAr/");

    let mut odd = real.command(&["put"]);
    let odd = odd
        .arg("--")
        .arg(OsStr::from_bytes(b"\xff"))
        .arg(OsStr::from_bytes(b"-\xfe"))
        .output()
        .await
        .unwrap();
    assert_eq!(odd.status.code(), Some(0), "{odd:?}");
    assert!(real.table.lock().keyspace.present.contains_key(&b"\xff"[..]));
}

#[tokio::test]
async fn a_signal_after_sending_names_the_token() {
    for (signal, code) in [("-HUP", 129), ("-INT", 130), ("-TERM", 143)] {
        let real = Real::start();
        real.table.set(1, Manner::SwallowWrites);
        let child = real.begin(&["put", "k", "v"]);
        real.until_asked("write").await;
        let put = interrupted(child, signal).await;
        assert_eq!(put.code, Some(code), "{put:?}");
        token_in(&put.stderr);
    }
}

#[tokio::test]
async fn a_signal_before_sending_names_none() {
    let real = Real::start();
    real.table.set(1, Manner::Swallow);
    let child = real.begin(&["put", "k", "v"]);
    real.until_asked("open_session").await;
    let put = interrupted(child, "-INT").await;
    assert_eq!((put.code, put.stderr.as_str()), (Some(130), "kv-client: interrupted\n"));
}

#[tokio::test]
async fn a_reader_that_went_away_is_no_panic() {
    let real = Real::start();
    let script = format!("{} get k --raw | true; exit ${{PIPESTATUS[0]}}", env!("CARGO_BIN_EXE_kv-client"));
    real.table.lock().keyspace.set(1, "k".into(), Some(vec![7; 1_000_000].into()), None);
    let mut shell = Command::new("bash");
    shell.envs(NO_SETTINGS);
    let shell = shell.args(["-c", &script]).env("KV_ENDPOINTS", &real.endpoint).output().await.unwrap();
    let shell = ended(shell);
    assert_eq!((shell.code, shell.stderr.as_str()), (Some(0), ""));
}

#[tokio::test]
async fn members_are_added_replaced_removed_and_lead() {
    let real = Real::start();
    for (arguments, code, said) in [
        (&["member", "add", "node4:7301"][..], 0, "the node at node4:7301 votes as node 5\n"),
        (&["member", "add", "node4:7301", "--output", "json"], 0, "{\"added\":5}\n"),
        (&["member", "replace", "3"], 0, "node 3 is replaced: its successor is a member as node 4\n"),
        (&["leader", "move"], 0, "node 2 leads\n"),
        (&["leader", "move", "3", "--output", "json"], 0, "{\"leader\":3}\n"),
        (&["member", "add", "node4"], 2, ""),
    ] {
        let ended = real.run(arguments).await;
        assert_eq!((ended.code, ended.text()), (Some(code), said), "{arguments:?}: {}", ended.stderr);
    }
    let unknown = real.run(&["member", "replace", "8"]).await;
    let said = "kv-client: not changed: node 8 is not a member\n";
    assert_eq!((unknown.code, &*unknown.stderr), (Some(3), said));
    let refused = real.run(&["member", "remove", "2"]).await;
    refused.says(5, "the cluster would lose its quorum: 2 voters are needed, and only node 1 would answer");
}

#[tokio::test]
async fn a_snapshot_is_saved_whole_and_overwrites_nothing() {
    let real = Real::start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let path = file.to_str().unwrap();
    let saved = real.run(&["snapshot", "save", path]).await;
    assert_eq!(
        (saved.code, saved.text()),
        (Some(0), format!("{path}: 1000 bytes, every write up to revision 9\n").as_str())
    );
    assert_eq!(std::fs::read(&file).unwrap(), SNAPSHOT);
    real.run(&["snapshot", "save", path]).await.says(1, "it exists already");
    let (next, part) = (format!("{path}2"), format!("{path}2.part"));
    std::fs::write(&part, "").unwrap();
    real.run(&["snapshot", "save", &next]).await.says(1, "if none does, remove it");
    std::fs::remove_file(part).unwrap();
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "nothing else is left");
}

#[tokio::test]
async fn a_snapshot_without_the_right_is_denied() {
    let real = Real::start();
    real.table.set(1, Manner::Refuse(KvError::Denied { reason: "only for root".to_owned() }));
    real.run(&["snapshot", "save", "-"]).await.says(7, "not saved: denied: only for root");
}

#[tokio::test]
async fn an_interrupted_snapshot_leaves_no_file() {
    let real = Real::start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    real.table.set(1, Manner::Swallow);
    let child = real.begin(&["snapshot", "save", file.to_str().unwrap()]);
    real.until_asked("snapshot_part").await;
    assert_eq!(interrupted(child, "-INT").await.code, Some(130));
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn the_sessions_of_a_node_are_listed_and_closed() {
    let real = Real::start();
    let listed = real.run(&["admin", "sessions"]).await;
    assert_eq!(listed.code, Some(0));
    assert!(listed.text().contains("opener") && listed.text().contains("127.0.0.1:"), "{}", listed.text());
    let closed = real.run(&["admin", "sessions", "--close", "127.0.0.1:7301", "--output", "json"]).await;
    assert_eq!(closed.code, Some(0));
    assert!(
        closed.text().starts_with("{\"node\":1,\"closed\":1,\"connections\":[{\"address\":"),
        "{}",
        closed.text()
    );
    let none = real.run(&["admin", "sessions", "--close", "127.0.0.1:9"]).await;
    assert_eq!(none.code, Some(3));
}

#[tokio::test]
async fn sessions_that_nobody_closed_are_listed_and_ended() {
    let real = Real::start();
    let folder = tempfile::tempdir().unwrap();
    for number in 0..3 {
        let file = folder.path().join(number.to_string());
        let put = real.run(&["put", "k", "v", "--token-file", file.to_str().unwrap()]).await;
        assert_eq!(put.code, Some(0), "{put:?}");
    }
    let listed = real.run(&["admin", "sessions", "--limit", "2"]).await;
    let text = listed.text();
    assert!(
        text.contains("\n3 of 100,000 sessions; a new one lives 24 hours after its last use\n"),
        "{text}"
    );
    let rows: Vec<_> = text.lines().filter(|line| line.starts_with("    2h    24h")).collect();
    assert_eq!(rows.len(), 2, "{text}");

    let first = rows[0].split_whitespace().last().unwrap();
    let ended = real.run(&["admin", "sessions", "--end", first, "--output", "json"]).await;
    assert_eq!(ended.code, Some(0));
    let remaining = ended.text().split_once("],\"ended\":").unwrap().1.to_owned();
    assert!(
        remaining.starts_with(r#"1,"sessions":{"count":2,"max":100000,"lifetime_ms":86400000,"#),
        "{remaining}"
    );
    let again = real.run(&["admin", "sessions", "--end", first]).await;
    assert_eq!((again.code, again.stderr), (Some(3), format!("kv-client: there is no session {first}\n")));

    let ended = real.run(&["admin", "sessions", "--end-unused", "1h"]).await;
    assert_eq!(ended.code, Some(0));
    assert!(ended.text().contains("\nended 2 sessions\n\n0 of 100,000 sessions;"), "{}", ended.text());
    real.run(&["admin", "sessions", "--end-unused", "10ms"]).await.says(2, "must be at least 1s");
}

#[tokio::test]
async fn wrong_usage_is_2_and_a_limit_is_8_before_anything_is_sent() {
    let long_key = "k".repeat(4_097);
    let table: [(&[&str], i32, &str); 33] = [
        (&[], 2, "Commands:\nKeys\n  get "),
        (&["frobnicate"], 2, "frobnicate"),
        (&["put", "k"], 2, "Usage: kv-client put <KEY> <VALUE>\n"),
        (&["list", "b/", "--prefix", "a/"], 2, "cannot be used with '--prefix <PREFIX>'"),
        (&["bench", "--value-size", "3MiB"], 2, "must be a size of at most 2MiB"),
        (&["--endpoints", "nonsense", "get", "k"], 2, "bad address: no port"),
        (&["get", "k", "--timeout", "soon"], 2, "for '--timeout <TIME>': must be"),
        (&["cas", "k", "v"], 2, "the new value is missing"),
        (&["cas", "k", "a", "b", "--absent"], 2, "there is no expected value"),
        (&["cas", "k"], 2, "the new value is missing"),
        (&["cas", "k", "a", "b", "c"], 2, "unexpected argument"),
        (&["resolve", "kv1-nonsense"], 2, "71 characters"),
        (&["resolve"], 2, "no token"),
        (&["resolve", "--token-file", "/does/not/exist"], 2, "no write was sent with it"),
        (&["trace", "0123"], 2, "32 hexadecimal digits"),
        (&["put", "k", "@/does/not/exist"], 2, "cannot open the file after `@`"),
        (&["txn", r#"{"put":{"a":"1"}}"#], 2, "must be the name of a file, not JSON"),
        (&["batch", r#"{"op":"get","key":"a"}"#], 2, "echo 'JSON' | kv-client"),
        (&["put", "k", "-"], 2, "stdin is empty"),
        (&["cas", "k", "v", "@/dev/null"], 2, "the file after `@` is empty"),
        (&["batch"], 2, "the input is empty"),
        (&["user", "passwd", "bob"], 2, "the password is empty"),
        (&["get", "k", "--raw", "--output", "json"], 2, "--raw cannot be combined"),
        (&["delete", "--from", ""], 2, "--from is empty"),
        (&["delete", "--from", "b", "--to", "a"], 2, "--to must sort after --from"),
        (&["role", "grant-permission", "r", "read", "", "--from-key"], 2, "the key is empty"),
        (&["user", "add-app", "shop", "--prefix", ""], 2, "the prefix is empty"),
        (&["flow", "cancel", "--text", ""], 2, "a value is required for '--text"),
        (&["flow", "retry", "id", "--token-file", "token"], 2, "cannot use a token file"),
        (&["put", "", "v"], 8, "the key is empty"),
        (&["lock", ""], 8, "the name must have 1 to 4079 bytes, but has 0"),
        (&["elect", &long_key, "x"], 8, "the name must have 1 to 4079 bytes, but has 4097"),
        (&["get", &long_key], 8, "larger than the limit of 4096 bytes"),
    ];
    for (arguments, code, sentence) in table {
        without_server(arguments).await.says(code, sentence);
    }
    let mut large = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut large, &vec![7; 2_097_153]).unwrap();
    let value = format!("@{}", large.path().display());
    without_server(&["put", "k", &value]).await.says(8, "larger than the limit of 2097152 bytes");
}

#[tokio::test]
async fn text_that_looks_like_an_option_is_stored_only_after_two_hyphens() {
    let real = Real::start();
    real.run(&["put", "flag", "--tll=5s"]).await.says(2, "unexpected argument '--tll'");
    real.run(&["put", "flag", "-host"]).await.says(2, "unexpected argument");
    assert_eq!(real.table.calls(1, "write"), 0);
    let silent = real.run(&["put", "--", "flag", "--tll=5s"]).await;
    assert_eq!((silent.code, &*silent.stderr), (Some(0), ""));
    assert_eq!(real.run(&["get", "flag"]).await.text(), "--tll=5s\n");
    assert_eq!(real.run(&["put", "-h"]).await.code, Some(0));
}

#[tokio::test]
async fn a_wrong_command_line_is_refused_without_its_values() {
    let lines: [&[&str]; 8] = [
        &["put", "k", "two", "Zq8"],
        &["put", "k", "-Zq8"],
        &["put", "k", "--Zq8"],
        &["put", "k", "--value=Zq8"],
        &["put", "k", "-----BEGIN KEY-----\nZq8"],
        &["put", "k", "v", "--keep-lease=Zq8"],
        &["put", "k", "@Zq8"],
        &["incr", "k", "Zq8"],
    ];
    for line in lines {
        let refused = without_server(line).await;
        assert!(refused.code == Some(2) && !refused.stderr.contains('Z'), "{line:?}: {refused:?}");
    }
}

#[tokio::test]
async fn a_pattern_that_finds_nothing_is_explained() {
    let real = Real::start();
    real.run(&["put", "app/a", "1"]).await;
    real.run(&["list", "app/*"]).await.says(0, "use `kv-client list app/`");
    real.run(&["get", "app/*"]).await.says(3, "use `kv-client list --values app/`");
    real.run(&["delete", "app/*.tmp"]).await.says(0, "use `kv-client list app/`");
    real.run(&["watch", "app/*", "--limit", "0"]).await.says(0, "use `kv-client watch app/`");

    real.run(&["put", "app/*", "1"]).await;
    let literal = real.run(&["list", "app/*"]).await;
    assert_eq!((literal.text(), &*literal.stderr), ("app/*\n", ""));
}

#[tokio::test]
async fn an_http_port_as_the_endpoint_is_named() {
    // The silent socket keeps the nodes of other tests from the UDP port with the same number.
    let both = |_| {
        let tcp = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        Some((std::net::UdpSocket::bind(tcp.local_addr().unwrap()).ok()?, tcp))
    };
    let (_silent, tcp) = (0..100).find_map(both).unwrap();
    let mut get = command(&tcp.local_addr().unwrap().to_string(), &["get", "k", "--timeout", "100ms"]);
    ended(get.output().await.unwrap()).says(5, "may be an HTTP port");
}

#[tokio::test]
async fn a_snapshot_goes_into_a_pipe_and_its_messages_do_not() {
    let real = Real::start();
    for output in ["simple", "json"] {
        let saved = real.run(&["snapshot", "save", "-", "--output", output]).await;
        assert_eq!((saved.code, &*saved.stdout), (Some(0), &SNAPSHOT[..]), "{output}");
        assert!(saved.stderr.contains("1000") && saved.stderr.contains("stdout"), "{}", saved.stderr);
    }
    // Closing a pipe is not enough: a child that another test is starting has a copy of its end.
    let (reader, writer) = std::os::unix::net::UnixStream::pair().unwrap();
    reader.shutdown(std::net::Shutdown::Read).unwrap();
    let mut unread = real.command(&["snapshot", "save", "-"]);
    let mut unread = unread.stdout(std::os::fd::OwnedFd::from(writer)).spawn().unwrap();
    assert_eq!(unread.wait().await.unwrap().code(), Some(1), "nobody has the snapshot");
}

#[tokio::test]
async fn a_write_that_ended_well_can_be_resolved_by_its_token_file() {
    let real = Real::start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token").display().to_string();
    let (mut sessions, mut closed) = (0, 0);
    for _ in 0..5 {
        let put = real.run(&["put", "k", "v", "--token-file", &file]).await;
        let resolved = real.run(&["resolve", "--token-file", &file]).await;
        let revision = |text: &str| text.split_whitespace().nth(3).map(str::to_owned);
        assert_eq!((resolved.code, revision(resolved.text())), (Some(0), revision(put.text())));
        let left = real.table.lock().sessions.len();
        closed += usize::from(left <= sessions);
        sessions = left;
    }
    // The command waits for a moment only, so a busy machine may leave some of them to their expiry.
    assert!(closed > 0, "no write closed the session of the one before: {sessions} are left");
    assert_eq!(real.run(&["cas", "k", "x", "y", "--token-file", &file]).await.code, Some(4));
    assert_eq!(real.run(&["resolve", "--token-file", &file]).await.code, Some(4));

    // Nothing is sent, so the file must not name the previous write.
    assert_eq!(real.run(&["put", "k", "@/does/not/exist", "--token-file", &file]).await.code, Some(2));
    assert_eq!(real.run(&["resolve", "--token-file", &file]).await.code, Some(2));
}

#[tokio::test]
async fn a_known_outcome_wins_over_a_signal() {
    let real = Real::start();
    for _ in 0..8 {
        let mut command = real.command(&["put", "k", "v"]);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).await.unwrap();
        assert!(line.starts_with("committed"), "{line}");
        // The process may already have ended.
        let _ = Command::new("kill").args(["-INT", &child.id().unwrap().to_string()]).output().await;
        let ended = ended(child.wait_with_output().await.unwrap());
        assert_eq!((ended.code, &*ended.stderr), (Some(0), ""));
    }
}

#[cfg(all(target_os = "linux", not(kv_portable)))]
#[tokio::test]
async fn a_known_outcome_wins_over_a_full_stdout() {
    let real = Real::start();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let put = real.command(&["put", "k", "v"]).stdout(full).stderr(Stdio::piped()).spawn().unwrap();
    ended(put.wait_with_output().await.unwrap()).says(0, "committed at revision");
}

#[tokio::test]
async fn a_batch_is_text_as_editors_save_it_and_a_value_is_exact() {
    let real = Real::start();
    let lines = "\u{feff}{\"op\":\"put\",\"key_b64\":\"/w==\",\"value_b64\":\"/g==\"}\r\n";
    let utf16: Vec<u8> = lines.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [lines.as_bytes(), &utf16] {
        real.run_with(&["batch"], saved).await.says(0, "");
    }
    real.run_with(&["batch"], b"\xe9").await.says(2, "not valid UTF-8");

    let get = real.command(&["get", "--raw"]).arg(OsStr::from_bytes(b"\xff")).output().await.unwrap();
    assert_eq!(get.stdout, b"\xfe");
    real.run_with(&["put", "a", "-"], &utf16).await;
    assert_eq!(real.run(&["get", "a", "--raw"]).await.stdout, utf16);
}

#[tokio::test]
async fn empty_variables_count_as_not_set_and_lists_may_be_untidy() {
    let real = Real::start();
    real.run(&["put", "a", "1"]).await;
    let with = async |name: &str, value: &str| {
        let mut command = real.command(&["get", "a"]);
        ended(command.env(name, value).output().await.unwrap())
    };
    for name in ["KV_KEY_FILE", "KV_TOKEN_FILE", "KV_OUTPUT", "KV_TIMEOUT", "KV_LOG"] {
        let get = with(name, "").await;
        assert_eq!((get.code, get.text(), &*get.stderr), (Some(0), "1\n", ""), "{name}");
    }
    for list in [format!(" {0} , {0}", real.endpoint), format!("{},\r", real.endpoint)] {
        assert_eq!(with("KV_ENDPOINTS", &list).await.text(), "1\n", "{list:?}");
    }
    assert_eq!(with("KV_TIMEOUT", " 5s\r").await.text(), "1\n");
    let quoted = with("KV_ENDPOINTS", &format!("\"{}\"", real.endpoint)).await;
    quoted.says(2, "KV_ENDPOINTS begins with a quote");
    with("KV_TIMEOUT", "soon").await.says(2, "the environment variable KV_TIMEOUT");
}

#[tokio::test]
async fn help_shows_the_options_of_the_command_before_the_global_ones() {
    let help = without_server(&["cas", "--help"]).await;
    assert_eq!((help.code, &*help.stderr), (Some(0), ""));
    let at = |part: &str| help.text().find(part).unwrap_or_else(|| panic!("no {part} in {help:?}"));
    assert!(at("New value, as in `put` (required)") < at("Expect that the key does not exist"), "{help:?}");
    assert!(at("Expect that the key does not exist") < at("Global options:"), "{help:?}");
    assert!(at("Global options:") < at("--endpoints"), "{help:?}");
    assert!(help.text().lines().all(|line| line.len() <= 100), "{help:?}");
}

#[tokio::test]
async fn completions_and_man_pages_need_neither_key_nor_network() {
    for (arguments, expected) in [
        (&["completions", "bash"][..], "--token-file"),
        (&["completions", "fish"], "linearizable"),
        (&["man"], r"kv\-client\-put(1)"),
        (&["man", "member", "add"], "HOST:PORT"),
        (&["man", "member", "add"], r#""kv-client 0."#),
        (&["version"], "protocol"),
    ] {
        let printed = without_server(&[arguments, &["--key-file", "/does/not/exist"]].concat()).await;
        assert_eq!((printed.code, &*printed.stderr), (Some(0), ""), "{arguments:?}");
        assert!(printed.text().contains(expected), "{arguments:?}: {}", printed.text());
    }
    assert_eq!(without_server(&["man", "frobnicate"]).await.code, Some(2));

    let typed = "COMP_WORDS=(kv-client list --val) COMP_CWORD=2; _kv__client kv-client --val list";
    let script =
        format!("{}\n{typed}; echo $COMPREPLY", without_server(&["completions", "bash"]).await.text());
    // An argument of a command has at most 128 KiB.
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("script");
    std::fs::write(&file, script).unwrap();
    let completed = Command::new("bash").arg(&file).output().await.unwrap().stdout;
    assert_eq!(completed, b"--values\n");
}

#[tokio::test]
async fn a_peer_without_a_store_is_not_called_silent() {
    let stranger = Real::start_serving(Security::insecure(), |_| Services::new());
    for command in [&["status"][..], &["top"], &["health"], &["fault", "isolate", "1"]] {
        stranger.run(command).await.says(5, "answers, but serves no store");
    }
    stranger.run(&["get", "key"]).await.says(7, "not a node of the store");
}
