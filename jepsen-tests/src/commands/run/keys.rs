//! Keys of a run in a store that has other users. They have a prefix of their own, and are removed afterwards.

use std::time::Duration;

use jepsen_tests::cluster::{Cluster, ClusterError};
use kv_client::api::{KeyRange, Operation, Transaction};
use kv_client::{Client, Endpoint};
use rpc_core::runtime::Runtime;

/// Time after its planned end from which a run counts as killed, so that another one removes its keys.
const GRACE: Duration = Duration::from_secs(3_600);
/// Longest time that a client of the run spends on an operation.
const OPERATION_TIME_MAX: Duration = Duration::from_secs(3);
const DELETE_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the prefix of a new run. It begins with the time at which its keys become leftovers.
pub(super) fn prefix(runtime: &Runtime, duration: Duration) -> String {
    let expiry_s = runtime.wall_ms() / 1_000 + (duration + GRACE).as_secs();
    format!("{}-{:08x}/", stem(expiry_s), runtime.random_u64() as u32)
}

fn stem(unix_s: u64) -> String {
    format!("jepsen-tests/run-{unix_s:010}")
}

/// Removes the keys below `prefix`, and those of runs that were killed. Unless the run `is_complete`, its last writes may
/// still be under way.
pub(super) async fn remove<C: Cluster>(
    cluster: &C,
    prefix: &str,
    is_complete: bool,
) -> Result<(), ClusterError> {
    let (runtime, peer) = cluster.client(0)?;
    let endpoints = cluster.nodes().into_iter().map(|node| Endpoint::from(cluster.address(node)));
    let client = Client::builder(runtime.clone(), peer).endpoints(endpoints).timeout(DELETE_TIMEOUT).build();
    if !is_complete {
        runtime.sleep(OPERATION_TIME_MAX).await;
    }
    let leftovers = KeyRange { from: stem(0).into(), to: Some(stem(runtime.wall_ms() / 1_000).into()) };
    for keys in [KeyRange::of_prefix(prefix.to_owned()), leftovers] {
        let deleted = client.commit(Transaction::default().then(Operation::Delete { keys })).await;
        deleted
            .committed()
            .map_err(|error| ClusterError(format!("the keys below {prefix} stay: {error}")))?;
    }
    Ok(())
}
