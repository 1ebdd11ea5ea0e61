//! Watches the changes of all keys by all clients: none may be missing or repeated.

use std::time::Duration;

use kv_client::Refusal;
use kv_client::api::{Consistency, KeyRange, KvError, RangeRequest};

use super::Worker;
use crate::checker::watching::Watched;

#[expect(deprecated, reason = "the released requests are checked too")]
pub(super) async fn run(mut worker: Worker) {
    let keys = KeyRange::of_prefix(worker.recorder.key(""));
    let clock = worker.recorder.clock().clone();
    while !worker.is_over() {
        // Half of the watches use a single node, which may have been away.
        let choice = worker.random.below(2 * worker.nodes.len() as u64) as usize;
        let client = worker.nodes.get(choice).map_or(&worker.client, |(_, client)| client).clone();
        let (limit, values, consistency) = (0, false, Consistency::Linearizable);
        let now = client.range(RangeRequest { keys: keys.clone(), limit, values, consistency }).await;
        let Ok(now) = now else {
            worker.rest().await;
            continue;
        };
        let mut watch = client.watch(keys.clone(), now.revision);
        let mut watched = Watched::new(keys.clone(), now.revision);
        let end =
            worker.end.time().min(clock.now() + Duration::from_millis(worker.random.between(1_000, 10_000)));
        loop {
            match clock.timeout_at(end, watch.next()).await {
                Ok(Ok(changes)) => watched.changes.extend(changes),
                Ok(Err(Refusal::Node(KvError::Compacted { .. }))) | Err(_) => break,
                // No node answered; the watch continues where it was.
                Ok(Err(_)) => worker.rest().await,
            }
        }
        watched.upto = watch.revision();
        worker.recorder.watched(watched);
    }
}
