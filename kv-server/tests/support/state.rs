//! Helpers of the tests in `state`.

use kv_client::api::{At, Consistency, KeyRange, Performed, ReadRequest, Transaction, Wanted};
use kv_client::{Client, CommitOutcome, Outcome};

use crate::support::cluster::{Cluster, key};

/// Returns a client of a cluster that supports history.
pub(crate) async fn ready(cluster: &Cluster) -> Client {
    let client = cluster.library();
    commit(&client, Transaction::default()).await;
    client
}

pub(crate) async fn commit(client: &Client, transaction: Transaction) -> Performed {
    match client.commit(transaction).await {
        CommitOutcome::Committed(performed) => performed,
        outcome => panic!("{outcome:?}"),
    }
}

pub(crate) async fn put(client: &Client, name: &str, value: &str) -> u64 {
    match client.put(key(name), key(value)).await {
        Outcome::Committed { revision, .. } => revision,
        outcome => panic!("{outcome:?}"),
    }
}

pub(crate) fn at(revision: u64) -> Option<At> {
    Some(At { cluster: None, revision })
}

pub(crate) fn read(keys: KeyRange, at: Option<At>) -> ReadRequest {
    ReadRequest { keys, at, limit: 1_000, what: Wanted::Values, consistency: Consistency::Linearizable }
}
