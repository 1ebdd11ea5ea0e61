//! Today's server takes over clusters that were killed at a format level below 10. `tests/releases/README.md` describes
//! the fixtures.
//!
//! The nodes run on the real directories, but in a simulated world. There they can have their recorded addresses, and
//! their clocks can show any time.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{At, Item, KeyRange, Resolved, WriteReply};
use kv_client::{Client, Token};
use kv_server::server::{Server, ServerConfig};
use raft_node::NodeConfig;
use raft_node::disk::{Disk, Files, RESERVE_MAX, Space, real};
use raft_node::resolver::Literal;
use rpc_core::peer::Peer;
use rpc_core::runtime::BoxFuture;
use rpc_core::security::Security;
use rpc_core::sim::{OBSERVER, World};
use serde::Deserialize;

use crate::support::cluster::{ALL, DEADLINE};
use crate::support::poll;
use crate::support::releases::{Contents, Record, all_keys, check_committed, read_token, unpack};
use crate::support::space::assert_refused;

/// The former leader. All its entries are only in the log, and it alone has the unsettled write.
const REPLAYING: u64 = 1;
/// The follower whose state the old binary has saved. The others must reach the same hash from the log.
const SAVED: u64 = 2;
/// The follower that lacks all writes of the last level.
const LAGGING: u64 = 3;

/// The level to which a majority can raise a cluster.
const SERVING_LEVEL: u8 = 10;
const NEWEST_LEVEL: u8 = 11;

/// Time between the kill and the start. Sessions and leases would have expired if it counted.
const DOWNTIME: Duration = Duration::from_hours(365 * 24);

const ROOMY: Space = Space { free: 50 * RESERVE_MAX, total: 100 * RESERVE_MAX };
/// Free space below the reserve, but not zero.
const FULL: Space = Space { free: 1 << 20, ..ROOMY };

/// Contents of `expected.json`.
#[derive(Deserialize)]
struct Expected {
    members: BTreeMap<u64, SocketAddr>,
    /// State before the load.
    contents: Contents,
    /// The history before the load. Level 0 has none.
    changes: Option<Changes>,
    token_rev: u64,
    /// Writes of the load that were answered.
    acknowledged: Vec<Acknowledged>,
    /// Wall clock at the kill, in milliseconds since the Unix epoch.
    killed_ms: u64,
}

#[derive(Deserialize)]
struct Changes {
    /// The compacted revision, or else the first one of the history.
    after: u64,
    events: Vec<Record>,
}

#[derive(Deserialize)]
struct Acknowledged {
    key: String,
    value: String,
    rev: u64,
}

macro_rules! levels {
    ($($name:ident = $level:literal),*) => {$(
        mod $name {
            use super::*;

            #[test]
            fn three_members_have_all_data() {
                check_members($level, &ALL);
            }

            #[test]
            fn two_members_with_the_unsettled_write_commit_it() {
                check_members($level, &[REPLAYING, LAGGING]);
            }

            #[test]
            fn two_members_without_the_unsettled_write_roll_it_back() {
                check_members($level, &[SAVED, LAGGING]);
            }
        }
    )*};
}

levels!(
    level_0 = 0,
    level_1 = 1,
    level_2 = 2,
    level_3 = 3,
    level_4 = 4,
    level_5 = 5,
    level_6 = 6,
    level_7 = 7,
    level_8 = 8,
    level_9 = 9
);

fn check_members(level: u8, nodes: &'static [u64]) {
    on_fixture(level, nodes, ROOMY, async move |cluster: OldCluster| {
        cluster.check_level().await;
        let is_committed = cluster.check_contents().await;
        cluster.check_history().await;
        // With both logs present, either member can win the election.
        if nodes != ALL {
            assert_eq!(is_committed, nodes.contains(&REPLAYING));
        }

        cluster.client.put("history", "today").await.committed().unwrap();
        cluster.check_hashes().await;
    });
}

/// At level 0, the switch is followed by the most work: the conversion of all rows.
#[test]
fn full_disks_switch_the_level_and_serve_reads_and_deletes() {
    for nodes in [&ALL[..], &[REPLAYING, LAGGING]] {
        on_fixture(0, nodes, FULL, async |cluster: OldCluster| {
            cluster.check_level().await;
            cluster.check_contents().await;

            let client = &cluster.client;
            assert_refused(client.put("new", "value").await, "full");
            client.delete("plain/519").await.committed().unwrap();
            assert_eq!(client.get("plain/519").await.unwrap().value, None);
            cluster.check_hashes().await;
        });
    }
}

/// Starts `nodes` on the fixture of a level, each with `space` on its disk, and runs `test`.
fn on_fixture<F>(
    level: u8,
    nodes: &'static [u64],
    space: Space,
    test: impl FnOnce(OldCluster) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let (folder, mut expected) = unpack::<Expected>(&format!("level-{level}"));
    if let Some(changes) = &expected.changes {
        expected.contents.compact_history(changes.after);
    }

    let world = World::new(level.into());
    let clock = world.observer();
    let socket = world.bind(OBSERVER, (Ipv4Addr::LOCALHOST, 9_000).into());
    let peer = Peer::builder(clock.clone()).security(Security::insecure()).start(socket).unwrap();
    let endpoints = nodes.iter().map(|node| expected.members[node].into());
    let client = Client::builder(clock, peer).endpoints(endpoints).timeout(DEADLINE).build();

    let mut cluster = OldCluster { folder: folder.path().to_owned(), expected, client, servers: Vec::new() };
    let nodes_world = world.clone();
    world.run(async move {
        for node in nodes {
            cluster.start(&nodes_world, *node, space).await;
        }
        test(cluster).await;
    });
    // The nodes close their files before the directory is removed.
    world.end();
}

/// The running members of a fixture, with a client.
struct OldCluster {
    folder: PathBuf,
    expected: Expected,
    client: Client,
    servers: Vec<Server>,
}

impl OldCluster {
    async fn start(&mut self, world: &World, node: u64, space: Space) {
        let Expected { members, killed_ms, .. } = &self.expected;
        let runtime = world.start(node);
        let wall_ms = killed_ms + DOWNTIME.as_millis() as u64;
        world.jump_wall_clock(node, wall_ms.checked_signed_diff(runtime.wall_ms()).unwrap());

        let disk = open_disk(&self.folder.join(format!("node{node}")), space);
        let socket = world.bind(node, members[&node]);
        let members = members.iter().map(|(id, address)| (*id, address.to_string())).collect();
        let config = ServerConfig::new(NodeConfig::new(node, members), Security::insecure());
        let starting = Server::start(runtime.clone(), disk, socket, config, Arc::new(Literal));
        self.servers.push(runtime.spawn("start", starting).await.unwrap().unwrap());
    }

    async fn eventually(&self, what: &str, holds: impl Fn() -> bool) {
        let check = || std::future::ready(holds().then_some(()));
        poll::eventually(self.client.runtime(), DEADLINE, what, check).await;
    }

    /// Checks that the first answer comes from a serving level, and that only all members together go beyond it.
    async fn check_level(&self) {
        let levels = || self.servers.iter().map(|server| server.node().level());
        self.client.get("history").await.unwrap();
        assert!(levels().max() >= Some(SERVING_LEVEL), "served at the levels {:?}", Vec::from_iter(levels()));

        let expected = if self.servers.len() == ALL.len() { NEWEST_LEVEL } else { SERVING_LEVEL };
        self.eventually("the final level", || levels().all(|level| level == expected)).await;
    }

    /// Compares keys, leases, users and tokens. Returns whether the unsettled write was committed.
    async fn check_contents(&self) -> bool {
        let Self { client, expected, .. } = self;
        check_committed(client, &self.token("token"), expected.token_rev).await;
        let outcome = client.resolve(&self.token("unsettled-token")).await.unwrap();

        let mut items = all_keys(client).await;
        let unsettled = items.extract_if(.., |item| item.key == "unsettled").next();
        let load: Vec<Item> = items.extract_if(.., |item| item.key.starts_with(b"load/")).collect();
        expected.contents.check_keys(&items);
        expected.contents.check_leases(client).await;
        expected.contents.check_users(client).await;

        // The load may also have keys whose writes were never answered.
        for Acknowledged { key, value, rev } in &expected.acknowledged {
            let found =
                load.iter().find(|item| item.key == key).map(|item| (item.value.clone(), item.modified));
            assert_eq!(found, Some((Some(value.clone().into()), *rev)), "{key}");
        }

        match (outcome, &unsettled) {
            (Resolved::Settled(WriteReply::Committed { revision, .. }), Some(item)) => {
                assert_eq!(revision, item.modified)
            }
            (Resolved::Settled(WriteReply::RolledBack { .. }), None) => {}
            (outcome, _) => panic!("the unsettled write is {outcome:?}, and its key is {unsettled:?}"),
        }
        unsettled.is_some()
    }

    async fn check_history(&self) {
        self.expected.contents.check_history(&self.client).await;

        let Some(Changes { after, events }) = &self.expected.changes else { return };
        let mut watch =
            self.client.follow(KeyRange::of_prefix(""), At { cluster: None, revision: *after }, false);
        let mut changes = Vec::new();
        while changes.len() < events.len() {
            changes.extend(watch.poll().await.unwrap());
        }
        for (change, event) in changes.iter().zip(events) {
            event.check_change(&change.key, change.revision, change.item.as_ref());
        }
    }

    async fn check_hashes(&self) {
        let states = || self.servers.iter().map(|server| server.node().status());
        let is_one_index = || states().map(|it| it.applied).min() == states().map(|it| it.applied).max();
        self.eventually("all members have applied the same entries", is_one_index).await;

        let hashes: Vec<u128> = states().map(|it| it.state_hash).collect();
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "the state hashes differ: {hashes:x?}");
    }

    fn token(&self, name: &str) -> Token {
        read_token(&self.folder.join(name))
    }
}

fn open_disk(folder: &Path, space: Space) -> Disk {
    let Disk { store, files } = real::open_existing(folder).unwrap();
    Disk { store, files: Arc::new(WithSpace { files, space }) }
}

/// Real files on a file system that reports a fixed amount of space.
struct WithSpace {
    files: Arc<dyn Files>,
    space: Space,
}

impl Files for WithSpace {
    fn space(&self) -> io::Result<Space> {
        Ok(self.space)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list()
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        self.files.size(name)
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        self.files.read(name, offset, length)
    }

    fn create(&self, name: &str) -> io::Result<()> {
        self.files.create(name)
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.files.write(name, offset, bytes)
    }

    fn sync(&self, name: &str) -> BoxFuture<io::Result<()>> {
        self.files.sync(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.remove(name)
    }

    fn sync_directory(&self) -> BoxFuture<io::Result<()>> {
        self.files.sync_directory()
    }
}
