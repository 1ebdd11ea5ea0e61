//! History on full disks.

use std::time::Duration;

use kv_client::Outcome;
use kv_client::api::{KeyRange, KvError, WatchRequest};
use rpc_core::rpc::CallError;

use crate::support::cluster::{ALL, CALL, Cluster, key, on_cluster, put};

/// Free space below any reserve, but not zero.
const LITTLE: u64 = 1 << 20;

/// Returns whether `node` still has the changes after a revision.
async fn has_history(cluster: &Cluster, node: u64, after: u64) -> bool {
    let request = WatchRequest { keys: KeyRange::default(), after, wait_ms: 0 };
    match cluster.at(node).watch(request).timeout(CALL).await {
        Ok(_) => true,
        Err(CallError::Method(KvError::Compacted { .. })) => false,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn one_full_disk_removes_no_history_whichever_node_leads() {
    on_cluster(70, 3, async |cluster: Cluster| {
        let (full, session) = cluster.session_of_leader().await;
        let begin = session.write(full, 1, put("k", "1")).await.revision();
        session.write(full, 2, put("k", "2")).await;
        cluster.set_free(full, LITTLE);
        for _ in 0..3 {
            cluster.clock.sleep(Duration::from_secs(2)).await;
            let leader = cluster.leader(&ALL).await;
            assert_ne!(leader, full);
            cluster.crash(leader);
            cluster.clock.sleep(Duration::from_secs(2)).await;
            cluster.start(leader).await;
        }
        cluster.clock.sleep(Duration::from_secs(20)).await;
        for node in ALL {
            assert!(has_history(&cluster, node, begin).await);
        }
    });
}

/// A watch may need some seconds to continue at another node.
#[test]
fn full_disks_keep_the_last_seconds_of_the_history() {
    on_cluster(71, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let begin = session.write(leader, 1, put("k", "0")).await.revision();
        let client = cluster.library();
        let mut last = begin;
        for number in 0..500 {
            if number == 400 {
                ALL.into_iter().for_each(|node| cluster.set_free(node, LITTLE));
            }
            match client.put(key("k"), key(&number.to_string())).await {
                Outcome::Committed { revision, .. } => last = revision,
                _ => break,
            }
            cluster.clock.sleep(Duration::from_millis(2)).await;
        }
        assert!(last < begin + 500, "the disks are full");
        // The client has tried for two seconds to write.
        cluster.clock.sleep(Duration::from_secs(2)).await;
        for node in ALL {
            assert!(has_history(&cluster, node, last - 1).await);
        }
        cluster.clock.sleep(Duration::from_secs(10)).await;
        for node in ALL {
            assert!(!has_history(&cluster, node, last - 1).await && has_history(&cluster, node, last).await);
        }
    });
}
