//! Tests with more load than the limits allow: refused writes were not proposed, and the others are as fast
//! as before.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use raft_node::outcome::{NodeRefusal, WriteOutcome};
use rpc_core::driver::fault::LinkPolicy;

use crate::support::cluster::{Cluster, PATIENCE};
use crate::support::counter::add;

/// Maximum number of proposals in flight per node.
const PROPOSALS_MAX: usize = 16;
/// Pause of a client after a refusal. Real clients wait for the time in the refusal.
const PAUSE: Duration = Duration::from_millis(5);
const TIME: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
struct Seen {
    committed: AtomicU64,
    refused: AtomicU64,
    slowest: Mutex<Duration>,
}

/// Runs `clients` clients that write at the leader, each with one write at a time.
fn load(clients: u64) -> Arc<Seen> {
    let (cluster, leader) = Cluster::started(70, 3, |config| config.limits.proposals_max = PROPOSALS_MAX);
    let term = cluster.status(leader).vote.term;
    let sessions: Vec<u64> = (0..clients).map(|nonce| cluster.open(leader, nonce.into()).id).collect();
    let (seen, node) = (Arc::new(Seen::default()), cluster.nodes[&leader].clone());
    let (clock, end) = (cluster.observer.clone(), cluster.observer.now() + TIME);
    let patience = cluster.deadline(leader, TIME + PATIENCE);
    let clients = sessions.into_iter().map({
        let seen = Arc::clone(&seen);
        move |session| {
            let (seen, node, clock) = (Arc::clone(&seen), node.clone(), clock.clone());
            async move {
                let mut sequence = 1;
                while clock.now() < end {
                    let began = clock.now();
                    match node.write(session, sequence, sequence, add("x", 1), patience).await {
                        WriteOutcome::Settled(_) => {
                            sequence += 1;
                            seen.committed.fetch_add(1, Ordering::Relaxed);
                            let mut slowest = seen.slowest.lock().expect("nobody panicked");
                            *slowest = (*slowest).max(clock.now() - began);
                        }
                        WriteOutcome::Refused(NodeRefusal::Busy) => {
                            seen.refused.fetch_add(1, Ordering::Relaxed);
                            clock.sleep(PAUSE).await;
                        }
                        other => panic!("neither written nor definitely refused: {other:?}"),
                    }
                }
            }
        }
    });
    cluster.run(join_all(clients.collect::<Vec<_>>()));
    assert_eq!(cluster.status(leader).vote.term, term, "heartbeats went on: there was no election");
    // Refused writes had no effect: the counter equals the number of committed writes.
    let mut session = cluster.open(leader, 1_000_000);
    let committed = seen.committed.load(Ordering::Relaxed);
    assert_eq!(cluster.add(leader, &mut session, 0), committed);
    seen
}

#[test]
fn four_times_the_load_writes_as_much_and_elects_nobody() {
    let (full, over) = (load(PROPOSALS_MAX as u64), load(4 * PROPOSALS_MAX as u64));
    assert_eq!(full.refused.load(Ordering::Relaxed), 0, "so many are admitted");
    assert!(over.refused.load(Ordering::Relaxed) > 50, "{over:?}");
    let written = |seen: &Seen| seen.committed.load(Ordering::Relaxed);
    assert!(written(&over) * 10 >= written(&full) * 8, "{full:?}, {over:?}");
    let slowest = |seen: &Seen| *seen.slowest.lock().expect("nobody panicked");
    assert!(slowest(&over) < slowest(&full) + Duration::from_millis(100), "{full:?}, {over:?}");
}

/// Number of concurrent writes through a follower: more than its connection to the leader allows.
const FORWARDED: u64 = 3_000;

#[test]
fn writes_that_a_follower_cannot_forward_yet_wait_without_work() {
    let (cluster, leader) = Cluster::three(71);
    let follower = cluster.other_than(leader);
    let sessions: Vec<u64> = (0..4).map(|nonce| cluster.open(leader, nonce).id).collect();
    let far = LinkPolicy { delay_min_us: 20_000, delay_max_us: 20_000, ..LinkPolicy::default() };
    cluster.world.set_link(follower, leader, far);
    let (_, before) = cluster.world.trace_hash();
    let (node, deadline) = (cluster.nodes[&follower].clone(), cluster.deadline(follower, PATIENCE));
    let writes = (0..FORWARDED).map(|number| {
        let (node, session) = (node.clone(), sessions[number as usize % sessions.len()]);
        async move { node.write(session, 1 + number / 4, 1, add("x", 1), deadline).await }
    });
    let outcomes = cluster.run(join_all(writes.collect::<Vec<_>>()));
    let settled = outcomes.iter().filter(|outcome| matches!(outcome, WriteOutcome::Settled(_))).count();
    assert_eq!(settled as u64, FORWARDED);
    let (_, after) = cluster.world.trace_hash();
    let events = after - before;
    assert!(events < 10 * FORWARDED, "{events} events");
}
