//! Ticks: orders of the leader that advance the cluster clock and remove what has expired.

use std::sync::Arc;
use std::time::Duration;

use rpc_core::runtime::Runtime;

use crate::command::Reply;
use crate::consensus::clock::IDLE_TICK_INTERVAL;
use crate::lifecycle::{Lifecycle, Running};
use crate::requests::proposals::Proposals;
use crate::requests::sessions::capacity;
use crate::state::any_machine::AnyEngine;
use crate::state::entry::{EntryContent, Order};
use crate::state::session::lifetime;

/// Proposes ticks while this node is the leader: at least once per second while the machine waits for a time, and otherwise
/// when sessions or the history need one.
pub(crate) async fn keep(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    let mut wait = INTERVAL;
    while lifecycle.pause_for_state(wait).await {
        wait = INTERVAL;
        // The estimate counts from the first call after an entry.
        lifecycle.estimate_clock_ms();
        if !running.leads() || lifecycle.lacks_majority() {
            continue;
        }
        limit_history(&lifecycle, &running, &proposals).await;
        let due_ms = match lifecycle.engine.due_ms() {
            Ok(due_ms) => due_ms,
            Err(error) => return lifecycle.fail(error),
        };
        if due_ms.is_none() && !needs_tick(&lifecycle, &running) {
            continue;
        }
        let has_more = tick(&lifecycle.runtime, &running, &proposals, false).await;
        lifecycle.engine.between_rounds().await;
        let due_ms = lifecycle.engine.due_ms().ok().flatten();
        let until_due = due_ms.map(|due_ms| due_ms.saturating_sub(lifecycle.engine.applied().time_ms));
        wait = match until_due {
            _ if has_more => PAUSE,
            Some(ms) => Duration::from_millis(ms).clamp(PAUSE, INTERVAL),
            None => INTERVAL,
        };
    }
}

/// Returns whether sessions or the history need a tick now. Each one is a write to all disks, so an idle cluster takes few.
fn needs_tick(lifecycle: &Lifecycle, running: &Running) -> bool {
    let engine = &lifecycle.engine;
    // This keeps the clock running, which takes a longer pause for a suspended machine.
    let clock_ms = lifecycle.clock_ms(running);
    let sessions = engine.sessions();
    let has_short_sessions = lifetime::shortened(sessions.sessions, capacity(engine)).is_some();
    if has_short_sessions || is_history_crowded(&lifecycle.engine) {
        return true;
    }

    let Some(expiry_ms) = sessions.expiry_ms.into_iter().chain(engine.history_expiry_ms()).min() else {
        return false;
    };
    let next_tick_ms = engine.applied().time_ms + IDLE_TICK_INTERVAL.as_millis() as u64;
    clock_ms >= expiry_ms.min(next_tick_ms)
}

/// Returns whether the history is above its limits or was cut short. That ends within minutes of the cluster clock.
fn is_history_crowded(engine: &AnyEngine) -> bool {
    let history = engine.history_use();
    engine.has_excess_history()
        || history.size > engine.history_limits().size_max
        || history.cut_to_ms.is_some()
}

/// Sets the limits of the cluster's history to those of this leader, if it has any.
async fn limit_history(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals) {
    if let Some(limits) = lifecycle.options.history.limits()
        && lifecycle.engine.history_limits() != limits
    {
        // The next round looks at the state again.
        proposals.order(running, &Order::LimitHistory(limits), lifecycle.runtime.now() + TIMEOUT).await;
    }
}

/// Removes the history, because the disk is full.
pub(crate) async fn free_space(
    engine: &AnyEngine,
    runtime: &Runtime,
    running: &Running,
    proposals: &Proposals,
) {
    while engine.has_history() && tick(runtime, running, proposals, true).await {}
}

/// Advances the cluster clock by `time` at once. Returns whether that is known to be committed.
pub(crate) async fn skip(lifecycle: &Lifecycle, proposals: &Proposals, time: Duration) -> bool {
    let Some(running) = lifecycle.running() else { return false };
    let clock_ms = lifecycle.engine.applied().time_ms + time.as_millis() as u64;
    let order = Order::Tick { wall_ms: lifecycle.runtime.wall_ms(), frees_space: false };
    let Ok(entry) = EntryContent::encode_order(&order, clock_ms) else { return false };
    proposals.propose_bytes(running, entry, lifecycle.runtime.now() + TIMEOUT).await.is_ok()
}

/// Proposes a tick. Returns whether there is more work.
pub(super) async fn tick(
    runtime: &Runtime,
    running: &Running,
    proposals: &Proposals,
    frees_space: bool,
) -> bool {
    let order = Order::Tick { wall_ms: runtime.wall_ms(), frees_space };
    let reply = proposals.order(running, &order, runtime.now() + TIMEOUT).await;
    matches!(reply, Some(Reply::Expired { count }) if count > 0)
}

/// Maximum time between two ticks while there are leases. A lease ends at most this much later than its time.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two ticks while there is more work. Writes are applied in the meantime.
const PAUSE: Duration = Duration::from_millis(5);
/// Timeout of one tick.
const TIMEOUT: Duration = Duration::from_secs(5);
