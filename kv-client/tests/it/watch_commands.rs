//! `watch` with a command for each change, over real UDP on loopback.

use crate::support::command::{Real, interrupted};
use crate::support::lock_commands::started;

/// Runs a write, and returns its revision.
async fn write(real: &Real, arguments: &[&str]) -> u64 {
    real.run(&[&["--output", "json"], arguments].concat()).await.json()["rev"].as_u64().unwrap()
}

/// Returns the present revision.
async fn revision(real: &Real) -> u64 {
    write(real, &["put", "other", ""]).await
}

#[tokio::test]
async fn a_command_gets_each_change_as_data() {
    let real = Real::start();
    let first = revision(&real).await;
    let key = "a/$(echo key); '";
    let value = "`echo value` \"$HOME\"";
    let put = write(&real, &["put", key, value]).await;
    real.run(&["put", "b", "not watched"]).await;
    let delete = write(&real, &["delete", key]).await;
    let script = r#"printf '%s|' $KV_WATCH_REV $KV_WATCH_EVENT "$KV_WATCH_KEY" "${KV_WATCH_VALUE-unset}" \
        "${KV_WATCH_PREVIOUS-unset}" "$(cat)" $#; echo; [ $KV_WATCH_EVENT = delete ] || exit 3"#;
    let after = first.to_string();
    let watch = [
        "watch",
        "--prefix",
        "a/",
        "--after",
        &after,
        "--limit",
        "2",
        "--previous",
        "--",
        "sh",
        "-c",
        script,
    ];
    let ran = real.run(&watch).await;
    assert_eq!(
        ran.text(),
        format!("{put}|put|{key}|{value}|unset|{value}|0|\n{delete}|delete|{key}|unset|{value}||0|\n")
    );
    assert!(ran.code == Some(3) && ran.stderr.contains("failed with exit code 3 for a/$("), "{ran:?}");
}

#[tokio::test]
async fn one_key_is_watched_from_its_present_value_on() {
    let real = Real::start();
    let first = write(&real, &["put", "app.toml", "old"]).await;
    real.run(&["put", "app.toml.bak", "backup"]).await;
    let script = "echo $KV_WATCH_REV $KV_WATCH_KEY $KV_WATCH_VALUE";
    let (watch, line) = started(
        &real,
        &["watch", "--key", "app.toml", "--initial", "--limit", "2", "--", "sh", "-c", script],
    )
    .await;
    assert_eq!(line, format!("{first} app.toml old"));

    real.run(&["put", "app.toml.bak", "later backup"]).await;
    let second = write(&real, &["put", "app.toml", "new"]).await;
    let rest = watch.wait_with_output().await.unwrap().stdout;
    assert_eq!(String::from_utf8(rest).unwrap(), format!("{second} app.toml new\n"));
}

#[tokio::test]
async fn bytes_that_fit_into_no_variable_still_reach_the_command() {
    let real = Real::start();
    let after = revision(&real).await.to_string();
    real.run_with(&["put", "large", "-"], vec![b'x'; 200_000]).await;
    real.run_with(&["batch"], r#"{"op":"put","key":"z\u0000","value":"1\u00002"}"#).await;
    let watch = ["watch", "--after", &after, "--limit", "2", "--", "sh", "-c"];
    let script = "echo ${KV_WATCH_KEY-unset} $KV_WATCH_KEY_B64 ${KV_WATCH_VALUE-unset} $(wc -c)";
    let ran = real.run(&[&watch[..], &[script]].concat()).await;
    assert_eq!(ran.text(), "large bGFyZ2U= unset 200000\nunset egA= unset 3\n", "{ran:?}");
    let unread = real.run(&[&watch[..], &["true"]].concat()).await;
    assert_eq!(unread.code, Some(0), "{unread:?}");
}

#[tokio::test]
async fn a_signal_ends_the_command_and_the_watch_says_where_to_continue() {
    let real = Real::start();
    let first = revision(&real).await;
    let quick = write(&real, &["put", "quick", "v"]).await;
    for key in ["slow", "never"] {
        real.run(&["put", key, "v"]).await;
    }
    let script = "[ $KV_WATCH_KEY = quick ] && exit
        trap 'echo ended; exit' TERM; echo $KV_WATCH_KEY; while :; do sleep 0.02; done";
    let (watch, line) =
        started(&real, &["watch", "--after", &first.to_string(), "--", "sh", "-c", script]).await;
    let ended = interrupted(watch, "-TERM").await;
    assert_eq!((line.as_str(), ended.text()), ("slow", "ended\n"));
    ended.says(143, &format!("use --after {quick}\n"));
    real.run(&["watch", "a/", "--", "/does/not/exist"]).await.says(127, "cannot run `/does/not/exist`");
}

#[tokio::test]
async fn a_prefix_is_written_in_the_same_ways_everywhere() {
    let real = Real::start();
    let first = revision(&real).await;
    let put = write(&real, &["put", "--", "--a/1", "v"]).await;
    let after = first.to_string();
    for prefix in [&["--", "--a/"][..], &["--prefix=--a/"]] {
        let watched = real.run(&[&["watch", "--after", &after, "--limit", "1"], prefix].concat()).await;
        assert_eq!(watched.text(), format!("{put}\tput\t--a/1\tv\n"), "{watched:?}");
        assert_eq!(real.run(&[&["list"], prefix].concat()).await.text(), "--a/1\n");
    }
    real.run(&["watch", "--limit", "0", "--", "./hook"]).await.says(0, "`./hook` is read as the prefix");
    let all = real.run(&["watch", "", "--after", &after, "--limit", "1", "--", "cat"]).await;
    assert_eq!(all.text(), "v");
}

#[tokio::test]
async fn a_burst_runs_the_command_once_with_its_last_change() {
    let real = Real::start();
    let after = revision(&real).await.to_string();
    let watch = real.begin(&["watch", "--after", &after, "--limit", "3", "--debounce", "1h", "--", "cat"]);
    for value in ["1", "2", "3"] {
        real.run(&["put", "k", value]).await;
    }
    assert_eq!(watch.wait_with_output().await.unwrap().stdout, b"3");
    real.run(&["watch", "--debounce", "1s"]).await.says(2, "<COMMAND>");
}

#[tokio::test]
async fn a_change_during_a_debounced_run_leads_to_another_run() {
    let real = Real::start();
    real.run(&["put", "k", "before"]).await;
    let script = r#"echo $KV_WATCH_VALUE; "$0" put k during >/dev/null"#;
    let watch = ["watch", "k", "--initial", "--limit", "2", "--debounce", "20ms", "--", "sh", "-c", script];
    let ran = real.run(&[&watch[..], &[env!("CARGO_BIN_EXE_kv-client")]].concat()).await;
    assert_eq!(ran.text(), "before\nduring\n");
}
