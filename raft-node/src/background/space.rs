//! Space on the disk of this node. A leader without it lets a voter lead that has some. Only if none has, it
//! removes history on all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use rpc_core::runtime::{Instant, Runtime};

use super::{DUTY_TIMEOUT, ticks};
use crate::lifecycle::{Lifecycle, Running};
use crate::requests::defragment;
use crate::requests::membership::{acknowledging, transfer_leadership};
use crate::requests::proposals::Proposals;
use crate::requests::space::{MemberDisk, disks_of};
use crate::types::LogId;

/// Checks the free space until the node stops. A new leader checks it immediately.
pub(super) async fn watch(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    let mut roles = running.roles.clone();
    // Time of the last reclaim, and the last applied entry at that time.
    let mut reclaimed: Option<(Instant, Option<LogId>)> = None;
    loop {
        // A store can fail in a save or a prepared vote, of which openraft learns nothing. Without a leader, it
        // would never call the store again.
        if let Err(error) = lifecycle.disk.store.value_space() {
            return lifecycle.fail(error);
        }
        let is_full = lifecycle.space.check();
        // `running.metrics` may say this later than `roles`, for which the task waits below.
        let leads = roles.current().state == ServerState::Leader;
        let (now, applied) = (lifecycle.runtime.now(), lifecycle.engine.applied().log_id);
        let mut wait = INTERVAL;
        if is_full && leads {
            match find_successor(&lifecycle.runtime, &running).await {
                Successor::Ready(id) => give_way(&running, id).await,
                Successor::Behind => wait = lifecycle.config.timers.heartbeat,
                Successor::None => {
                    ticks::free_space(&lifecycle.engine, &lifecycle.runtime, &running, &proposals).await
                }
            }
        }
        let has_paused = reclaimed.is_none_or(|(at, last)| applied > last && now >= at + RECLAIM_PAUSE);
        if is_full && (has_paused || defragment::is_due(&lifecycle.disk, &lifecycle.engine)) {
            reclaimed = Some((now, applied));
            if let Err(error) = defragment::begin(&lifecycle).await {
                tracing::warn!(%error, "the space of deleted keys is not usable yet");
            }
        }
        let goes_on = tokio::select! {
            biased;
            goes_on = lifecycle.pause(wait) => goes_on,
            elected = roles.wait_until(|roles| roles.state == ServerState::Leader), if !leads => elected.is_ok(),
        };
        if !goes_on {
            return;
        }
    }
}

/// Voter that could lead instead of a leader with a full disk.
#[derive(Debug, PartialEq, Eq)]
enum Successor {
    /// This one can take over now.
    Ready(u64),
    /// It has space, but lacks committed entries, or it is not known yet whether there is one.
    Behind,
    /// A majority of the voters has no space, and no other voter reports any.
    None,
}

async fn find_successor(runtime: &Runtime, running: &Running) -> Successor {
    let patience = running.network.answer_timeout();
    let asked = acknowledging(running, patience);
    let mut disks = disks_of(running, asked, runtime.now() + patience).await;
    let metrics = running.metrics.borrow_watched();
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
    disks.retain(|id, _| voters.contains(id));
    let matched = |id: &u64| metrics.replication.as_ref().and_then(|all| all.get(id).copied().flatten());
    let is_ready = |id: &u64| matched(id) >= metrics.cluster_committed;
    choose(voters.len(), &disks, is_ready)
}

/// Chooses among the other voters that have reported their disks. There are `count` voters.
fn choose(count: usize, disks: &BTreeMap<u64, MemberDisk>, is_ready: impl Fn(&u64) -> bool) -> Successor {
    let mut candidates = disks.iter().filter(|(_, disk)| **disk == MemberDisk::Free).peekable();
    if candidates.peek().is_none() {
        // A leader that was just elected has not heard from a majority yet.
        return if disks.len() + 1 > count / 2 { Successor::None } else { Successor::Behind };
    }
    let ready = candidates.find(|(id, _)| is_ready(id));
    ready.map_or(Successor::Behind, |(id, _)| Successor::Ready(*id))
}

async fn give_way(running: &Running, successor: u64) {
    let deadline = running.network.runtime.now() + DUTY_TIMEOUT;
    match transfer_leadership(running, Some(successor), deadline).await {
        Ok(leader) => tracing::warn!(leader, "the disk is full: another member leads now"),
        Err(refusal) => tracing::warn!(%refusal, "the disk is full, and no other member took the lead"),
    }
}

/// Time between two checks of the disk space.
const INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two attempts to reclaim the space of a few deleted keys.
const RECLAIM_PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::messages::Shortage;

    const FULL: MemberDisk = MemberDisk::Full(Shortage { free: 1, reserve: 2 });

    fn chosen(count: usize, disks: &[(u64, MemberDisk)], ready: &[u64]) -> Successor {
        choose(count, &disks.iter().copied().collect(), |id| ready.contains(id))
    }

    #[test]
    fn a_voter_with_space_leads_as_soon_as_it_has_all_entries() {
        let disks = [(1, FULL), (2, MemberDisk::Free), (3, MemberDisk::Free)];
        assert_eq!(chosen(4, &disks, &[1, 3]), Successor::Ready(3));
        assert_eq!(chosen(4, &disks, &[1]), Successor::Behind);
    }

    #[test]
    fn the_disks_are_full_only_if_those_of_a_majority_are() {
        assert_eq!(chosen(1, &[], &[]), Successor::None);
        assert_eq!(chosen(2, &[], &[]), Successor::Behind);
        assert_eq!(chosen(3, &[(2, FULL)], &[2]), Successor::None);
        assert_eq!(chosen(5, &[(2, FULL)], &[2]), Successor::Behind);
    }
}
