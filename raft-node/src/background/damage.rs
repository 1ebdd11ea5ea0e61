//! The one path of all damage that a running node finds: it is repaired, or recorded durably before the node stops.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::disk::{self, is_out_of_descriptors};
use crate::lifecycle::Lifecycle;
use crate::observe::status::{Phase, StopReason};
use crate::repair::donors::{Dialer, Donors};
use crate::repair::{ROUND_PAUSE, addresses_at_start};
use crate::requests::read_index::is_quorum;
use crate::storage::damage_mark;
use crate::types::Member;

/// Time for which members that answer may lack a copy. They may be behind, or this node may be about to drop the item too.
const LAG_TIME_MAX: Duration = Duration::from_secs(3);
/// The same while further members do not answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// Starts the task. It does not wait for Raft, whose start applies entries.
pub(crate) fn start(lifecycle: &Arc<Lifecycle>, dialer: Dialer) {
    lifecycle.engine.damage().set_repairer(true);
    let lifecycle = Arc::clone(lifecycle);
    lifecycle.runtime.clone().spawn("repair", async move {
        let mut phase = lifecycle.phase();
        let failure = tokio::select! {
            biased;
            error = keep_repairing(&lifecycle, &dialer) => Some(error),
            _ = phase.wait_until(|phase| matches!(phase, Phase::Draining | Phase::Stopped(_))) => None,
        };
        if let Some(error) = failure {
            let what = lifecycle.engine.damage().fatal().unwrap_or_else(|| error.to_string());
            record(&lifecycle, what.clone()).await;
            lifecycle.set_phase(Phase::Stopped(StopReason::Damaged(format!("the data is damaged: {what}"))));
        }
        lifecycle.engine.damage().set_repairer(false);
    });
}

/// Returns the reason once the node must stop.
async fn keep_repairing(lifecycle: &Lifecycle, dialer: &Dialer) -> io::Error {
    loop {
        lifecycle.engine.damage().reported().await;
        match repair_reported(lifecycle, dialer).await {
            Ok(()) => {}
            Err(error) if is_out_of_descriptors(&error) => lifecycle.runtime.sleep(ROUND_PAUSE).await,
            Err(error) => return error,
        }
    }
}

/// Repeats rounds until one leaves no damage.
async fn repair_reported(lifecycle: &Lifecycle, dialer: &Dialer) -> io::Result<()> {
    let damaged_count = &lifecycle.findings.damaged_count;
    let mut asking_since = lifecycle.runtime.now();
    loop {
        if let Some(what) = lifecycle.engine.damage().fatal() {
            return Err(disk::damaged(what));
        }
        let mut donors = donors(lifecycle, dialer);
        let left = lifecycle.repairer.round(&mut donors).await?;
        lifecycle.log.sync().await?;
        let is_recorded = damaged_count.swap(left.names.len() as u64, Ordering::Relaxed) > 0;
        let Some(what) = left.describe() else {
            return if is_recorded { damage_mark::clear(&*lifecycle.disk.files) } else { Ok(()) };
        };
        if !is_recorded {
            tracing::error!(%what, silent = ?donors.silent, "the data is damaged: asking the other members again");
            record(lifecycle, what.clone()).await;
        }

        let now = lifecycle.runtime.now();
        // A node stops so that it holds up no other. That is of no use if those that answer are no majority without it.
        if !donors.silent.is_empty() && !are_quorum(lifecycle, &donors) {
            asking_since = now;
        }
        if now - asking_since >= if donors.silent.is_empty() { LAG_TIME_MAX } else { PATIENCE } {
            return Err(disk::damaged(what));
        }
        lifecycle.runtime.sleep(ROUND_PAUSE).await;
    }
}

/// Returns whether the donors that have answered are a quorum. Learners give copies too, but have no vote.
fn are_quorum(lifecycle: &Lifecycle, donors: &Donors) -> bool {
    let running = lifecycle.running();
    let stored = match running {
        Some(running) => Arc::clone(&running.metrics.borrow_watched().membership_config),
        None => Arc::new(lifecycle.engine.membership()),
    };
    let address_of = |member: &Member| match running {
        Some(running) => running.network.addresses.of(member.incarnation, &member.address),
        None => member.address.clone(),
    };

    let answered = donors.addresses();
    let members = stored.nodes().filter(|(_, member)| answered.contains(&address_of(member)));
    let ids: Vec<u64> = members.map(|(id, _)| *id).collect();
    !ids.is_empty() && is_quorum(stored.membership().get_joint_config(), &ids)
}

fn donors(lifecycle: &Lifecycle, dialer: &Dialer) -> Donors {
    let identity = lifecycle.identity();
    let addresses = match lifecycle.running() {
        Some(running) => {
            // A read may be waiting, so the members that probably answer come first.
            let leader = running.leader().map(|leader| leader.name.id);
            let followers = running.network.fastest_followers();
            let mut others = running.others();
            others.sort_by_key(|it| {
                (Some(it.name.id) != leader, followers.iter().all(|(_, id)| *id != it.name.id))
            });
            others.iter().map(|it| running.network.addresses.of(it.name.incarnation, &it.address)).collect()
        }
        None => addresses_at_start(&lifecycle.config, &lifecycle.engine.membership(), identity.name()),
    };
    Donors::new(dialer.clone(), identity.cluster.unwrap_or_default(), identity.name(), addresses)
}

async fn record(lifecycle: &Lifecycle, what: String) {
    if let Err(error) = lifecycle.mark_damaged(what).await {
        tracing::error!(%error, "the data could not be marked as damaged");
    }
}
