//! Tests of `kv-server run` as a process: start, stop and refusals.

use std::process::Stdio;

use rpc_core::security::SharedKey;

use crate::support::process::{Client, address, bytes, free_ports, kv_server, lines, run, single};

#[tokio::test]
async fn a_node_with_a_key_serves_who_has_it_and_is_silent_to_others() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let key = folder.path().join("key");
    let keygen = || {
        let mut command = kv_server(&["keygen", "--out"]);
        command.arg(&key);
        command
    };
    assert!(keygen().stdout(Stdio::null()).status().await.unwrap().success());
    client.refused(keygen(), 1, &["is not overwritten"]).await;
    let printed = kv_server(&["keygen", "--out", "-"]).output().await.unwrap().stdout;
    assert!(String::from_utf8(printed).unwrap().parse::<SharedKey>().is_ok());
    let _node = single(port, &folder.path().join("data")).arg("--key-file").arg(&key).spawn().unwrap();
    let keyed = Client::with_key(&key);
    keyed.put(port, "k", "v").await;
    assert_eq!(keyed.get(port, "k").await, Some(bytes("v")));
    assert!(!keyed.status(port).await.unwrap().insecure);
    assert_eq!(client.status(port).await, None);
}

/// Shell script that mounts a file system on the folder `$0`, leaves 40 MiB of it free, and runs its other
/// arguments.
#[cfg(all(target_os = "linux", not(kv_portable)))]
const ON_A_FULL_DISK: &str =
    r#"mount -t tmpfs -o size=160m none "$0" && fallocate -l 120m "$0/filler" && exec "$@""#;

#[cfg(all(target_os = "linux", not(kv_portable)))]
#[tokio::test]
async fn a_start_waits_until_there_is_space_and_goes_on_by_itself() {
    let unshare = |arguments: &[&str]| {
        let mut command = tokio::process::Command::new("unshare");
        command.args(["--mount", "--map-root-user"]).args(arguments).kill_on_drop(true);
        command
    };
    let client = Client::start();
    if !unshare(&["true"]).status().await.is_ok_and(|status| status.success()) {
        assert!(std::env::var_os("CI").is_none_or(|value| value != "true"), "no mount namespace");
        eprintln!(
            "SKIPPED: whether a start waits for space is not known: no mount namespace is allowed here"
        );
        return;
    }
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut disk = unshare(&["sh", "-c", ON_A_FULL_DISK]);
    disk.arg(folder.path());
    let mut command = crate::support::process::wrapped(disk, &single(port, &folder.path().join("data")));
    command.env("KV_LOG", "error").stdout(Stdio::null()).stderr(Stdio::piped());
    let mut node = command.spawn().unwrap();
    let mut said = lines(node.stderr.take());
    client.line_with(&mut said, "waiting for space").await;
    // The file system of the node, seen from outside its mount namespace.
    let filler = format!("/proc/{}/root{}/filler", node.id().unwrap(), folder.path().display());
    std::fs::remove_file(filler).unwrap();
    client.put(port, "k", "v").await;
    assert_eq!(client.get(port, "k").await, Some(bytes("v")));
    node.kill().await.unwrap();
}

#[tokio::test]
async fn an_empty_node_that_waits_tells_for_what() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let mut alone = run(port, 3, 3, &folder.path().join("3"));
    let mut alone = alone.env("KV_LOG", "warn").stderr(Stdio::piped()).spawn().unwrap();
    let mut added = run(port, 2, 2, &folder.path().join("2"));
    let mut added = added.arg("--join").stderr(Stdio::piped()).spawn().unwrap();
    client.line_with(&mut lines(added.stderr.take()), "this node is empty and waits to be added").await;
    // Node 2 lists two members, and node 1 does not run.
    let mut log = lines(alone.stderr.take());
    let mut untold = vec![
        format!("node 1 at {} does not answer", address(port)),
        format!("node 2 at {} has another list of members: [1, 2]", address(port + 1)),
    ];
    while !untold.is_empty() {
        let line = client.line_with(&mut log, "no cluster yet").await;
        untold.retain(|expected| !line.contains(expected));
    }
}
