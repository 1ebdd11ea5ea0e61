//! Watches, and the time from the answer to a put until each watch of its key reports it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hdrhistogram::Histogram;
use kv_client::api::{At, Consistency, KeyRange, KvError};
use kv_client::{Client, Reason, Refusal};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Notify;

use super::connections::Connections;
use super::run::Run;
use super::tally::{latencies, record};
use crate::cli::common::read;

/// Watches of a run. Watch `i` follows key `i`. If there are more watches than keys, they continue with the
/// first key.
pub(super) struct WatchLatency {
    watches: u64,
    keys: u64,
    state: Mutex<State>,
    /// Notified after each report of a watch.
    reported: Notify,
}

/// Result of the watches.
pub(super) struct Watched {
    pub(super) watches: u64,
    pub(super) delays: Histogram<u64>,
    /// Number of changes that were not reported in time.
    pub(super) missing: u64,
    /// Reason of the last failed request of a watch.
    pub(super) failure: Option<Reason>,
}

struct State {
    /// Time of the answer to the put of each revision, for the latest puts.
    answers: BTreeMap<u64, Instant>,
    /// Last entry that was removed from `answers`.
    dropped: Option<(u64, Instant)>,
    delays: Histogram<u64>,
    /// Number of changes that the watches must report.
    due: u64,
    failure: Option<Reason>,
}

impl WatchLatency {
    /// Starts the watches, and waits until the node of each has answered a request. Returns `None` if there are
    /// none.
    pub(super) async fn start(
        run: &Arc<Run>,
        connections: &Connections,
        watches: u32,
    ) -> Result<Option<Arc<Self>>, Refusal> {
        if watches == 0 {
            return Ok(None);
        }
        let watch_latency = Arc::new(Self::new(watches.into(), run.keys));
        let no_keys = KeyRange { from: run.key(0), to: Some(run.key(0)) };
        let after = read::revision(connections.client(0), no_keys, Consistency::Linearizable).await?;
        let begun: Vec<_> = (0..watches)
            .map(|number| {
                let client = connections.client(number as usize).clone();
                let key = run.key(u64::from(number) % watch_latency.keys);
                let keys = KeyRange { to: Some([&key[..], b"\0"].concat().into()), from: key };
                let (watch_latency, run) = (Arc::clone(&watch_latency), Arc::clone(run));
                run.runtime.clone().spawn("bench watch", async move {
                    let begun = read::revision(&client, keys.clone(), Consistency::Stale).await;
                    run.runtime.spawn("bench watch", {
                        let run = Arc::clone(&run);
                        async move { watch_latency.follow(&run, &client, keys, after).await }
                    });
                    begun.map(|_| ())
                })
            })
            .collect();
        for watch in begun {
            // If this request fails, it is repeated, and the next failure is reported.
            let _ = watch.await;
        }
        Ok(Some(watch_latency))
    }

    fn new(watches: u64, keys: u64) -> Self {
        Self { watches, keys, state: Mutex::new(State::new()), reported: Notify::new() }
    }

    /// Records that a put of key `index` was answered.
    pub(super) fn answered(&self, index: u64, revision: u64, now: Instant) {
        let watches = self.watches / self.keys + u64::from(index < self.watches % self.keys);
        self.state().answered(revision, now, watches);
    }

    /// Waits until every change has been reported, for at most [`DELIVERY_TIME`].
    pub(super) async fn finish(&self, runtime: &Runtime) -> Watched {
        let reports = async {
            while self.state().missing() > 0 {
                self.reported.notified().await;
            }
        };
        // The result says how many are missing then.
        let _ = runtime.timeout(DELIVERY_TIME, reports).await;
        let state = std::mem::replace(&mut *self.state(), State::new());
        Watched {
            watches: self.watches,
            missing: state.missing(),
            delays: state.delays,
            failure: state.failure,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Follows one range of keys until the process ends, or the watch is denied.
    async fn follow(&self, run: &Run, client: &Client, keys: KeyRange, after: At) {
        let watch_after = |after| client.follow(keys.clone(), after, false).outage_timeout(client.timeout());
        let mut watch = watch_after(after);
        loop {
            match watch.next().await {
                Ok(changes) => {
                    let now = run.runtime.now();
                    let mut state = self.state();
                    changes.iter().for_each(|change| state.on_change(change.revision, now));
                    drop(state);
                    self.reported.notify_one();
                }
                Err(refusal) if refusal.is_denial() => {
                    self.state().failure = Some(Reason::Refused(refusal));
                    return;
                }
                Err(refusal) => {
                    if let Refusal::Node(KvError::Compacted { after: revision }) = refusal {
                        // Changes that the node no longer has remain missing.
                        watch = watch_after(At { revision, ..after });
                    }
                    self.state().failure = Some(Reason::Refused(refusal));
                    run.runtime.sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

impl State {
    fn new() -> Self {
        Self { answers: BTreeMap::new(), dropped: None, delays: latencies(), due: 0, failure: None }
    }

    fn answered(&mut self, revision: u64, now: Instant, watches: u64) {
        self.due += watches;
        if watches > 0 {
            self.answers.insert(revision, now);
        }
        if self.answers.len() > ANSWERS_MAX {
            self.dropped = self.answers.pop_first();
        }
    }

    fn on_change(&mut self, revision: u64, now: Instant) {
        let dropped = self.dropped.filter(|(last, _)| revision <= *last).map(|(_, at)| at);
        // If a change is reported before its put is answered, the delay counts as zero. If its answer was
        // removed from the table, the delay is measured from a later answer.
        let answered = self.answers.get(&revision).copied().or(dropped).unwrap_or(now);
        record(&mut self.delays, now - answered);
    }

    fn missing(&self) -> u64 {
        self.due.saturating_sub(self.delays.len())
    }
}

/// Maximum number of answers in the table.
const ANSWERS_MAX: usize = 1_000_000;
/// Maximum time to wait for the last changes after the load.
const DELIVERY_TIME: Duration = Duration::from_secs(10);
/// Pause before a failed watch is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_counts_from_the_answer() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut state = State::new();
        state.on_change(8, at(1));
        state.answered(8, at(3), 2);
        state.answered(9, at(5), 1);
        assert_eq!(state.missing(), 2);
        state.on_change(8, at(4));
        assert_eq!(
            (state.missing(), state.delays.max()),
            (1, 1_000),
            "one before the answer, one 1 ms after it"
        );
        assert_eq!(state.delays.min(), 0);
    }

    #[test]
    fn each_watch_of_a_key_has_to_tell_its_changes() {
        let watch_latency = WatchLatency::new(5, 2);
        let due = |index, revision| {
            watch_latency.answered(index, revision, Instant::from_nanos(0));
            watch_latency.state().due
        };
        assert_eq!((due(0, 1), due(1, 2)), (3, 5));
    }
}
