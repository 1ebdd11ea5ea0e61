//! Ticks: orders of the leader that advance the cluster clock and remove what has expired.

use std::sync::Arc;
use std::time::Duration;

use crate::command::Reply;
use crate::lifecycle::{Lifecycle, Running};
use crate::requests::proposals::Proposals;
use crate::state::entry::Order;
use crate::state::levels::LARGE_LEVEL;

/// Proposes a tick at least once per second while this node is the leader and anything can expire, and as
/// soon as the machine has work.
pub(crate) async fn keep(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    let mut wait = INTERVAL;
    while lifecycle.pause_for_state(wait).await {
        wait = INTERVAL;
        if !running.leads() || lifecycle.host.level() == 0 || lifecycle.lacks_majority() {
            continue;
        }
        limit_history(&lifecycle, &running, &proposals).await;
        let due_ms = match lifecycle.host.due_ms() {
            Ok(due_ms) => due_ms,
            Err(error) => return lifecycle.fail(error),
        };
        if due_ms.is_none() && lifecycle.host.sessions().sessions == 0 && !waits_for_clock(&lifecycle) {
            continue;
        }
        let has_more = tick(&lifecycle, &running, &proposals, false).await;
        lifecycle.host.between_rounds().await;
        let due_ms = lifecycle.host.due_ms().ok().flatten();
        let until_due = due_ms.map(|due_ms| due_ms.saturating_sub(lifecycle.host.applied().time_ms));
        wait = match until_due {
            _ if has_more => PAUSE,
            Some(ms) => Duration::from_millis(ms).clamp(PAUSE, INTERVAL),
            None => INTERVAL,
        };
    }
}

/// Returns whether the history changes as the cluster clock goes on, which it does only with entries.
fn waits_for_clock(lifecycle: &Lifecycle) -> bool {
    let history = lifecycle.host.history_use();
    lifecycle.host.has_excess_history()
        || history.size > lifecycle.host.history_limits().size_max
        || history.cut_to_ms.is_some()
}

/// Sets the limits of the cluster's history to those of this leader, if it has any.
async fn limit_history(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals) {
    if let Some(limits) = lifecycle.history.limits()
        && lifecycle.host.level() >= LARGE_LEVEL
        && lifecycle.host.history_limits() != limits
    {
        // The next round looks at the state again.
        proposals.order(running, &Order::LimitHistory(limits), lifecycle.runtime.now() + TIMEOUT).await;
    }
}

/// Removes the history, because the disk is full.
pub(crate) async fn free_space(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals) {
    while lifecycle.host.level() > 0
        && lifecycle.host.has_history()
        && tick(lifecycle, running, proposals, true).await
    {}
}

/// Proposes a tick. Returns whether there is more work.
async fn tick(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals, frees_space: bool) -> bool {
    let order = Order::Tick { wall_ms: lifecycle.runtime.wall_ms(), frees_space };
    let reply = proposals.order(running, &order, lifecycle.runtime.now() + TIMEOUT).await;
    matches!(reply, Some(Reply::Expired { count }) if count > 0)
}

/// Maximum time between two ticks. A lease ends at most this much later than its time.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two ticks while there is more work. Writes are applied in the meantime.
const PAUSE: Duration = Duration::from_millis(5);
/// Timeout of one tick.
const TIMEOUT: Duration = Duration::from_secs(5);
