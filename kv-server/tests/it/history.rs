//! Revisions of a new cluster, the budget of its history, the hold of its format level, compactions and hashes.

use std::time::Duration;

use futures_util::future::join;
use kv_client::Outcome;
use kv_client::api::{KeyRange, KvError, MemberChange, WatchRequest};
use kv_server_node::types::RequestContext;
use kv_server_node::types::history::{Compaction, KeysHash};
use raft_node::machine::HistoryLimits;
use raft_node::mvcc::HistoryBudget;

use crate::support::cluster::{ALL, CALL, Cluster, key, on_cluster, others};

async fn put(cluster: &Cluster, name: &str, value: &str) -> u64 {
    match cluster.library().put(key(name), key(value)).await {
        Outcome::Committed { revision, .. } => revision,
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn the_first_put_of_a_cluster_has_revision_2() {
    for (seed, count) in [(1, 1), (2, 3), (3, 3), (4, 5)] {
        on_cluster(seed, count, async |cluster: Cluster| {
            assert_eq!(put(&cluster, "k", "v").await, 2);
            cluster.crash(1);
            cluster.start(1).await;
            cluster.get(1, "k").await;
            let request = WatchRequest { keys: KeyRange::default(), after: 0, wait_ms: 0 };
            let changes = cluster.at(1).watch(request).timeout(CALL).await.unwrap().changes;
            assert_eq!(changes.iter().map(|change| change.revision).collect::<Vec<_>>(), [2]);
        });
    }
}

/// Waits until all nodes have a budget for which `is_expected` returns true.
async fn budget(cluster: &Cluster, what: &str, is_expected: impl Fn(Option<HistoryBudget>) -> bool) {
    let has_it = |node: &u64| is_expected(cluster.server(*node).node().history_use().budget);
    cluster.eventually(what, async || ALL.iter().all(has_it).then_some(())).await;
}

#[test]
fn the_history_has_the_budget_that_every_member_can_afford_unless_its_size_is_set() {
    on_cluster(5, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let follower = others(leader)[0];
        let reserve = cluster.server(follower).node().space().unwrap().reserve();
        cluster.set_free(follower, reserve + (400 << 20));
        cluster.server(follower).node().limit_history_memory(5 << 20);
        let is_small =
            |it: HistoryBudget| (60..=100).contains(&(it.size_max >> 20)) && it.memory_max == 5 << 20;
        budget(&cluster, "the budget of the follower", |it| it.is_some_and(is_small)).await;
        cluster.set_free(follower, reserve / 2);
        budget(&cluster, "none for a full disk", |it| it.is_some_and(|it| it.size_max == 0)).await;

        cluster
            .server(leader)
            .node()
            .limit_history(HistoryLimits { size_max: 1 << 20, ..HistoryLimits::DEFAULT });
        budget(&cluster, "a set size is the limit", |it| it.is_none()).await;
        cluster.clock.sleep(Duration::from_secs(2)).await;
        cluster.crash(leader);
        let next = cluster.leader(&others(leader)).await;
        cluster.clock.sleep(Duration::from_secs(3)).await;
        assert_eq!(cluster.server(next).node().history_use().budget, None, "it keeps the size");
    });
}

async fn change(cluster: &Cluster, change: MemberChange) {
    let attempt = async || cluster.admin_at(2).member_change(change.clone()).timeout(CALL).await.ok();
    cluster.eventually("a change of the members", attempt).await;
}

fn levels(cluster: &Cluster) -> [u8; 3] {
    ALL.map(|node| cluster.server(node).node().level())
}

#[test]
fn one_member_holds_the_format_level_whether_it_leads_runs_or_neither() {
    on_cluster(6, 3, async |cluster: Cluster| {
        for node in ALL {
            cluster.crash(node);
            cluster.wipe(node);
        }
        cluster.start_with(3, |config| config.level_max = Some(10)).await;
        cluster.start(1).await;
        cluster.start(2).await;
        let before = put(&cluster, "k", "1").await;
        for leader in [1, 3] {
            change(&cluster, MemberChange::Lead { id: Some(leader) }).await;
            cluster.clock.sleep(Duration::from_secs(2)).await;
            assert_eq!(levels(&cluster), [10; 3]);
        }
        cluster.crash(3);
        cluster.clock.sleep(Duration::from_secs(4)).await;
        assert_eq!(cluster.server(1).node().level(), 10);

        cluster.start(3).await;
        cluster.eventually("the switch", async || (levels(&cluster) == [11; 3]).then_some(())).await;
        assert_eq!(put(&cluster, "k", "2").await, before + 1, "a store keeps its revisions");
    });
}

#[test]
fn a_member_whose_hold_comes_too_late_serves_and_can_be_replaced() {
    on_cluster(7, 3, async |cluster: Cluster| {
        put(&cluster, "k", "1").await;
        cluster.crash(3);
        cluster.start_with(3, |config| config.level_max = Some(10)).await;
        assert_eq!(cluster.get(3, "k").await, Some(key("1")));

        cluster.crash(3);
        cluster.wipe(3);
        cluster.start_with(3, |config| config.level_max = Some(10)).await;
        change(&cluster, MemberChange::Replace { old: 3, address: None }).await;
        assert_eq!((cluster.get(3, "k").await, levels(&cluster)), (Some(key("1")), [11; 3]));
    });
}

#[test]
fn of_two_compactions_at_one_revision_one_fails_and_every_node_knows_the_other() {
    on_cluster(8, 3, async |cluster: Cluster| {
        let compact = |node, revision| cluster.port(node).compact(RequestContext::internal(), revision);
        for round in 0..6 {
            let revision = put(&cluster, "k", "v").await;
            let both = join(compact(ALL[round % 3], revision), compact(ALL[round / 2], revision)).await;
            let both = [both.0.unwrap(), both.1.unwrap()];
            assert!(both.contains(&Compaction::Passed), "{both:?}");
            assert!(both.contains(&Compaction::Done { present: revision }), "{both:?}");
            for node in ALL {
                cluster.get(node, "k").await;
                assert_eq!(cluster.port(node).compacted(), revision);
            }
        }
        assert_eq!(compact(1, 3).await, Ok(Compaction::Passed));
        assert_eq!(compact(1, 8).await, Ok(Compaction::Future));
        assert_eq!(cluster.port(1).compacted(), 7);
    });
}

#[test]
fn members_have_the_same_hash_of_the_keys_at_a_revision_whatever_happens_later() {
    on_cluster(9, 3, async |cluster: Cluster| {
        let hash = |node, revision| cluster.port(node).hash(RequestContext::internal(), revision);
        let hash_at = async |node, revision| hash(node, Some(revision)).await.unwrap().unwrap().hash;
        // The last key is on the second page.
        put(&cluster, "a", &"v".repeat(300_000)).await;
        let revision = put(&cluster, "z", "1").await;
        let first = hash_at(1, revision).await;
        // It opens a session, which is no change of keys.
        cluster.session(1).await;
        let expected = KeysHash { hash: first, revision, present: revision, compacted: None };
        assert_eq!(hash(1, None).await, Ok(Some(expected)));

        let later = put(&cluster, "z", "2").await;
        for node in ALL {
            assert_ne!(hash_at(node, later).await, first);
            assert_eq!(hash_at(node, revision).await, first);
        }
        assert_eq!(hash(2, Some(later + 1)).await, Ok(None));
        cluster.port(2).compact(RequestContext::internal(), later).await.unwrap();
        assert_eq!(hash(2, Some(revision)).await, Err(KvError::Compacted { after: later }.into()));
        assert_eq!(hash(2, Some(later)).await.unwrap().unwrap().compacted, Some(later));
    });
}
