//! Commands for history, transactions and leases, over real UDP on loopback.

use serde_json::{Value, json};

use crate::support::command::{Real, interrupted};
use crate::support::history_commands::{text_of, with_many_keys};
use crate::support::played::Manner;

/// One answer of the node has room for two keys.
#[tokio::test]
async fn a_transaction_prints_all_that_it_has_read() {
    let real = with_many_keys();
    for key in ["a1", "a2", "a3", "b"] {
        text_of(&real, &["put", key, "x"]).await;
    }
    let read = r#"{"then":[{"get_prefix":"a"},{"get":"b"},{"get":"c"}]}"#;
    let printed = real.run_with(&["txn", "-q"], read).await;
    assert_eq!((printed.text(), &*printed.stderr), ("a1\tx\na2\tx\na3\tx\nb\tx\n", ""));

    let many = real.run_with(&["txn", "-q"], r#"{"then":[{"get_prefix":"k/"}]}"#).await;
    assert_eq!(many.text().lines().count(), 1_000);
    many.says(8, "there are more keys");

    // Without the rest, the beginning could be taken for all.
    real.table.lock().keyspace.oldest = u64::MAX;
    let results = real.run_with(&["txn", "--output", "json"], read).await.json()["results"].take();
    let keys = |number: usize| &results[number]["keys"];
    assert_eq!((keys(0), keys(1), keys(2)), (&Value::Null, &Value::Null, &json!([])));
}

#[tokio::test]
async fn the_new_writes_have_tokens_too() {
    let real = Real::start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token").display().to_string();
    let saved = ["--token-file", &file];
    assert_eq!(real.run(&[&["put", "a", "1", "--ttl", "30s"][..], &saved].concat()).await.code, Some(0));
    assert_eq!(real.run(&[&["resolve"][..], &saved].concat()).await.code, Some(0));

    real.table.set(1, Manner::SwallowWrites);
    let unknown = real.run(&["delete", "--prefix", "a", "--timeout", "2s"]).await;
    unknown.says(6, " resolve kv1-");
    let put = ["put", "a", "2", "--keep-lease"];
    real.run(&[&put[..], &saved, &["--timeout", "2s"]].concat()).await.says(6, " resolve kv1-");
    let before = real.table.calls(1, "commit");
    let child = real.begin(&put);
    real.until(|table| table.calls(1, "commit") > before).await;
    interrupted(child, "-INT").await.says(130, " resolve kv1-");
    real.table.heal();
    assert_eq!(real.run(&[&["resolve"][..], &saved].concat()).await.code, Some(5), "rolled back");
}
