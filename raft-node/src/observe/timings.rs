//! Times of the stages that a write passes on this node.
//!
//! They are taken for each sync, commit and round, not for each write. The split of a single write is looked up
//! afterwards by its log index, and only if it was traced or slow.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::rpc::scope;
use rpc_core::runtime::{Instant, Runtime};

use super::minute::{Durations, Summary};

/// Number of syncs, of commits and of traced writes that are remembered.
const KEPT_MAX: usize = 1_024;

/// Kind of a measured duration.
#[derive(Clone, Copy, Debug)]
pub enum Stage {
    /// Call that forwards writes, including the leader's work on them.
    Forward,
    /// Sync of the log.
    Sync,
    /// Round of applied entries.
    Apply,
    /// Lateness of a timer on the thread of consensus.
    Lateness,
}

/// Consecutive parts of a write's time at the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    /// Time until the entry was on the leader's disk, or until its commit if the followers were faster.
    pub append: Duration,
    /// Further time until a majority had it.
    pub majority: Duration,
    /// Further time until it was applied and answered.
    pub apply: Duration,
}

/// Split of a traced write.
#[derive(Clone, Copy, Debug)]
pub struct TracedSplit {
    trace: u128,
    /// Number that the caller gave to its call.
    pub call: u64,
    /// Parts of its time.
    pub split: Split,
}

/// Recent times of one node.
pub struct Timings {
    runtime: Runtime,
    /// Log index of the proposal that was answered last.
    answered: AtomicU64,
    recent: Mutex<Recent>,
}

#[derive(Default)]
struct Recent {
    /// Indexed by [`Stage`].
    stages: [Durations; 4],
    synced: VecDeque<Progress>,
    committed: VecDeque<Progress>,
    traced: VecDeque<TracedSplit>,
}

/// Time at which all entries before the index `end` had passed a stage.
struct Progress {
    end: u64,
    at: Instant,
}

impl Timings {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Self { runtime, answered: AtomicU64::new(0), recent: Mutex::default() }
    }

    /// Records a stage that ends now.
    pub(crate) fn record(&self, stage: Stage, begun: Instant) {
        let now = self.runtime.now();
        self.recent.lock().stages[stage as usize].record(now, now - begun);
    }

    /// Records a sync that has made the entries before `end` durable.
    pub(crate) fn synced(&self, end: u64, begun: Instant, now: Instant) {
        let mut recent = self.recent.lock();
        recent.stages[Stage::Sync as usize].record(now, now - begun);
        remember(&mut recent.synced, Progress { end, at: now });
    }

    /// Records that the entries before `end` are committed.
    pub(crate) fn committed(&self, end: u64) {
        let at = self.runtime.now();
        remember(&mut self.recent.lock().committed, Progress { end, at });
    }

    /// Records the answer to a proposal of the call whose handler is being polled.
    pub(crate) fn answered(&self, index: u64, begun: Instant) {
        self.answered.store(index, Ordering::Relaxed);
        if let Some(trace) = scope::trace()
            && let Some(split) = self.split(index, begun)
        {
            let traced = TracedSplit { trace: trace.id, call: trace.span, split };
            remember(&mut self.recent.lock().traced, traced);
        }
    }

    /// Returns the durations of a stage in the last minute.
    pub fn summary(&self, stage: Stage) -> Summary {
        let now = self.runtime.now();
        self.recent.lock().stages[stage as usize].summary(now)
    }

    /// Returns the splits of a trace's writes.
    pub fn of_trace(&self, trace: u128) -> Vec<TracedSplit> {
        self.recent.lock().traced.iter().filter(|it| it.trace == trace).copied().collect()
    }

    /// Returns the split of a write that this leader has just answered. If another thread has answered one in between,
    /// the times of sync and commit are those of that entry, which is usually in the same round.
    pub fn of_last_answer(&self, begun: Instant) -> Option<Split> {
        self.split(self.answered.load(Ordering::Relaxed), begun)
    }

    fn split(&self, index: u64, begun: Instant) -> Option<Split> {
        let now = self.runtime.now();
        let recent = self.recent.lock();
        // Progress from before the proposal concerns an entry that it has replaced.
        let passed = |stage: &VecDeque<Progress>| {
            stage.iter().find(|it| it.end > index && it.at >= begun).map(|it| it.at)
        };
        let committed = passed(&recent.committed)?;
        let appended = passed(&recent.synced).unwrap_or(committed).min(committed);
        Some(Split { append: appended - begun, majority: committed - appended, apply: now - committed })
    }
}

impl fmt::Debug for Timings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Timings")
    }
}

fn remember<T>(latest: &mut VecDeque<T>, item: T) {
    if latest.len() == KEPT_MAX {
        latest.pop_front();
    }
    latest.push_back(item);
}
