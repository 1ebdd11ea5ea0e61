//! Load: clients that send one request after the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use indicatif::ProgressBar;
use kv_client::{Client, Outcome, Reason};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::random::SeededRandom;
use rpc_core::runtime::Instant;

use super::connections::Connections;
use super::run::Run;
use super::tally::{Tally, Unknown};
use super::watch_latency::WatchLatency;

/// Contents of the requests of a run. It does not determine which client sends them, or when.
pub(super) struct Load {
    run: Arc<Run>,
    gets_per_million: u32,
    value: Bytes,
}

/// Clients of one phase, with their common counters.
struct Phase {
    load: Arc<Load>,
    tally: Mutex<Tally>,
    pace: Option<Pace>,
    watch_latency: Option<Arc<WatchLatency>>,
}

/// Times at which requests are due: evenly distributed, for all clients together.
pub(super) struct Pace {
    begun: Instant,
    rate: u32,
    taken: AtomicU64,
}

impl Load {
    pub(super) fn new(run: &Arc<Run>, gets_percent: u8, value_size: u32) -> Self {
        let mut value = vec![0; value_size as usize];
        SeededRandom::new(run.runtime.random_u64()).fill(&mut value);
        Self { run: Arc::clone(run), gets_per_million: u32::from(gets_percent) * 10_000, value: value.into() }
    }

    /// Writes every key once, so that reads find a value.
    pub(super) async fn fill(self: &Arc<Self>, client: &Client, clients: u32) -> Result<(), Reason> {
        let next = Arc::new(AtomicU64::new(0));
        // Limits the number of large values in flight, because sending all of them at once would take longer.
        let writers = (FILL_SIZE / self.value.len().max(1)).clamp(1, clients.max(FILL_CLIENTS) as usize);
        let tasks: Vec<_> = (0..writers)
            .map(|_| {
                let (load, next, client) = (Arc::clone(self), Arc::clone(&next), client.clone());
                self.run.runtime.spawn("bench fill", async move {
                    loop {
                        let index = next.fetch_add(1, Ordering::Relaxed);
                        if index >= load.run.keys || load.run.is_stopped() {
                            return Ok(());
                        }
                        match load.run.put(&client, index, load.value.clone()).await {
                            Outcome::NotCommitted(reason) => {
                                // The other writers stop too.
                                next.store(load.run.keys, Ordering::Relaxed);
                                return Err(reason);
                            }
                            // A late put has the same value, so it does no harm.
                            Outcome::Committed { .. } | Outcome::Unknown(_) => {}
                        }
                    }
                })
            })
            .collect();
        // A writer that outlived a failure could put a key after the keys have been removed.
        let mut all = Ok(());
        for task in tasks {
            // If the task panicked, the reason has already been printed.
            if let Ok(filled) = task.await {
                all = all.and(filled);
            }
        }
        all
    }

    /// Sends one request on each connection, all at the same time.
    pub(super) async fn send_first(self: &Arc<Self>, connections: &Connections) -> Tally {
        let phase = Arc::new(Phase::new(self, None, None));
        let tasks: Vec<_> = (0..connections.count())
            .map(|number| {
                let (phase, client) = (Arc::clone(&phase), connections.client(number).clone());
                self.run.runtime.spawn("bench first request", async move {
                    let mut random = SeededRandom::new(phase.load.run.runtime.random_u64());
                    phase.send(&client, &mut random, phase.load.run.runtime.now()).await;
                })
            })
            .collect();
        for task in tasks {
            let _ = task.await;
        }
        phase.take_tally()
    }

    /// Runs the clients, which send requests until `end`.
    pub(super) async fn send(
        self: &Arc<Self>,
        connections: &Connections,
        clients: u32,
        end: Instant,
        pace: Option<Pace>,
        watch_latency: Option<Arc<WatchLatency>>,
        bar: &ProgressBar,
    ) -> Tally {
        let phase = Arc::new(Phase::new(self, pace, watch_latency));
        let tasks: Vec<_> = (0..clients as usize)
            .map(|number| {
                let (phase, client) = (Arc::clone(&phase), connections.client(number).clone());
                self.run.runtime.spawn("bench client", async move { phase.send_until(end, &client).await })
            })
            .collect();
        let progress =
            self.run.runtime.spawn("bench progress", show_progress(Arc::clone(&phase), bar.clone()));
        for task in tasks {
            let _ = task.await;
        }
        progress.abort();
        phase.take_tally()
    }
}

impl Phase {
    fn new(load: &Arc<Load>, pace: Option<Pace>, watch_latency: Option<Arc<WatchLatency>>) -> Self {
        Self {
            load: Arc::clone(load),
            tally: Mutex::new(Tally::new(load.run.runtime.now())),
            pace,
            watch_latency,
        }
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock()
    }

    fn take_tally(&self) -> Tally {
        let now = self.load.run.runtime.now();
        let mut tally = std::mem::replace(&mut *self.tally(), Tally::new(now));
        // An outage may last until the end.
        tally.end_gap(now);
        tally
    }

    async fn send_until(&self, end: Instant, client: &Client) {
        let runtime = &self.load.run.runtime;
        let mut random = SeededRandom::new(runtime.random_u64());
        while runtime.now() < end && !self.load.run.is_stopped() {
            let begun = match &self.pace {
                None => runtime.now(),
                Some(pace) => {
                    let due = pace.next();
                    if due >= end {
                        // Otherwise the run would end with its last request, and report a higher rate.
                        self.load.run.pause_until(end).await;
                        return;
                    }
                    if due <= runtime.now() {
                        due
                    } else if self.load.run.pause_until(due).await {
                        runtime.now()
                    } else {
                        return;
                    }
                }
            };
            self.send(client, &mut random, begun).await;
        }
    }

    /// Sends one request, whose latency is measured from `begun`.
    async fn send(&self, client: &Client, random: &mut SeededRandom, begun: Instant) {
        let Load { run, gets_per_million, value } = &*self.load;
        let (runtime, index) = (&run.runtime, random.below(run.keys));
        if random.chance(*gets_per_million) {
            let read = client.get(run.key(index)).await;
            self.tally().add_get(runtime.now() - begun, read);
            return;
        }
        let outcome = run.put(client, index, value.clone()).await;
        let now = runtime.now();
        if let (Outcome::Committed { revision, .. }, Some(watch_latency)) = (&outcome, &self.watch_latency) {
            watch_latency.answered(index, *revision, now);
        }
        match outcome {
            Outcome::Committed { .. } => self.tally().add_commit(now, now - begun),
            Outcome::NotCommitted(reason) => self.tally().add_refusal(reason),
            Outcome::Unknown(token) => {
                self.tally().unknown.push(Unknown { token, client: client.clone(), key: index });
            }
        }
    }
}

impl Pace {
    pub(super) fn new(begun: Instant, rate: u32) -> Self {
        Self { begun, rate, taken: AtomicU64::new(0) }
    }

    /// Takes the next request, and returns the time at which it is due.
    fn next(&self) -> Instant {
        let number = self.taken.fetch_add(1, Ordering::Relaxed);
        self.begun + Duration::from_secs_f64(number as f64 / f64::from(self.rate))
    }
}

async fn show_progress(phase: Arc<Phase>, bar: ProgressBar) {
    let runtime = &phase.load.run.runtime;
    let begun = runtime.now();
    loop {
        runtime.sleep(TICK).await;
        let elapsed = runtime.now() - begun;
        bar.set_position(elapsed.as_millis() as u64);
        let rate = phase.tally().served() as f64 / elapsed.as_secs_f64();
        bar.set_message(format!("{rate:.0}/s"));
    }
}

/// Minimum number of tasks that write small values at the start.
const FILL_CLIENTS: u32 = 64;
/// Maximum total size in bytes of the values in flight while the keys are written at the start.
const FILL_SIZE: usize = 4 << 20;
/// Time between two updates of the progress bar.
const TICK: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_due_at_an_even_pace() {
        let pace = Pace::new(Instant::from_nanos(7_000_000), 100);
        let due: Vec<_> = (0..3).map(|_| pace.next().as_micros()).collect();
        assert_eq!(due, [7_000, 17_000, 27_000]);
    }
}
