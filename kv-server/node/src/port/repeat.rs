//! Further attempts of a request that the node cannot serve at the moment, for example during an election. A client over
//! UDP makes them itself, and a client of the port expects the node to wait.

use std::time::Duration;

use kv_client::api::KvError;
use kv_port::Error;
use rpc_core::rpc::retry::{Attempts, Backoff};
use rpc_core::runtime::{Instant, Runtime};

/// Repeats a request that may be served twice, until it is served or its time is over. Returns the last answer.
pub(super) async fn repeat<T, F: Future<Output = Result<T, Error>>>(
    runtime: &Runtime,
    deadline: Instant,
    attempt: impl Fn() -> F,
) -> Result<T, Error> {
    let mut pauses = Pauses::new(runtime, deadline);
    loop {
        let error = match attempt().await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        if !pauses.wait_after(&error).await {
            return Err(error);
        }
    }
}

/// Pauses between the attempts of one request.
pub(super) struct Pauses<'a> {
    runtime: &'a Runtime,
    attempts: Attempts,
    /// Time until which a member whose disk has space may take the lead.
    handed_over_by: Option<Instant>,
}

impl<'a> Pauses<'a> {
    pub(super) fn new(runtime: &'a Runtime, deadline: Instant) -> Self {
        let mut attempts = Attempts::new(deadline, BACKOFF);
        attempts.require(ATTEMPT_TIME_MIN);
        Self { runtime, attempts, handed_over_by: None }
    }

    /// Waits for the next attempt after one that failed. Returns false at once if another one would fail as well, or
    /// would not have enough time.
    pub(super) async fn wait_after(&mut self, error: &Error) -> bool {
        let now = self.runtime.now();
        let Some(pause) = self.pause_after(error, now) else { return false };
        if !self.attempts.has_time(now + pause) {
            return false;
        }
        self.runtime.sleep(pause).await;
        true
    }

    fn pause_after(&mut self, error: &Error, now: Instant) -> Option<Duration> {
        let Error::Store(error) = error else { return None };
        match error {
            KvError::Busy { retry_after_ms } => Some(Duration::from_millis(*retry_after_ms)),
            KvError::DiskFull { .. } if now >= *self.handed_over_by.get_or_insert(now + HAND_OVERS_TIME) => {
                None
            }
            KvError::DiskFull { .. }
            | KvError::NotLeader { .. }
            | KvError::NoQuorum
            | KvError::NotMember { .. }
            | KvError::Deadline
            | KvError::RecordsFull
            | KvError::Unknown => Some(self.attempts.pause(self.runtime)),
            // Only another node can help, and the client knows the others.
            KvError::Draining | KvError::Disk { .. } => None,
            KvError::TooLarge { .. }
            | KvError::EmptyKey
            | KvError::TooManyKeys { .. }
            | KvError::SessionsFull
            | KvError::SessionExpired
            | KvError::Stale
            | KvError::ForeignCluster { .. }
            | KvError::Compacted { .. }
            | KvError::Denied { .. } => None,
        }
    }
}

/// Pauses after refusals. An election takes several times the longest one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(160));
/// Minimum remaining time for another attempt. An attempt that is cut off by the deadline would make the outcome of a
/// write unknown that is certainly not committed.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(50);
/// Time for which a write is repeated while the leader's disk is full. Such a leader lets the next member lead within
/// half a second, so five members have led by then.
const HAND_OVERS_TIME: Duration = Duration::from_secs(2);
