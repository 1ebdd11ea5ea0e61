//! Many watches and many waiters for a lock in one client.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kv_client::api::{Access, Caller, KeyRange};
use kv_client::{Changes, Lock};
use kv_server_node::types::RequestContext;
use rpc_core::security::Security;
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, Cluster, on_idle_cluster};
use crate::support::users;
use crate::support::waiting::{present, watches};

const PORT: u16 = 9_001;

/// Returns the number of datagrams to and from the client at `PORT` in a minute.
async fn datagrams_per_minute(cluster: &Cluster) -> u64 {
    let datagrams = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&datagrams);
    cluster.world.print_trace(move |line| {
        let is_its_own = line.contains(" sent ") && line.contains(&format!(":{PORT}"));
        counted.fetch_add(u64::from(is_its_own), Ordering::Relaxed);
    });
    cluster.clock.sleep(Duration::from_secs(60)).await;
    datagrams.load(Ordering::Relaxed)
}

#[test]
fn idle_watches_cost_no_datagrams_and_outlive_their_node() {
    on_idle_cluster(1, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let (client, _peer) = cluster.connect(PORT, Security::insecure());
        client.put("start", "").await.committed().unwrap();
        // More than a connection has calls.
        let mut watches = watches(&client, 1_500, present(&client).await);
        let writes = async {
            cluster.clock.sleep(Duration::from_secs(1)).await;
            let datagrams = datagrams_per_minute(&cluster).await;
            assert!((1..700).contains(&datagrams), "{datagrams}");
            let mut revisions = Vec::new();
            for first in (0..1_500).step_by(100) {
                if first == 700 {
                    cluster.crash(leader);
                }
                let puts = join_all((first..first + 100).map(|n| client.put(format!("a/{n}"), ""))).await;
                revisions.extend(puts.into_iter().map(|put| put.committed().unwrap().revision));
            }
            revisions
        };
        let (seen, written) = tokio::join!(join_all(watches.iter_mut().map(Changes::next)), writes);
        assert_eq!(Vec::from_iter(seen.into_iter().map(|changes| changes.unwrap()[0].revision)), written);
    });
}

#[test]
fn many_waiters_cost_as_much_as_a_few_and_get_the_lock_in_turn() {
    on_idle_cluster(4, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let (client, _peer) = cluster.connect(PORT, Security::insecure());
        let lock = Lock::new(&client, "job");
        let first = lock.acquire().await.unwrap();
        let is_held = AtomicBool::new(true);
        let waiters = join_all((0..sweep::pick(150, 1_000)).map(|_| async {
            let held = lock.acquire().await.unwrap();
            assert!(!is_held.swap(true, Ordering::Relaxed));
            cluster.clock.sleep(Duration::from_millis(1)).await;
            is_held.store(false, Ordering::Relaxed);
            held.release().await.unwrap();
        }));
        let holder = async {
            cluster.clock.sleep(Duration::from_secs(1)).await;
            let datagrams = datagrams_per_minute(&cluster).await;
            assert!((1..700).contains(&datagrams), "{datagrams}");
            is_held.store(false, Ordering::Relaxed);
            first.release().await.unwrap();
        };
        tokio::join!(waiters, holder);
    });
}

#[test]
fn a_user_beyond_its_share_of_the_wait_sets_polls_and_leaves_room_for_others() {
    on_idle_cluster(5, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        let root = cluster.library();
        for name in ["greedy", "modest"] {
            users::add(&root, name, "a/", Access::Read).await;
        }
        users::enable(&root).await;
        let after = present(&root).await;
        let user = |name: &str| root.acting_for(Caller::User(name.to_owned()));
        // Each takes 32 slots, so the whole node has room for 2,048.
        let long_key = |n: usize| format!("a/{n:04000}");
        let mut many: Vec<_> =
            (0..2_100).map(|n| user("greedy").follow(KeyRange::of_key(long_key(n)), after, false)).collect();
        let mut few = watches(&user("modest"), 40, after);

        let mut changes: FuturesUnordered<_> = many.iter_mut().map(Changes::next).collect();
        cluster.clock.timeout(Duration::from_secs(5), changes.next()).await.unwrap_err();
        changes.extend(few.iter_mut().map(Changes::next));
        cluster.clock.timeout(Duration::from_secs(15), changes.next()).await.unwrap_err();
        let top = cluster.port(1).cluster_load(RequestContext::new(Caller::Root)).await.unwrap().top();
        let row = |name| {
            let row = top.clients.iter().find(|row| row.client == name).unwrap();
            (row.wait_sets, row.wait_slots, row.counts.refused)
        };
        assert_eq!(row("user greedy"), (1, 57_344, 1));
        assert_eq!(row("user modest"), (1, 40, 0));

        for key in [long_key(100), long_key(2_099), "a/39".to_owned()] {
            let revision = root.put(key, "").await.committed().unwrap().revision;
            let seen = cluster.clock.timeout(Duration::from_secs(1), changes.next()).await.unwrap();
            assert_eq!(seen.unwrap().unwrap()[0].revision, revision);
        }
    });
}
