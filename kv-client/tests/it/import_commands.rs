//! The commands `import`, `export` and `revert`, over real UDP on loopback.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kv_client::api::{
    BackupStatus, KvBackup, KvError, PastKey, PastPage, PastReply, PastRequest, Point, VALUE_SIZE_MAX,
    kv_backup_services,
};
use rpc_core::rpc::Ctx;
use rpc_core::security::Security;

use crate::support::command::{Ended, Real, ended, interrupted};
use crate::support::import_commands::{env_file, set};
use crate::support::played;
use crate::support::played::Manner;

fn values(real: &Real) -> BTreeMap<Bytes, Bytes> {
    let state = real.table.lock();
    state.keyspace.present.values().map(|item| (item.key.clone(), item.value.clone().unwrap())).collect()
}

fn lease_of(real: &Real, key: &str) -> Option<u64> {
    real.table.lock().keyspace.present[key.as_bytes()].lease
}

/// Checks that an export to stdout has printed nothing but the mark of its failure.
fn refused_export(ended: Ended, part: &str) {
    assert_eq!(ended.text(), "\0) the export has failed, and this output is incomplete\n");
    Ended { stdout: Vec::new(), ..ended }.says(2, part);
}

#[tokio::test]
async fn import_writes_only_what_differs() {
    let real = Real::start();
    for key in ["app/a", "app/b", "app/bb", "app/bc", "app/bd"] {
        set(&real, key, Some(b"1"), None);
    }
    let file = "a: 1\nb: 2\nc: {d: 3}\n";
    let dry = real.run_with(&["import", "--prefix", "app/", "--dry-run"], file).await;
    dry.says(0, "3 keys (yaml): 1 to create, 1 to change, 1 unchanged");
    assert_eq!(dry.text(), "change\tapp/b\t2\ncreate\tapp/c/d\t3\n");
    real.run_with(&["import"], "a=1\nb\n").await.says(2, "nothing was written: stdin: line 2");
    real.run_with(&["import"], format!("a=1\n{}=2\n", "k".repeat(5_000))).await.says(8, "line 2");
    assert_eq!(real.table.calls(1, "commit"), 0);

    let kept = real.run_with(&["import", "--prefix", "app/", "--keep-existing"], file).await;
    assert!(kept.text().contains("1 created, 1 unchanged, 1 kept"), "{kept:?}");
    let done = real.run_with(&["import", "--prefix", "app/", "--output", "json"], file).await.json();
    assert!(done["outcome"] == "committed" && done["committed"] == 1 && done["unchanged"] == 2, "{done}");
    assert_eq!(real.run(&["get", "app/b"]).await.text(), "2\n");
}

#[tokio::test]
async fn export_then_import_gives_the_same_bytes() {
    let source = Real::start();
    set(&source, "app/a/b", Some(b"\xff\0"), None);
    set(&source, "app/a/c", Some(b"=1+1\r\n"), None);
    set(&source, "app/d", Some(b""), None);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| format!("{}/{name}", folder.path().display());
    for name in ["keys", "keys.yaml", "keys.csv", "files/"] {
        source.run(&["export", "app/", "--strip-prefix", "--file", &path(name)]).await.says(0, "");
        assert_eq!(fs::metadata(path(name)).unwrap().permissions().mode() & 0o077, 0);
        let copy = Real::start();
        copy.run(&["import", &path(name), "--prefix", "app/"]).await.says(0, "");
        assert_eq!(values(&copy), values(&source), "{name}");
    }
    source.run(&["export", "--file", &path("keys.json")]).await.says(2, "the value of `app/a/b` is not text");
    refused_export(source.run(&["export", "--format", "env"]).await, "not the name of a variable");
    source.run(&["export", "--file", &path("keys")]).await.says(1, "--force replaces it");
    source.run(&["export", "--file", &path("files")]).await.says(1, "exists already");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 4);
}

#[tokio::test]
async fn the_largest_value_is_imported_and_reverted() {
    let real = Real::start();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("large"), vec![7; VALUE_SIZE_MAX]).unwrap();
    real.run(&["import", folder.path().to_str().unwrap()]).await.says(0, "");
    let revision = real.table.lock().revision.to_string();
    set(&real, "large", Some(b"x"), None);
    real.run(&["revert", "--all", "--to", &revision, "--yes", "-q"]).await.says(0, "");
    assert_eq!(values(&real)[&b"large"[..]].len(), VALUE_SIZE_MAX);
}

#[tokio::test]
async fn no_lease_is_lost_silently() {
    let source = Real::start();
    set(&source, "lock", Some(b"x"), Some(0x1f));
    set(&source, "plain", Some(b"y"), None);
    refused_export(
        source.run(&["export", "--format", "csv"]).await,
        "a lease would be lost (1 key, first `lock`)",
    );
    let skipped = source.run(&["export", "--format", "csv", "--leased", "skip"]).await;
    assert_eq!(skipped.text(), "key,value,kv_export\nplain,y,end\n");
    for arguments in [&["export"][..], &["export", "--format", "etcd"], &["list", "--output", "json"]] {
        let file = source.run(arguments).await.stdout;
        let copy = Real::start();
        copy.run_with(&["import"], &file).await.says(2, "a lease would be lost");
        copy.run_with(&["import", "--leased", "skip"], &file).await.says(0, "");
        assert_eq!(copy.table.keys(), ["plain"]);
        copy.run_with(&["import", "--leased", "permanent"], &file).await.says(0, "");
        assert_eq!(lease_of(&copy, "lock"), None);
    }
    source.run_with(&["import"], "lock=z\n").await.says(0, "");
    assert_eq!(lease_of(&source, "lock"), Some(0x1f));
}

#[tokio::test]
async fn an_interrupted_export_leaves_the_old_file() {
    let real = Real::start();
    real.run_with(&["import"], env_file(5)).await.says(0, "");
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("keys");
    fs::write(&path, "old").unwrap();
    real.table.lock().calls.clear();
    real.table.set(1, Manner::SwallowSecond("read"));
    let child = real.begin(&["export", "--force", "--file", path.to_str().unwrap()]);
    real.until(|table| table.calls(1, "read") >= 2).await;
    interrupted(child, "-TERM").await.says(143, "no file was written");
    assert_eq!(fs::read_to_string(&path).unwrap(), "old");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn revert_leaves_leases_and_later_changes_alone() {
    let real = Real::start();
    for key in ["a/changed", "a/deleted", "a/raced", "a/same", "b"] {
        set(&real, key, Some(b"old"), None);
    }
    let good = set(&real, "a/released", Some(b""), Some(1));
    for key in ["a/changed", "a/created", "a/raced", "b"] {
        set(&real, key, Some(b"new"), None);
    }
    set(&real, "a/deleted", None, None);
    set(&real, "a/released", None, None);
    let seen = set(&real, "a/held", Some(b""), Some(2));

    let dry = real.run(&["revert", "a/", "--to", &good, "--dry-run"]).await;
    dry.says(0, &format!("revert a/ --to {good} --previewed {seen} --yes"));
    let lines = "change\ta/changed\told\ndelete\ta/created\ncreate\ta/deleted\told\nchange\ta/raced\told\n\
                 leased\ta/held\nleased\ta/released\n";
    assert_eq!(dry.text(), lines);
    let unasked = real.run(&["revert", "a/", "--to", &good]).await;
    assert_eq!((unasked.code, unasked.text()), (Some(2), lines));
    let moving = real.run(&["revert", "a/", "--to", "1s ago", "--previewed", &seen, "--yes"]).await;
    moving.says(2, "--to must be the revision");
    assert_eq!(real.table.calls(1, "commit"), 0);

    let before = set(&real, "a/raced", Some(b"newest"), None);
    let done = real.run(&["revert", "a/", "--to", &good, "--previewed", &seen, "--yes", "-q"]).await;
    done.says(4, "3 keys reverted");
    let undone_to: u64 = done.stderr.rsplit(' ').next().unwrap().trim().parse().unwrap();
    assert!(undone_to >= before.parse().unwrap(), "{done:?}");
    assert_eq!(done.text(), "conflict\ta/raced\n");
    assert_eq!(
        real.run(&["list", "--values"]).await.text(),
        "a/changed\told\na/deleted\told\na/held\t\na/raced\tnewest\na/same\told\nb\tnew\n"
    );
}

/// Node whose backup has the keys `a` and `c` at revision 50.
struct Backup {
    is_read: Mutex<bool>,
}

impl KvBackup for Backup {
    async fn backup_status(&self, _: Ctx) -> Result<Option<BackupStatus>, KvError> {
        Ok(None)
    }

    async fn past_keys(&self, _: Ctx, request: PastRequest) -> Result<PastReply, KvError> {
        if !std::mem::replace(&mut *self.is_read.lock().unwrap(), true) {
            return Ok(PastReply::Reading);
        }
        let (key, next) = match (request.point, &request.from[..]) {
            (Point::TimeMs(_), b"") => (Some("a"), Some("b")),
            (Point::Revision(50), b"b") => (None, Some("c")),
            (Point::Revision(50), b"c") => (Some("c"), None),
            _ => return Ok(PastReply::Unreachable("the backups begin at revision 50".to_owned())),
        };
        let keys = key.map(|key| PastKey { key: key.into(), value: "old".into(), lease: 0 });
        let keys = keys.into_iter().collect();
        Ok(PastReply::Page(PastPage {
            revision: 50,
            is_from_backup: true,
            keys,
            next: next.map(Bytes::from),
        }))
    }
}

#[tokio::test]
async fn revert_reads_a_backup_at_a_time() {
    let real = Real::start_serving(Security::insecure(), |table| {
        let backup = kv_backup_services(Arc::new(Backup { is_read: Mutex::new(false) }));
        played::services(table, 1).merge(backup)
    });
    set(&real, "b", Some(b"new"), None);
    set(&real, "c", Some(b"new"), None);
    let done = real.run(&["revert", "--all", "--to", "1h ago", "--yes"]).await;
    done.says(0, "back to revision 50 (from the backup): 1 to create, 1 to change, 1 to delete");
    assert_eq!(real.run(&["list", "--values"]).await.text(), "a\told\nc\told\n");
    real.run(&["revert", "--all", "--to", "7", "--yes"]).await.says(5, "the backups begin at revision 50");
}

#[tokio::test]
async fn import_makes_a_prefix_equal_to_its_input() {
    let real = Real::start();
    for key in ["app/gone", "app/same", "apple"] {
        set(&real, key, Some(b"1"), None);
    }
    let before: u64 = set(&real, "app/worker", Some(b""), Some(1)).parse().unwrap();
    let file = "same=1\nnew=2\n";
    real.run_with(&["import", "--delete"], file).await.says(2, "--delete needs --prefix");
    real.run_with(&["import", "--delete", "--prefix", ""], file).await.says(2, "--prefix is empty");
    real.run_with(&["import", "--delete", "--whole-store", "--prefix", ""], file)
        .await
        .says(2, "--whole-store");
    for prefix in ["app", "é"] {
        real.run_with(&["import", "--delete", "--prefix", prefix], file).await.says(2, "would also remove");
    }
    real.run_with(&["import", "--delete", "--whole-store"], "").await.says(2, "it has no keys");
    let dry = real.run_with(&["import", "--delete", "--prefix", "app/", "--dry-run"], file).await;
    assert_eq!(dry.text(), "create\tapp/new\t2\ndelete\tapp/gone\n");
    assert_eq!(real.table.calls(1, "commit"), 0);

    real.run_with(&["import", "--delete", "--prefix", "app/"], file).await.says(0, "");
    assert_eq!(real.table.keys(), ["app/new", "app/same", "app/worker", "apple"]);
    assert!(real.table.lock().keyspace.present[&b"app/same"[..]].modified < before);
    real.run_with(&["import", "--delete", "--whole-store"], file).await.says(2, "without --delete first");
    real.run_with(&["import"], file).await.says(0, "");
    real.run_with(&["import", "--delete", "--whole-store"], file).await.says(0, "");
    assert_eq!(real.table.keys(), ["app/worker", "new", "same"]);
}

#[tokio::test]
async fn import_does_not_delete_a_key_that_was_written_meanwhile() {
    let real = Real::start();
    for key in ["app/gone", "app/raced"] {
        set(&real, key, Some(b"old"), None);
    }
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("new"), "1").unwrap();
    real.table.set(1, Manner::DoFirstLate("commit"));
    let child = real.begin(&["import", folder.path().to_str().unwrap(), "--prefix", "app/", "--delete"]);
    real.until_asked("commit").await;
    set(&real, "app/raced", Some(b"newer"), None);

    let done = ended(child.wait_with_output().await.unwrap());
    done.says(4, "1 created, 1 deleted, 1 not deleted because of a newer write");
    assert_eq!(done.text(), "conflict\tapp/raced\n");
    assert_eq!(real.table.keys(), ["app/new", "app/raced"]);
}

#[tokio::test]
async fn the_keys_of_locks_are_neither_changed_nor_copied() {
    let real = Real::start();
    set(&real, "jobs/1f", Some(b"holder"), Some(0x1f));
    set(&real, "jobs/worker", Some(b"up"), Some(0x1f));
    let done = real.run_with(&["import", "--prefix", "jobs/", "--delete"], "1f=other\n").await;
    assert!(done.text().contains("1 left out because of a lease; nothing to write"), "{done:?}");

    let exports = [&["export"][..], &["export", "--format", "etcd"], &["export", "--leased", "permanent"]];
    for arguments in exports {
        let file = real.run(arguments).await.stdout;
        let copy = Real::start();
        copy.run_with(&["import", "--leased", "permanent"], &file).await.says(0, "");
        assert_eq!(copy.table.keys(), ["jobs/worker"]);
    }
    let file = real.run(&["export"]).await.stdout;
    real.run_with(&["import", "--leased", "permanent"], &file).await.says(0, "");
    assert_eq!((lease_of(&real, "jobs/1f"), lease_of(&real, "jobs/worker")), (Some(0x1f), None));
}

#[tokio::test]
async fn an_empty_input_or_a_cut_pipe_writes_nothing() {
    let real = Real::start();
    let empty_answers = [r#"{"header":{"revision":3}}"#, r#"{"header":{"cluster_id":"7","revision":"3"}}"#];
    for input in ["", "\n", "# nothing\n", "{}", "[]", "key,value\n"].into_iter().chain(empty_answers) {
        real.run_with(&["import"], input).await.says(2, "it has no keys");
    }
    real.run_with(&["import"], "A=1\nB=12").await.says(2, "the pipe ends in the middle of a line");
    let folder = tempfile::tempdir().unwrap();
    real.run(&["import", folder.path().to_str().unwrap()]).await.says(2, "it has no keys");
    assert_eq!(real.table.calls(1, "commit"), 0);

    // An editor may save a file without the last newline.
    let path = folder.path().join("saved");
    fs::write(&path, "A=1\nB=12").unwrap();
    let mut redirected = real.command(&["import"]);
    ended(redirected.stdin(fs::File::open(&path).unwrap()).output().await.unwrap()).says(0, "");
    assert_eq!(values(&real)[&b"B"[..]], "12");
}

#[tokio::test]
async fn an_option_is_never_without_effect() {
    let real = Real::start();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a"), "1").unwrap();
    let path = folder.path().to_str().unwrap();
    for option in ["--columns=a,b", "--no-header", "--document=1", "--split-lists", "--encoding=latin1"] {
        real.run(&["import", path, option]).await.says(2, "it is a directory");
    }
    real.run(&["import", path, "--prefix", ""]).await.says(2, "--prefix is empty");
    real.run(&["import", path, "--strip-prefix", ""]).await.says(2, "--strip-prefix is empty");
    real.run(&["import", path, "--prefix", "app"]).await.says(2, "would become `appa`");
    refused_export(real.run(&["export", "--strip-prefix"]).await, "needs a prefix");
    assert_eq!(real.table.calls(1, "commit"), 0);
}

#[tokio::test]
async fn an_export_without_keys_replaces_no_file() {
    let real = Real::start();
    set(&real, "app/worker", Some(b""), Some(1));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("keys");
    fs::write(&path, "old").unwrap();
    let file = path.to_str().unwrap();
    real.run(&["export", "typo/", "--force", "--file", file]).await.says(3, "no key begins with `typo/`");
    real.run(&["export", "--leased", "skip", "--force", "--file", file])
        .await
        .says(3, "all keys have a lease");
    real.run(&["export", "typo/"]).await.says(3, "no key begins with `typo/`");
    assert_eq!(fs::read_to_string(&path).unwrap(), "old");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn keys_with_a_ttl_cost_no_more_requests_than_others() {
    let mut calls = Vec::new();
    for has_leases in [false, true] {
        let real = Real::start();
        for index in 0..40 {
            set(&real, &format!("app/K{index:04}"), Some(b"old"), has_leases.then_some(index + 1));
        }
        real.run(&["export"]).await.says(0, "40 keys");
        real.run_with(&["import", "--prefix", "app/", "--delete"], env_file(40)).await.says(0, "");
        calls.push(["read", "commit", "leases"].map(|method| real.table.calls(1, method)));
    }
    assert_eq!(calls[0], calls[1]);
}

#[tokio::test]
async fn import_refuses_the_output_of_a_failed_export() {
    let real = Real::start();
    real.run_with(&["import"], env_file(5)).await.says(0, "");
    let mut outputs = vec![
        real.run(&["export", "--format", "unknown"]).await.stdout,
        real.run(&["export", "--rev", "999999", "--format", "env"]).await.stdout,
    ];
    for signal in ["-TERM", "-KILL"] {
        real.table.lock().calls.clear();
        real.table.set(1, Manner::SwallowSecond("read"));
        let child = real.begin(&["export"]);
        real.until(|table| table.calls(1, "read") >= 2).await;
        outputs.push(interrupted(child, signal).await.stdout);
    }
    real.table.heal();
    for output in outputs {
        real.run_with(&["import", "--prefix", "copy/"], output).await.says(2, "nothing was written");
    }
}

#[tokio::test]
async fn consuls_entry_for_a_folder_survives_a_new_prefix() {
    let real = Real::start();
    for (key, value) in [("qa/", ""), ("qa/db/", ""), ("qa/db/host", "db1")] {
        set(&real, key, Some(value.as_bytes()), None);
    }
    let stripped = real.run(&["export", "qa/", "--strip-prefix"]).await.stdout;
    let copy = Real::start();
    copy.run_with(&["import", "--prefix", "test/"], &stripped).await.says(0, "");
    copy.run_with(&["import"], &stripped).await.says(0, "");
    assert_eq!(copy.table.keys(), ["db/", "db/host", "test/", "test/db/", "test/db/host"]);
    assert_eq!(
        real.run(&["export", "qa/", "--strip-prefix", "--env-names"]).await.text(),
        "# start of kv-client export (env)\nDB_HOST=db1\n# end of kv-client export\n"
    );
}

#[tokio::test]
async fn a_shell_reads_exported_variables_exactly() {
    let real = Real::start();
    let value = b"it's \"$(exit 1)\" \\ !x\n\x01\n";
    set(&real, "app/db/host", Some(value), None);
    set(&real, "app/2nd-try", Some(b"$HOME; `exit 3`"), None);
    let export = ["export", "app/", "--strip-prefix", "--env-names"];
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("app.env"), real.run(&export).await.stdout).unwrap();
    for shell in ["sh", "bash"] {
        let mut reader = tokio::process::Command::new(shell);
        reader.args(["-c", r#". ./app.env; printf %s "$DB_HOST$_2ND_TRY""#]).current_dir(folder.path());
        assert_eq!(
            reader.output().await.unwrap().stdout,
            [&value[..], b"$HOME; `exit 3`"].concat(),
            "{shell}"
        );
    }

    set(&real, "app/db.host", Some(b""), None);
    refused_export(real.run(&export).await, "`db.host` and `db/host` would both set DB_HOST");
    set(&real, "bash/RANDOM", Some(b"a[$(exit)]"), None);
    refused_export(
        real.run(&["export", "bash/", "--strip-prefix", "--env-names"]).await,
        "belongs to the shell",
    );
    refused_export(
        real.run(&["export", "bash/", "--strip-prefix", "--format", "env"]).await,
        "belongs to the shell",
    );
}

#[tokio::test]
async fn all_keys_are_reverted_only_by_name_and_without_the_records_of_flows() {
    let real = Real::start();
    let revision = set(&real, "flows/active/1", Some(b"step 1"), None);
    set(&real, "flows/active/1", Some(b"step 2"), None);
    set(&real, "new", Some(b"v"), None);
    real.run(&["revert", "", "--to", &revision, "--yes"]).await.says(2, "use --all");
    assert_eq!(real.table.keys().len(), 2);

    real.run(&["revert", "--all", "--to", &revision, "--yes"]).await.says(0, "1 left alone below `flows/`");
    assert_eq!(real.run(&["list", "--values"]).await.text(), "flows/active/1\tstep 2\n");
    real.run(&["revert", "flows/", "--to", &revision, "--yes"]).await.says(0, "1 to change");
    assert_eq!(real.run(&["list", "--values"]).await.text(), "flows/active/1\tstep 1\n");
}

#[tokio::test]
async fn an_input_without_data_deletes_nothing() {
    let real = Real::start();
    set(&real, "app/host", Some(b"db"), None);
    set(&real, "app/port", Some(b"80"), None);
    set(&real, "app/report.last-run", Some(b"2027-01-01T00:00:00.000Z"), None);
    let sync = ["import", "--prefix", "app/", "--delete", "--leased", "skip"];
    for error in ["{\"message\":\"Not Found\"}\n", "{\"detail\":\"Not Found\"}\n", "error=refused\nport=0\n"]
    {
        real.run_with(&sync, error).await.says(2, "may be an error message");
    }
    real.run_with(&sync, "{\"key\":\"a\",\"value\":\"1\",\"lease\":\"1f\"}\n")
        .await
        .says(2, "because of a lease");

    let folder = tempfile::tempdir().unwrap();
    let unfinished = folder.path().join(".kv-client-1f.part");
    fs::create_dir(&unfinished).unwrap();
    fs::write(unfinished.join("half"), "1").unwrap();
    fs::write(folder.path().join(".gitkeep"), "").unwrap();
    real.run(&[&sync[..], &[folder.path().to_str().unwrap()]].concat()).await.says(2, "it has no keys");
    real.run(&[&sync[..], &[unfinished.to_str().unwrap()]].concat()).await.says(2, "unfinished export");
    assert_eq!(real.table.calls(1, "commit"), 0);

    real.run_with(&sync, "{\"message\":\"Welcome\",\"port\":80}\n").await.says(0, "");
    assert_eq!(real.table.keys(), ["app/message", "app/port", "app/report.last-run"]);
}
