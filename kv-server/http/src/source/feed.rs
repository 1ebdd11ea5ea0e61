//! Changes of etcd: one watch of all keys.

use std::time::Duration;

use futures_util::FutureExt;
use kv_server_cluster::standby::source::{Changes, Feed, Reply, SourceError};
use kv_server_machine::record::Record;

use super::channel::{Channel, LARGE_TIMEOUT, check_header};
use super::connection::{Answers, Failure};
use super::{Etcd, LEAST_KEY, version_of};
use crate::etcd::message::event::EventType;
use crate::etcd::message::{WatchCreateRequest, WatchRequest, WatchResponse};

/// Watch that begins when it is first read.
pub(super) struct EtcdFeed<'a> {
    etcd: &'a Etcd,
    /// Revision of the first changes.
    start: u64,
    watch: Option<Watch<'a>>,
    /// Revision of the last change.
    revision: u64,
}

struct Watch<'a> {
    channel: &'a Channel,
    answers: Answers,
}

impl<'a> EtcdFeed<'a> {
    pub(super) fn new(etcd: &'a Etcd, revision: u64) -> Self {
        // The start 0 would mean the present.
        Self { etcd, start: revision.max(1), watch: None, revision: 0 }
    }

    async fn open(&self, channel: &'a Channel) -> Result<Watch<'a>, SourceError> {
        // This also renews the token.
        self.etcd.head_at(channel).await?;
        Ok(Watch { channel, answers: begin_watch(channel, self.start).await? })
    }

    /// Waits for changes, and adds those that have arrived by then.
    async fn read(&mut self, answers: &mut Answers) -> Result<Changes, SourceError> {
        let mut changes = Changes::default();
        let mut size = 0;
        while size < BATCH_SIZE {
            let answer = if changes.records.is_empty() {
                answers.next().await
            } else if let Some(answer) = answers.next().now_or_never() {
                answer
            } else {
                break;
            };
            size += self.add(answer?.ok_or_else(ended)?, &mut changes)?;
        }
        Ok(changes)
    }

    /// Adds the events of an answer. Returns their size in bytes.
    fn add(&mut self, answer: WatchResponse, changes: &mut Changes) -> Result<usize, SourceError> {
        if answer.compact_revision != 0 {
            return Err(SourceError::Compacted);
        }
        if answer.canceled {
            return Err(Failure::Status {
                code: 0,
                message: format!("the watch was canceled: {}", answer.cancel_reason),
            }
            .into());
        }
        if answer.events.is_empty() {
            return Ok(0);
        }
        check_header(self.etcd.pair, answer.header)?;
        // Only an answer that is divided into fragments can end within a revision.
        changes.is_whole = !answer.fragment;
        let mut size = 0;
        for event in answer.events {
            let is_delete = event.r#type() == EventType::Delete;
            let key = version_of(event.kv.unwrap_or_default());
            if key.modified != self.revision {
                self.revision = key.modified;
                changes.records.push(Record::Revision { revision: key.modified, time_ms: 0 });
            }
            size += key.key.len() + key.value.len() + EVENT_OVERHEAD;
            changes.records.push(if is_delete { Record::Deleted(key.key) } else { Record::Key(key) });
        }
        Ok(size)
    }
}

impl Feed for EtcdFeed<'_> {
    fn next(&mut self) -> Reply<'_, Changes> {
        Box::pin(async {
            let etcd = self.etcd;
            let mut watch = match self.watch.take() {
                Some(watch) => watch,
                None => {
                    let feed = &*self;
                    etcd.at_any(|channel| feed.open(channel)).await?
                }
            };
            let changes = tokio::select! {
                biased;
                changes = self.read(&mut watch.answers) => changes,
                error = failure_of(etcd, watch.channel) => Err(error),
            };
            let changes = changes.map_err(|error| error.at(watch.channel.url()))?;
            self.watch = Some(watch);
            Ok(changes)
        })
    }
}

/// A feed ends because something has failed, and its member may be the reason.
impl Drop for EtcdFeed<'_> {
    fn drop(&mut self) {
        self.etcd.endpoints.move_on();
    }
}

/// Completes when a member fails to read. One that is paused or cut off leaves its watches open and silent.
async fn failure_of(etcd: &Etcd, channel: &Channel) -> SourceError {
    let mut has_failed = false;
    loop {
        etcd.runtime.sleep(ALIVE_INTERVAL).await;
        match etcd.head_at(channel).await {
            Ok(_) => has_failed = false,
            // A member that loads a long history for this watch may be slow once.
            Err(error) if std::mem::replace(&mut has_failed, true) => return error,
            Err(_) => {}
        }
    }
}

/// Returns the revision of the last compaction, which is above `revision`. etcd tells it only to a watch.
pub(super) async fn compacted_revision(channel: &Channel, revision: u64) -> Result<u64, SourceError> {
    let mut answers = begin_watch(channel, revision).await?;
    loop {
        let answer: WatchResponse = channel.within(LARGE_TIMEOUT, answers.next()).await?.ok_or_else(ended)?;
        if answer.compact_revision != 0 {
            return Ok(answer.compact_revision.unsigned_abs());
        }
        if answer.canceled || !answer.events.is_empty() {
            return Err(SourceError::Compacted);
        }
    }
}

async fn begin_watch(channel: &Channel, start: u64) -> Result<Answers, Failure> {
    let watch = WatchCreateRequest {
        key: LEAST_KEY,
        range_end: LEAST_KEY,
        start_revision: start.cast_signed(),
        fragment: true,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { create_request: Some(watch), ..WatchRequest::default() };
    let connection = channel.for_stream().await?;
    channel.within(LARGE_TIMEOUT, connection.send("etcdserverpb.Watch/Watch", &request)).await
}

fn ended() -> SourceError {
    SourceError::Unavailable("the watch has ended".to_owned())
}

/// Time without changes after which the member is asked whether it serves.
const ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Size in bytes of the changes at which no further answer is added to them.
const BATCH_SIZE: usize = 1 << 20;
/// Approximate memory in bytes of a change besides its key and value.
const EVENT_OVERHEAD: usize = 200;
