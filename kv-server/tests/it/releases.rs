//! Today's server reads what each release has written. `tests/releases/README.md` describes the fixtures.

use std::path::Path;

use kv_client::Client;
use serde::Deserialize;
use tokio::process::Child;

use crate::support::process::{Client as Observer, DEADLINE, address, free_ports, kv_server, single};
use crate::support::releases::{Contents, all_keys, check_committed, read_token, unpack};

/// Contents of `expected.json`.
#[derive(Deserialize)]
struct Expected {
    snapshot: Contents,
    /// Contents of the data directory and of the continuous backups.
    last: Contents,
    token_rev: u64,
    has_backups: bool,
}

#[tokio::test]
async fn the_data_of_release_47f25dd_is_read() {
    check_release("47f25dd").await;
}

#[tokio::test]
async fn the_data_of_release_75275e9_is_read() {
    check_release("75275e9").await;
}

#[tokio::test]
async fn the_data_of_release_6982806_is_read() {
    check_release("6982806").await;
}

#[tokio::test]
async fn the_data_of_release_904a698_is_read() {
    check_release("904a698").await;
}

#[tokio::test]
async fn the_data_of_release_a610a71_is_read() {
    check_release("a610a71").await;
}

#[tokio::test]
async fn the_data_of_release_679ab68_is_read() {
    check_release("679ab68").await;
}

#[tokio::test]
async fn the_data_of_release_5e8baa8_is_read() {
    check_release("5e8baa8").await;
}

#[tokio::test]
async fn the_data_of_release_0b4327b_is_read() {
    check_release("0b4327b").await;
}

async fn check_release(commit: &str) {
    let (folder, expected) = unpack::<Expected>(commit);
    let folder = folder.path();

    println!("the data directory and the token");
    let node = Node::start(free_ports(1), &folder.join("data")).await;
    node.check_contents(&expected.last).await;
    expected.last.check_history(&node.client).await;
    check_committed(&node.client, &read_token(&folder.join("token")), expected.token_rev).await;
    node.write_and_kill().await;

    println!("the snapshot");
    let node = Node::restore(folder, "from-snapshot", &["snapshot"]).await;
    node.check_contents(&expected.snapshot).await;
    expected.snapshot.check_history(&node.client).await;
    node.write_and_kill().await;

    if expected.has_backups {
        println!("the continuous backups, which restore no history");
        let source = ["--until=latest", "--backup-to=./backups", "--backup-key-file=backup.key"];
        let node = Node::restore(folder, "from-backups", &source).await;
        node.check_contents(&expected.last).await;
        node.write_and_kill().await;
    }
}

/// Single node of today's version, with a client.
struct Node {
    process: Child,
    client: Client,
}

impl Node {
    async fn start(port: u16, data: &Path) -> Self {
        let observer = Observer::start();
        let mut process = single(port, data).spawn().unwrap();
        // At format level 0, sessions expire by the wall clock, so an early write would depend on the fixture's age.
        let is_upgraded = async || {
            let status = observer.status(port).await?;
            let counter = |name: &str| status.counters.iter().find(|it| it.0 == name).map(|it| it.1);
            (status.ready && counter("format_level")? == counter("format_level_supported")?).then_some(())
        };
        tokio::select! {
            biased;
            status = process.wait() => panic!("the node has exited: {}", status.unwrap()),
            () = observer.eventually("the newest format level", is_upgraded) => {}
        }
        Self { process, client: observer.library(&[port]).with_timeout(DEADLINE) }
    }

    /// Restores `source` to the directory `data`, and starts its node. Paths are relative to `folder`.
    async fn restore(folder: &Path, data: &str, source: &[&str]) -> Self {
        let port = free_ports(1);
        let members = format!("--members=1={}", address(port));
        let mut restore = kv_server(&["restore", "--id=1", &members, "--data", data]);
        let output = restore.args(source).current_dir(folder).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        Self::start(port, &folder.join(data)).await
    }

    async fn check_contents(&self, expected: &Contents) {
        expected.check_keys(&all_keys(&self.client).await);
        expected.check_leases(&self.client).await;
        expected.check_users(&self.client).await;
    }

    async fn write_and_kill(mut self) {
        self.client.put("history", "today").await.committed().unwrap();
        self.process.kill().await.unwrap();
    }
}
