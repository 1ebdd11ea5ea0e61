//! Clients for two clusters of which one follows the other. They run beside those of other workloads.

mod leases;
mod states;
mod users;

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, join4};
use kv_client::Client;
use kv_client::api::{KeyRange, Operation, Transaction};

pub(crate) use self::states::{read_during_copy, watch};
pub(super) use self::users::UserChange;
use super::{KeyWrite, Worker};
use crate::checker::loss::Loss;

pub(super) async fn run(mut worker: Worker) {
    let client = worker.client.clone();
    let mut fork = || worker.with_client(client.clone());
    join4(states::read(fork()), leases::run(fork()), users::run(fork()), change_ranges(fork())).await;
}

/// Puts several keys at once, and deletes ranges of them. The watchers show what happened.
async fn change_ranges(mut worker: Worker) {
    let key = |number: u64| Bytes::from(format!("range/{number}"));
    let mut count = 0u64;
    while !worker.is_over() {
        count += 1;
        let first = worker.random.below(RANGE_KEY_COUNT);
        let end = worker.random.between(first + 1, RANGE_KEY_COUNT);
        let mut transaction = Transaction::default();
        if worker.random.below(3) == 0 {
            let keys = KeyRange { from: key(first), to: Some(key(end)) };
            transaction = transaction.then(Operation::Delete { keys });
        } else {
            for number in first..end {
                transaction =
                    transaction.then(Operation::put(key(number), format!("{count:0RANGE_VALUE_SIZE$}")));
            }
        }
        let _ = worker.client.commit(transaction).await;
        worker.rest().await;
    }
}

/// Tries to write large values in one revision, through one of `nodes`. The watchers and readers of states leave them
/// out, so only the comparisons of the whole sites check them.
pub(crate) async fn write_large(worker: &mut Worker, nodes: &[u64]) {
    let mut transaction = Transaction::default();
    for number in 0..LARGE_KEY_COUNT {
        let value = vec![worker.random.below(256) as u8; LARGE_VALUE_SIZE];
        transaction = transaction.then(Operation::put(format!("{LARGE_PREFIX}{number}"), value));
    }
    if let Some(node) = worker.random.pick(nodes) {
        let _ = direct(worker, *node).commit(transaction).await;
    }
}

/// Returns the client that uses only this node.
pub(crate) fn direct(worker: &Worker, node: u64) -> &Client {
    &worker.nodes.iter().find(|(number, _)| *number == node).expect("each node has a client").1
}

/// Returns a task that writes through one node at short intervals, without waiting for the answers.
pub(crate) fn rush(worker: &mut Worker, node: u64) -> impl Future<Output = ()> + use<> {
    let recorder = worker.recorder.clone();
    let client = direct(worker, node).clone();
    async move {
        let write = async |number: u32| {
            recorder.clock().sleep(RUSH_INTERVAL * number).await;
            let process = recorder.process();
            let key = format!("rush/{}", number % RUSH_KEY_COUNT);
            recorder.write(&client, process, &key, KeyWrite::Put(process.to_string().into())).await;
        };
        join_all((0..RUSH_WRITE_COUNT).map(write)).await;
    }
}

/// Reads every key of the history and the users once more, so that a write that was lost in a switch shows.
pub(crate) async fn read_last(worker: &mut Worker, loss: Option<&Loss>) {
    let process = worker.recorder.process();
    for key in worker.recorder.keys() {
        worker.recorder.get(&worker.client, process, None, &key).await;
    }
    users::check(worker, loss).await;
}

/// Number of keys of [`change_ranges`]. With one digit, they are in the order of their numbers.
const RANGE_KEY_COUNT: u64 = 9;
/// Size in bytes of their values, which fill a small history.
const RANGE_VALUE_SIZE: usize = 200;
/// Beginning of the keys with large values. All other keys are below it.
const LARGE_PREFIX: &str = "~large/";
const LARGE_KEY_COUNT: u64 = 3;
/// Size in bytes of each large value. Together they exceed the 512 KiB of a follower's step.
const LARGE_VALUE_SIZE: usize = 180 << 10;
const RUSH_WRITE_COUNT: u32 = 40;
const RUSH_KEY_COUNT: u32 = 8;
const RUSH_INTERVAL: Duration = Duration::from_millis(20);
