//! Deletes and leases with more keys than one answer of a watch has, on three nodes in a simulated world.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    At, Attach, CHANGED_KEYS_MAX, ChangesRequest, KeyRange, KvClient, KvError, Operation, OperationResult,
    PartRequest, Transaction, WatchRequest,
};
use kv_server::server::ServerConfig;
use raft_node::config::LogRetention;
use raft_node::machine::HistoryLimits;
use rpc_core::rpc::CallError;

use crate::support::bulk::{COUNT, commit, count, fill, grant, name};
use crate::support::cluster::{ALL, CALL, Cluster, address, key, on_cluster, simulate};

fn delete_many() -> Transaction {
    Transaction::default().then(Operation::Delete { keys: KeyRange::of_prefix("many/") })
}

/// Returns the keys of the next changes in a range, as a watch over UDP gets them.
async fn changed(cluster: &Cluster, keys: KeyRange, after: u64) -> Result<Vec<Bytes>, KvError> {
    let request =
        ChangesRequest { keys, after: At { cluster: None, revision: after }, wait_ms: 0, previous: true };
    match KvClient::new(cluster.client.remote(address(1))).changes(request).timeout(CALL).await {
        Ok(reply) => Ok(reply.changes.into_iter().map(|change| change.key).collect()),
        Err(CallError::Method(error)) => Err(error),
        Err(error) => panic!("{error}"),
    }
}

async fn wait_for_equal_states(cluster: &Cluster) {
    let state = |node| cluster.server(node).node().look(|_, applied| *applied);
    let are_equal = async || ALL.iter().all(|node| state(*node) == state(1)).then_some(());
    cluster.eventually("all nodes have the same state", are_equal).await;
}

#[test]
fn a_watch_continues_within_a_large_revision_at_another_node() {
    simulate(
        75,
        3,
        |_: &mut ServerConfig| {},
        async |cluster: Cluster| {
            let client = cluster.library();
            let before = fill(&client, COUNT, Attach::None).await;
            commit(&client, delete_many()).await;
            let (keys, after) = (KeyRange::default(), At { cluster: None, revision: before });
            let expected: Vec<_> = (0..COUNT).map(name).collect();

            let mut watch = client.follow(keys.clone(), after, true);
            let whole = watch.next().await.unwrap();
            assert!(whole.iter().all(|change| change.previous.is_some() && change.revision == before + 1));
            assert_eq!(whole.into_iter().map(|change| change.key).collect::<Vec<_>>(), expected);
            // After this refusal, a client of `kv.watch` reads the revision in parts.
            let request = WatchRequest { keys: keys.clone(), after: before, wait_ms: 0 };
            let leader = cluster.at(cluster.leader(&ALL).await);
            let refused = leader.watch(request).timeout(CALL).await;
            assert_matches!(refused, Err(CallError::Method(KvError::Compacted { after })) if after == before + 1);

            let mut request = PartRequest { keys, after, offset: 0, previous: false };
            let mut reported = Vec::new();
            for node in ALL.into_iter().cycle() {
                let node = KvClient::new(cluster.client.remote(address(node)));
                let part = node.changes_part(request.clone()).timeout(CALL).await.unwrap();
                assert!(part.changes.len() <= CHANGED_KEYS_MAX);
                reported.extend(part.changes.into_iter().map(|change| change.key));
                if part.offset == 0 {
                    break;
                }
                request.offset = part.offset;
            }
            assert_eq!(reported, expected);
            commit(&client, Transaction::default().then(Operation::put("later", "1"))).await;
            assert_eq!(watch.next().await.unwrap()[0].key, key("later"));
        },
    );
}

#[test]
fn a_large_delete_has_one_revision_for_readers_watches_restarts_and_snapshots() {
    let short_log = |config: &mut ServerConfig| {
        config.node.log = LogRetention { entries: 4, entries_max: 4, ..LogRetention::default() };
    };
    simulate(71, 3, short_log, async |cluster: Cluster| {
        let client = cluster.library();
        // This node misses everything, and then needs a snapshot.
        cluster.leader(&ALL).await;
        cluster.crash(3);
        let before = fill(&client, COUNT, Attach::None).await;
        let deleted = commit(&client, delete_many().then(Operation::put("other", "1"))).await;
        assert_eq!(deleted.revision, before + 1);
        assert_eq!(deleted.branch.results[0], OperationResult::Deleted { count: COUNT });

        let too_many = changed(&cluster, KeyRange::default(), before).await;
        assert_eq!(too_many, Err(KvError::Compacted { after: before + 1 }));
        let some = KeyRange { from: name(COUNT - 2), to: None };
        assert_eq!(
            changed(&cluster, some, before).await,
            Ok(vec![name(COUNT - 2), name(COUNT - 1), key("other")])
        );
        assert_eq!(changed(&cluster, KeyRange::of_prefix("none/"), before).await, Ok(Vec::new()));
        let last_puts = changed(&cluster, KeyRange::default(), before - 1).await.unwrap();
        assert_eq!(last_puts.len() as u64, COUNT % 128, "the changes before it are reported first");

        for _ in 0..10 {
            commit(&client, Transaction::default()).await;
        }
        for node in [1, 2] {
            cluster
                .eventually("the log is purged", async || cluster.server(node).node().status().purged)
                .await;
        }
        cluster.start(3).await;
        wait_for_equal_states(&cluster).await;
        cluster.crash(2);
        cluster.start(2).await;
        for node in ALL {
            let has_it = async || count(&cluster, node, Some(before + 1)).await;
            assert_eq!(cluster.eventually("the node has the delete", has_it).await, 0);
            assert_eq!(count(&cluster, node, Some(before)).await, Some(COUNT));
        }

        let limits = HistoryLimits { size_max: 0, age_ms_max: 60_000 };
        ALL.into_iter().for_each(|node| cluster.server(node).node().limit_history(limits));
        let is_forgotten = async || (cluster.server(1).node().index_size() < 1_000).then_some(());
        cluster.eventually("the delete leaves the history", is_forgotten).await;
        wait_for_equal_states(&cluster).await;
    });
}

/// The power of all nodes fails at a later point of the delete in each round.
#[test]
fn a_power_cut_leaves_all_keys_of_a_delete_or_none() {
    const FEW: u64 = 600;
    on_cluster(73, 3, async |cluster: Cluster| {
        let client = cluster.library();
        let mut outcomes = Vec::new();
        for delay_us in [0, 1_000, 5_000, 50_000] {
            let lease = grant(&client, 600_000).await;
            fill(&client, FEW, Attach::To(lease)).await;
            let revoke = Transaction::default().then(Operation::Revoke { lease });
            let delete = client.commit(if delay_us == 5_000 { revoke } else { delete_many() });
            let _ = cluster.clock.timeout(Duration::from_micros(delay_us), delete.into_future()).await;
            ALL.into_iter().for_each(|node| cluster.crash(node));
            for node in ALL {
                cluster.start(node).await;
            }
            cluster.leader(&ALL).await;
            commit(&client, Transaction::default()).await;
            wait_for_equal_states(&cluster).await;
            outcomes.push(count(&cluster, 1, None).await.unwrap());
        }
        assert!(outcomes.iter().all(|count| [0, FEW].contains(count)), "{outcomes:?}");
        assert_eq!(outcomes.last(), Some(&0));
    });
}
