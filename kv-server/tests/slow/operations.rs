//! Tests of the tasks of operators, with real processes and folders.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_client::api::{At, Consistency, KeyRange, KvError, MemberChange, ReadRequest, Wanted};
use kv_client::{Outcome, Refusal};
use tokio::process::Child;

use crate::support::operations::{printed, save};
use crate::support::process::{Client, address, bytes, free_ports, lines, member, offline, single, three};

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
    assert!(told.contains("first member of the new cluster") && !told.contains("member add"), "{told}");
    client.refused(restore(folder.path()), 1, &["nothing is overwritten"]).await;

    let mut nodes = three(port, folder.path());
    for other in [port, port + 2] {
        let change = MemberChange::Add { address: address(other).to_string() };
        client
            .eventually("it is taken in", async || {
                client.admin_at(port + 1).member_change(change.clone()).await.ok()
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
