//! Today's server reads what each release has written. `tests/releases/README.md` describes the fixtures.

use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kv_client::Client;
use kv_client::api::{
    AuthError, Caller, Consistency, Credentials, Item, KeyRange, LeasesRequest, Resolved, VersionsRequest,
    Wanted, WriteReply,
};
use serde::Deserialize;
use tokio::process::{Child, Command};

use crate::support::process::{Client as Observer, DEADLINE, address, free_ports, kv_server, single};
use crate::support::users::reason;

/// Contents of `expected.json`.
#[derive(Deserialize)]
struct Expected {
    snapshot: Contents,
    /// Contents of the data directory and of the continuous backups.
    last: Contents,
    token_rev: u64,
    has_backups: bool,
}

/// State of the store, as the release's own client has printed it.
#[derive(Deserialize)]
struct Contents {
    keys: Vec<Record>,
    /// Versions of the key `history`, newest first.
    history: Option<Vec<Record>>,
    leases: Vec<Lease>,
    has_users: bool,
}

/// Line of `kv-client list` or `kv-client history`.
#[derive(Deserialize)]
struct Record {
    key: Option<String>,
    key_b64: Option<String>,
    value: Option<String>,
    value_b64: Option<String>,
    rev: u64,
    mod_rev: Option<u64>,
    create_rev: Option<u64>,
    version: Option<u64>,
    lease: Option<String>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Lease {
    lease: String,
    ttl_ms: u64,
    count: u64,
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
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/releases/{commit}.tar.gz"));
    // The journal has 32 MiB, too much to inflate in an unoptimized build.
    succeed(Command::new("tar").arg("-xzof").arg(archive).current_dir(folder)).await;
    let expected: Expected =
        serde_json::from_slice(&fs::read(folder.join("expected.json")).unwrap()).unwrap();

    println!("the data directory and the token");
    let node = Node::start(free_ports(1), &folder.join("data")).await;
    node.check_contents(&expected.last).await;
    node.check_history(&expected.last).await;
    node.check_token(&folder.join("token"), expected.token_rev).await;
    node.write_and_kill().await;

    println!("the snapshot");
    let node = Node::restore(folder, "from-snapshot", &["snapshot"]).await;
    node.check_contents(&expected.snapshot).await;
    node.check_history(&expected.snapshot).await;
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
        succeed(kv_server(&["restore", "--id=1", &members, "--data", data]).args(source).current_dir(folder))
            .await;
        Self::start(port, &folder.join(data)).await
    }

    async fn check_contents(&self, expected: &Contents) {
        let (items, _) = self.client.read_all(KeyRange::of_prefix(""), Wanted::Values).await.unwrap();
        assert_eq!(items.len(), expected.keys.len(), "number of keys");
        for (item, record) in items.iter().zip(&expected.keys) {
            record.check(item);
        }

        let request =
            LeasesRequest { from: 0, limit: 100, keys: false, consistency: Consistency::Linearizable };
        let leases = self.client.leases(request).await.unwrap().leases;
        let leases =
            leases.iter().map(|it| Lease { lease: lease_id(it.lease), ttl_ms: it.ttl_ms, count: it.count });
        assert_eq!(leases.collect::<Vec<_>>(), expected.leases);

        if expected.has_users {
            self.check_users().await;
        }
    }

    async fn check_users(&self) {
        let credentials = Credentials { name: "alice".to_owned(), password: "an old password".to_owned() };
        self.client.authenticate(credentials).await.unwrap();

        let alice = self.client.acting_for(Caller::User("alice".to_owned()));
        assert!(alice.get("saved/empty").await.unwrap().value.is_some());
        assert_eq!(reason(&alice.get("history").await.unwrap_err()), Some(AuthError::PermissionDenied));
    }

    async fn check_history(&self, expected: &Contents) {
        let Some(history) = &expected.history else { return };
        let request = VersionsRequest { key: "history".into(), before: None, limit: 100 };
        let versions = self.client.versions(request).await.unwrap().versions;
        assert_eq!(versions.len(), history.len(), "{versions:?}");
        for (version, record) in versions.iter().zip(history) {
            assert_eq!(version.revision, record.rev);
            match &version.item {
                Some(item) => record.check(item),
                None => assert_eq!(record.value, None, "at revision {}", record.rev),
            }
        }
    }

    async fn check_token(&self, file: &Path, expected_revision: u64) {
        let token = fs::read_to_string(file).unwrap().trim().parse().unwrap();
        let committed = WriteReply::Committed { revision: expected_revision, existed: false };
        assert_eq!(self.client.resolve(&token).await.unwrap(), Resolved::Settled(committed));
    }

    async fn write_and_kill(mut self) {
        self.client.put("history", "today").await.committed().unwrap();
        self.process.kill().await.unwrap();
    }
}

impl Record {
    fn check(&self, item: &Item) {
        let key = &item.key;
        assert_eq!(*key, decode(&self.key, &self.key_b64));
        // `assert_eq` would print up to 1 MiB.
        assert!(
            item.value == Some(decode(&self.value, &self.value_b64).into()),
            "the value of {key:?} differs"
        );
        assert_eq!(item.modified, self.mod_rev.unwrap_or(self.rev), "{key:?}");
        assert_eq!(item.lease.map(lease_id), self.lease, "{key:?}");
        // The first release reports neither.
        if let Some(expected) = self.create_rev.zip(self.version) {
            assert_eq!((item.created, item.version), expected, "{key:?}");
        }
    }
}

fn decode(text: &Option<String>, base64: &Option<String>) -> Vec<u8> {
    match text {
        Some(text) => text.clone().into_bytes(),
        None => STANDARD.decode(base64.as_ref().unwrap()).unwrap(),
    }
}

fn lease_id(lease: u64) -> String {
    format!("{lease:x}")
}

async fn succeed(command: &mut Command) {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}
