//! Change of the cluster's key: under load in a simulated world, and with the key file of a process.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all, join3};
use kv_client::Client;
use kv_client::api::{Access, At, AuthChange, KeyRange, KvNodeClient, WriteReply};
use kv_server_node::types::RequestContext;
use rpc_core::peer::Peer;
use rpc_core::security::{KeyRing, KeySet, NodeKey, RingKeys, Security, SharedKey};
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, CALL, Cluster, address, key, others, put, simulate};
use crate::support::users::{add, change, enable, written};

const SECOND: Duration = Duration::from_secs(1);

const OLD: SharedKey = SharedKey::new([1; 32]);
const NEW: SharedKey = SharedKey::new([2; 32]);
const ALICE: NodeKey = NodeKey::new([3; 32]);

/// Key file of a node or a client.
#[derive(Clone)]
struct File(KeyRing);

impl File {
    fn of_cluster() -> Self {
        Self(KeyRing::new(RingKeys::Shared(KeySet::one(OLD))))
    }

    fn of_alice() -> Self {
        Self(KeyRing::new(RingKeys::Client(KeySet::one(OLD.for_clients()), ALICE)))
    }

    fn write(&self, keys: &KeySet<SharedKey>) {
        let keys = match self.0.keys() {
            RingKeys::Shared(_) => RingKeys::Shared(keys.clone()),
            _ => RingKeys::Client(keys.map(SharedKey::for_clients), ALICE),
        };
        assert!(self.0.replace(keys));
    }
}

async fn start(cluster: &Cluster, node: u64, file: &File) {
    cluster.start_with(node, |config| config.security = file.0.security()).await;
}

/// Writes, reads and watches a key, and holds a lease, until `is_over`. No request may fail or take long.
async fn use_client(cluster: &Cluster, client: &Client, name: &str, is_over: &AtomicBool) {
    let lease = client.grant(2 * SECOND).await.unwrap();
    let after = At { cluster: None, revision: client.get(key(name)).await.unwrap().revision };
    let mut changes = client.follow(KeyRange::of_key(key(name)), after, false);
    while !is_over.load(Ordering::Relaxed) {
        let begun = cluster.clock.now();
        let (seen, outcome) = join(changes.next(), client.put(key(name), "v")).await;
        assert_eq!((written(&outcome), seen.unwrap().len()), (Ok(()), 1));
        client.get(key(name)).await.unwrap();
        assert!(cluster.clock.now() - begun < SECOND / 4, "{name}: {:?}", cluster.clock.now() - begun);
        cluster.clock.sleep(SECOND / 5).await;
    }
    assert!(!lease.is_lost());
}

/// Writes through the HTTP port of a node until `is_over`.
async fn use_port(cluster: &Cluster, node: u64, is_over: &AtomicBool) {
    let port = cluster.port(node);
    while !is_over.load(Ordering::Relaxed) {
        let reply = port.write(RequestContext::internal(), put("port", "v")).await;
        assert!(matches!(reply, Ok(WriteReply::Committed { .. })), "{reply:?}");
        cluster.clock.sleep(SECOND / 5).await;
    }
}

/// Waits until no client of `nodes` depends on the old key, as `kv-client key wait` does.
async fn wait_for_clients(cluster: &Cluster, operator: &Peer, nodes: &[u64]) {
    for node in nodes {
        let keys = KvNodeClient::new(operator.remote(address(*node)));
        let is_ready = async || {
            let used = keys.key_use().timeout(CALL).await.unwrap();
            (used.keys.len() == 2 && used.old_count == 0).then_some(())
        };
        cluster.eventually("no client with the old key", is_ready).await;
    }
}

#[test]
fn no_request_fails_in_any_order_and_with_a_node_down() {
    // With seed 1, a node is down.
    for seed in sweep::cases([1, 0]) {
        let with_old_key =
            |config: &mut kv_server::server::ServerConfig| config.security = Security::shared_key(OLD);
        simulate(seed, 3, with_old_key, async move |cluster: Cluster| {
            let files = BTreeMap::from(ALL.map(|node| (node, File::of_cluster())));
            for (node, file) in &files {
                cluster.crash(*node);
                start(&cluster, *node, file).await;
            }
            let leader = cluster.leader(&ALL).await;
            let (root_file, alice_file) = (File::of_cluster(), File::of_alice());
            let (root, root_peer) = cluster.connect(9_001, root_file.0.security());
            add(&root, "alice", "a", Access::ReadWrite).await;
            let public = Bytes::copy_from_slice(&ALICE.public().0);
            change(&root, AuthChange::SetKey { name: "alice".to_owned(), key: public }).await;
            enable(&root).await;
            let (alice, _) = cluster.connect(9_002, alice_file.0.security());
            let term = cluster.server(leader).node().status().vote.term;

            let down = (seed % 2 == 1).then(|| others(leader)[0]);
            let running: Vec<u64> = ALL.into_iter().filter(|node| Some(*node) != down).collect();
            if let Some(node) = down {
                cluster.crash(node);
            }
            // The clients find the leader.
            for client in [&root, &alice] {
                assert_eq!(written(&client.put("a0", "v").await), Ok(()));
            }
            let is_over = AtomicBool::new(false);
            let operator = async {
                let mut all: Vec<&File> = files.values().chain([&root_file, &alice_file]).collect();
                for keys in [KeySet::two(OLD, NEW), KeySet::one(NEW)] {
                    all.sort_by_cached_key(|_| cluster.clock.random_u64());
                    for file in &all {
                        cluster.clock.sleep(SECOND / 2).await;
                        file.write(&keys);
                    }
                    if keys.has_two() {
                        wait_for_clients(&cluster, &root_peer, &running).await;
                    }
                }
                cluster.clock.sleep(3 * SECOND).await;
                is_over.store(true, Ordering::Relaxed);
            };
            let clients =
                join(use_client(&cluster, &root, "r", &is_over), use_client(&cluster, &alice, "a", &is_over));
            join3(
                operator,
                clients,
                join_all(running.iter().map(|node| use_port(&cluster, *node, &is_over))),
            )
            .await;
            assert_eq!(cluster.server(leader).node().status().vote.term, term, "there was an election");

            if let Some(node) = down {
                start(&cluster, node, &files[&node]).await;
                let is_ready =
                    async || root.node(address(node)).status().await.ok().filter(|status| status.ready);
                cluster.eventually("the node that was down", is_ready).await;
            }
            for (port, file) in [(9_003, File::of_cluster()), (9_004, File::of_alice())] {
                let (old, _) = cluster.connect(port, file.0.security());
                assert!(old.get("a").await.is_err(), "the old key opens something");
            }
        });
    }
}
