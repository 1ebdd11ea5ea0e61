//! Helpers of the tests in `sessions`.

use raft_node::command::Record;
use raft_node::outcome::{OpenOutcome, WriteOutcome};

use crate::support::cluster::{Cluster, PATIENCE, idle};

pub(crate) fn settled(outcome: WriteOutcome) -> Record {
    match outcome {
        WriteOutcome::Settled(record) => record,
        other => panic!("not settled: {other:?}"),
    }
}

/// Creates three nodes with space for `sessions_max` sessions. Also returns the leader.
pub(crate) fn with_room(seed: u64, sessions_max: usize) -> (Cluster, u64) {
    let mut cluster = Cluster::with(seed, 3, idle);
    cluster.sessions_max = sessions_max;
    cluster.start_all();
    let leader = cluster.leader();
    (cluster, leader)
}

/// Opens a session as a server does for a client. Returns its id and its lifetime in minutes.
pub(crate) fn open_for_client(cluster: &Cluster, number: u64, nonce: u128) -> Option<(u64, u64)> {
    let (opened, lifetime) = cluster.ask(number, PATIENCE, async move |node, deadline| {
        node.open_session_with_lifetime(nonce, deadline).await
    });
    match opened {
        OpenOutcome::Opened { session } => Some((session, lifetime.as_secs() / 60)),
        OpenOutcome::SessionsFull => None,
        other => panic!("{other:?}"),
    }
}
