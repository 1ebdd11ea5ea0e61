//! Turns for large answers: first come, first served.
//!
//! If a node sends a thousand large answers at the same time, all of them arrive late, and many after their
//! callers have given up. Therefore only a limited number of bytes is sent at once, and further requests wait
//! in order. A waiting request needs no memory for its answer: what it has read is dropped, and read again
//! when its turn comes.
//!
//! Answers of one packet never wait. Medium ones wait only for each other, not for large ones.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use kv_client_protocol::api::{GetReply, HistoryReply, Item, KvError, RangeReply, ReadReply, VersionsReply};
use rpc_core::rpc::scope;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Semaphore;

use crate::replica::refusal;
use crate::types::Error;

/// Limits on the answers that are being sent.
pub(crate) struct Turns {
    runtime: Runtime,
    medium: Queue,
    large: Queue,
}

/// Limit on the answers of one kind.
struct Queue {
    size_max: u32,
    /// One permit for each byte that may be sent. Callers wait for them in order.
    room: Arc<Semaphore>,
}

impl Queue {
    fn new(size_max: u64) -> Self {
        let size_max = u32::try_from(size_max).unwrap_or(u32::MAX);
        Self { size_max, room: Arc::new(Semaphore::new(size_max as usize)) }
    }
}

impl Turns {
    /// Creates the limits for a node whose unacknowledged answers may have `answers_size_max` bytes. A
    /// quarter of them is left for answers that have no turn.
    pub(crate) fn new(runtime: Runtime, answers_size_max: u64) -> Self {
        Self { runtime, medium: Queue::new(answers_size_max / 4), large: Queue::new(answers_size_max / 2) }
    }

    /// Returns the answer of `read` when it may be sent. `read` is called again if it had to wait.
    ///
    /// # Errors
    /// Fails if `read` does, or with [`KvError::Busy`] if its turn did not come before the deadline.
    pub(crate) async fn serve<T: AnswerSize, F: Future<Output = Result<T, Error>>>(
        &self,
        deadline: Instant,
        read: impl Fn() -> F,
    ) -> Result<T, Error> {
        let mut has_turn = false;
        loop {
            let answer = read().await?;
            let size = answer.size();
            if has_turn || self.begin(size) {
                return Ok(answer);
            }
            drop(answer);
            self.wait(size, deadline).await?;
            has_turn = true;
        }
    }

    /// Returns whether the handler may send an answer of `size` bytes now.
    pub(crate) fn begin(&self, size: usize) -> bool {
        if size <= SMALL_SIZE_MAX {
            return true;
        }
        let (room, size) = self.room(size);
        room.try_acquire_many_owned(size).map(scope::keep_with_answer).is_ok()
    }

    /// Waits until the handler may send an answer of `size` bytes.
    ///
    /// # Errors
    /// Fails with [`KvError::Busy`] at the deadline.
    pub(crate) async fn wait(&self, size: usize, deadline: Instant) -> Result<(), KvError> {
        let (room, size) = self.room(size);
        let turn = self.runtime.timeout_at(deadline, room.acquire_many_owned(size)).await;
        let busy = KvError::Busy { retry_after_ms: refusal::RETRY_AFTER_MS };
        turn.ok().and_then(Result::ok).map(scope::keep_with_answer).ok_or(busy)
    }

    /// Returns the limit for an answer of `size` bytes, and the number of permits that it needs.
    fn room(&self, size: usize) -> (Arc<Semaphore>, u32) {
        let Queue { size_max, room } = if size <= MEDIUM_SIZE_MAX { &self.medium } else { &self.large };
        // An answer above the limit is sent alone.
        (Arc::clone(room), u32::try_from(size).unwrap_or(u32::MAX).min(*size_max))
    }
}

/// Size of an answer that may be large.
pub(crate) trait AnswerSize {
    /// Returns the size of its keys and values in bytes.
    fn size(&self) -> usize;
}

impl AnswerSize for GetReply {
    fn size(&self) -> usize {
        self.value.as_ref().map_or(0, |found| found.value.len())
    }
}

impl AnswerSize for RangeReply {
    fn size(&self) -> usize {
        self.entries.iter().map(|entry| entry.key.len() + entry.value.as_ref().map_or(0, Bytes::len)).sum()
    }
}

impl AnswerSize for ReadReply {
    fn size(&self) -> usize {
        self.items.iter().map(size_of_item).sum()
    }
}

impl AnswerSize for VersionsReply {
    fn size(&self) -> usize {
        self.versions.iter().filter_map(|version| version.item.as_ref()).map(size_of_item).sum()
    }
}

impl AnswerSize for HistoryReply {
    fn size(&self) -> usize {
        self.versions.size()
    }
}

fn size_of_item(item: &Item) -> usize {
    item.key.len() + item.value.as_ref().map_or(0, Bytes::len)
}

/// Maximum size in bytes of an answer that fits one packet and is always sent.
const SMALL_SIZE_MAX: usize = 1_024;
/// Maximum size in bytes of an answer that does not wait for larger ones.
const MEDIUM_SIZE_MAX: usize = 64 << 10;
