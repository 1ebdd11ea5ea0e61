//! Sends bursts of new keys against quotas, and checks the bound in docs/guides/space.md. Each node has a prefix that is written
//! only through it, and all nodes share another one.

use std::time::Duration;

use futures_util::future::{join, join_all};
use kv_client::api::{KeyRange, Operation, Transaction, Wanted};
use kv_client::{Client, Outcome};
use kv_server::server::PrefixQuota;

use super::Worker;

const SHARED_PREFIX: &str = "quota/all/";
const SHARED_KEYS_MAX: u64 = 32;
const OWN_KEYS_MAX: u64 = 4;
/// Number of puts that go to one node at once.
const BURST: u64 = 6;
/// Time after which an impatient caller drops its put.
const PATIENCE_MAX: Duration = Duration::from_millis(20);
const ROUND_PAUSE: Duration = Duration::from_millis(300);

/// Returns the quotas that all of these nodes must have.
pub(crate) fn quotas(nodes: &[u64]) -> Vec<PrefixQuota> {
    let quota =
        |prefix: String, max| PrefixQuota { prefix: prefix.into(), keys_max: Some(max), bytes_max: None };
    let own = nodes.iter().map(|node| quota(own_prefix(*node), OWN_KEYS_MAX));
    own.chain([quota(SHARED_PREFIX.to_owned(), SHARED_KEYS_MAX)]).collect()
}

fn own_prefix(node: u64) -> String {
    format!("quota/{node}/")
}

pub(super) async fn run(mut worker: Worker) {
    let nodes = worker.nodes.clone();
    let shared_bound = SHARED_KEYS_MAX + (nodes.len() as u64 - 1) * (SHARED_KEYS_MAX / 32 + 1);
    let writers = nodes.into_iter().map(|(node, client)| {
        let own = fill(worker.with_client(client.clone()), own_prefix(node), OWN_KEYS_MAX);
        let shared = fill(worker.with_client(client), SHARED_PREFIX.to_owned(), shared_bound);
        join(own, shared)
    });
    let refusals = join_all(writers).await;
    if refusals.iter().all(|(own, shared)| own + shared == 0) {
        worker.recorder.contradiction("no quota has ever refused a write".to_owned());
    }
}

/// Fills a prefix through the worker's client again and again. Returns the number of puts that a quota has refused.
async fn fill(mut worker: Worker, prefix: String, bound: u64) -> usize {
    let mut refusals = 0;
    while !worker.is_over() {
        refusals += burst(&mut worker, &prefix).await;

        if let Ok((items, at)) =
            worker.other.read_all(KeyRange::of_prefix(prefix.clone()), Wanted::Keys).await
        {
            if items.len() as u64 > bound {
                worker.recorder.contradiction(format!(
                    "{prefix} has {} keys at revision {}, and may have {bound}",
                    items.len(),
                    at.revision
                ));
                break;
            }
            // Fewer than a burst adds, so the prefix stays nearly full. The outcome does not matter.
            let then = items.into_iter().take(2).map(|item| Operation::delete(item.key)).collect();
            let _ = worker.other.commit(Transaction { then, ..Transaction::default() }).await;
        }
        worker.recorder.clock().sleep(ROUND_PAUSE).await;
    }
    refusals
}

/// Sends new keys at once, and drops some of the puts early. Returns the number that a quota has refused.
async fn burst(worker: &mut Worker, prefix: &str) -> usize {
    let client: &Client = &worker.client;
    let mut puts = Vec::new();
    for _ in 0..BURST {
        let key = format!("{prefix}{:x}", worker.random.below(u64::MAX));
        let patience = match worker.random.below(4) {
            0 => Duration::from_micros(worker.random.below(PATIENCE_MAX.as_micros() as u64)),
            _ => 2 * client.timeout(),
        };
        puts.push(worker.recorder.clock().timeout(patience, client.put(key, "").into_future()));
    }
    let is_refused = |outcome: &Outcome| matches!(outcome, Outcome::NotCommitted(why) if why.to_string().contains("quota"));
    join_all(puts).await.into_iter().flatten().filter(is_refused).count()
}
