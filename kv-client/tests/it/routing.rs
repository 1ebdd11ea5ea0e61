//! Selection of the node to ask, and the time until another one is asked.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv_client::api::{ChangeError, Hint, KvError, MemberChange, WriteOp};
use kv_client::{Client, Endpoint, Outcome, Reason, Resolver};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::runtime::BoxFuture;
use rpc_core::sim::World;

use crate::support::played::{
    CLIENT, Manner, TIMEOUT, Table, address, client, cluster, cluster_of, start, world,
};

#[test]
fn a_dead_first_endpoint_costs_a_tenth_of_a_second() {
    let (world, _, client) = cluster(1);
    world.crash(1);
    let runtime = world.observer();
    world.run(async move {
        let begun = runtime.now();
        client.get("k").await.unwrap();
        assert!(runtime.now() - begun < Duration::from_millis(150), "{:?}", runtime.now() - begun);
        let begun = runtime.now();
        client.get("k").await.unwrap();
        assert!(runtime.now() - begun < Duration::from_millis(20), "who answered stays preferred");
    });
}

#[test]
fn a_node_that_dies_is_left_within_half_a_second_and_the_write_is_done_once() {
    let (world, table, client) = cluster(2);
    let crash = world.clone();
    let runtime = world.observer();
    world.run(async move {
        client.put("warm", "up").await.committed().unwrap();
        crash.crash(1);
        let begun = runtime.now();
        assert!(matches!(client.put("k", "v").await, Outcome::Committed { .. }));
        assert!(runtime.now() - begun < Duration::from_millis(550), "{:?}", runtime.now() - begun);
        assert_eq!(table.lock().applied.values().max(), Some(&1));
    });
}

/// Each leader with a full disk hands over after half a second.
#[test]
fn a_write_waits_for_a_leader_with_space_but_not_longer_than_one_may_come() {
    for full_ms in [1_700, 10_000] {
        let (world, table, client) = cluster(25);
        let runtime = world.observer();
        world.run(async move {
            let client = client.with_timeout(Duration::from_secs(5));
            client.put("k", "v").await.committed().unwrap();
            let full = KvError::DiskFull { free: 1, reserve: 2 };
            (1..=3).for_each(|node| table.set(node, Manner::Refuse(full.clone())));
            let (healed, clock) = (table.clone(), runtime.clone());
            runtime.spawn("space", async move {
                clock.sleep(Duration::from_millis(full_ms)).await;
                healed.heal();
            });
            let begun = runtime.now();
            let outcome = client.put("k", "w").await;
            assert!(runtime.now() - begun < Duration::from_millis(2_500), "{:?}", runtime.now() - begun);
            let expected = Outcome::NotCommitted(Reason::Refused(full.into()));
            assert_eq!(outcome == expected, full_ms == 10_000, "{outcome:?}");
            assert_eq!(matches!(outcome, Outcome::Committed { .. }), full_ms == 1_700, "{outcome:?}");
        });
    }
}

#[test]
fn a_node_that_is_slow_but_alive_is_not_left_at_once() {
    let (world, table, client) = cluster(3);
    let runtime = world.observer();
    world.run(async move {
        client.put("warm", "up").await.committed().unwrap();
        table.set(1, Manner::Swallow);
        let begun = runtime.now();
        assert!(matches!(client.put("k", "v").await, Outcome::Committed { .. }));
        let took = runtime.now() - begun;
        assert!(took >= Duration::from_millis(900) && took < Duration::from_millis(1_400), "{took:?}");
        assert!(table.calls(1, "version") >= 1, "it was probed");
    });
}

#[test]
fn a_write_stays_with_a_slow_node_that_reaches_a_quorum_and_leaves_one_that_does_not() {
    for reaches_quorum in [true, false] {
        let table = Table::new(11);
        table.lock().reaches_quorum = reaches_quorum;
        let (world, client) = cluster_of(&table, 11);
        world.run(async move {
            client.put("warm", "up").await.committed().unwrap();
            table.set(1, Manner::Swallow);
            let outcome = client.put("k", "v").await;
            assert_eq!(matches!(outcome, Outcome::Unknown(_)), reaches_quorum, "{outcome:?}");
            let copies = table.calls(2, "write") + table.calls(3, "write");
            assert_eq!(copies == 0, reaches_quorum, "{copies} copies");
        });
    }
}

#[test]
fn a_read_stays_for_half_of_its_time_with_a_slow_node_that_reaches_a_quorum() {
    for (reaches_quorum, patience_ms) in [(true, 2_500), (false, 1_000)] {
        let table = Table::new(24);
        table.lock().reaches_quorum = reaches_quorum;
        let (world, client) = cluster_of(&table, 24);
        let runtime = world.observer();
        world.run(async move {
            let client = client.with_timeout(Duration::from_secs(5));
            client.get("k").await.unwrap();
            table.set(1, Manner::Swallow);
            let begun = runtime.now();
            client.get("k").await.unwrap();
            let took = runtime.now() - begun;
            let patience = Duration::from_millis(patience_ms);
            assert!(took >= patience && took < patience + Duration::from_millis(300), "{took:?}");
        });
    }
}

#[test]
fn a_session_that_opens_slowly_is_asked_for_once_and_its_node_is_probed_now_and_then() {
    let table = Table::new(13);
    table.lock().reaches_quorum = true;
    let (world, client) = cluster_of(&table, 13);
    world.run(async move {
        table.set(1, Manner::Swallow);
        assert!(matches!(client.put("k", "v").await, Outcome::NotCommitted(_)));
        assert_eq!([1, 2, 3].map(|node| table.calls(node, "open_session")), [1, 0, 0]);
        let probes = table.calls(1, "version");
        assert!((2..=4).contains(&probes), "{probes} probes in {TIMEOUT:?}");
    });
}

#[test]
fn a_request_that_waits_for_its_connection_is_moved_and_not_copied() {
    for seed in 14..24 {
        let (world, table, client) = cluster(seed);
        // A connection takes longer than the client waits for the first node.
        let slow = LinkPolicy { delay_min_us: 90_000, delay_max_us: 100_000, ..LinkPolicy::default() };
        world.set_default_link(slow);
        world.run(async move {
            client.put("k", "v").await.committed().unwrap();
            let asked = [1, 2, 3].map(|node| table.calls(node, "open_session"));
            assert_eq!(asked.iter().sum::<u64>(), 1, "{asked:?}");
        });
    }
}

#[test]
fn a_write_that_waited_in_vain_for_most_of_its_time_is_not_sent_again() {
    let table = Table::new(12);
    table.lock().reaches_quorum = true;
    let (world, client) = cluster_of(&table, 12);
    world.run(async move {
        client.put("warm", "up").await.committed().unwrap();
        let busy = KvError::Busy { retry_after_ms: 50 };
        table.set(1, Manner::RefuseLate(Duration::from_millis(1_200), busy.clone()));
        assert_eq!(client.put("k", "v").await, Outcome::NotCommitted(Reason::Refused(busy.into())));
        assert_eq!(table.calls(1, "write"), 2, "the warm one, and this one once");
    });
}

#[test]
fn a_node_that_is_busy_for_long_does_not_extend_the_timeout() {
    let (world, table, client) = cluster(16);
    let runtime = world.observer();
    world.run(async move {
        let busy = KvError::Busy { retry_after_ms: 60_000 };
        table.set(1, Manner::Refuse(busy.clone()));
        let begun = runtime.now();
        assert_eq!(client.get("k").await, Err(busy.into()));
        assert!(runtime.now() - begun < TIMEOUT, "{:?}", runtime.now() - begun);
    });
}

#[test]
fn the_leader_that_an_answer_names_is_asked_from_then_on() {
    let (world, table, client) = cluster(4);
    let runtime = world.observer();
    world.run(async move {
        table.lock().leader = Some(Hint { id: 3, address: address(3).to_string() });
        client.put("k", "a").await.committed().unwrap();
        assert_eq!(table.calls(3, "write"), 0, "not before it was heard");
        // The answer to the probe is still in flight.
        runtime.sleep(Duration::from_millis(20)).await;
        let before = table.calls(1, "write");
        client.put("k", "b").await.committed().unwrap();
        assert_eq!((table.calls(3, "version"), table.calls(3, "write")), (1, 1));
        assert_eq!(table.calls(1, "write"), before);
    });
}

#[test]
fn a_leader_that_cannot_be_reached_is_never_asked() {
    let (world, table, client) = cluster(5);
    let runtime = world.observer();
    world.run(async move {
        table.lock().leader = Some(Hint { id: 9, address: "10.9.9.9:7301".to_owned() });
        for number in 0..20 {
            let begun = runtime.now();
            assert!(matches!(client.put("k", number.to_string()).await, Outcome::Committed { .. }));
            assert!(runtime.now() - begun < Duration::from_millis(20), "{number}");
            runtime.sleep(Duration::from_millis(50)).await;
        }
    });
}

#[test]
fn a_refusal_moves_on_to_the_next_node() {
    let (world, table, client) = cluster(6);
    world.run(async move {
        table.set(1, Manner::Refuse(KvError::NotLeader { leader: None }));
        table.set(2, Manner::Refuse(KvError::Draining));
        assert!(matches!(client.put("k", "v").await, Outcome::Committed { .. }));
        assert!(client.get("k").await.unwrap().value.is_some());
    });
}

#[test]
fn one_reachable_endpoint_suffices() {
    let (world, _, []) = world(7);
    let client = client(&world, &[2, 3, 1]);
    world.run(async move {
        assert!(matches!(client.put("k", "v").await, Outcome::Committed { .. }));
    });
}

#[test]
fn a_node_that_was_restarted_is_used_again() {
    let (world, table, [client]) = world(8);
    let (again, restarted) = (world.clone(), table.clone());
    world.run(async move {
        assert!(matches!(client.put("k", "a").await, Outcome::Committed { .. }));
        start(&again, &restarted, 1);
        assert!(matches!(client.put("k", "b").await, Outcome::Committed { .. }));
        assert_eq!(table.lock().applied.len(), 2);
    });
}

#[test]
fn a_change_that_may_have_been_made_is_not_called_refused() {
    let (world, table, client) = cluster(10);
    table.lock().reaches_quorum = true;
    world.run(async move {
        client.put("warm", "up").await.committed().unwrap();
        // After a second, the next node is asked as well. It answers last.
        table.set(1, Manner::RefuseLate(Duration::from_millis(1_300), KvError::Unknown));
        table.set(2, Manner::RefuseLate(Duration::from_millis(600), KvError::NoQuorum));
        let changed = client.member_change(MemberChange::Remove { id: 3 }).await;
        assert_eq!(changed, Err(CallError::Method(ChangeError::Refused(KvError::Unknown))));
        assert_eq!(table.calls(2, "member_change"), 1);
    });
}

#[test]
fn a_write_that_begins_too_late_is_not_committed_for_that_reason() {
    let (world, table, []) = world(15);
    let (names, client) = Names::new(&world, "node:7301".parse().unwrap());
    *names.addresses.lock().unwrap() = vec![address(1)];
    let runtime = world.observer();
    world.run(async move {
        let late = client.begin().await.unwrap();
        runtime.sleep(client.timeout()).await;
        let outcome = late.send(WriteOp::Delete { key: "k".into() }).await;
        assert_eq!(outcome, Outcome::NotCommitted(Reason::Refused(KvError::Deadline.into())));
        assert_eq!(table.calls(1, "write"), 0);
    });
}

#[test]
fn a_leader_whose_name_is_unknown_here_is_not_looked_up_for_every_answer() {
    let (world, table, []) = world(25);
    let (names, client) = Names::new(&world, address(1).into());
    let runtime = world.observer();
    world.run(async move {
        table.lock().leader = Some(Hint { id: 3, address: "inside:7301".to_owned() });
        for _ in 0..100 {
            client.put("k", "v").await.committed().unwrap();
            runtime.sleep(Duration::from_millis(50)).await;
        }
        let lookups = names.lookups.load(Ordering::Relaxed);
        assert!((2..=5).contains(&lookups), "{lookups} lookups in 5 s");
    });
}

/// Resolver whose names change, and whose lookups take long.
#[derive(Clone)]
struct Names {
    addresses: Arc<Mutex<Vec<SocketAddr>>>,
    lookups: Arc<AtomicU64>,
    world: World,
}

impl Names {
    /// Creates names without an address, and a client that uses them.
    fn new(world: &World, endpoint: Endpoint) -> (Self, Client) {
        let names = Self { addresses: Arc::default(), lookups: Arc::default(), world: world.clone() };
        let runtime = world.start(CLIENT);
        let socket = world.bind(CLIENT, SocketAddr::from((Ipv4Addr::LOCALHOST, 9_000)));
        let peer = Peer::builder(runtime.clone()).start_insecure(socket).unwrap();
        let client = Client::builder(runtime, peer).endpoints([endpoint]).resolver(Arc::new(names.clone()));
        (names, client.timeout(TIMEOUT * 3).build())
    }
}

impl Resolver for Names {
    fn resolve(&self, _: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.lookups.fetch_add(1, Ordering::Relaxed);
        let addresses = self.addresses.lock().unwrap().clone();
        let sleep = self.world.observer().sleep(Duration::from_millis(300));
        Box::pin(async move {
            sleep.await;
            if addresses.is_empty() { Err(io::Error::other("no such name yet")) } else { Ok(addresses) }
        })
    }
}

#[test]
fn a_name_is_resolved_beside_the_requests_and_again_when_its_node_is_gone() {
    let (world, table, []) = world(9);
    start(&world, &table, 2);
    let (names, client) = Names::new(&world, "node:7301".parse().unwrap());
    let (observer, crash) = (world.observer(), world.clone());
    world.run(async move {
        let late = names.clone();
        observer.clone().spawn("dns", async move {
            observer.sleep(Duration::from_millis(1_500)).await;
            *late.addresses.lock().unwrap() = vec![address(1)];
        });
        assert!(matches!(client.put("k", "a").await, Outcome::Committed { .. }), "resolved with retry");
        *names.addresses.lock().unwrap() = vec![address(2)];
        crash.crash(1);
        let outcome = client.put("k", "b").await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "resolved again: {outcome:?}");
        assert_eq!(table.calls(2, "write"), 1);
    });
}
