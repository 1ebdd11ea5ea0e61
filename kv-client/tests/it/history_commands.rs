//! Commands for history, transactions and leases, over real UDP on loopback.

use rpc_core::rpc::Services;
use rpc_core::security::Security;
use serde_json::{Value, json};

use crate::support::command::{Real, ended};
use crate::support::history_commands::{text_of, with_many_keys};

/// Runs a command that must succeed, and returns its JSON.
async fn json_of(real: &Real, arguments: &[&str]) -> Value {
    let ended = real.run(&[arguments, &["--output", "json"]].concat()).await;
    assert_eq!(ended.code, Some(0), "{arguments:?}: {ended:?}");
    ended.json()
}

#[tokio::test]
async fn earlier_states_are_read_as_long_as_they_are_kept() {
    let real = Real::start();
    let first = json_of(&real, &["put", "a", "1"]).await["rev"].clone();
    for key in ["b", "c", "d"] {
        text_of(&real, &["put", key, "x"]).await;
    }
    let last = json_of(&real, &["put", "a", "2"]).await["rev"].clone();
    let get = json_of(&real, &["get", "a"]).await;
    assert_eq!(
        (&get["create_rev"], &get["mod_rev"], &get["version"], &get["lease"]),
        (&first, &last, &json!(2), &Value::Null)
    );
    let rev = first.to_string();
    assert_eq!(text_of(&real, &["get", "a", "--rev", &rev]).await, "1\n");
    assert_eq!(text_of(&real, &["list", "--rev", &rev, "--values"]).await, "a\t1\n");
    assert_eq!(text_of(&real, &["list", "--values"]).await, "a\t2\nb\tx\nc\tx\nd\tx\n");
    assert_eq!(text_of(&real, &["list", "--count"]).await, "4\n");
    let listed = real.run(&["list", "d", "--output", "json"]).await;
    assert_eq!(listed.text(), real.run(&["get", "d", "--output", "json"]).await.text());

    let versions = text_of(&real, &["history", "a"]).await;
    let versions: Vec<_> = versions.lines().collect();
    assert!(versions[0].starts_with(&format!("{last}\t2026-")) && versions[0].ends_with("\tput\t2"));
    assert!(versions[1].ends_with("\tput\t1") && versions.len() == 2, "{versions:?}");
    assert_eq!(real.run(&["history", "nothing"]).await.code, Some(3));

    real.table.lock().keyspace.oldest = last.as_u64().unwrap();
    let gone = real.run(&["list", "--rev", &rev]).await;
    let said = format!(
        "cannot read: the state at revision {first} is no longer kept, the next one is that at {last}"
    );
    assert_eq!((gone.code, gone.stderr), (Some(5), format!("kv-client: {said}\n")));
}

#[tokio::test]
async fn a_list_ends_with_one_sentence_when_its_revision_is_no_longer_kept() {
    let real = Real::start();
    for number in 0..1_000 {
        real.table.lock().keyspace.set(number, format!("{number:04}").into(), Some("x".into()), None);
    }
    real.table.lock().revision = 1_000;
    let list = real.begin(&["list"]);
    real.until_asked("read").await;
    {
        let mut state = real.table.lock();
        (state.revision, state.keyspace.oldest) = (2_000, 2_000);
    }
    let list = ended(list.wait_with_output().await.unwrap());
    assert_eq!((list.code, list.stderr.lines().count()), (Some(5), 1), "{list:?}");
    let count = list.text().lines().count();
    let said = format!("cannot read on after {count} keys: the state at revision 1000 is no longer kept");
    assert!(list.stderr.contains(&said), "{list:?}");
}

#[tokio::test]
async fn a_peer_that_serves_no_store_is_refused_at_once() {
    let real = Real::start_serving(Security::insecure(), |_| Services::default());
    for arguments in
        [&["get", "a"][..], &["list"], &["watch"], &["history", "a"], &["put", "a", "1"], &["member", "list"]]
    {
        real.run(arguments).await.says(7, "it is not a node of the store");
    }
}

#[tokio::test]
async fn changes_are_told_with_the_state_before_and_of_the_right_cluster() {
    let real = Real::start();
    text_of(&real, &["put", "a", "1"]).await;
    text_of(&real, &["put", "a", "2"]).await;
    let watch = ["watch", "--after", "0", "--previous", "--limit", "2", "-q"];
    assert_eq!(text_of(&real, &watch).await.lines().last().unwrap().rsplit('\t').next(), Some("1"));
    let json = real.run(&[&watch[..], &["--output", "json"]].concat()).await;
    let changes: Vec<Value> = json.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&changes[0]["prev"], &changes[1]["prev"]["value"]), (&Value::Null, &json!("1")));
    assert_eq!(changes[1]["version"], 2);

    let own = format!("{:032x}", real.table.lock().cluster);
    assert_eq!(real.run(&["watch", "--after", "0", "--limit", "1", "--cluster", &own]).await.code, Some(0));
    let other = real.run(&["watch", "--after", "0", "--cluster", &"7".repeat(32)]).await;
    other.says(5, &format!("the node belongs to cluster {own}"));
}

#[tokio::test]
async fn a_watch_does_not_continue_in_another_cluster() {
    let real = Real::start();
    text_of(&real, &["put", "a", "1"]).await;
    let child = real.begin(&["watch"]);
    // The second request names the cluster of the first answer.
    real.until(|table| table.calls(1, "changes") >= 2).await;
    real.table.lock().cluster += 1;
    text_of(&real, &["put", "a", "2"]).await;
    let ended = ended(child.wait_with_output().await.unwrap());
    assert_eq!(ended.text(), "", "it is not a change of the first cluster");
    ended.says(5, "read the keys again");
}

#[tokio::test]
async fn only_if_rev_is_a_condition_in_a_batch() {
    let real = Real::start();
    let a = json_of(&real, &["put", "a", "old"]).await["rev"].clone();
    let b = json_of(&real, &["put", "b", "old"]).await["rev"].clone();
    let table = [
        (json!({"op": "put", "key": "a", "value": "1", "if_rev": b}), "not_committed"),
        (json!({"op": "put", "key": "a", "value": "2", "if_rev": a}), "committed"),
        (json!({"op": "put", "key": "a", "value": "3", "if_rev": null}), "not_committed"),
        (json!({"op": "delete", "key": "a", "if_rev": a}), "not_committed"),
        (json!({"op": "delete", "key": "b", "if_rev": b}), "committed"),
        (json!({"op": "put", "key": "c", "value": "4", "if_rev": 0}), "committed"),
    ];
    let lines = table.each_ref().map(|(line, _)| line.to_string()).join("\n");
    let batch = real.run_with(&["batch"], lines).await;
    assert_eq!(batch.code, Some(4), "{batch:?}");
    let outcome = |line| serde_json::from_str::<Value>(line).unwrap()["outcome"].clone();
    assert_eq!(batch.text().lines().map(outcome).collect::<Vec<_>>(), table.map(|(_, outcome)| outcome));
    assert_eq!(text_of(&real, &["list", "--values"]).await, "a\t2\nc\t4\n");
}

#[tokio::test]
async fn a_key_with_a_time_to_live_ends_with_its_lease() {
    let real = Real::start();
    let put = json_of(&real, &["put", "a", "1", "--ttl", "30s"]).await;
    let lease = put["lease"].as_str().unwrap();
    assert_eq!(json_of(&real, &["get", "a"]).await["lease"], lease);
    let other = text_of(&real, &["lease", "grant", "1h"]).await;
    let other = other.trim_end();
    text_of(&real, &["put", "b", "1", "--lease", other]).await;
    text_of(&real, &["put", "b", "2", "--keep-lease"]).await;

    let shown = text_of(&real, &["lease", "show", other]).await;
    let (first, keys) = shown.split_once('\n').unwrap();
    assert!(first.starts_with(&format!("lease {other} lives for 1h, ")) && first.ends_with(", 1 key"));
    assert_eq!(keys, "b\n");
    let listed = text_of(&real, &["lease", "list"]).await;
    let ids: Vec<_> = listed.lines().map(|line| line.split('\t').next().unwrap()).collect();
    assert_eq!(ids, [lease, other]);
    assert_eq!(text_of(&real, &["lease", "renew", lease]).await, format!("lease {lease} lives for 30s\n"));

    let revoked = json_of(&real, &["lease", "revoke", other]).await;
    assert_eq!((&revoked["outcome"], &revoked["deleted"]), (&json!("committed"), &json!(1)));
    assert_eq!(real.run(&["get", "b"]).await.code, Some(3));
    for verb in ["revoke", "renew", "show"] {
        let missing = real.run(&["lease", verb, other]).await;
        let said = format!("kv-client: there is no lease {other}\n");
        assert_eq!((missing.code, missing.stderr), (Some(3), said), "{verb}");
    }
    let refused = real.run(&["put", "b", "3", "--lease", other]).await;
    assert_eq!(refused.code, Some(7), "{refused:?}");
    // A key that is put without a flag belongs to no lease.
    text_of(&real, &["put", "a", "2"]).await;
    assert_eq!(json_of(&real, &["get", "a"]).await["lease"], Value::Null);
}

#[tokio::test]
async fn a_range_is_deleted_at_one_revision() {
    let real = with_many_keys();
    let deleted = text_of(&real, &["delete", "--prefix", "k/"]).await;
    assert!(deleted.starts_with("4,100 keys deleted at revision "), "{deleted}");
}

#[tokio::test]
async fn only_all_deletes_every_key() {
    let real = Real::start();
    text_of(&real, &["put", "l", "x"]).await;
    let none = json_of(&real, &["delete", "--from", "a", "--to", "b"]).await;
    assert_eq!((&none["deleted"], &none["existed"]), (&json!(0), &json!(false)));

    real.run(&["delete", "--prefix", ""]).await.says(2, "the prefix is empty");
    assert_eq!(real.run(&["delete"]).await.code, Some(2));
    assert_eq!(real.run(&["delete", "a", "--prefix", "k/"]).await.code, Some(2));
    assert_eq!(text_of(&real, &["delete", "--all"]).await.split(' ').next(), Some("1"));
}

#[tokio::test]
async fn a_lease_that_is_kept_ends_the_command_when_it_is_lost() {
    let real = Real::start();
    let lease = text_of(&real, &["lease", "grant", "3s"]).await;
    let lease = lease.trim_end();
    let child = real.begin(&["lease", "renew", lease, "--keep"]);
    real.until_asked("renew").await;
    text_of(&real, &["lease", "revoke", lease]).await;
    let kept = ended(child.wait_with_output().await.unwrap());
    kept.says(9, &format!("lease {lease} is lost"));
}

#[tokio::test]
async fn a_transaction_performs_one_of_two_branches() {
    let real = Real::start();
    text_of(&real, &["put", "a", "1"]).await;
    let text = r#"{"if":[{"key":"a","version":1}],"then":[{"get":"a"},{"put":"a","value":"2"}],
        "else":[{"get_prefix":"a"}]}"#;
    let then = real.run_with(&["txn", "--output", "json"], text).await;
    assert_eq!(then.code, Some(0), "{then:?}");
    let then = then.json();
    assert_eq!((&then["branch"], &then["existed"]), (&json!("then"), &json!(true)));
    assert_eq!(
        (&then["results"][0]["keys"][0]["value"], &then["results"][1]["op"]),
        (&json!("1"), &json!("put"))
    );
    let otherwise = real.run_with(&["txn"], text).await;
    assert_eq!(otherwise.code, Some(0), "{otherwise:?}");
    let (said, keys) = otherwise.text().split_once('\n').unwrap();
    assert!(said.ends_with("; a condition did not hold, so `else` was performed"), "{said}");
    assert_eq!(keys, "a\t2\n");

    let without = real.run_with(&["txn"], &text.replace(r#""else""#, r#""delete":[],"put""#)).await;
    assert_eq!(without.code, Some(2), "{without:?}");
    let failed = r#"{"if":[{"key":"a","version":1}],"then":[{"delete":"a"}]}"#;
    let failed = real.run_with(&["txn", "--output", "json"], failed).await;
    assert_eq!((failed.code, &failed.json()["condition"]), (Some(4), &json!(1)));
}
