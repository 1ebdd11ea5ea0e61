//! The budget of one simulated node, with shares that are a few hundred times smaller than real ones.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use kv_backup::{Keep, Keys, Memory};
use kv_client_protocol::api::{
    At, Awaited, ChangesRequest, KeyRange, KvClient, KvNodeClient, OpenRequest, Operation, Transaction,
    WaitRequest,
};
use kv_client_requests::{Client, CommitOutcome};
use kv_server_node::memory::{MEMORY_MIN, Shares};
use raft_node::NodeConfig;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::resolver::Literal;
use rpc_core::driver::usage::Usage;
use rpc_core::peer::Peer;
use rpc_core::security::{KeySet, Security, SharedKey};
use rpc_core::sim::{OBSERVER, World};

use super::*;
use crate::backup::Schedule;

const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    /// Resident memory that the process reports.
    static RESIDENT: Cell<u64> = const { Cell::new(0) };
    /// Charge at the end of a test.
    static CHARGED: Cell<u64> = const { Cell::new(0) };
}

struct Site {
    world: World,
    server: Server,
    peer: Peer,
    client: Client,
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn peer_at(world: &World, port: u16) -> Peer {
    Peer::builder(world.observer()).start_insecure(world.bind(OBSERVER, address(port))).unwrap()
}

fn client_of(world: &World, peer: &Peer) -> Client {
    Client::builder(world.observer(), peer.clone()).endpoints([address(1).into()]).timeout(SECOND).build()
}

fn small() -> Shares {
    Shares { keys: 100_000, history: 30_000, sessions: 20_000, clients: 100_000, ..Shares::of(MEMORY_MIN) }
}

fn on_node<F: Future<Output = ()> + Send + 'static>(shares: Shares, test: impl FnOnce(Site) -> F) {
    on_node_with(shares, None, test);
}

fn on_node_with<F: Future<Output = ()> + Send + 'static>(
    shares: Shares,
    backups: Option<BackupOptions>,
    test: impl FnOnce(Site) -> F,
) {
    let world = World::new(1);
    let runtime = world.start(1);
    let disk = SimDisk::new(world.fork_random(), SimDiskOptions::default()).open(&runtime);
    let socket = world.bind(1, address(1));
    let mut config =
        ServerConfig::new(NodeConfig::new(1, vec![(1, address(1).to_string())]), Security::insecure());
    config.backups = backups;
    config.service.memory = Some(shares);
    config.service.usage = Some(|| Some(Usage { memory: RESIDENT.get(), ..Usage::default() }));
    RESIDENT.set(0);
    let starting =
        runtime.spawn("start", Server::start(runtime.clone(), disk, socket, config, Arc::new(Literal)));
    let server = world.run(starting).unwrap().unwrap();

    let peer = peer_at(&world, 2);
    let client = client_of(&world, &peer);
    let clock = world.observer();
    let test = test(Site { world: world.clone(), server, peer, client });
    world.run(async move {
        clock.sleep(5 * SECOND).await;
        test.await;
    });
}

impl Site {
    /// Writes the 50 keys of a group. Returns the reason if that is not committed.
    async fn write(&self, group: usize) -> Result<(), String> {
        let puts = (0..50).map(|n| Operation::put(format!("{group}/{n}"), ""));
        match self.client.commit(puts.fold(Transaction::default(), Transaction::then)).await {
            CommitOutcome::Committed { .. } => Ok(()),
            CommitOutcome::NotCommitted(refusal) => Err(refusal.to_string()),
            outcome => panic!("{outcome:?}"),
        }
    }

    /// Writes groups until one is refused. Returns the number of those before it, and the reason.
    async fn fill(&self, groups: impl Iterator<Item = usize>) -> (usize, String) {
        for (count, group) in groups.take(50).enumerate() {
            if let Err(reason) = self.write(group).await {
                return (count, reason);
            }
        }
        panic!("nothing was refused");
    }

    async fn delete(&self, prefix: &'static str) {
        let delete = Operation::Delete { keys: KeyRange::of_prefix(prefix) };
        self.client.commit(Transaction::default().then(delete)).await.committed().unwrap();
    }

    async fn pass(&self, seconds: u32) {
        self.world.observer().sleep(seconds * SECOND).await;
    }

    fn charged(&self, kind: &str) -> u64 {
        let counters = self.server.service.memory.counters(&self.server.node);
        counters.iter().find(|(name, _)| name.contains(kind)).unwrap().1
    }

    /// Makes a wait set with `count` ranges. Returns whether the node takes it.
    async fn wait_for(&self, set: u64, count: u64) -> bool {
        let range =
            |id| Awaited { id, keys: KeyRange::of_key(format!("w/{set}/{id}")), after: self.present() };
        let added = (0..count).map(range).collect();
        let request = WaitRequest { set, version: 0, added, dropped: Vec::new(), wait_ms: 0 };
        KvClient::new(self.peer.remote(address(1))).wait(request).timeout(SECOND).await.is_ok()
    }

    fn present(&self) -> At {
        At { cluster: None, revision: self.server.node.look(|_, applied| applied.revision) }
    }
}

#[test]
fn deleted_keys_give_their_memory_back() {
    on_node(small(), async |site| {
        let (count, reason) = site.fill(0..).await;
        assert!(reason.contains("of memory"), "{reason}");
        site.write(0).await.unwrap();

        site.delete("").await;
        site.pass(12).await;
        assert_eq!((site.charged("keys"), site.charged("history")), (0, 0));
        assert_eq!(site.fill(100..).await.0, count);
    });
}

#[test]
fn overwrites_wait_until_the_history_is_shortened() {
    on_node(small(), async |site| {
        site.fill(std::iter::repeat(0)).await;
        assert!((110_000..130_000).contains(&site.charged("history")));
        site.pass(12).await;
        site.write(0).await.unwrap();
    });
}

#[test]
fn the_real_use_stops_growth_that_the_charges_would_allow() {
    on_node(small(), async |site| {
        for group in 0..6 {
            site.write(group).await.unwrap();
        }
        RESIDENT.set(MEMORY_MIN);
        site.pass(1).await;
        assert!(site.write(6).await.unwrap_err().contains("of memory"));
        site.delete("0/").await;
        site.write(6).await.unwrap();
    });
}

#[test]
fn a_full_node_keeps_backing_up_and_its_clients_give_way() {
    async fn fill(site: &Site) {
        site.fill(0..).await;
        RESIDENT.set(MEMORY_MIN);
        site.pass(1).await;
    }

    let shares = Shares { clients: 20 << 20, ..small() };
    on_node(shares, async |site| {
        fill(&site).await;
        CHARGED.set(site.server.service.memory.settle_with_http(0));
    });
    let room_without_backups = CHARGED.get();

    let keys = Keys::new(&KeySet::one(SharedKey::new([1; 32])));
    let backups = BackupOptions {
        target: Arc::new(Memory::default()),
        keys,
        schedule: Schedule::default(),
        keep: Keep::default(),
    };
    on_node_with(shares, Some(backups), async move |site| {
        fill(&site).await;
        let backups = site.server.backups().unwrap();
        site.server.runtime.spawn("backups", Arc::clone(backups).run());
        site.pass(5).await;
        site.write(0).await.unwrap();
        site.pass(5).await;

        assert_eq!(backups.status().revision, Some(site.present().revision));
        assert_eq!(backups.failure_count(), 0);
        assert!(site.server.service.memory.settle_with_http(0) <= room_without_backups - (4 << 20));
    });
}

#[test]
fn writes_resume_after_a_delete_that_has_filled_the_process() {
    on_node(small(), async |site| {
        site.fill(0..).await;
        site.delete("").await;
        RESIDENT.set(MEMORY_MIN);
        site.pass(12).await;
        site.write(0).await.unwrap();
        site.write(1).await.unwrap();
    });
}

#[test]
fn a_process_below_its_mark_has_room_for_the_same_history_as_the_other_members() {
    on_node(small(), async |site| {
        site.write(0).await.unwrap();
        RESIDENT.set(MEMORY_MIN / 8 * 7 - 1);
        site.pass(1).await;
        site.fill(std::iter::repeat(0)).await;
        assert!(site.charged("history") > 110_000);
    });
}

#[test]
fn sessions_live_shorter_and_are_then_refused() {
    on_node(small(), async |site| {
        let node = KvClient::new(site.peer.remote(address(1)));
        let mut minutes = Vec::new();
        for nonce in 0..50 {
            let opened = node.open_session(OpenRequest { nonce }).timeout(SECOND).await;
            minutes.push(opened.ok().map(|opened| opened.lifetime_ms / 60_000));
        }
        minutes.dedup();
        assert_eq!(minutes, [Some(24 * 60), Some(60), Some(10), Some(1), None]);
        node.open_session(OpenRequest { nonce: 0 }).timeout(SECOND).await.expect("a renewal");
    });
}

#[test]
fn a_dropped_client_closes_its_session_unless_it_has_handed_out_a_token() {
    on_node(small(), async |site| {
        for shares_token in [false, true] {
            let client = client_of(&site.world, &site.peer);
            let write = client.begin().await.unwrap();
            let token = shares_token.then(|| write.token());
            write.commit(Transaction::default().then(Operation::put("k", ""))).await.committed().unwrap();
            drop(client);
            site.pass(1).await;
            assert_eq!(site.server.node.sessions(0).sessions, u64::from(token.is_some()));
        }
    });
}

#[test]
fn watches_borrow_only_what_the_keys_leave() {
    on_node(small(), async |site| {
        site.fill(0..).await;
        site.pass(1).await;
        assert!(!site.wait_for(1, 100).await);
    });
    on_node(small(), async |site| assert!(site.wait_for(1, 100).await));
}

/// Compares the growth of the charge with that of the peak of the whole world, when `load` runs with twice the count. That
/// includes the side of the clients, so the node takes `1 / sides` of it.
fn check_charge<F: Future<Output = ()> + Send + 'static>(sides: u64, load: impl Fn(Site, u64) -> F) {
    let [few, many] = [200, 400].map(|count| {
        let counted =
            allocation_counter::measure(|| on_node(Shares::of(MEMORY_MIN), |site| load(site, count)));
        (CHARGED.get(), counted.bytes_max / sides)
    });
    let charged = (many.0 - few.0) / 200;
    let counted = (many.1 - few.1) / 200;
    assert!((counted..2 * counted).contains(&charged), "{charged} bytes charged, {counted} counted");
}

#[test]
fn the_ranges_of_a_wait_set_are_charged_their_memory() {
    check_charge(1, async |site, count| {
        for set in 0..count / 100 {
            assert!(site.wait_for(set, 100).await);
        }
        CHARGED.set(site.charged("clients"));
    });
}

#[test]
fn long_polls_are_charged_their_memory() {
    check_charge(1, async |site, count| {
        let node = KvClient::new(site.peer.remote(address(1)));
        let polls = (0..count).map(|n| {
            let keys = KeyRange::of_key(format!("w/{n}"));
            let request = ChangesRequest { keys, after: site.present(), wait_ms: 2_000, previous: false };
            node.changes(request).timeout(5 * SECOND).into_future()
        });
        let look = async {
            site.pass(1).await;
            CHARGED.set(site.charged("clients"));
        };
        tokio::join!(biased; join_all(polls), look);
    });
}

#[test]
fn connections_are_charged_their_memory() {
    check_charge(2, async |site, count| {
        // The sockets exist in both runs.
        let peers: Vec<Peer> = (1_000..1_400).map(|port| peer_at(&site.world, port)).collect();
        for peer in &peers[..count as usize] {
            KvNodeClient::new(peer.remote(address(1))).version().timeout(SECOND).await.unwrap();
        }
        site.pass(1).await;
        CHARGED.set(site.charged("clients"));
    });
}

#[test]
fn leases_are_charged_their_memory() {
    check_charge(1, async |site, count| {
        // The simulated disk has the log in memory, so both runs write as many entries.
        for number in 0..400 {
            let grant =
                Transaction { grant_ms: (number < count).then_some(3_600_000), ..Transaction::default() };
            let delete = Operation::Delete { keys: KeyRange::of_key("missing") };
            site.client.commit(grant.then(delete)).await.committed().unwrap();
        }
        site.pass(1).await;
        CHARGED.set(site.charged("keys"));
    });
}
