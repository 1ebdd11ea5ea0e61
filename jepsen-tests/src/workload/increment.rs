//! Increments counters from several clients, and watches each counter. Every write of unknown outcome is resolved, so the
//! sums must be exact. One client has all watches, and parks most of them in a wait set.

mod bounds;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use kv_client::api::{At, KeyRange, KvError, Resolved, Transaction, Wanted, WriteReply};
use kv_client::{Refusal, Token, WriteError};
use parking_lot::Mutex;

use super::Worker;

/// Number of counters. A client parks its watches from the 17th on.
const COUNTERS: u64 = 32;
/// Maximum time for a request, or for the last change of a watch, after the faults.
const LAST_WAIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Key, and what the clients know about it. Each increment adds 1.
#[derive(Default)]
struct Counter {
    key: String,
    committed: AtomicI64,
    /// Number of increments whose outcome could not be resolved.
    unknown: AtomicI64,
    /// New values that were answered.
    answered: Mutex<BTreeSet<i64>>,
    /// Last value that its watch has seen.
    watched: AtomicI64,
}

pub(super) async fn run(mut worker: Worker) {
    let counter =
        |number| Counter { key: worker.recorder.key(&format!("sum{number}")), ..Counter::default() };
    let counters: Vec<Counter> = (0..COUNTERS).map(counter).collect();
    let writers = [worker.client.clone(), worker.other.clone()].map(|client| worker.with_client(client));
    let bounded = [worker.client.clone(), worker.other.clone()].map(|client| worker.with_client(client));
    let work = async {
        let writing = join_all(writers.map(|writer| write(writer, &counters)));
        join(writing, bounds::run(&worker, bounded)).await;
        conclude(&worker, &counters).await;
    };
    tokio::select! {
        biased;
        () = work => {}
        _ = join_all(counters.iter().map(|counter| watch(&worker, counter))) => {}
    }
}

/// Increments the first counter, for which the writers compete, together with another one.
async fn write(mut worker: Worker, counters: &[Counter]) {
    while !worker.is_over() {
        let both = [&counters[0], &counters[1 + worker.random.below(COUNTERS - 1) as usize]];
        let (_, client) = worker.any_node();
        let sent = client.commit(Transaction::default()).increment(both[0].key.clone(), 1);
        let is_committed = match sent.increment(both[1].key.clone(), 1).await {
            Ok(counted) => {
                for (counter, value) in both.iter().zip(counted.values) {
                    if !counter.answered.lock().insert(value) {
                        worker
                            .recorder
                            .contradiction(format!("two increments of {} got {value}", counter.key));
                    }
                }
                Some(true)
            }
            Err(WriteError::NotCommitted(_)) => Some(false),
            Err(WriteError::Unknown(token)) => resolve(&worker, &token).await,
        };
        for counter in both {
            counter.committed.fetch_add(i64::from(is_committed == Some(true)), Ordering::Relaxed);
            counter.unknown.fetch_add(i64::from(is_committed.is_none()), Ordering::Relaxed);
        }
        worker.rest().await;
    }
}

/// Returns whether a write is committed, if that can be learned.
async fn resolve(worker: &Worker, token: &Token) -> Option<bool> {
    match worker.client.with_timeout(LAST_WAIT).resolve(token).await {
        Ok(Resolved::Settled(reply)) => Some(matches!(reply, WriteReply::Committed { .. })),
        Ok(Resolved::Unknowable(_)) | Err(_) => None,
    }
}

/// Checks for ever that a counter takes each value once.
async fn watch(worker: &Worker, counter: &Counter) {
    let clock = worker.recorder.clock();
    loop {
        clock.sleep(RETRY_PAUSE).await;
        let Ok((value, at)) = read(worker, &counter.key).await else { continue };
        counter.watched.store(value, Ordering::Relaxed);
        let mut changes = worker.client.follow(KeyRange::of_key(counter.key.clone()), at, false);
        loop {
            match changes.next().await {
                Ok(changes) => {
                    for change in changes {
                        let value = number(change.item.and_then(|item| item.value));
                        let before = counter.watched.swap(value, Ordering::Relaxed);
                        if value != before + 1 {
                            worker
                                .recorder
                                .contradiction(format!("{} went from {before} to {value}", counter.key));
                        }
                    }
                }
                Err(Refusal::Node(KvError::Compacted { .. })) => break,
                Err(_) => clock.sleep(RETRY_PAUSE).await,
            }
        }
    }
}

/// Compares each counter with the outcomes of its increments, and with its watch.
async fn conclude(worker: &Worker, counters: &[Counter]) {
    let clock = worker.recorder.clock();
    for counter in counters {
        let key = &counter.key;
        let value = match read(worker, &counter.key).await {
            Ok((value, _)) => value,
            Err(refusal) => return worker.recorder.contradiction(format!("{key} cannot be read: {refusal}")),
        };
        let committed = counter.committed.load(Ordering::Relaxed);
        let unknown = counter.unknown.load(Ordering::Relaxed);
        let summary =
            format!("{key} is {value} after {committed} committed and {unknown} unknown increments");
        clock.trace(|| summary.clone());
        if !(committed..=committed + unknown).contains(&value) {
            worker.recorder.contradiction(summary);
        }

        let end = clock.now() + LAST_WAIT;
        while counter.watched.load(Ordering::Relaxed) < value {
            if clock.now() >= end {
                return worker.recorder.contradiction(format!("the watch of {key} never saw {value}"));
            }
            clock.sleep(RETRY_PAUSE).await;
        }
    }
}

async fn read(worker: &Worker, key: &str) -> Result<(i64, At), Refusal> {
    let client = worker.client.with_timeout(LAST_WAIT);
    let (mut items, at) = client.read_all(KeyRange::of_key(key.to_owned()), Wanted::Values).await?;
    Ok((number(items.pop().and_then(|item| item.value)), at))
}

/// Returns the number in a value. Other text gives one that fails every check.
fn number(value: Option<Bytes>) -> i64 {
    value.map_or(0, |text| String::from_utf8_lossy(&text).parse().unwrap_or(i64::MIN))
}
