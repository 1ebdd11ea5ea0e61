//! Watches that wait: what ends them, what they cost, and that they miss nothing.

use std::time::Duration;

use kv_client::api::{At, KeyRange, KvError, WatchRequest};
use rpc_core::rpc::CallError;

use crate::support::cluster::{ALL, Cluster, on_cluster, others};
use crate::support::watches::{client, client_of};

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
fn a_watch_that_waits_notices_soon_that_its_node_has_died() {
    // The second time exceeds the timeout of the client.
    for dies_after in [2, 7].map(Duration::from_secs) {
        on_cluster(36, 3, async move |cluster: Cluster| {
            let leader = cluster.leader(&ALL).await;
            let mut order = ALL;
            order.sort_by_key(|node| *node != leader);
            let watcher = client_of(&cluster, 9_001, order);
            let begin = watcher.put("k", "1").await.committed().unwrap().revision;
            let mut watch =
                watcher.follow(KeyRange::of_prefix("k"), At { cluster: None, revision: begin }, false);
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
