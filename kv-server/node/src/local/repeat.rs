//! The HTTP server's one loop of attempts, for reads and writes. The node may be unable to serve a request at the moment, for example
//! during an election. A client over UDP then tries again itself, but a client of the HTTP server expects the node to wait.

use std::time::Duration;

use kv_client_protocol::api::KvError;
use rpc_core::rpc::retry::{Attempts, Backoff};
use rpc_core::runtime::{Instant, Runtime};

use crate::types::Error;

/// Attempt that was not served.
pub enum Failure {
    /// The error decides whether another attempt follows, and after which pause.
    Usual(Error),
    /// The cause is removed, so another attempt follows at once if there is time.
    Mended(Error),
    /// No other attempt may follow.
    Final(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Usual(error)
    }
}

/// Repeats a request until it is served or its time is over. Returns the last answer.
///
/// A plain [`Error`] is repeated even if its attempt may have had an effect. A request that must not be served twice
/// needs a name, or has to report such an error as [`Failure::Final`].
pub(super) async fn repeat<T, E: Into<Failure>, F: Future<Output = Result<T, E>>>(
    runtime: &Runtime,
    deadline: Instant,
    attempt: impl Fn() -> F,
) -> Result<T, Error> {
    let mut pauses = Pauses::new(runtime, deadline);
    loop {
        let failure = match attempt().await {
            Ok(answer) => return Ok(answer),
            Err(failure) => failure.into(),
        };
        pauses.wait_after(failure).await?;
    }
}

/// Pauses between the attempts of one request.
struct Pauses<'a> {
    runtime: &'a Runtime,
    deadline: Instant,
    attempts: Attempts,
    /// Time until which a member whose disk has space may take the lead.
    handed_over_by: Option<Instant>,
}

impl<'a> Pauses<'a> {
    fn new(runtime: &'a Runtime, deadline: Instant) -> Self {
        let mut attempts = Attempts::new(deadline, BACKOFF);
        attempts.require(ATTEMPT_TIME_MIN);
        Self { runtime, deadline, attempts, handed_over_by: None }
    }

    /// Waits for the next attempt. Returns the error at once if another one would fail as well, or would not have enough time.
    async fn wait_after(&mut self, failure: Failure) -> Result<(), Error> {
        let now = self.runtime.now();
        let error = match failure {
            Failure::Usual(error) => error,
            Failure::Mended(_) if now < self.deadline => return Ok(()),
            Failure::Mended(error) | Failure::Final(error) => return Err(error),
        };

        match self.pause_after(&error, now) {
            Some(pause) if self.attempts.has_time(now + pause) => {
                self.runtime.sleep(pause).await;
                Ok(())
            }
            _ => Err(error),
        }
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
