//! Output of the command to terminals, and to readers that end.

use std::time::Duration;

use kv_client::api::KvError;
use tokio::process::Child;

use crate::support::command::Real;
use crate::support::played::Manner;

/// Runs a command on a terminal of its own, and returns what the terminal receives. It needs the `script` of util-linux.
#[cfg(target_os = "linux")]
async fn on_terminal(real: &Real, arguments: &str) -> String {
    use crate::support::command::{NO_SETTINGS, ended, split_silence};

    let command = format!("{} {arguments}", env!("CARGO_BIN_EXE_kv-client"));
    let mut script = tokio::process::Command::new("script");
    // `script` starts the user's shell otherwise, and the lines here are for any POSIX shell.
    script.env("SHELL", "/bin/sh").env("KV_ENDPOINTS", &real.endpoint).envs(NO_SETTINGS);
    script.args(["-qec", &command, "/dev/null"]);
    let shown = ended(script.stdin(std::process::Stdio::null()).output().await.unwrap());
    let (_, text) = split_silence(&shown.text().replace("\r\n", "\n"));
    text
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn keys_and_values_do_not_control_a_terminal() {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    let real = Real::start();
    let (key, value) = ("k\x1b]0;title\x07", "\x1b[31mred\nsecond\tline\u{9b}2J");
    let lease = real.run(&["lease", "grant", "1m"]).await.text().trim().to_owned();
    assert_eq!(real.run(&["put", key, value, "--lease", &lease]).await.code, Some(0));
    real.run(&["put", "k", "plain \"text\""]).await;

    let (field, shown) = (r#""k\u001b]0;title\u0007""#, r#""\u001b[31mred\nsecond\tline\u009b2J""#);
    let listed = on_terminal(&real, "list --values").await;
    assert_eq!(listed, format!("k\tplain \"text\"\n{field}\t{shown}\n"));
    let get = "get \"$(printf 'k\\033]0;title\\007')\"";
    assert_eq!(on_terminal(&real, get).await, "\\u001b[31mred\nsecond\tline\\u009b2J\n");
    let json = on_terminal(&real, "list --output json").await;
    let json: serde_json::Value = serde_json::from_str(json.lines().last().unwrap()).unwrap();
    assert_eq!((&json["key"], &json["value"]), (&key.into(), &value.into()), "the same JSON");
    for (arguments, part) in [
        ("watch --after 0 --limit 1", field),
        (&format!("history {}", get.trim_start_matches("get ")), shown),
        (&format!("lease show {lease}"), field),
        (&format!("{get}no"), r#"`"k\u001b]0;title\u0007no"` not found"#),
        ("txn <<END\n{\"then\":[{\"get_prefix\":\"k\"}]}\nEND", shown),
    ] {
        let seen = on_terminal(&real, arguments).await;
        assert!(seen.contains(part) && !seen.contains(['\x1b', '\x07', '\u{9b}']), "{arguments}: {seen:?}");
    }

    // Others get the exact bytes.
    assert_eq!(real.run(&["list", "k\x1b", "--values"]).await.text(), format!("{key}\t{value}\n"));
    assert_eq!(real.run(&["get", key]).await.text(), format!("{value}\n"));
    assert!(on_terminal(&real, &format!("{get} --raw")).await.starts_with("\x1b[31mred\n"));
    let odd = OsStr::from_bytes(b"caf\xe9");
    assert!(real.command(&["put", "odd"]).arg(odd).status().await.unwrap().success());
    assert_eq!(on_terminal(&real, "get odd").await, "caf\\xe9\n");
}

/// Closes the pipe that a command writes to, and returns its exit code.
async fn code_without_reader(real: &Real, mut child: Child) -> Option<i32> {
    drop(child.stdout.take());
    let ended = real.runtime.timeout(Duration::from_secs(10), child.wait()).await;
    ended.expect("it ends with its reader").unwrap().code()
}

#[tokio::test]
async fn a_command_that_waits_ends_with_its_reader() {
    let real = Real::start();
    let watch = real.begin(&["watch", "k"]);
    real.until_asked("changes").await;
    assert_eq!(code_without_reader(&real, watch).await, Some(0));

    let lease = real.run(&["lease", "grant", "1m"]).await.text().trim().to_owned();
    let keep = real.begin(&["lease", "renew", &lease, "--keep"]);
    real.until_asked("renew").await;
    assert_eq!(code_without_reader(&real, keep).await, Some(0));

    for command in [&["lock", "jobs"][..], &["elect", "jobs", "x"]] {
        let holder = real.begin(command);
        real.until(|table| table.keys().len() == 1).await;
        let next = real.begin(command);
        real.until(|table| table.keys().len() == 2).await;
        assert_eq!(code_without_reader(&real, next).await, Some(141));
        assert_eq!(code_without_reader(&real, holder).await, Some(0));
        assert_eq!(real.table.keys(), [""; 0], "it is released");
    }

    // The command of a lock need not write anything.
    let mut worker = real.begin(&["lock", "jobs", "--", "sh", "-c", "read line; exit 7"]);
    drop(worker.stdout.take());
    assert_eq!(worker.wait().await.unwrap().code(), Some(7));

    real.table.set(1, Manner::Refuse(KvError::NoQuorum));
    let wait = real.begin(&["wait", "--ready"]);
    real.until_asked("leases").await;
    assert_eq!(code_without_reader(&real, wait).await, Some(141));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn at_a_terminal_an_unknown_option_does_not_replace_a_value() {
    let real = Real::start();
    real.run(&["put", "cfg", "old"]).await;
    for line in ["put cfg --file=app.json", "put cfg --stdin </dev/null", "cas cfg old --stdin"] {
        let shown = on_terminal(&real, &format!("{line}; echo $?")).await;
        assert!(shown.contains("unexpected argument") && shown.ends_with("\n2\n"), "{shown}");
    }
    assert_eq!(real.run(&["get", "cfg"]).await.text(), "old\n");

    on_terminal(&real, "put cfg -- --stdin").await;
    assert_eq!(real.run(&["get", "cfg"]).await.text(), "--stdin\n");
}
