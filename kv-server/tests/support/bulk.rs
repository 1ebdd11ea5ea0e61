//! Helpers of the tests in `bulk`.

use bytes::Bytes;
use kv_client::api::{
    At, Attach, CHANGED_KEYS_MAX, Consistency, KeyRange, KvClient, Operation, PAGE_COUNT_MAX, Performed,
    ReadRequest, Transaction, Wanted,
};
use kv_client::{Client, CommitOutcome};

use crate::support::cluster::{CALL, Cluster, address};

pub(crate) const COUNT: u64 = CHANGED_KEYS_MAX as u64 + 100;

pub(crate) async fn commit(client: &Client, transaction: Transaction) -> Performed {
    match client.commit(transaction).await {
        CommitOutcome::Committed(performed) => performed,
        outcome => panic!("{outcome:?}"),
    }
}

pub(crate) async fn grant(client: &Client, ttl_ms: u64) -> u64 {
    commit(client, Transaction { grant_ms: Some(ttl_ms), ..Transaction::default() }).await.lease.unwrap()
}

/// Returns the name of a key. Those of one lease need more than one page.
pub(crate) fn name(number: u64) -> Bytes {
    format!("many/{number:05}/{}", "-".repeat(60)).into()
}

/// Puts `count` keys. Returns the last revision.
pub(crate) async fn fill(client: &Client, count: u64, lease: Attach) -> u64 {
    let mut revision = 0;
    for first in (0..count).step_by(128) {
        let puts = (first..count.min(first + 128)).map(|number| Operation::put_with(name(number), "", lease));
        revision = commit(client, puts.fold(Transaction::default(), Transaction::then)).await.revision;
    }
    revision
}

/// Returns the number of these keys that one node has at a revision, or now.
pub(crate) async fn count(cluster: &Cluster, node: u64, revision: Option<u64>) -> Option<u64> {
    let mut request = ReadRequest {
        keys: KeyRange::of_prefix("many/"),
        at: revision.map(|revision| At { cluster: None, revision }),
        limit: PAGE_COUNT_MAX,
        what: Wanted::Count,
        consistency: Consistency::Stale,
    };
    let node = KvClient::new(cluster.client.remote(address(node)));
    let mut count = 0;
    loop {
        let page = node.read(request.clone()).timeout(CALL).await.ok()?;
        count += page.count;
        let Some(next) = page.next else { return Some(count) };
        request.keys.from = next;
        request.at = Some(At { cluster: None, revision: page.revision });
    }
}
