//! The commands `import`, `export` and `revert`, over real UDP on loopback.

use std::fs;

use crate::support::command::{Real, interrupted};
use crate::support::import_commands::{env_file, set};
use crate::support::played::Manner;

#[tokio::test]
async fn an_import_that_ends_early_tells_each_outcome_and_can_be_repeated() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(".env");
    fs::write(&path, env_file(1_200)).unwrap();
    let path = path.to_str().unwrap();
    let numbers = "of 1,200 keys, 128 committed, 48 not committed, 1,024 unknown";

    let real = Real::start();
    real.table.set(1, Manner::SwallowSecond("commit"));
    let child = real.begin(&["import", path]);
    real.until(|table| table.calls(1, "commit") >= 9).await;
    let ended = interrupted(child, "-INT").await;
    ended.says(130, numbers);
    assert_eq!(ended.stderr.matches(" resolve kv1-").count(), 8, "{ended:?}");
    real.table.heal();
    assert!(real.run(&["import", path]).await.text().contains("1,072 created, 128 unchanged"));

    let real = Real::start();
    real.table.set(1, Manner::SwallowSecond("commit"));
    real.run(&["import", path, "--timeout", "2s"]).await.says(6, numbers);
}

#[tokio::test]
async fn a_continued_revert_spares_later_writes_and_is_undone_whole() {
    let real = Real::start();
    let good = set(&real, "other", Some(b""), None);
    set(&real, "a/done", Some(b"bad"), None);
    // The node counts this commit, and swallows the next one.
    real.run_with(&["import"], env_file(1)).await.says(0, "");
    let seen = set(&real, "a/pending", Some(b"bad"), None);
    real.table.set(1, Manner::SwallowSecond("commit"));
    let stopped = real.run(&["revert", "a/", "--to", &good, "--yes", "--timeout", "2s"]).await;
    stopped.says(6, &format!("revert a/ --to {good} --previewed {seen} --yes`"));

    real.table.heal();
    set(&real, "a/done", None, None);
    set(&real, "a/later", Some(b"v"), None);
    let done = real.run(&["revert", "a/", "--to", &good, "--previewed", &seen, "--yes"]).await;
    done.says(0, "1 to delete, 1 unchanged");
    assert!(done.text().ends_with(&format!("revert a/ --to {seen}\n")), "{done:?}");
    assert_eq!(real.run(&["list", "a/"]).await.text(), "a/later\n");
}
