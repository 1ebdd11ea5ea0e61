//! Backups of real processes into a folder, and the commands that list, verify and restore them.

use std::path::Path;

use kv_client::api::KvBackupClient;
use tokio::process::Command;

use crate::support::process::{Client, address, bytes, free_ports, kv_server, single};

fn with_backups(mut command: Command, folder: &Path) -> Command {
    command.arg("--backup-to").arg(folder.join("backups")).arg("--backup-key-file").arg(folder.join("key"));
    command
}

async fn json(mut command: Command) -> serde_json::Value {
    let output =
        command.args(["--output", "json"]).stdout(std::process::Stdio::piped()).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test]
async fn a_killed_node_is_restored_from_a_folder_as_a_cluster_of_three() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let folder = folder.path();
    assert!(kv_server(&["keygen", "--out"]).arg(folder.join("key")).status().await.unwrap().success());
    let mut node = with_backups(single(port, &folder.join("old")), folder).spawn().unwrap();
    let past: KvBackupClient = client.library(&[port]).service(address(port));
    let backed_up = async |revision| {
        let has_it = async || past.backup_status().await.ok()??.revision.filter(|it| *it >= revision);
        client.eventually("a backup", has_it).await
    };
    backed_up(1).await;
    client.put(port, "k", "good").await;
    client.put(port, "k", "bad").await;
    backed_up(3).await;
    node.kill().await.unwrap();

    let list = json(with_backups(kv_server(&["backup", "list"]), folder)).await;
    assert_eq!(list["clusters"][0]["chains"][0]["last_rev"], 3, "{list}");
    assert_eq!(json(with_backups(kv_server(&["verify"]), folder)).await["rev"], 3);
    let too_late = with_backups(kv_server(&["backup", "verify", "--until", "4"]), folder);
    client.refused(too_late, 1, &["the last revision that can be reached is 3"]).await;
    let after_the_end = with_backups(kv_server(&["backup", "verify", "--until", "0s ago"]), folder);
    client.refused(after_the_end, 1, &["the backups end at", "--until latest"]).await;

    let members: Vec<String> =
        (0..3).map(|place| format!("{}={}", place + 1, address(port + place))).collect();
    let member = |verb: &str, id: u16| {
        let mut command = kv_server(&[verb, "--id", &id.to_string(), "--members", &members.join(",")]);
        command.arg("--data").arg(folder.join(id.to_string()));
        command
    };
    let mut nodes = Vec::new();
    for id in [3, 1, 2] {
        let mut restore = with_backups(member("restore", id), folder);
        restore.args(["--until", "2"]);
        assert_eq!(json(restore).await["backup"]["rev"], 2);
        nodes.push(member("run", id).spawn().unwrap());
    }
    let all_vote = async || {
        let members = client.status(port + 2).await?.members;
        (members.iter().filter(|member| member.voter).count() == 3).then_some(())
    };
    client.eventually("three voters", all_vote).await;
    assert_eq!(client.get(port + 2, "k").await, Some(bytes("good")));
    let mut again = with_backups(member("restore", 2), folder);
    again.args(["--until", "latest"]);
    client.refused(again, 1, &["it is not empty, and nothing is overwritten"]).await;
}
