//! Retries: the pauses between attempts, their time, and the budget that limits them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rpc_core_runtime::{Instant, Runtime};

/// Policy for retries, see [`Builder::retries`](crate::peer::Builder::retries).
///
/// Retries of many callers make an overload worse. Each remote therefore has a budget: a token bucket from
/// which every retry takes one token, and which calls and time refill (as in gRFC A6, with time added so that
/// a caller with few calls can retry too). When it is empty, a call ends with its first error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Upper limit of the first random pause. It doubles with each retry. Default 20 ms.
    pub backoff_min: Duration,
    /// Maximum of that limit. Default 1 s.
    pub backoff_max: Duration,
    /// Number of retries that the budget gains per 100 calls. Default 10.
    pub budget_percent: u32,
    /// Number of retries that the budget gains per second, independent of the number of calls. Default 10.
    pub budget_per_second: u32,
    /// Maximum number of retries in the budget. Default 100. The budget starts full.
    pub budget_max: u32,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            budget_percent: 10,
            budget_per_second: 10,
            budget_max: 100,
        }
    }
}

impl RetryPolicy {
    /// Returns the attempts of a call with this deadline. Each pause is completely random ("full jitter").
    pub(crate) fn attempts(&self, deadline: Instant) -> Attempts {
        let (max, is_full) = (self.backoff_max, true);
        Attempts::new(deadline, Backoff { next: self.backoff_min.min(max), max, is_full })
    }
}

/// Time for the attempts of one request: the pauses between them, and when it is too late for another one.
///
/// Its users only decide what the next attempt is, and what an answer means: a call tries the same peer
/// again, a client of a cluster another node, and a node the next leader.
#[derive(Clone, Copy, Debug)]
pub struct Attempts {
    deadline: Instant,
    /// Minimum time for an attempt.
    time_min: Duration,
    backoff: Backoff,
}

impl Attempts {
    /// Creates attempts until `deadline`.
    pub const fn new(deadline: Instant, backoff: Backoff) -> Self {
        Self { deadline, time_min: Duration::ZERO, backoff }
    }

    /// Replaces the deadline by a later one.
    pub const fn prolong(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }

    /// Requires at least this time for each further attempt.
    pub fn require(&mut self, time: Duration) {
        self.time_min = self.time_min.max(time);
    }

    /// Returns whether an attempt that starts at this time has enough of it.
    pub fn has_time(&self, start: Instant) -> bool {
        start < self.deadline && start + self.time_min <= self.deadline
    }

    /// Returns the next pause.
    pub fn pause(&mut self, runtime: &Runtime) -> Duration {
        self.backoff.pause(runtime)
    }
}

/// Pauses for repeated attempts without a limit on their number. Each is up to twice as long as the previous
/// one, up to a maximum. Half of each pause is random, so that clients refused at the same time do not return
/// together ("equal jitter").
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    next: Duration,
    max: Duration,
    /// The whole pause is random, and not only half of it.
    is_full: bool,
}

impl Backoff {
    /// Creates pauses that start at up to `min` and never exceed `max`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { next: min, max, is_full: false }
    }

    /// Returns the next pause without a random part. This is for tasks that do not compete with others.
    pub fn exact(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause
    }

    /// Returns the next pause.
    pub fn pause(&mut self, runtime: &Runtime) -> Duration {
        let (bound, random) = (self.exact(), runtime.random_u64());
        if self.is_full {
            let nanos = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX).max(1);
            return Duration::from_nanos(random % nanos);
        }
        bound / 2 + bound / 2 * (random % 1_000) as u32 / 1_000
    }
}

/// Retry budget of one remote. It counts in thousandths, so that a call can add a part of a retry.
#[derive(Debug)]
pub struct Budget {
    tokens: AtomicU64,
    max: u64,
    per_call: u64,
    per_second: u64,
    filled: Mutex<Option<Instant>>,
}

const TOKEN: u64 = 1_000;

impl Budget {
    /// Creates a full budget.
    pub fn new(policy: &RetryPolicy) -> Self {
        let max = u64::from(policy.budget_max) * TOKEN;
        Self {
            tokens: AtomicU64::new(max),
            max,
            per_call: u64::from(policy.budget_percent) * TOKEN / 100,
            per_second: u64::from(policy.budget_per_second) * TOKEN,
            filled: Mutex::new(None),
        }
    }

    /// Adds the share of one call. This is a single load while the budget is full, which is the normal case.
    pub(super) fn on_call(&self) {
        if self.tokens.load(Ordering::Relaxed) < self.max {
            self.add(self.per_call);
        }
    }

    /// Takes one retry from the budget. Returns false if it is empty.
    pub(super) fn take(&self, now: Instant) -> bool {
        {
            let mut filled = self.filled.lock();
            let since = now.saturating_since(filled.unwrap_or(now));
            let nanos = u64::try_from(since.as_nanos()).unwrap_or(u64::MAX);
            self.add(
                (u128::from(self.per_second) * u128::from(nanos) / 1_000_000_000).min(u128::from(self.max))
                    as u64,
            );
            *filled = Some(now);
        }
        self.tokens
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |tokens| tokens.checked_sub(TOKEN))
            .is_ok()
    }

    fn add(&self, tokens: u64) {
        let sum = |now: u64| Some(now.saturating_add(tokens).min(self.max));
        let _ = self.tokens.try_update(Ordering::Relaxed, Ordering::Relaxed, sum);
    }
}

/// Retry budgets of the remotes in use.
#[derive(Debug)]
pub(crate) struct Budgets {
    policy: RetryPolicy,
    by_address: Mutex<BTreeMap<SocketAddr, Arc<Budget>>>,
}

impl Budgets {
    pub(crate) fn new(policy: RetryPolicy) -> Self {
        Self { policy, by_address: Mutex::default() }
    }

    /// Returns the budget of the remote at `address`, which all its users share.
    pub(crate) fn of(&self, address: SocketAddr) -> Arc<Budget> {
        let mut budgets = self.by_address.lock();
        if let Some(budget) = budgets.get(&address) {
            return Arc::clone(budget);
        }
        if budgets.len() >= BUDGETS_MAX {
            budgets.retain(|_, budget| Arc::strong_count(budget) > 1);
        }
        let budget = Arc::new(Budget::new(&self.policy));
        budgets.insert(address, Arc::clone(&budget));
        budget
    }
}

/// Number of remotes from which on unused budgets are removed. They start full again.
const BUDGETS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use rpc_core_runtime::sim::World;

    use super::*;

    #[test]
    fn a_budget_is_spent_by_retries_and_filled_by_calls_and_time() {
        let policy = RetryPolicy { budget_max: 3, ..RetryPolicy::default() };
        let budget = Budget::new(&policy);
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let allowed = |ms: u64| (0..10).filter(|_| budget.take(at(ms))).count();
        assert_eq!(allowed(0), 3, "it begins full");
        (0..20).for_each(|_| budget.on_call());
        assert_eq!(allowed(0), 2, "a tenth of the calls");
        assert_eq!(allowed(100), 1, "ten in a second");
        assert_eq!(allowed(60_000), 3, "never above the limit");
    }

    #[test]
    fn budgets_that_nobody_holds_are_forgotten_when_there_are_many() {
        let budgets = Budgets::new(RetryPolicy::default());
        let remote = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let held = budgets.of(remote(0));
        (1..3_000).for_each(|port| drop(budgets.of(remote(port))));
        assert!(budgets.by_address.lock().len() <= BUDGETS_MAX);
        assert!(Arc::ptr_eq(&held, &budgets.of(remote(0))));
    }

    #[test]
    fn a_backoff_doubles_up_to_its_longest_pause_and_half_of_it_is_random() {
        let runtime = World::new(1).observer();
        let ms = Duration::from_millis;
        let mut seen = [(); 6].map(|()| Vec::new());
        for _ in 0..200 {
            let mut backoff = Backoff::new(ms(10), ms(100));
            seen.iter_mut().for_each(|pauses| pauses.push(backoff.pause(&runtime)));
        }
        for (pauses, bound) in seen.iter().zip([10, 20, 40, 80, 100, 100].map(ms)) {
            assert!(pauses.iter().all(|pause| (bound / 2..bound).contains(pause)), "{bound:?}");
            assert!(pauses.iter().any(|pause| *pause > bound * 9 / 10), "{bound:?}");
            assert!(pauses.iter().any(|pause| *pause < bound * 6 / 10), "{bound:?}");
        }
    }

    #[test]
    fn pauses_of_calls_are_random_up_to_a_doubling_bound() {
        let runtime = World::new(1).observer();
        let policy = RetryPolicy::default();
        for (retry, bound) in [(0, 20), (3, 160), (6, 1_000), (200, 1_000)] {
            let pause = |_| {
                let mut attempts = policy.attempts(Instant::default());
                std::iter::repeat_with(|| attempts.pause(&runtime)).nth(retry).unwrap()
            };
            let pauses: Vec<_> = (0..200).map(pause).collect();
            let bound = Duration::from_millis(bound);
            assert!(pauses.iter().all(|pause| *pause < bound));
            assert!(
                pauses.iter().any(|pause| *pause > bound / 2)
                    && pauses.iter().any(|pause| *pause < bound / 2)
            );
        }
    }

    #[test]
    fn an_attempt_needs_as_much_time_as_was_required() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let ms = Duration::from_millis;
        let mut attempts = Attempts::new(at(100), Backoff::new(ms(1), ms(1)));
        assert!(attempts.has_time(at(99)) && !attempts.has_time(at(100)));
        attempts.require(ms(50));
        attempts.require(ms(20));
        assert!(attempts.has_time(at(50)) && !attempts.has_time(at(51)));
        attempts.prolong(at(110));
        assert!(attempts.has_time(at(60)) && !attempts.has_time(at(61)));
    }
}
