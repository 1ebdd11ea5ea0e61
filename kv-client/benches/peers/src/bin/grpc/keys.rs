//! Keys and values of the loads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, ensure};
use kv_bench::message::{Done, Operation, PutRequest, RangeRequest, TxnRequest, TxnResponse};
use prost::bytes::Bytes;
use tokio::task::JoinSet;

use crate::cluster::Cluster;

/// Returns the key of an object below `prefix`.
pub fn key(prefix: &str, index: u64) -> Bytes {
    format!("{prefix}{index:08}").into()
}

/// Returns the first key behind all that begin with `prefix`, which ends with a letter or a slash.
pub fn end_of(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// Returns a value that begins with `stamp`.
pub fn value(stamp: u64, size: usize) -> Bytes {
    let mut value = vec![b'.'; size];
    value[..8].copy_from_slice(&stamp.to_be_bytes());
    value.into()
}

/// Creates objects below `prefix`, many in each transaction, and waits until every member has applied them.
pub async fn fill(cluster: &Cluster, prefix: &'static str, count: u64, size: usize) -> Result<()> {
    let (next, chunk) = (Arc::new(AtomicU64::new(0)), (CHUNK_SIZE_MAX / size as u64).clamp(1, CHUNK_MAX));
    let mut fillers = JoinSet::new();
    for connection in cluster.connect(FILLERS).await? {
        let next = Arc::clone(&next);
        fillers.spawn(async move {
            loop {
                let begin = next.fetch_add(chunk, Ordering::Relaxed);
                if begin >= count {
                    return Ok::<_, anyhow::Error>(());
                }
                let put = |index| Operation {
                    put: Some(PutRequest {
                        key: key(prefix, index),
                        value: value(index, size),
                        prev_kv: false,
                    }),
                    ..Operation::default()
                };
                let success = (begin..count.min(begin + chunk)).map(put).collect();
                let request = TxnRequest { success, ..TxnRequest::default() };
                let answer: TxnResponse = connection.ask("/etcdserverpb.KV/Txn", &request).await?;
                ensure!(answer.succeeded, "a transaction without a condition was not performed");
            }
        });
    }
    while let Some(filler) = fillers.join_next().await {
        filler??;
    }
    let linearizable = RangeRequest { key: prefix.into(), ..RangeRequest::default() };
    for connection in cluster.members().await?.all() {
        let _: Done = connection.ask("/etcdserverpb.KV/Range", &linearizable).await?;
    }
    Ok(())
}

const FILLERS: usize = 8;
/// Maximum number of objects in a transaction.
const CHUNK_MAX: u64 = 100;
/// Maximum size of their values in bytes.
const CHUNK_SIZE_MAX: u64 = 256 << 10;
