//! Tests of the tasks of operators, with real processes and folders.

#[cfg(feature = "http")]
mod etcd_snapshots;

use std::path::Path;
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kv_client::Refusal;
use kv_client::api::{At, Consistency, KeyRange, KvError, LeasesRequest, ReadRequest, Transaction, Wanted};
use kv_etcd_file::{KeyValue, Lease, Writer};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::support::http::request;
use crate::support::operations::{printed, save};
use crate::support::process::{Client, address, bytes, free_ports, kv_server, offline, single, three};

#[tokio::test]
async fn a_folder_is_inspected_once_its_node_has_stopped() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let data = folder.path().join("data");
    client.refused(offline("inspect", &data), 1, &["there is no node's data"]).await;
    assert!(!data.exists());

    let mut node = single(port, &data).spawn().unwrap();
    client.put(port, "k", "v").await;
    let status = client.status(port).await.unwrap();
    client.refused(offline("inspect", &data), 1, &["another process uses it"]).await;
    client.stop("TERM", &mut node).await;

    let mut command = offline("inspect", &data);
    command.args(["--output", "json"]);
    let text = printed(&client, command).await;
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(json["id"], 1);
    assert_eq!(json["cluster"], format!("{:032x}", status.cluster.unwrap()));
    assert_eq!(json["incarnation"], format!("{:032x}", status.incarnation));
    assert_eq!(json["members"][0]["address"], address(port).to_string());
    assert!(json["last_log"]["index"].as_u64() >= status.last_log, "{text}");
    let told = printed(&client, offline("inspect", &data)).await;
    assert!(told.contains(json["state_hash"].as_str().unwrap()), "{told}");

    let identity = data.join("files/identity");
    std::fs::write(&identity, b"raftid").unwrap();
    let (code, said) = client.failure(offline("inspect", &data)).await;
    assert!(code == 1 && said.contains("damaged"), "{code}: {said}");
}

/// Runs a command with this input. Returns its exit code and what it printed.
async fn fed(client: &Client, mut command: Command, input: &[u8]) -> (Option<i32>, String) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // A command that refuses the input closes the pipe early.
    let _ = child.stdin.take().unwrap().write_all(input).await;
    let output = client.runtime.timeout(crate::support::process::DEADLINE, child.wait_with_output()).await;
    let output = output.unwrap().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(said).unwrap())
}

#[tokio::test]
async fn a_snapshot_comes_from_a_pipe_and_a_damaged_one_leaves_no_data_behind() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut source = single(port, &folder.path().join("source")).spawn().unwrap();
    client.put(port, "k", "v").await;
    let file = folder.path().join("backup");
    save(&client, port, &file).await;
    client.stop("TERM", &mut source).await;
    let whole = std::fs::read(&file).unwrap();
    std::fs::remove_file(&file).unwrap();

    let data = folder.path().join("new");
    let verify = || offline("verify", Path::new("-"));
    let restore = |from: &str| {
        let mut command = offline("restore", Path::new(from));
        command.args(single(port, &data).as_std().get_args().skip(1));
        command
    };
    let followed = [&whole[..], b"x"].concat();
    for (input, part) in [
        (&whole[..whole.len() - 1], "damaged snapshot stdin: it ends at"),
        (&followed[..], "damaged snapshot stdin: something follows it"),
        (&b""[..], "damaged snapshot stdin: it ends at 0"),
        (&b"\x1f\x8b\x08\x00"[..], "stdin: its gzip data is damaged or incomplete"),
    ] {
        for command in [verify(), restore("-")] {
            let (code, said) = fed(&client, command, input).await;
            assert!(code == Some(1) && said.contains(part), "{code:?}: {said}");
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 2, "no copy is left");
        assert_eq!(std::fs::read_dir(&data).unwrap().count(), 1, "only the guard is there");
    }
    let (code, said) = fed(&client, verify(), &whole).await;
    assert!(code == Some(0) && said.starts_with("stdin: complete"), "{code:?}: {said}");
    let (code, said) = fed(&client, restore("/dev/stdin"), &whole).await;
    assert!(code == Some(0) && said.contains("first member of the new cluster"), "{code:?}: {said}");
    let _node = single(port, &data).spawn().unwrap();
    assert_eq!(client.get(port, "k").await, Some(bytes("v")));
}

#[tokio::test]
async fn a_node_waits_for_its_data_however_early_the_restore_has_failed() {
    let client = Client::start();
    for (line, code) in [
        ("restore missing --id 1 --members 1=127.0.0.1:1 --data new", 1),
        ("recover missing --id 1 --members 1=127.0.0.1:1 --data new", 1),
        ("restore missing --config misspelled.toml", 2),
        ("restore --misspelled --data=new", 2),
    ] {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("misspelled.toml"), "di = 1\ndata = 'new'").unwrap();
        let mut command = kv_server(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(folder.path());
        assert_eq!(client.failure(command).await.0, code, "{line}");

        let port = free_ports(1);
        let _node = single(port, &folder.path().join("new")).spawn().unwrap();
        let waiting =
            async || client.status(port).await.filter(|it| it.phase.contains("waiting for restored data"));
        assert_eq!(client.eventually(line, waiting).await.cluster, None);
    }
}

/// The port writes the file, and `restore` reads it, so both must have the format of etcd's own programs, which
/// `jepsen-tests/system/etcd/test_etcdctl.py` checks.
#[tokio::test]
async fn keys_move_out_and_in_as_a_snapshot_of_etcd() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let http = address(port).to_string();
    let mut source = single(port, &folder.path().join("source")).args(["--http", &http]).spawn().unwrap();
    client.put(port, "k", "old").await;
    client.put(port, "k", "new").await;
    client.put(port, "large", &"x".repeat(200_000)).await;
    let lease = r#"{"TTL": "600", "ID": "77"}"#;
    assert_eq!(request(&client, port, "POST", "/v3/lease/grant", lease).await.0, 200);
    let leased = r#"{"key": "bA==", "value": "MQ==", "lease": "77"}"#;
    assert_eq!(request(&client, port, "POST", "/v3/kv/put", leased).await.0, 200);
    let (status, parts) = request(&client, port, "POST", "/v3/maintenance/snapshot", "{}").await;
    client.stop("TERM", &mut source).await;
    let parts = parts.lines().filter(|line| line.starts_with("{\"result\"")).map(|line| {
        let part: serde_json::Value = serde_json::from_str(line).unwrap();
        STANDARD.decode(part["result"]["blob"].as_str().unwrap()).unwrap()
    });
    let (file, data) = (folder.path().join("snapshot"), folder.path().join("new"));
    std::fs::write(&file, parts.flatten().collect::<Vec<_>>()).unwrap();
    assert_eq!(status, 200);

    let mut restore = offline("restore", &file);
    restore.args(single(port, &data).as_std().get_args().skip(1));
    let said = printed(&client, restore).await;
    assert!(said.contains("first member of the new cluster"), "{said}");
    let _node = single(port, &data).spawn().unwrap();
    assert_eq!(client.get(port, "k").await, Some(bytes("new")));
    assert_eq!(client.get(port, "large").await.map(|value| value.len()), Some(200_000));
    let keys = KeyRange::of_key("l");
    let consistency = Consistency::Linearizable;
    let read = ReadRequest { keys, at: None, limit: 1, what: Wanted::Values, consistency };
    let found = client.library(&[port]).read(read).await.unwrap().items.remove(0);
    assert_eq!((found.lease, found.version), (Some(77), 1));
    let past = At { cluster: None, revision: found.modified };
    let read =
        ReadRequest { keys: KeyRange::default(), at: Some(past), limit: 1, what: Wanted::Count, consistency };
    let refused = client.library(&[port]).read(read).await.unwrap_err();
    assert!(matches!(refused, Refusal::Node(KvError::Compacted { .. })), "{refused:?}");
}

/// Writes a snapshot in the format of etcd with the key `k`, which has this lease.
fn write_etcd_snapshot(file: &Path, lease: i64) {
    let mut writer = Writer::new(tempfile::tempfile().unwrap());
    writer.lease(Lease { id: lease, ttl: 600 });
    let key = KeyValue {
        key: "k".into(),
        value: "v".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        lease,
    };
    writer.key(&key).unwrap();
    writer.finish(2, &mut std::fs::File::create(file).unwrap()).unwrap();
}

#[tokio::test]
async fn a_lease_with_an_id_of_the_store_is_restored_and_not_given_again() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let (file, data) = (folder.path().join("snapshot"), folder.path().join("new"));
    // The number of its log entry is far above the revisions, and above what the clock adds at a restore.
    let given = (1 << 62) + (1 << 48);
    write_etcd_snapshot(&file, given);
    let mut restore = offline("restore", &file);
    restore.args(single(port, &data).as_std().get_args().skip(1));
    printed(&client, restore).await;
    let _node = single(port, &data).spawn().unwrap();
    assert_eq!(client.get(port, "k").await, Some(bytes("v")));

    let library = client.library(&[port]).with_timeout(crate::support::process::DEADLINE);
    let consistency = Consistency::Linearizable;
    let leases = async || {
        let all = LeasesRequest { from: 0, limit: 10, keys: true, consistency };
        library.leases(all).await.unwrap().leases
    };
    let grant =
        Transaction { grant_ms: Some(600_000), otherwise: Some(Vec::new()), ..Transaction::default() };
    let _ = library.commit(grant).await;
    let [restored, new] = &leases().await[..] else { panic!("{:?}", leases().await) };
    assert_eq!((restored.lease, &restored.keys[..]), (given.unsigned_abs(), &[bytes("k")][..]));
    assert!(new.lease > restored.lease);
}

#[tokio::test]
async fn a_new_disk_is_filled_with_the_settings_of_the_node() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let [snapshot, config, restored, recovered] =
        ["snapshot", "node.toml", "restored", "recovered"].map(|name| folder.path().join(name));
    write_etcd_snapshot(&snapshot, 7);
    for (verb, from, data) in [("restore", &snapshot, &restored), ("recover", &restored, &recovered)] {
        std::fs::create_dir_all(data.join("lost+found")).unwrap();
        std::fs::write(data.join("lost+found/#12"), "found by fsck").unwrap();
        let settings = format!("id = 1\nmembers = \"1={}\"\ndata = {data:?}\nlog = \"warn\"", address(port));
        std::fs::write(&config, settings).unwrap();
        let founding = || {
            let mut command = offline(verb, from);
            command.arg("--config").arg(&config);
            command
        };
        std::fs::write(data.join("notes"), "mine").unwrap();
        client.refused(founding(), 1, &["it is not empty"]).await;
        std::fs::remove_file(data.join("notes")).unwrap();
        printed(&client, founding()).await;
        assert!(data.join("lost+found/#12").exists());
        std::fs::write(&config, "id = 1").unwrap();
        client.refused(founding(), 2, &["use --members, KV_MEMBERS or the file of --config"]).await;
    }
    let _node = single(port, &recovered).spawn().unwrap();
    assert_eq!(client.get(port, "k").await, Some(bytes("v")));
}

#[tokio::test]
async fn a_data_folder_of_etcd_is_refused_and_left_as_it_is() {
    let client = Client::start();
    let (port, around) = (free_ports(1), tempfile::tempdir().unwrap());
    let data = around.path().join("default");
    std::fs::create_dir_all(data.join("member/snap")).unwrap();
    std::fs::write(data.join("member/snap/db"), "").unwrap();
    for folder in [around.path(), &data, &data.join("member")] {
        for command in [offline("inspect", folder), single(port, folder)] {
            client.refused(command, 1, &["etcdctl snapshot save", "kv-server restore"]).await;
        }
        assert_eq!(std::fs::read_dir(folder).unwrap().count(), 1);
    }
}

#[tokio::test]
async fn after_the_loss_of_a_quorum_one_folder_becomes_a_new_cluster() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let mut nodes = three(port, folder.path());
    client.put(port + 2, "formed", "v").await;
    // Without node 2, no write is answered before node 3 has it on its disk.
    nodes.remove(1).kill().await.unwrap();
    for number in 0..10 {
        client.put(port, &format!("k{number}"), "v").await;
    }
    for node in &mut nodes {
        node.kill().await.unwrap();
    }
    let (left, new) = (folder.path().join("node3"), folder.path().join("new"));
    let mut command = offline("recover", &left);
    command.arg("--dry-run");
    let told = printed(&client, command).await;
    assert!(told.contains("only members [1, 2] hold") && told.contains("Nothing was changed"), "{told}");
    let (code, said) = client.failure(offline("recover", &left)).await;
    assert!(code == 2 && said.contains("--data"), "{code}: {said}");

    let port = free_ports(1);
    let members = format!("3={}", address(port));
    let mut command = offline("recover", &left);
    command.args(["--id", "3", "--members", &members, "--data"]).arg(&new);
    printed(&client, command).await;
    let mut command = kv_server(&["run", "--id", "3", "--members", &members, "--data"]);
    let _node = command.arg(&new).spawn().unwrap();
    for number in 0..10 {
        assert_eq!(client.get(port, &format!("k{number}")).await, Some(bytes("v")));
    }
    client.put(port, "k", "v").await;
    assert!(left.join("files/identity").exists(), "what was left is evidence");
}

#[tokio::test]
async fn the_sessions_of_a_node_are_listed_and_one_is_closed() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let _node = single(port, folder.path()).spawn().unwrap();
    client.put(port, "k", "v").await;
    let other = Client::start();
    other.put(port, "k", "v").await;
    let list = async |close| {
        client.node_at(port).connections(kv_client::api::ConnectionsRequest { close }).await.unwrap()
    };
    let listed = list(None).await;
    assert_eq!((listed.node, listed.closed, listed.connections.len()), (1, 0, 2), "{listed:?}");
    let theirs = address(other.local_port());
    assert!(listed.connections.iter().any(|it| it.address == theirs && it.inbound), "{listed:?}");
    let listed = list(Some(theirs)).await;
    assert_eq!((listed.closed, listed.connections.len()), (1, 1), "{listed:?}");
    other.put(port, "k", "it may come back").await;
}
