//! Records which node leads when.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::Role;
use parking_lot::Mutex;
use rpc_core::peer::Peer;

use crate::chronicle::{NodeState, Span};
use crate::cluster::leadership::Terms;
use crate::cluster::{Cluster, status};
use crate::workload::Recorder;

/// Pause between two requests to a node.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs `work`, and returns its result with the leaders of that time.
pub(super) async fn during<C: Cluster, T>(
    cluster: &C,
    admin: &Peer,
    recorder: &Recorder,
    work: impl Future<Output = T>,
) -> (T, Vec<Span>) {
    let polled = Mutex::new(Terms::default());
    let polls = join_all(cluster.nodes().into_iter().map(|node| poll(cluster, admin, node, &polled)));
    // A simulation records its leaders itself. Requests would change what a seed does.
    let result = tokio::select! {
        biased;
        result = work => result,
        _ = polls, if cluster.terms().is_none() => unreachable!("a cluster has nodes, and polls never end"),
    };

    let terms = cluster.terms().unwrap_or_else(|| polled.into_inner());
    let spans = terms.0.into_iter().map(|((term, node), time)| Span {
        node,
        state: NodeState::Leader,
        label: format!("term {term}"),
        from: recorder.time_of(time.start),
        to: recorder.time_of(time.end),
    });
    (result, spans.collect())
}

async fn poll<C: Cluster>(cluster: &C, admin: &Peer, node: u64, terms: &Mutex<Terms>) {
    let clock = cluster.clock();
    loop {
        if let Ok(status) = status(cluster, admin, node).await
            && status.role == Role::Leader
        {
            terms.lock().record(status.term, node, clock.now());
        }
        clock.sleep(PAUSE).await;
    }
}
