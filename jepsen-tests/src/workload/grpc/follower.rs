//! Records the changes of the keys with the client library, so that the order of the writes is known without the port.

use std::pin::pin;
use std::sync::atomic::{AtomicI64, Ordering};

use kv_client::Refusal;
use kv_client::api::{At, Item, KeyRange, KvError, Wanted};
use kv_http::testing::message::KeyValue;

use super::has_given_up;
use crate::checker::etcd::Timeline;
use crate::workload::Worker;

pub(super) struct Follower {
    worker: Worker,
    keys: KeyRange,
    timeline: Timeline,
}

impl Follower {
    /// Begins with the present state of the keys with `prefix`. Returns `None` if it cannot be read.
    pub(super) async fn begin(worker: &mut Worker, prefix: &str) -> Option<Self> {
        let mut worker = worker.with_client(worker.client.clone());
        let keys = KeyRange::of_prefix(prefix.to_owned());
        let timeline = present(&mut worker, &keys).await?;
        Some(Self { worker, keys, timeline })
    }

    /// Returns the revision up to which the changes are recorded.
    pub(super) fn revision(&self) -> i64 {
        self.timeline.last()
    }

    /// Records changes until `work` is done, and keeps `recorded` at their last revision.
    pub(super) async fn follow_during(&mut self, work: impl Future<Output = ()>, recorded: &AtomicI64) {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                () = &mut work => return,
                () = self.advance() => recorded.store(self.revision(), Ordering::Relaxed),
            }
        }
    }

    /// Records the changes up to the present revision, and hands them to the checker.
    pub(super) async fn finish(mut self) {
        let end = present(&mut self.worker, &self.keys).await.map_or(i64::MAX, |present| present.last());
        while self.revision() < end {
            if has_given_up(&self.worker) {
                self.worker
                    .recorder
                    .contradiction("the last changes of the gRPC clients cannot be read".to_owned());
                break;
            }
            self.advance().await;
        }
        self.worker.recorder.observe(|observed| observed.etcd.timelines.push(self.timeline));
    }

    /// Records the next changes. Dropping the future loses nothing.
    async fn advance(&mut self) {
        let after = At { cluster: None, revision: self.revision().cast_unsigned() };
        let mut changes = self.worker.client.follow(self.keys.clone(), after, false);
        match changes.poll().await {
            Ok(next) => {
                for change in next {
                    self.timeline.change(
                        change.revision.cast_signed(),
                        change.key,
                        change.item.map(key_value),
                    );
                }
                self.timeline.reach(changes.at().revision.cast_signed());
            }
            Err(Refusal::Node(KvError::Compacted { .. })) => {
                if let Some(next) = present(&mut self.worker, &self.keys).await {
                    let ended = std::mem::replace(&mut self.timeline, next);
                    self.worker.recorder.observe(|observed| observed.etcd.timelines.push(ended));
                }
            }
            Err(_) => {}
        }
        self.worker.rest().await;
    }
}

/// Returns a timeline that begins with the present state.
async fn present(worker: &mut Worker, keys: &KeyRange) -> Option<Timeline> {
    while !has_given_up(worker) {
        if let Ok((items, at)) = worker.client.read_all(keys.clone(), Wanted::Values).await {
            return Some(Timeline::new(at.revision.cast_signed(), items.into_iter().map(key_value)));
        }
        worker.rest().await;
    }
    None
}

fn key_value(item: Item) -> KeyValue {
    KeyValue {
        key: item.key,
        create_revision: item.created.cast_signed(),
        mod_revision: item.modified.cast_signed(),
        version: item.version.cast_signed(),
        value: item.value.unwrap_or_default(),
        lease: item.lease.unwrap_or_default().cast_signed(),
    }
}
