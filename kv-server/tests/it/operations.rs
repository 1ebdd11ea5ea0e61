//! Tests of the tasks of operators, with real processes and folders.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kv_client::api::{
    At, Consistency, KeyRange, KvError, LeasesRequest, MemberChange, ReadRequest, SnapshotPart, Transaction,
    Wanted,
};
use kv_client::{Outcome, Refusal};
use kv_etcd_file::{KeyValue, Lease, Writer};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use crate::http::request;
use crate::process::{Client, address, bytes, free_ports, kv_server, lines, member, offline, single, three};

#[cfg(feature = "http")]
mod etcd_snapshots;

/// Runs a command that must succeed. Returns its standard output.
async fn printed(client: &Client, mut command: Command) -> String {
    let output =
        client.runtime.timeout(crate::process::DEADLINE, command.stdout(Stdio::piped()).output()).await;
    let output = output.unwrap().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn each_node_is_restarted_under_load_and_no_write_fails() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let ports = [port, port + 1, port + 2];
    let mut nodes = three(port, folder.path());
    client.put(port, "before", "v").await;
    let done = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..3)
        .map(|writer| {
            let (library, done) =
                (client.library(&ports).with_timeout(Duration::from_secs(20)), Arc::clone(&done));
            client.runtime.spawn("writer", async move {
                let mut outcomes = Vec::new();
                while !done.load(Ordering::Relaxed) || outcomes.len() < 20 {
                    let key = format!("w{writer}-{}", outcomes.len());
                    outcomes.push(library.put(key, "v").await);
                }
                outcomes
            })
        })
        .collect();
    for id in 1..=3 {
        let before = client.status(port + id % 3).await.unwrap().revision;
        let node = &mut nodes[usize::from(id) - 1];
        client.stop("TERM", node).await;
        *node = member(port, id, folder.path()).spawn().unwrap();
        client
            .eventually("it serves again, and has what was written meanwhile", async || {
                client.status(port + id - 1).await.filter(|it| it.ready && it.revision > before)
            })
            .await;
    }
    done.store(true, Ordering::Relaxed);
    for (writer, task) in writers.into_iter().enumerate() {
        let outcomes = task.await.unwrap();
        for (number, outcome) in outcomes.iter().enumerate() {
            assert!(matches!(outcome, Outcome::Committed { .. }), "w{writer}-{number}: {outcome:?}");
        }
        let last = format!("w{writer}-{}", outcomes.len() - 1);
        assert_eq!(client.get(port, &last).await, Some(bytes("v")));
    }
}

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

/// Saves a snapshot to `file`, as a client does.
async fn save(client: &Client, port: u16, file: &Path) {
    let offer = client.at(port).snapshot().await.unwrap();
    let mut whole = Vec::new();
    while (whole.len() as u64) < offer.size {
        let part = SnapshotPart { name: offer.name.clone(), offset: whole.len() as u64 };
        whole.extend_from_slice(&client.at(port).snapshot_part(part).await.unwrap().bytes);
    }
    std::fs::write(file, whole).unwrap();
}

#[tokio::test]
async fn a_saved_snapshot_becomes_a_new_cluster_of_three() {
    let client = Client::start();
    let (old, port, folder) = (free_ports(1), free_ports(3), tempfile::tempdir().unwrap());
    let mut source = single(old, &folder.path().join("source")).spawn().unwrap();
    for number in 0..20 {
        client.put(old, &format!("k{number}"), "v").await;
    }
    let file = folder.path().join("backup");
    save(&client, old, &file).await;
    let before = client.status(old).await.unwrap();
    client.stop("TERM", &mut source).await;
    let told = printed(&client, offline("verify", &file)).await;
    assert!(told.contains("complete"), "{told}");

    let restore = |data| {
        let mut command = offline("restore", &file);
        command.args(member(port, 2, data).as_std().get_args().skip(1));
        command
    };
    let told = printed(&client, restore(folder.path())).await;
    assert!(told.contains("first member of the new cluster") && told.contains("member add"), "{told}");
    client.refused(restore(folder.path()), 1, &["nothing is overwritten"]).await;

    let mut nodes = three(port, folder.path());
    for other in [port, port + 2] {
        let change = MemberChange::Add { address: address(other).to_string() };
        client
            .eventually("it is taken in", async || {
                client.at(port + 1).member_change(change.clone()).await.ok()
            })
            .await;
    }
    for port in [port, port + 1, port + 2] {
        assert_eq!(client.get(port, "k19").await, Some(bytes("v")));
        let status = client.status(port).await.unwrap();
        assert!(status.cluster.is_some() && status.cluster != before.cluster);
        assert!(status.revision > 1_000_000_000_000, "{}", status.revision);
        assert_eq!(status.members.iter().filter(|member| member.voter).count(), 3);
    }
    client.put(port, "k", "v").await;

    // The state of the backup can still be read. Under the next revisions, the old cluster may have had
    // others.
    let (_, At { revision: newest, .. }) =
        client.library(&[port]).read_all(KeyRange::of_key("k"), Wanted::Keys).await.unwrap();
    for port in [port, port + 1, port + 2] {
        let read = async |revision| {
            let (keys, at) = (KeyRange::of_key("k19"), Some(At { cluster: None, revision }));
            let consistency = Consistency::Linearizable;
            let request = ReadRequest { keys, at, limit: 1, what: Wanted::Values, consistency };
            let page = client.library(&[port]).read(request).await;
            page.map(|page| page.items.into_iter().filter_map(|item| item.value).collect::<Vec<_>>())
        };
        for revision in [before.revision, newest - 1, newest] {
            assert_eq!(read(revision).await, Ok(vec![bytes("v")]), "{revision}");
        }
        let compacted = Err(Refusal::Node(KvError::Compacted { after: newest - 1 }));
        for revision in [before.revision + 1, newest - 2] {
            assert_eq!(read(revision).await, compacted, "{revision}");
            let after = At { cluster: None, revision };
            let told = client.library(&[port]).follow(KeyRange::of_prefix(""), after, false).next().await;
            assert_eq!(told.map(|_| vec![]), compacted, "{revision}");
        }
    }

    // Restoring the same snapshot again creates another cluster, whose data is refused here. None of its
    // revisions was one of the first.
    let foreign = folder.path().join("foreign");
    let mut again = restore(&foreign);
    again.args(["--output", "json"]);
    let again: serde_json::Value = serde_json::from_str(&printed(&client, again).await).unwrap();
    assert!(again["rev"].as_u64() > Some(newest), "{again} {newest}");
    client.stop("TERM", &mut nodes[1]).await;
    client.refused(member(port, 2, &foreign), 7, &["the listed members [1, 3] to cluster"]).await;

    let mut damaged = std::fs::read(&file).unwrap();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    std::fs::write(&file, damaged).unwrap();
    client.refused(offline("verify", &file), 1, &["damaged"]).await;
}

/// Runs a command with this input. Returns its exit code and what it printed.
async fn fed(client: &Client, mut command: Command, input: &[u8]) -> (Option<i32>, String) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // A command that refuses the input closes the pipe early.
    let _ = child.stdin.take().unwrap().write_all(input).await;
    let output = client.runtime.timeout(crate::process::DEADLINE, child.wait_with_output()).await;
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

    let library = client.library(&[port]).with_timeout(crate::process::DEADLINE);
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

/// Damages a file that every start reads.
fn damage(folder: &Path) {
    let identity = folder.join("files/identity");
    let mut bytes = std::fs::read(&identity).unwrap();
    bytes[20] ^= 1;
    std::fs::write(&identity, bytes).unwrap();
}

#[tokio::test]
async fn a_damaged_node_is_rebuilt_by_one_command_unless_its_data_may_be_needed() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let mut nodes = three(port, folder.path());
    client.put(port, "k", "v").await;
    let data = folder.path().join("node2");
    client.stop("TERM", &mut nodes[1]).await;
    damage(&data);
    let (code, said) = client.failure(member(port, 2, folder.path())).await;
    assert!(code == 1 && said.contains("start it once more with --rebuild"), "{code}: {said}");
    let rebuild = |id| {
        let mut command = member(port, id, folder.path());
        command.arg("--rebuild").stderr(Stdio::piped());
        command
    };
    nodes[1] = rebuild(2).spawn().unwrap();
    let mut said = lines(nodes[1].stderr.take());
    client.line_with(&mut said, "former data is now in set-aside-1").await;
    client.line_with(&mut said, "this member is rebuilt: it votes as node").await;
    assert_eq!(client.get(port + 1, "k").await, Some(bytes("v")));
    assert!(folder.path().join("node2/set-aside-1/files/identity").exists());

    // Two of three nodes are damaged: the remaining data may be needed.
    for id in [0, 2] {
        client.stop("TERM", &mut nodes[id]).await;
        damage(&folder.path().join(format!("node{}", id + 1)));
    }
    let mut command = rebuild(1);
    command.env("KV_LOG", "off");
    let (code, said) = client.failure(command).await;
    assert!(code == 1 && said.contains("not rebuilt: the other members do not serve"), "{code}: {said}");
    assert!(folder.path().join("node1/files/identity").exists());
    assert!(!folder.path().join("node1/set-aside-1").exists());
}

#[tokio::test]
async fn nodes_that_lost_their_data_replace_themselves_only_while_the_others_are_a_quorum() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let start = |id| {
        let mut command = member(port, id, folder.path());
        command.env("KV_REPLACE_LOST", "true").stderr(Stdio::piped()).spawn().unwrap()
    };
    // The setting does not affect the start of a new cluster.
    let mut nodes: Vec<Child> = (1..=3).map(start).collect();
    client.put(port, "k", "v").await;
    let gone = |id| std::fs::remove_dir_all(folder.path().join(format!("node{id}"))).unwrap();
    client.stop("TERM", &mut nodes[1]).await;
    gone(2);
    nodes[1] = start(2);
    let mut said = lines(nodes[1].stderr.take());
    client.line_with(&mut said, "this member is rebuilt: it votes as node").await;
    assert_eq!(client.get(port + 1, "k").await, Some(bytes("v")));

    let members = async || client.status(port + 1).await.map(|status| status.members);
    let before = members().await;
    client.stop("TERM", &mut nodes[0]).await;
    client.stop("TERM", &mut nodes[2]).await;
    for id in [1, 3] {
        gone(id);
        nodes[usize::from(id) - 1] = start(id);
        let mut said = lines(nodes[usize::from(id) - 1].stderr.take());
        client.line_with(&mut said, "data is lost").await;
    }
    let ports = [port, port + 1, port + 2];
    let refused = client.library(&ports).with_timeout(Duration::from_secs(3)).put("k", "w").await;
    assert!(!matches!(refused, Outcome::Committed { .. }), "{refused:?}");
    let ids = |members: Option<Vec<kv_client::api::Member>>| {
        members.map(|members| members.into_iter().map(|it| (it.id, it.voter)).collect::<Vec<_>>())
    };
    assert_eq!(ids(members().await), ids(before), "the node that has its data is left alone");
}

#[tokio::test]
async fn a_removed_node_says_so_and_how_it_comes_back() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let start = |id| member(port, id, folder.path()).stderr(Stdio::piped()).spawn().unwrap();
    let mut nodes = [1, 2, 3].map(start);
    client.put(port, "k", "v").await;
    // The put needs only two of them.
    for port in port..port + 3 {
        assert_eq!(client.get(port, "k").await, Some(bytes("v")));
    }
    let library = client.library(&[port, port + 1]).with_timeout(Duration::from_secs(20));
    library.member_change(MemberChange::Remove { id: 3 }).await.unwrap();
    let mut log = lines(nodes[2].stderr.take());
    client.line_with(&mut log, "this node was removed from the cluster").await;
    let adding = client.line_with(&mut log, "kv-client").await;
    assert!(adding.ends_with(&format!(" member add {}", address(port + 2))), "{adding}");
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
        client.at(port).connections(kv_client::api::ConnectionsRequest { close }).await.unwrap()
    };
    let listed = list(None).await;
    assert_eq!((listed.node, listed.closed, listed.connections.len()), (1, 0, 2), "{listed:?}");
    let theirs = address(other.local_port());
    assert!(listed.connections.iter().any(|it| it.address == theirs && it.inbound), "{listed:?}");
    let listed = list(Some(theirs)).await;
    assert_eq!((listed.closed, listed.connections.len()), (1, 1), "{listed:?}");
    other.put(port, "k", "it may come back").await;
}
