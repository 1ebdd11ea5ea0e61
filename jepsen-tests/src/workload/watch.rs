//! Watches the changes of all keys by all clients: none may be missing or repeated.

use std::time::Duration;

use kv_client::api::{
    At, Change, Consistency, KeyChange, KeyRange, KvError, ReadRequest, Wanted, WatchRequest,
};
use kv_client::{Client, Refusal};
use rpc_core::runtime::Instant;

use super::Worker;
use super::released::{self, Requests};
use crate::checker::watching::Watched;

pub(super) async fn run(mut worker: Worker) {
    let keys = KeyRange::of_prefix(worker.recorder.key(""));
    let clock = worker.recorder.clock().clone();
    let mut round = 0;
    while !worker.is_over() {
        // Half of the watches use a single node, which may have been away.
        let choice = worker.random.below(2 * worker.nodes.len() as u64) as usize;
        let client = worker.nodes.get(choice).map_or(&worker.client, |(_, client)| client).clone();
        let consistency = Consistency::Linearizable;
        let request = ReadRequest { keys: keys.clone(), at: None, limit: 1, what: Wanted::Keys, consistency };
        let Ok(now) = client.read(request).await else {
            worker.rest().await;
            continue;
        };

        let mut watched = Watched::new(keys.clone(), now.revision);
        let end =
            worker.end.time().min(clock.now() + Duration::from_millis(worker.random.between(1_000, 10_000)));
        match Requests::of_round(round) {
            Requests::Current => follow(&mut worker, &client, &mut watched, end).await,
            Requests::Released => poll(&mut worker, &client, &mut watched, end).await,
        }
        worker.recorder.watched(watched);
        round += 1;
    }
}

/// Collects changes until `end`, or until some are no longer kept.
async fn follow(worker: &mut Worker, client: &Client, watched: &mut Watched, end: Instant) {
    let clock = worker.recorder.clock().clone();
    let mut watch = client.follow(watched.keys.clone(), At { cluster: None, revision: watched.after }, false);
    let plain = |Change { key, item, revision, .. }| KeyChange {
        key,
        value: item.and_then(|item| item.value),
        revision,
    };
    loop {
        match clock.timeout_at(end, watch.next()).await {
            Ok(Ok(changes)) => watched.changes.extend(changes.into_iter().map(plain)),
            Ok(Err(Refusal::Node(KvError::Compacted { .. }))) | Err(_) => break,
            // No node answered; the watch continues where it was.
            Ok(Err(_)) => worker.rest().await,
        }
    }
    watched.upto = watch.at().revision;
}

/// Collects changes with `kv.watch` until `end`.
async fn poll(worker: &mut Worker, client: &Client, watched: &mut Watched, end: Instant) {
    let clock = worker.recorder.clock().clone();
    while clock.now() < end {
        let request = WatchRequest { keys: watched.keys.clone(), after: watched.upto, wait_ms: WAIT_MS };
        match clock.timeout_at(end, released::watch(client, request)).await {
            Ok(Some(reply)) => {
                watched.changes.extend(reply.changes);
                watched.upto = watched.upto.max(reply.revision);
            }
            Ok(None) => worker.rest().await,
            Err(_) => break,
        }
    }
}

/// Time for which a node may hold a request of `kv.watch`.
const WAIT_MS: u32 = 750;
