//! Tests of the service on three nodes in a simulated world.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_client::Client;
use kv_client::api::{Consistency, Expect, KvError, Limited, Status, VALUE_SIZE_MAX, WriteOp, WriteReply};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::rpc::CallError;
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, CALL, Cluster, address, get, key, on_cluster, others, put, simulate};
use crate::support::simulation::cas;

#[test]
fn a_lone_put_costs_at_most_one_message_to_each_follower() {
    on_cluster(23, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        session.write(leader, 1, put("k", "first")).await;
        let [messages, datagrams] = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));
        let (counted, all) = (Arc::clone(&messages), Arc::clone(&datagrams));
        let sender = format!(" sent {} ", address(leader));
        let followers = others(leader).into_iter().map(|node| address(node).to_string()).collect::<Vec<_>>();
        cluster.world.print_trace(move |line| {
            all.fetch_add(u64::from(line.contains(" sent ")), Ordering::Relaxed);
            let Some((_, rest)) = line.split_once(&sender) else { return };
            let mut words = rest.split(' ');
            let is_to_follower = words.next().is_some_and(|to| followers.iter().any(|it| it == to));
            // Smaller datagrams only acknowledge packets.
            let is_message = words.next().and_then(|size| size.parse().ok()) > Some(100);
            counted.fetch_add(u64::from(is_to_follower && is_message), Ordering::Relaxed);
        });
        let begun = cluster.clock.now();
        for sequence in 2..202 {
            session.write(leader, sequence, put("k", "again")).await;
        }
        let heartbeats = (cluster.clock.now() - begun).as_millis() as u64 / 50 + 1;
        let messages = messages.load(Ordering::Relaxed);
        assert!((200..=400 + 2 * heartbeats + 20).contains(&messages), "{messages} messages, {heartbeats}");
        // The put and an append to each follower, each with its answer. No datagram is sent only to
        // acknowledge.
        let (datagrams, needed) = (datagrams.load(Ordering::Relaxed), 200 * 6 + 4 * heartbeats);
        assert!(datagrams <= needed + 40, "{datagrams} datagrams, {needed} needed");
    });
}

#[test]
fn large_writes_above_the_limit_wait_for_their_turn_and_are_logged_once() {
    const COUNT: u64 = 32;
    simulate(
        32,
        3,
        |config| {
            config.node.limits.proposal_bytes_max = 2 << 20;
            config.transport.reassembly_bytes_max = (2 << 20) / 4 * 3;
            config.transport.message_size_max = 300_000;
        },
        async |cluster: Cluster| {
            let leader = cluster.leader(&ALL).await;
            let endpoints = [leader].map(|node| address(node).into());
            let client =
                Client::builder(cluster.clock.clone(), cluster.client.clone()).endpoints(endpoints).build();
            client.put("warm", "up").await.committed().unwrap();
            let before = cluster.status(leader).await.unwrap();
            let value = Bytes::from(vec![7; 256 << 10]);
            let puts = (0..COUNT).map(|key| {
                let (client, value) = (client.clone(), value.clone());
                cluster.clock.spawn("put", async move { client.put(key.to_string(), value).await })
            });
            for put in puts.collect::<Vec<_>>() {
                put.await.unwrap().committed().unwrap();
            }
            let after = cluster.status(leader).await.unwrap();
            assert_eq!(after.last_log.unwrap() - before.last_log.unwrap(), COUNT);
            let busy =
                |status: &Status| status.counters.iter().find(|(name, _)| name == "requests_busy").cloned();
            assert_eq!(busy(&after), busy(&before), "none was refused after its bytes had come");
        },
    );
}

#[test]
fn limits_are_definite_errors_and_the_largest_value_comes_back() {
    on_cluster(20, 3, async |cluster: Cluster| {
        let session = cluster.session(1).await;
        let refused = async |op: WriteOp| match session.attempt(1, 1, op).await {
            Err(CallError::Method(error)) => error,
            other => panic!("{other:?}"),
        };
        assert_eq!(refused(put("", "v")).await, KvError::EmptyKey);
        let long = "k".repeat(4097);
        let too_large = |what, size, max| KvError::TooLarge { what, size, max };
        assert_eq!(refused(put(&long, "v")).await, too_large(Limited::Key, 4097, 4096));
        let size = VALUE_SIZE_MAX + 1;
        let large = WriteOp::Put { key: key("k"), value: Bytes::from(vec![0; size]) };
        assert_eq!(refused(large).await, too_large(Limited::Value, size as u64, VALUE_SIZE_MAX as u64));

        let mut random = cluster.world.fork_random();
        let mut value = vec![0; VALUE_SIZE_MAX];
        random.fill(&mut value);
        let value = Bytes::from(value);
        let largest = WriteOp::Put { key: key("k"), value: value.clone() };
        assert!(matches!(session.write(2, 1, largest).await, WriteReply::Committed { .. }));
        assert!(cluster.get(3, "k").await == Some(value), "the bytes differ");
    });
}

#[test]
fn a_compare_and_set_takes_two_values_of_the_largest_size() {
    on_cluster(21, 3, async |cluster: Cluster| {
        let value = |byte| Bytes::from(vec![byte; VALUE_SIZE_MAX]);
        let put = || WriteOp::Put { key: key("k"), value: value(1) };
        let cas = |expected, new| WriteOp::Cas {
            key: key("k"),
            expect: Expect::Value(value(expected)),
            value: value(new),
        };
        let (session, other) = (cluster.session(1).await, cluster.session(2).await);
        other.write(1, 1, put()).await;
        let failed = session.write(2, 1, cas(2, 3)).await;
        assert!(matches!(failed, WriteReply::ConditionFailed { .. }), "{failed:?}");
        let swapped = session.write(3, 2, cas(1, 2)).await;
        assert!(matches!(swapped, WriteReply::Committed { existed: true, .. }), "{swapped:?}");
        assert_eq!(session.write(1, 2, cas(1, 2)).await, swapped, "the same write, sent again");
        assert!(cluster.get(3, "k").await == Some(value(2)), "the bytes differ");
    });
}

/// Only the leader can propose such a write, so a follower passes it on as a client does.
#[test]
fn a_stale_read_includes_a_compare_and_set_that_its_node_has_relayed() {
    on_cluster(24, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let follower = others(leader)[0];
        let value = |byte| Bytes::from(vec![byte; VALUE_SIZE_MAX]);
        session.write(leader, 1, WriteOp::Put { key: key("k"), value: value(1) }).await;
        let cas = WriteOp::Cas { key: key("k"), expect: Expect::Value(value(1)), value: value(2) };
        let swapped = session.write(follower, 2, cas).await;
        let WriteReply::Committed { revision, .. } = swapped else { panic!("{swapped:?}") };

        let read = async || cluster.at(follower).get(get("other", Consistency::Stale)).timeout(CALL).await;
        assert_eq!(read().await.unwrap().revision, revision);
        cluster.clock.sleep(Duration::from_secs(1)).await;
        cluster.isolate(follower);
        assert_eq!(read().await.unwrap().revision, revision);
    });
}

/// Calls `harm` with a cluster and its leader after a second, for each seed. Returns the median of the
/// longest times without an answer to a client that writes continuously.
fn median_outage<F>(harm: impl Fn(Cluster, u64) -> F + Clone + Send + 'static) -> Duration
where
    F: Future<Output = ()> + Send + 'static,
{
    let outages = Arc::new(Mutex::new(Vec::new()));
    for seed in sweep::cases(0..5) {
        let (outages, harm) = (Arc::clone(&outages), harm.clone());
        on_cluster(seed, 3, async move |cluster: Cluster| {
            let leader = cluster.leader(&ALL).await;
            let harmed = cluster.clone();
            let harming = cluster.clock.spawn("harm", async move {
                harmed.clock.sleep(Duration::from_millis(1_000 + seed * 7)).await;
                harm(harmed, leader).await;
            });
            let outage = cluster.longest_outage(Duration::from_secs(3)).await;
            harming.await.unwrap();
            outages.lock().unwrap().push(outage);
        });
    }
    let mut outages = outages.lock().unwrap().clone();
    outages.sort_unstable();
    outages[outages.len() / 2]
}

#[test]
fn writes_go_on_soon_after_a_power_cut_of_all_nodes() {
    let outage = median_outage(async |cluster: Cluster, _| {
        for node in ALL {
            cluster.crash(node);
        }
        cluster.clock.sleep(Duration::from_millis(500)).await;
        for node in ALL {
            cluster.start(node).await;
        }
    });
    // The nodes are without power for half a second of it.
    assert!(outage < Duration::from_millis(700), "{outage:?}");
}

#[test]
fn writes_go_on_soon_after_the_leader_hears_no_member_any_more() {
    let outage = median_outage(async |cluster: Cluster, leader| {
        for node in others(leader) {
            let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
            cluster.world.set_link(node, leader, cut);
        }
    });
    assert!(outage < Duration::from_millis(800), "{outage:?}");
}

/// Expected and new value do not fit into one log entry together.
#[test]
fn a_large_compare_and_set_is_judged_at_once_while_the_value_is_written_again() {
    on_cluster(61, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let (old, new) = ("o".repeat(1_100_000), "n".repeat(1_100_000));
        session.write(leader, 1, put("k", &old)).await;
        let (client, value) = (cluster.library(), key(&old));
        let writes = cluster.clock.spawn("writes", async move {
            loop {
                let _ = client.put(key("k"), value.clone()).await;
            }
        });
        for (sequence, node) in (2..).zip(ALL) {
            let begun = cluster.clock.now();
            let reply = session.write(node, sequence, cas(Expect::Value(key(&old)), &new)).await;
            assert!(matches!(reply, WriteReply::Committed { existed: true, .. }), "{node}: {reply:?}");
            assert!(cluster.clock.now() - begun < Duration::from_secs(1));
            cluster
                .eventually("the old value", async || {
                    (cluster.get(node, "k").await? == key(&old)).then_some(())
                })
                .await;
        }
        let other = cas(Expect::Value(key(&new)), &old);
        assert!(matches!(session.write(leader, 5, other).await, WriteReply::ConditionFailed { .. }));
        drop(writes);
    });
}
