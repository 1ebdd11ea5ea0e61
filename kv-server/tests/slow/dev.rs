//! Tests of `kv-server dev` as a process: three nodes in one command.

use std::process::Stdio;
use std::time::Duration;

use kv_client::api::{Resolved, WriteReply};
use kv_client::{Outcome, Reason};
use tokio::process::Command;

use crate::support::dev::{Dev, typed};
use crate::support::process::{Client, bytes, free_ports, is_alive, kv_server, lines, signal};

#[tokio::test]
async fn a_killed_dev_leaves_no_node_and_no_temporary_data_behind() {
    let client = Client::start();
    let mut dev = Dev::start(&client, None).await;
    // A node that is dead when `dev` dies cannot clean up.
    dev.kill(&client, 3).await;
    dev.child.kill().await.unwrap();
    client
        .eventually("all nodes end", async || dev.nodes.iter().all(|(pid, _)| !is_alive(*pid)).then_some(()))
        .await;
    assert!(!dev.nodes[0].1.parent().unwrap().exists());
}

#[tokio::test]
async fn a_closed_terminal_stops_dev_unless_nohup_started_it() {
    let client = Client::start();
    let mut dev = Dev::start(&client, None).await;
    // Both the shell and the terminal send SIGHUP.
    signal("HUP", dev.child.id().unwrap());
    client.stop("HUP", &mut dev.child).await;
    assert!(dev.nodes.iter().all(|(pid, _)| !is_alive(*pid)));
    assert!(!dev.nodes[0].1.parent().unwrap().exists());

    let port = free_ports(1).to_string();
    let program = kv_server(&[]).as_std().get_program().to_owned();
    let mut detached = Command::new("nohup")
        .arg(program)
        .args(["dev", "--nodes", "1", "--port", &port])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut output = lines(detached.stdout.take());
    client.line_with(&mut output, "ready: first write after ").await;
    signal("HUP", detached.id().unwrap());
    client.put(port.parse().unwrap(), "k", "v").await;
    client.stop("TERM", &mut detached).await;
}

#[tokio::test]
async fn dev_encrypts_with_a_new_key_and_prints_lines_that_name_it() {
    let client = Client::start();
    let folder = tempfile::tempdir().unwrap();
    let mut dev = Dev::start_with(&client, Some(folder.path()), &["--key"]).await;
    let key = folder.path().canonicalize().unwrap().join("key");
    assert!(dev.next.contains(&format!(" --key-file {} put", key.display())), "{}", dev.next);
    Client::with_key(&key).put(dev.port, "k", "v").await;
    let line = dev.stop(&client, 2).await;
    let mut node = typed(&line);
    assert_eq!(Client::with_key(&key).get(dev.port + 1, "k").await, Some(bytes("v")));
    client.stop("TERM", &mut node).await;
    client.stop("INT", &mut dev.child).await;

    let other = ["--key-file", key.to_str().unwrap()];
    let mut dev = Dev::start_with(&client, None, &other).await;
    Client::with_key(&key).put(dev.port, "k", "v").await;
    client.stop("INT", &mut dev.child).await;
}

#[tokio::test]
async fn dev_says_that_a_folder_was_made_with_other_ports_or_nodes() {
    let client = Client::start();
    let folder = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(&client, Some(folder.path())).await;
    client.stop("INT", &mut dev.child).await;
    let made_with = dev.port;
    let mut again = kv_server(&["dev", "--nodes", "5", "--port", &free_ports(5).to_string(), "--data"]);
    let mut again = again.arg(folder.path()).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = lines(again.stdout.take());
    client.line_with(&mut output, &format!("was made with 3 nodes from port {made_with}")).await;
    client.line_with(&mut output, &format!(" dev --port {made_with} --data ")).await;
    client.stop("INT", &mut again).await;
}

#[tokio::test]
async fn killed_nodes_come_back_by_themselves_with_all_data() {
    let client = Client::start();
    let folder = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(&client, Some(folder.path())).await;
    client.put(dev.port, "k", "v").await;
    for node in 1..=3 {
        dev.kill(&client, node).await;
    }
    for port in dev.ports() {
        assert_eq!(client.get(port, "k").await, Some(bytes("v")));
    }
    client.put(dev.port, "k", "again").await;
    client.stop("TERM", &mut dev.child).await;
    assert!(folder.path().join("node1").exists(), "--data keeps the data");
}

#[tokio::test]
async fn a_node_that_fails_says_why_and_is_tried_again_later_each_time() {
    let client = Client::start();
    let folder = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(&client, Some(folder.path())).await;
    client.put(dev.port, "k", "v").await;
    dev.kill(&client, 3).await;
    let identity = dev.nodes[2].1.join("files/identity");
    let whole = std::fs::read(&identity).unwrap();
    std::fs::write(&identity, &whole[1..]).unwrap();
    client.line_with(&mut dev.output, "node 3 died (exit status: 1) and is started again in 10s").await;
    client.line_with(&mut dev.output, "last log line: kv-server: the data folder is damaged").await;
    std::fs::write(&identity, whole).unwrap();
    assert_eq!(client.get(dev.port + 2, "k").await, Some(bytes("v")));
    client.stop("INT", &mut dev.child).await;
}

#[tokio::test]
async fn a_node_that_was_told_to_stop_stays_down_until_the_printed_line_is_typed() {
    let client = Client::start();
    let folder = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(&client, Some(folder.path())).await;
    client.put(dev.port, "k", "v").await;
    let line = dev.stop(&client, 2).await;
    let mut node = typed(&line);
    assert_eq!(client.get(dev.port + 1, "k").await, Some(bytes("v")));
    signal("INT", dev.child.id().unwrap());
    client.line_with(&mut dev.output, "node 2 was started by hand and keeps running").await;
    assert_eq!(client.ended(&mut dev.child).await.code(), Some(0));
    client.stop("TERM", &mut node).await;
}

#[tokio::test]
async fn writes_go_on_when_the_leader_is_killed_and_none_is_lost() {
    let client = Client::start();
    let mut dev = Dev::start(&client, None).await;
    let library = client.library(&dev.ports());
    let leader = client.leader(dev.port).await;
    let mut committed = 0;
    for number in 0..60 {
        if number == 20 {
            dev.kill(&client, usize::try_from(leader).unwrap()).await;
        }
        let (key, value) = (format!("k{number}"), format!("v{number}"));
        match library.put(key, value).await {
            Outcome::Committed { .. } => committed += 1,
            Outcome::Unknown(token) => {
                let resolved = library.resolve(&token).await.unwrap();
                assert!(matches!(resolved, Resolved::Settled(_)), "{resolved:?}");
                committed += usize::from(matches!(resolved, Resolved::Settled(WriteReply::Committed { .. })));
            }
            Outcome::NotCommitted(reason) => panic!("put {number}: {reason}"),
        }
    }
    let mut found = 0;
    for number in 0..60 {
        let reply = library.get(format!("k{number}")).await.unwrap();
        let held = reply.value.map(|versioned| versioned.value);
        assert!(held.is_none() || held == Some(bytes(&format!("v{number}"))));
        found += usize::from(held.is_some());
    }
    assert_eq!(found, committed);
    assert!(committed >= 59, "one write at most was in flight: {committed}");
    client.stop("INT", &mut dev.child).await;
}

#[tokio::test]
async fn without_a_quorum_nothing_is_answered_wrongly() {
    let client = Client::start();
    let mut dev = Dev::start(&client, None).await;
    let leader = client.leader(dev.port).await;
    let port = dev.port + leader as u16 - 1;
    // A suspended follower would read a request from an open connection later. With a socket of its own
    // and one endpoint, this client has no connection to the followers, so that it can be sure of a
    // refusal.
    let library = Client::start().library(&[port]);
    assert!(matches!(library.put("k", "v").await, Outcome::Committed { .. }));
    let followers: Vec<u32> =
        (1..=3).zip(&dev.nodes).filter(|(id, _)| *id != leader).map(|(_, (pid, _))| *pid).collect();
    for pid in &followers {
        signal("STOP", *pid);
    }
    let short = library.with_timeout(Duration::from_secs(1));
    // Writes that the leader accepted while it had its lease, or answered too late, are unknown.
    let mut in_doubt = Vec::new();
    let refused = loop {
        let value = format!("in doubt {}", in_doubt.len());
        match short.put("k", value.clone()).await {
            Outcome::Unknown(token) if in_doubt.len() < 20 => in_doubt.push((value, token)),
            outcome => break outcome,
        }
    };
    assert!(matches!(refused, Outcome::NotCommitted(Reason::Refused(_))), "{refused:?}");
    assert!(short.get("k").await.is_err(), "a read must not be stale");
    for pid in &followers {
        signal("CONT", *pid);
    }
    let mut last = (0, "v".to_owned());
    for (value, token) in in_doubt {
        match client.eventually("an answer", async || library.resolve(&token).await.ok()).await {
            Resolved::Settled(WriteReply::Committed { revision, .. }) => {
                last = last.max((revision, value));
            }
            resolved => assert!(matches!(resolved, Resolved::Settled(_)), "{resolved:?}"),
        }
    }
    let found = client.eventually("a read", async || library.get("k").await.ok()).await.value;
    assert_eq!(found.unwrap().value, last.1);
    client.stop("INT", &mut dev.child).await;
}

#[tokio::test]
async fn dev_prints_each_new_leader_and_the_loss_of_the_majority() {
    let client = Client::start();
    let mut dev = Dev::start(&client, None).await;
    let mut stopped = Vec::new();
    while stopped.len() < 2 {
        let line = client.line_with(&mut dev.output, " is the leader (term ").await;
        let leader: usize = line.split(' ').nth(1).unwrap().parse().unwrap();
        if !stopped.contains(&leader) {
            signal("TERM", dev.nodes[leader - 1].0);
            stopped.push(leader);
        }
    }
    client.line_with(&mut dev.output, "no leader with a majority answers").await;
    client.stop("INT", &mut dev.child).await;
}
