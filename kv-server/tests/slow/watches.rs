//! Watches that wait: what ends them, what they cost, and that they miss nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_client::api::{At, KeyRange};
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, Cluster, on_cluster, on_idle_cluster, put};
use crate::support::watches::client;

#[test]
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
        let mut watch =
            watcher.follow(KeyRange::of_prefix("own"), At { cluster: None, revision: begin }, false);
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
fn a_watch_misses_and_repeats_nothing_while_leaders_crash() {
    for seed in sweep::cases(32..36) {
        on_cluster(seed, 3, async |cluster: Cluster| {
            let mut leader = cluster.leader(&ALL).await;
            let (writer, watcher) = (client(&cluster, 9_001), client(&cluster, 9_002));
            let begin = writer.put("begin", "").await.committed().unwrap().revision;
            let mut watch =
                watcher.follow(KeyRange::of_prefix("w/"), At { cluster: None, revision: begin }, false);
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
