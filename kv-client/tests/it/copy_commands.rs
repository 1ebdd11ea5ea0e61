//! The commands `cp` and `mv`, over real UDP on loopback. The system tests have leases, rights and a failover.

use kv_client::api::VALUE_SIZE_MAX;

use crate::support::command::{Real, ended, interrupted};
use crate::support::import_commands::set;
use crate::support::played::Manner;

async fn listed(real: &Real, prefix: &str) -> String {
    real.run(&["list", prefix, "--values"]).await.text().to_owned()
}

/// Returns a node with more keys below `old/` than `mv` can move in one transaction.
fn with_many_keys() -> Real {
    let real = Real::start();
    for number in 0..70 {
        set(&real, &format!("old/{number:02}"), Some(b"v"), None);
    }
    real
}

#[tokio::test]
async fn a_small_move_is_one_transaction_and_overwrites_only_if_asked() {
    let real = Real::start();
    for (key, value) in [("old/a", b"1"), ("old/b", b"2"), ("older", b"3"), ("new/b", b"x")] {
        set(&real, key, Some(value), None);
    }
    real.run(&["mv", "--prefix", "old/", "new/"]).await.says(4, "`new/b` exists with another value");
    let dry = real.run(&["mv", "--prefix", "old/", "new/", "--overwrite", "--dry-run"]).await;
    assert_eq!(dry.text(), "create\tnew/a\t1\nchange\tnew/b\t2\ndelete\told/a\ndelete\told/b\n");
    assert_eq!(real.table.calls(1, "commit"), 0);

    let done = real.run(&["mv", "--prefix", "old/", "new/", "--overwrite"]).await;
    assert!(done.text().starts_with("2 keys moved at revision"), "{done:?}");
    assert_eq!(real.table.calls(1, "commit"), 1);
    real.run(&["cp", "older", "copy"]).await.says(0, "");
    assert_eq!(listed(&real, "").await, "copy\t3\nnew/a\t1\nnew/b\t2\nolder\t3\n");
}

#[tokio::test]
async fn mistaken_names_change_nothing() {
    let real = Real::start();
    set(&real, "app/a", Some(b"1"), None);
    real.run(&["mv", "app/", "new/"]).await.says(3, "--prefix takes all keys");
    real.run(&["mv", "--prefix", "", "new/"]).await.says(2, "may be empty");
    real.run(&["mv", "app/a", "new/"]).await.says(2, "give the whole new key");
    real.run(&["mv", "app/a", "app/a"]).await.says(2, "the same");
    real.run(&["mv", "--prefix", "app/", "new"]).await.says(2, "`app/key` would become `newkey`");
    real.run(&["mv", "--prefix", "app", "new/"]).await.says(2, "`app/key` would become `new//key`");
    real.run(&["mv", "--prefix", "app/", "app/v1/"]).await.says(2, "`app/v1/a` would also begin with `app/`");
    real.run(&["cp", "app/a", &"k".repeat(5_000)]).await.says(8, "the new name of `app/a`");
    assert_eq!(real.table.calls(1, "commit"), 0);
}

#[tokio::test]
async fn an_atomic_move_takes_a_value_that_was_written_meanwhile() {
    let real = Real::start();
    set(&real, "a", Some(b"old"), None);
    real.table.set(1, Manner::DoFirstLate("commit"));
    let child = real.begin(&["mv", "a", "b"]);
    real.until_asked("commit").await;
    set(&real, "a", Some(b"new"), None);
    ended(child.wait_with_output().await.unwrap()).says(0, "");
    assert_eq!(listed(&real, "").await, "b\tnew\n");
}

#[tokio::test]
async fn a_large_move_leaves_keys_that_changed_meanwhile_under_one_name() {
    let real = with_many_keys();
    real.table.set(1, Manner::DoFirstLate("commit"));
    let child = real.begin(&["mv", "--prefix", "old/", "new/"]);
    real.until_asked("commit").await;
    set(&real, "old/01", Some(b"newer source"), None);
    set(&real, "new/02", Some(b"newer target"), None);
    set(&real, "old/03", None, None);
    set(&real, "old/99", Some(b"created"), None);

    ended(child.wait_with_output().await.unwrap()).says(4, "67 keys moved");
    assert_eq!(listed(&real, "old/").await, "old/01\tnewer source\nold/02\tv\nold/99\tcreated\n");
    assert!(listed(&real, "new/0").await.starts_with("new/00\tv\nnew/02\tnewer target\nnew/04\tv\n"));

    // The advice is to repeat the command, and that loses no value.
    real.run(&["mv", "--prefix", "old/", "new/"]).await.says(4, "--overwrite would lose the newer value");
    set(&real, "old/02", None, None);
    real.run(&["mv", "--prefix", "old/", "new/"]).await.says(0, "");
    assert!(
        listed(&real, "new/0").await.starts_with("new/00\tv\nnew/01\tnewer source\nnew/02\tnewer target\n")
    );
}

#[tokio::test]
async fn conflicts_take_no_transaction_each() {
    let real = with_many_keys();
    real.table.set(1, Manner::DoFirstLate("commit"));
    let child = real.begin(&["mv", "--prefix", "old/", "new/"]);
    real.until_asked("commit").await;
    for number in 0..70 {
        set(&real, &format!("old/{number:02}"), Some(b"rewritten"), None);
    }
    ended(child.wait_with_output().await.unwrap()).says(4, "0 keys moved; 70 keys still at the source");
    assert_eq!(real.table.calls(1, "commit"), 6);
}

#[tokio::test]
async fn a_key_that_is_deleted_during_a_move_does_not_come_back() {
    let real = with_many_keys();
    set(&real, "old/session", Some(b"v"), Some(1));
    real.table.set(1, Manner::DoFirstLate("commit"));
    let child = real.begin(&["mv", "--prefix", "old/", "new/"]);
    real.until_asked("commit").await;
    set(&real, "old/session", None, None);
    let done = ended(child.wait_with_output().await.unwrap());
    assert!(done.code == Some(0) && done.text().contains("1 key deleted or expired meanwhile"), "{done:?}");
    assert_eq!(real.table.keys().len(), 70);
}

#[tokio::test]
async fn an_interrupted_move_leaves_one_name_for_each_key_and_is_continued() {
    let real = with_many_keys();
    real.table.set(1, Manner::SwallowSecond("commit"));
    let child = real.begin(&["mv", "--prefix", "old/", "new/"]);
    real.until(|table| table.calls(1, "commit") >= 2).await;
    interrupted(child, "-INT").await.says(130, "64 committed, 0 not committed, 6 unknown");
    assert_eq!(real.table.keys().len(), 70);
    real.table.heal();
    let done = real.run(&["mv", "--prefix", "old/", "new/", "--output", "json"]).await.json();
    assert!(done["outcome"] == "committed" && done["keys"] == 6 && done["create"] == 6, "{done}");
    let moved: Vec<_> = (0..70).map(|number| format!("new/{number:02}")).collect();
    assert_eq!(real.table.keys(), moved);
}

#[tokio::test]
async fn the_keys_of_locks_are_left_alone() {
    let real = Real::start();
    set(&real, "app/lock/1f", Some(b""), Some(0x1f));
    set(&real, "app/port", Some(b"80"), None);
    let refused = "belongs to a lock or an election";
    real.run(&["mv", "app/lock/1f", "other"]).await.says(2, refused);
    real.run(&["cp", "app/lock/1f", "other"]).await.says(2, refused);
    real.run(&["cp", "app/port", "app/lock/1f", "--overwrite"]).await.says(2, refused);
    real.run(&["persist", "app/lock/1f"]).await.says(7, refused);
    real.run(&["expire", "app/lock/1f", "1h"]).await.says(7, refused);
    assert_eq!(real.table.calls(1, "commit"), 0);

    real.run(&["cp", "--prefix", "app/", "copy/"]).await.says(0, "");
    let done = real.run(&["mv", "--prefix", "app/", "new/"]).await;
    assert!(done.code == Some(0) && done.text().contains("1 key of locks left alone"), "{done:?}");
    real.run(&["mv", "--prefix", "app/", "new/"]).await.says(3, "only keys of locks");
    assert_eq!(real.table.keys(), ["app/lock/1f", "copy/port", "new/port"]);
}

#[tokio::test]
async fn the_largest_value_is_moved() {
    let real = Real::start();
    set(&real, "a", Some(&vec![7; VALUE_SIZE_MAX]), None);
    real.run(&["mv", "a", "b"]).await.says(0, "");
    assert_eq!(real.table.keys(), ["b"]);
    assert_eq!(real.table.calls(1, "commit"), 1);
}
