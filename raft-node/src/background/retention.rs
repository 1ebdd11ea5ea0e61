//! Budget for the last minutes of the history: the leader logs the one that every member can afford.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rpc_core::endpoint::Lane;
use rpc_core::runtime::Runtime;

use super::DUTY_TIMEOUT;
use crate::lifecycle::{Lifecycle, Running};
use crate::machine::HistoryLimits;
use crate::network::method;
use crate::requests::proposals::Proposals;
use crate::state::entry::Order;
use crate::state::retention::{HistoryBudget, RETAINED_AGE_MS, Retention};

/// Adjusts the retention while this node is the leader, until the node stops.
pub(super) async fn keep(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    // Last answers of the other members. A member that is down still has its small disk when it comes back.
    let mut budgets = BTreeMap::new();
    loop {
        if running.leads() {
            adjust(&lifecycle, &running, &proposals, &mut budgets).await;
        }
        if !lifecycle.pause_for_state(INTERVAL).await {
            return;
        }
    }
}

async fn adjust(
    lifecycle: &Lifecycle,
    running: &Running,
    proposals: &Proposals,
    budgets: &mut BTreeMap<u64, HistoryBudget>,
) {
    let history = &lifecycle.options.history;
    let limits = history.limits().unwrap_or_else(|| lifecycle.engine.history_limits());
    // A leader without a setting keeps the size that an earlier one has set.
    let has_set_size = history.has_size() || limits.size_max != HistoryLimits::DEFAULT.size_max;
    let mut wanted = None;
    if !has_set_size {
        ask_members(&lifecycle.runtime, running, budgets).await;
        let own = history.budget(&lifecycle.disk, &lifecycle.engine);
        let budget = budgets.values().fold(own, |least, other| HistoryBudget {
            size_max: least.size_max.min(other.size_max),
            memory_max: least.memory_max.min(other.memory_max),
        });
        wanted = Some(Retention { age_ms_min: RETAINED_AGE_MS.min(limits.age_ms_max), budget });
    }
    if is_worth_logging(lifecycle.engine.retention(), wanted) {
        tracing::debug!(?wanted, "retention of the history");
        // The result does not matter: the next check looks at the state again.
        proposals.order(running, &Order::Retain(wanted), lifecycle.runtime.now() + DUTY_TIMEOUT).await;
    }
}

async fn ask_members(runtime: &Runtime, running: &Running, budgets: &mut BTreeMap<u64, HistoryBudget>) {
    let members = running.others();
    let deadline = runtime.now() + running.network.answer_timeout();
    let ask = |member| running.network.call(member, method::HISTORY_BUDGET, Lane::Control, deadline, ());
    let answers = join_all(members.iter().map(ask)).await;
    budgets.retain(|id, _| members.iter().any(|member| member.name.id == *id));
    for (member, answer) in members.iter().zip(answers) {
        if let Ok(budget) = answer {
            budgets.insert(member.name.id, budget);
        }
    }
}

/// Returns whether the retention has to change. Free space changes all the time, so small differences do not count.
fn is_worth_logging(logged: Option<Retention>, wanted: Option<Retention>) -> bool {
    let (Some(logged), Some(wanted)) = (logged, wanted) else { return logged != wanted };
    let tolerance = SIZE_TOLERANCE_MIN.max(logged.budget.size_max / 8);
    logged.age_ms_min != wanted.age_ms_min
        || logged.budget.memory_max != wanted.budget.memory_max
        || logged.budget.size_max.abs_diff(wanted.budget.size_max) > tolerance
}

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Difference in bytes between two budgets for the disk that never counts.
const SIZE_TOLERANCE_MIN: u64 = 8 << 20;
