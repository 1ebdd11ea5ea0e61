//! Watch over the syncs of this node's disk. A stall is logged, and a leader lets another voter lead.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rpc_core::runtime::Task;

use crate::config::SYNC_TIME_MAX;
use crate::lifecycle::{Lifecycle, Running};
use crate::observe::timings::Stage;
use crate::plant;
use crate::requests::membership::{transfer_deadline, transfer_leadership};
use crate::storage::log::stall::CHECK_INTERVAL;

/// Time between two probes of an idle disk.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Checks the disk until the node stops.
pub(super) async fn watch(lifecycle: Arc<Lifecycle>) {
    let mut stalled_before = None;
    let mut handover: Option<Task<()>> = None;
    loop {
        let due = lifecycle.runtime.now() + CHECK_INTERVAL;
        if !lifecycle.pause(CHECK_INTERVAL).await {
            return;
        }
        // This timer waits for nothing but a processor, so its lateness shows the lack of one.
        lifecycle.log.timings().record(Stage::Lateness, due);

        lifecycle.log.check_disk(idle_time_max(&lifecycle));
        let stalled_for = lifecycle.log.stall().stalled_for();
        match (stalled_before, stalled_for) {
            (None, Some(waited)) => tracing::error!(
                ?waited,
                "the disk is stalled: a sync does not return, so this node stores nothing and counts for no quorum"
            ),
            (Some(stalled_for), None) => tracing::info!(?stalled_for, "the disk completes its syncs again"),
            _ => {}
        }
        stalled_before = stalled_for;

        handover.take_if(|task| task.now_or_never().is_some());
        if lifecycle.log.stall().is_blocked()
            && handover.is_none()
            && let Some(running) = lifecycle.running().filter(|running| running.leads())
        {
            handover = Some(
                lifecycle.runtime.spawn("hand over", hand_over(Arc::clone(&lifecycle), running.clone())),
            );
        }
    }
}

/// Returns the time without a sync after which the disk is probed. In an election, slow disks take turns in saving their
/// votes, and a probe in between would delay each turn.
fn idle_time_max(lifecycle: &Lifecycle) -> Duration {
    let now = lifecycle.runtime.now();
    let is_led =
        lifecycle.freshness.led_at().is_some_and(|at| now - at <= lifecycle.config.timers.election_max);
    if is_led || lifecycle.running().is_some_and(Running::leads) {
        return PROBE_PAUSE;
    }
    let turn = lifecycle.log.sync_time(now).min(SYNC_TIME_MAX) * 2;
    PROBE_PAUSE.max(turn + CHECK_INTERVAL * 2)
}

async fn hand_over(lifecycle: Arc<Lifecycle>, running: Running) {
    // This node cannot store the entry, so its commit proves that the others are a quorum with working disks. On shared
    // storage they may have stalled too, and a transfer would only add an election to the outage.
    let is_committed = running.call(running.raft.write_blank()).await.is_ok();
    if !is_committed || !lifecycle.log.stall().is_blocked() || plant::STALLED_LEADER_STAYS.is_planted() {
        return;
    }

    match transfer_leadership(&running, None, transfer_deadline(&running)).await {
        Ok(leader) => tracing::warn!(leader, "the disk is stalled: another member leads now"),
        Err(refusal) => {
            tracing::warn!(%refusal, "the disk is stalled, and no other member has taken the lead yet")
        }
    }
}
