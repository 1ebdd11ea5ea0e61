//! Helpers of the tests in `leases`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_node::NodeConfig;
use raft_node::outcome::{Consistency, WriteOutcome};

use crate::support::cluster::{Cluster, PATIENCE, Session};
use crate::support::counter::add;
use crate::support::reads::read;

pub(crate) fn lease_reads(config: &mut NodeConfig) {
    config.lease_reads = true;
}

/// Returns a cluster with lease reads, its leader, and a session in which the counter was set to 1.
pub(crate) fn cluster(seed: u64, count: u64, configure: fn(&mut NodeConfig)) -> (Cluster, u64, Session) {
    let (cluster, leader) = Cluster::started(seed, count, configure);
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    cluster.agree();
    (cluster, leader, session)
}

/// Returns the value that node `number` reads if it can answer without other nodes.
pub(crate) fn read_alone(cluster: &Cluster, number: u64) -> Option<u64> {
    let seen = read(cluster, number, Consistency::Linearizable, Duration::from_micros(50));
    seen.ok().map(|seen| seen.value)
}

/// Result of [`race`].
pub(crate) struct Race {
    /// The write was answered.
    pub(crate) is_written: bool,
    /// Number of answered reads.
    pub(crate) answered: usize,
    /// Number of answered reads that did not include the write, although they started after its answer.
    pub(crate) stale: usize,
}

/// Writes through node `writer` while reading on `reader`, until shortly after the answer to the write.
pub(crate) fn race(cluster: &Cluster, writer: u64, reader: u64, session: &Session) -> Race {
    let is_written = Arc::new(AtomicBool::new(false));
    let (node, deadline) = (cluster.nodes[&writer].clone(), cluster.deadline(writer, PATIENCE));
    let (id, sequence, written) = (session.id, session.sequence + 1, Arc::clone(&is_written));
    cluster.observer.spawn("a write", async move {
        let outcome = node.write(id, sequence, 1, add("x", 1), deadline).await;
        written.store(matches!(outcome, WriteOutcome::Settled(_)), Ordering::Relaxed);
    });
    let (mut answered, mut stale) = (0, 0);
    let (mut reads_after, end) = (0, cluster.world.now() + PATIENCE);
    while reads_after < 5 && cluster.world.now() < end {
        let must_see = is_written.load(Ordering::Relaxed);
        reads_after += usize::from(must_see);
        if let Some(value) = read_alone(cluster, reader) {
            answered += 1;
            stale += usize::from(must_see && value < 2);
        }
        cluster.pass(Duration::from_millis(10));
    }
    Race { is_written: is_written.load(Ordering::Relaxed), answered, stale }
}
