//! Watches that wait: what ends them, what they cost, and that they miss nothing.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_client::Client;
use kv_client::api::{KeyRange, KvError, WatchRequest};
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::sim::{OBSERVER, sweep};

use crate::cluster::{ALL, Cluster, address, on_cluster, on_idle_cluster, others, put};

/// A client with a socket of its own.
fn client(cluster: &Cluster, port: u16) -> Client {
    client_of(cluster, port, ALL)
}

/// As [`client`], which asks `nodes` in this order.
fn client_of(cluster: &Cluster, port: u16, nodes: [u64; 3]) -> Client {
    let socket = cluster.world.bind(OBSERVER, SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let peer = Peer::builder(cluster.clock.clone()).start_insecure(socket).unwrap();
    Client::builder(cluster.clock.clone(), peer).endpoints(nodes.map(|node| address(node).into())).build()
}

#[test]
fn a_node_that_lost_its_leader_ends_the_watches_that_wait() {
    on_cluster(30, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        for node in [others(leader)[0], leader] {
            let after = cluster.status(node).await.unwrap().revision;
            let request = WatchRequest { keys: KeyRange::default(), after, wait_ms: 20_000 };
            let watch = async { cluster.at(node).watch(request).timeout(Duration::from_secs(30)).await };
            let cut = async {
                cluster.clock.sleep(Duration::from_secs(3)).await;
                cluster.isolate(node);
                cluster.clock.now()
            };
            let (ended, cut) = tokio::join!(watch, cut);
            assert!(matches!(ended, Err(CallError::Method(KvError::NoQuorum))), "{ended:?}");
            let waited = cluster.clock.now() - cut;
            assert!(waited < Duration::from_millis(1_700), "{waited:?}");
        }
    });
}

#[test]
#[expect(deprecated, reason = "it tests the released watch")]
fn a_watch_costs_little_while_other_keys_change() {
    on_idle_cluster(31, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let begin = session.write(leader, 1, put("other", "1")).await.revision();
        let watcher = client(&cluster, 9_001);
        watcher.get("own").await.unwrap();
        let datagrams = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&datagrams);
        cluster.world.print_trace(move |line| {
            let is_its_own = line.contains(" sent ") && line.contains("127.0.0.1:9001");
            counted.fetch_add(u64::from(is_its_own), Ordering::Relaxed);
        });
        let mut watch = watcher.watch(KeyRange::of_prefix("own"), begin);
        let writes = async {
            for sequence in 2..302 {
                session.write(leader, sequence, put("other", "2")).await;
                cluster.clock.sleep(Duration::from_millis(100)).await;
            }
            let datagrams = datagrams.load(Ordering::Relaxed);
            assert!(datagrams < 60, "{datagrams} datagrams in 30 s");
            session.write(leader, 302, put("own", "3")).await.revision()
        };
        let (told, written) = tokio::join!(watch.next(), writes);
        assert_eq!(told.unwrap()[0].revision, written);
    });
}

#[test]
#[expect(deprecated, reason = "it tests the released watch")]
fn a_watch_that_waits_notices_soon_that_its_node_has_died() {
    // The second time exceeds the timeout of the client.
    for dies_after in [2, 7].map(Duration::from_secs) {
        on_cluster(36, 3, async move |cluster: Cluster| {
            let leader = cluster.leader(&ALL).await;
            let mut order = ALL;
            order.sort_by_key(|node| *node != leader);
            let watcher = client_of(&cluster, 9_001, order);
            let begin = watcher.put("k", "1").await.committed().unwrap().revision;
            let mut watch = watcher.watch(KeyRange::of_prefix("k"), begin);
            let change = async {
                cluster.clock.sleep(dies_after).await;
                cluster.crash(leader);
                let crashed = cluster.clock.now();
                client(&cluster, 9_002).put("k", "2").await.committed().unwrap();
                crashed
            };
            let (told, crashed) = tokio::join!(watch.next(), change);
            assert_eq!(told.unwrap().len(), 1);
            let took = cluster.clock.now() - crashed;
            assert!(took < Duration::from_secs(5), "{took:?}");
        });
    }
}

#[test]
#[expect(deprecated, reason = "it tests the released watch")]
fn a_watch_misses_and_repeats_nothing_while_leaders_crash() {
    for seed in sweep::cases(32..36) {
        on_cluster(seed, 3, async |cluster: Cluster| {
            let mut leader = cluster.leader(&ALL).await;
            let (writer, watcher) = (client(&cluster, 9_001), client(&cluster, 9_002));
            let begin = writer.put("begin", "").await.committed().unwrap().revision;
            let mut watch = watcher.watch(KeyRange::of_prefix("w/"), begin);
            let writes = async {
                let mut written = Vec::new();
                for _ in 0..3 {
                    for count in 0..40 {
                        if count == 20 {
                            cluster.crash(leader);
                        }
                        let outcome = writer.put(format!("w/{count}"), "").await;
                        written.push(outcome.committed().unwrap().revision);
                    }
                    cluster.start(leader).await;
                    leader = cluster.leader(&ALL).await;
                }
                written.push(writer.put("w/end", "").await.committed().unwrap().revision);
                written
            };
            let reads = async {
                let mut told = Vec::new();
                loop {
                    let changes = watch.next().await.unwrap();
                    told.extend(changes.iter().map(|change| change.revision));
                    if changes.iter().any(|change| change.key == "w/end") {
                        return told;
                    }
                }
            };
            let (written, told) = tokio::join!(writes, reads);
            assert_eq!(told, written);
        });
    }
}
