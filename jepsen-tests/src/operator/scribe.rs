//! Client that adds what backups and standbys carry besides small puts: users, leases and large transactions.

use std::time::Duration;

use kv_client::api::{Attach, AuthChange, AuthChanged, KeyRange, Operation, Transaction};
use kv_client::{Client, CommitOutcome};

use super::staff::Operator;

/// Prefix of a key that is written before the user with the rest of its name is added.
pub(super) const ANNOUNCED: &str = "announced/";
/// Prefix of a key that is written after that.
pub(super) const ADDED: &str = "added/";

/// Write with the true times, in milliseconds since the Unix epoch, between which it was committed.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimedWrite {
    pub(super) revision: u64,
    pub(super) called_ms: u64,
    pub(super) answered_ms: u64,
}

/// Makes changes for `duration`, and returns the writes that were answered.
pub(super) async fn work(operator: &mut Operator, duration: Duration) -> Vec<TimedWrite> {
    let clock = operator.machines.clock();
    let client = operator.machines.cluster_client(operator.count);
    let end = clock.now() + duration;
    let mut writes = Vec::new();
    while clock.now() < end {
        let transaction = match operator.random.below(6) {
            0 => add_user(&client, format!("u{:x}", operator.random.below(u64::MAX))).await,
            1 => {
                let put =
                    Operation::put_with(format!("leased/{}", operator.random.below(4)), "", Attach::New);
                Transaction {
                    grant_ms: Some(operator.random.between(1_000, 20_000)),
                    ..Transaction::default().then(put)
                }
            }
            2 => many_puts(operator.random.below(100) as usize),
            3 => Transaction::default().then(Operation::Delete { keys: KeyRange::of_prefix("many/") }),
            _ => Transaction::default().then(Operation::put("scribe", clock.wall_ms().to_string())),
        };
        let called_ms = clock.wall_ms();
        // A transaction that changes nothing reports an earlier revision.
        let transaction = transaction.then(Operation::put("last", ""));
        if let CommitOutcome::Committed(performed) = client.commit(transaction).await {
            writes.push(TimedWrite { revision: performed.revision, called_ms, answered_ms: clock.wall_ms() });
        }
        clock.sleep(PAUSE).await;
    }
    writes
}

/// Writes revisions that fill more than one part of a segment, and deletes their keys again.
pub(super) async fn write_large(operator: &Operator) {
    let client = operator.machines.cluster_client(operator.count);
    let delete = Transaction::default().then(Operation::Delete { keys: KeyRange::of_prefix("many/") });
    for transaction in [many_puts(LARGE_VALUE_SIZE), many_puts(LARGE_VALUE_SIZE), delete] {
        // The checks compare with what the cluster has, whatever the outcome.
        let _ = client.commit(transaction).await;
    }
}

/// Announces and adds a user. Returns the transaction that records the result.
async fn add_user(client: &Client, name: String) -> Transaction {
    let announced = client.put(format!("{ANNOUNCED}{name}"), "").await.committed();
    let add = AuthChange::AddUser { name: name.clone(), password: None };
    if announced.is_ok() && matches!(client.change_auth(add).await, Ok(AuthChanged::Done { .. })) {
        return Transaction::default().then(Operation::put(format!("{ADDED}{name}"), ""));
    }
    Transaction::default()
}

fn many_puts(value_size: usize) -> Transaction {
    let value = bytes::Bytes::from(vec![b'v'; value_size]);
    (0..100).fold(Transaction::default(), |all, number| {
        all.then(Operation::put(format!("many/{number}"), value.clone()))
    })
}

const PAUSE: Duration = Duration::from_millis(200);
/// Size in bytes of each of a hundred values.
const LARGE_VALUE_SIZE: usize = 11_000;
