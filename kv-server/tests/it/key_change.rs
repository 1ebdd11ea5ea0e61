//! Change of the cluster's key: under load in a simulated world, and with the key file of a process.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use crate::support::cluster::key;
use crate::support::process::{self, free_ports, kv_server, lines, signal, single};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_node_follows_its_key_file_and_keeps_its_keys_if_that_is_broken() {
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let file = folder.path().join("key");
    let keygen = |flag: &str| kv_server(&["keygen", flag, file.to_str().unwrap()]);
    let printed = async |flag: &str| {
        let output = keygen(flag).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    printed("--out").await;
    let (old, old_id) = (process::Client::with_key(&file), printed("--show").await);
    let mut command = single(port, &folder.path().join("data"));
    command.arg("--key-file").arg(&file).env("KV_LOG", "info").stderr(Stdio::piped());
    let mut node = command.spawn().unwrap();
    let mut log = lines(node.stderr.take());
    old.put(port, "k", "1").await;
    signal("HUP", node.id().unwrap());
    assert!(old.line_with(&mut log, "key file read again").await.contains(old_id.trim()));

    let intact = fs::read(&file).unwrap();
    fs::write(&file, "broken").unwrap();
    assert!(old.line_with(&mut log, "the node keeps its keys").await.contains("holds no key"));
    old.refused(keygen("--add"), 1, &["holds no key"]).await;
    old.put(port, "k", "2").await;

    fs::write(&file, intact).unwrap();
    printed("--add").await;
    old.line_with(&mut log, printed("--show").await.trim()).await;
    old.refused(keygen("--add"), 1, &["--add", "two keys already"]).await;
    old.put(port, "k", "3").await;

    for _ in 0..2 {
        printed("--drop-old").await;
    }
    let new_id = printed("--show").await;
    assert_ne!(new_id, old_id);
    assert!(!old.line_with(&mut log, new_id.trim()).await.contains(old_id.trim()));
    assert_eq!(process::Client::with_key(&file).get(port, "k").await, Some(key("3")));
    assert!(old.node_at(port).version().timeout(SECOND / 2).await.is_err());
    old.stop("TERM", &mut node).await;
}
