//! Keeps a few leases for as long as possible, and takes many short ones for their ids.

use std::time::Duration;

use futures_util::future::{join, join_all};
use kv_client::api::{Attach, KeyRange, Operation, RenewRequest, Transaction, Wanted};

use crate::checker::copies::Grant;
use crate::checker::leasing::{Leased, Sight};
use crate::workload::Worker;

pub(super) async fn run(mut worker: Worker) {
    let client = worker.client.clone();
    let holders: Vec<_> =
        (0..HOLDER_COUNT).map(|number| hold(worker.with_client(client.clone()), number)).collect();
    join(join_all(holders), take_ids(worker)).await;
}

async fn take_ids(mut worker: Worker) {
    while !worker.is_over() {
        grant(&worker, SHORT_TTL, None).await;
        worker.rest().await;
    }
}

/// Renews a lease until it has ended, and then takes the next one. The first holder's leases have no key, so no
/// revision shows them to the follower.
async fn hold(mut worker: Worker, number: u64) {
    let recorder = worker.recorder.clone();
    let key = format!("held/{number}");
    while !worker.is_over() {
        worker.rest().await;
        let Ok(read) = worker.client.read_all(KeyRange::of_key(key.clone()), Wanted::Keys).await else {
            continue;
        };
        let Some(cluster) = read.1.cluster else { continue };
        let call = recorder.now();
        let Some(lease) = grant(&worker, HELD_TTL, (number > 0).then_some(&key)).await else { continue };
        let ttl = HELD_TTL.as_nanos() as u64;
        let granted = recorder.now();
        let mut leased = Leased { key: key.clone(), ttl, granted, extended: vec![call], ..Leased::default() };
        while !worker.is_over() && !leased.is_over() {
            recorder.clock().sleep(RENEWAL_INTERVAL).await;
            let call = recorder.now();
            match worker.client.renew(RenewRequest { cluster, lease }).await {
                Ok(renewed) if renewed.ttl_ms.is_some() => leased.extended.push(call),
                Ok(_) => leased.see(Sight { call, ret: recorder.now(), exists: false }),
                Err(_) => {}
            }
        }
        recorder.observe(|observed| observed.leased.push(leased));
    }
}

async fn grant(worker: &Worker, ttl: Duration, key: Option<&str>) -> Option<u64> {
    let mut transaction = Transaction { grant_ms: Some(ttl.as_millis() as u64), ..Transaction::default() };
    if let Some(key) = key {
        transaction = transaction.then(Operation::put_with(key.to_owned(), "held", Attach::New));
    }
    let call = worker.recorder.now();
    let lease = worker.client.commit(transaction).await.committed().ok()?.lease?;
    let grant = Grant { lease, call, ret: worker.recorder.now() };
    worker.recorder.observe(|observed| observed.copies.grants.push(grant));
    Some(lease)
}

const HOLDER_COUNT: u64 = 3;
/// Time to live of the leases that are kept: longer than most switches, and shorter than the time before one.
const HELD_TTL: Duration = Duration::from_secs(4);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(1_000);
const SHORT_TTL: Duration = Duration::from_secs(1);
