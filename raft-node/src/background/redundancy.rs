//! Checks for faults that a cluster does not feel until it loses a member: a voter that does not keep up with the log,
//! and followers that cannot reach each other. They only inform the status.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;

use crate::lifecycle::{Lifecycle, Running};
use crate::network::Target;
use crate::plant;

/// Keeps the index up to date that every member should have stored by now. A lag in entries would say little: a
/// thousand are normal under load, and one is too many if it is a minute old.
pub(super) async fn track_due_index(lifecycle: Arc<Lifecycle>, running: Running) {
    let mut samples = VecDeque::from([0; LAG_INTERVALS_MAX]);
    while lifecycle.pause(INTERVAL).await {
        let newest = if running.leads() {
            running.metrics.borrow_watched().last_log_index
        } else {
            lifecycle.freshness.leader_commit()
        };
        samples.push_back(newest.unwrap_or_default());
        // That is the oldest sample, unless a new leader has removed entries.
        let due = samples.iter().copied().min().unwrap_or_default();
        lifecycle.findings.due_index.store(due, Ordering::Relaxed);
        samples.pop_front();
    }
}

/// Calls the other followers at intervals. Raft itself uses these links only in an election.
pub(super) async fn call_followers(lifecycle: Arc<Lifecycle>, running: Running) {
    let mut miss_counts: BTreeMap<u64, u32> = BTreeMap::new();
    let mut next = lifecycle.runtime.now() + INTERVAL;
    while lifecycle.pause(next - lifecycle.runtime.now()).await && !plant::VOTERS_UNCHECKED.is_planted() {
        // A new connection needs further round trips.
        next = lifecycle.runtime.now() + INTERVAL + running.network.round_trips(3);
        let followers = voters_to_call(&lifecycle, &running);
        let answers =
            join_all(followers.iter().map(|follower| running.network.reaches(follower, next))).await;

        let missed = followers.iter().zip(answers).filter(|(_, has_answered)| !has_answered);
        let missed = missed.map(|(follower, _)| follower.name.id);
        miss_counts = missed.map(|id| (id, miss_counts.get(&id).map_or(1, |count| count + 1))).collect();
        let unreached = miss_counts.iter().filter(|(_, count)| **count >= MISSES_UNTIL_UNREACHED);
        *lifecycle.findings.unreached_voters.lock() = unreached.map(|(id, _)| *id).collect();
    }
}

/// Returns the other voters about which the heartbeats tell this voter nothing.
fn voters_to_call(lifecycle: &Lifecycle, running: &Running) -> Vec<Target> {
    let voters: Vec<u64> = running.metrics.borrow_watched().membership_config.voter_ids().collect();
    if running.leads() || !voters.contains(&running.name.id) {
        return Vec::new();
    }
    let leader = running.other_leader().filter(|_| lifecycle.is_led()).map(|leader| leader.id);
    let mut others = running.others();
    others.retain(|other| Some(other.name.id) != leader && voters.contains(&other.name.id));
    others
}

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of intervals within which a member stores an entry. They cover two syncs of the slowest supported disk.
const LAG_INTERVALS_MAX: usize = 5;
/// Number of unanswered calls in a row from which a follower counts as unreached.
const MISSES_UNTIL_UNREACHED: u32 = 3;
