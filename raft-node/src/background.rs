//! Background tasks of a running node: they start elections, establish the cluster in the log, expire
//! sessions, purge the log, complete changes of an earlier leader, compare the state with that of the other
//! members, log events, and detect the end of the node.
//!
//! This module serves no request.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use crate::config::{LOG_KEPT_SIZE_MAX, LogRetention, NodeConfig};
use crate::lifecycle::{Lifecycle, Running};
use crate::observe::status::Phase;
use crate::requests::membership::{has_last_leader_ended, is_half_changed, settle};
use crate::requests::proposals::Proposals;
use crate::requests::sessions;
use crate::state::entry::Order;
use crate::storage::space::DiskSpace;
use crate::types::LogId;

mod cleanup;
pub(crate) mod damage;
pub(crate) mod level;
mod member_records;
mod pins;
mod redundancy;
mod retention;
mod roster;
mod scrub;
mod space;
mod stall;
mod state_check;
pub(crate) mod ticks;
mod unused_space;

/// Starts all tasks. They end with the node.
pub(crate) fn start(lifecycle: &Arc<Lifecycle>, proposals: &Arc<Proposals>) {
    let (lifecycle, proposals) = (Arc::clone(lifecycle), Arc::clone(proposals));
    let runtime = lifecycle.runtime.clone();
    runtime.spawn("stall", stall::watch(Arc::clone(&lifecycle)));
    runtime.clone().spawn("duties", async move {
        let Some(running) = until_running(&lifecycle).await else { return };
        lifecycle.space.check();
        if lifecycle.guard.has_voted() {
            runtime.spawn("stand for election", stand(Arc::clone(&lifecycle), running.clone()));
        }
        runtime
            .spawn("replace a silent leader", replace_silent_leader(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("report", report(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("report silence", report_silence(Arc::clone(&lifecycle), running.clone()));
        runtime
            .spawn("establish", establish(Arc::clone(&lifecycle), running.clone(), Arc::clone(&proposals)));
        runtime.spawn(
            "level",
            level::keep_raised(Arc::clone(&lifecycle), running.clone(), Arc::clone(&proposals)),
        );
        runtime.spawn("level hold", level::report_passed_hold(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("old members", level::watch_old_members(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("space", space::watch(Arc::clone(&lifecycle), running.clone(), Arc::clone(&proposals)));
        runtime
            .spawn("cleanup", cleanup::keep(Arc::clone(&lifecycle), running.clone(), Arc::clone(&proposals)));
        runtime.spawn("member records", member_records::keep(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("due index", redundancy::track_due_index(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("followers", redundancy::call_followers(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("files", scrub::watch_files(Arc::clone(&lifecycle)));
        runtime.spawn("scrub", scrub::keep_scrubbing(Arc::clone(&lifecycle)));
        runtime.spawn("watches", end_watches(Arc::clone(&lifecycle)));
        runtime.spawn("agreement", state_check::watch(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("shorten the log", shorten_log(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("pins", pins::watch(Arc::clone(&lifecycle)));
        runtime.spawn("old snapshots", unused_space::expire_snapshots(Arc::clone(&lifecycle)));
        runtime.spawn("unused space", unused_space::watch(Arc::clone(&lifecycle)));

        // These tasks propose entries that need the level.
        if running.raft.watch_apply_progress().wait_until(|_| lifecycle.has_serving_level()).await.is_err() {
            return;
        }
        runtime.spawn(
            "retention",
            retention::keep(Arc::clone(&lifecycle), running.clone(), Arc::clone(&proposals)),
        );
        runtime.spawn("ticks", ticks::keep(Arc::clone(&lifecycle), running.clone(), Arc::clone(&proposals)));
        runtime.spawn("session room", sessions::keep(Arc::clone(&lifecycle), running.clone(), proposals));
        runtime.spawn("members", end_changes(Arc::clone(&lifecycle), running.clone()));
        runtime.spawn("profile", roster::publish(Arc::clone(&lifecycle), running));
        runtime.spawn("roster", roster::pursue(lifecycle));
    });
}

async fn until_running(lifecycle: &Lifecycle) -> Option<Running> {
    let mut phase = lifecycle.phase();
    loop {
        if let Some(running) = lifecycle.running() {
            return Some(running.clone());
        }
        if matches!(*phase.borrow_watched(), Phase::Stopped(_)) {
            return None;
        }
        phase.changed().await.ok()?;
    }
}

/// Starts an election after a restart, once the restart guard has ended. If no leader is left, as after a
/// power failure of all nodes, it does so immediately.
async fn stand(lifecycle: Arc<Lifecycle>, running: Running) {
    let now = lifecycle.runtime.now();
    // Another member may know a later position of this node's log than the last leader does. In that case,
    // this node must not vote.
    if has_last_leader_ended(&lifecycle.log, &lifecycle.runtime, &running, now + lifecycle.guard.left(now))
        .await
        && lifecycle.hear_voters(&running).await
        && lifecycle.contacts.is_whole()
    {
        lifecycle.guard.release();
    }
    let wait =
        lifecycle.guard.left(lifecycle.runtime.now()) + head_start(&lifecycle.config, &lifecycle.space);
    if lifecycle.pause(wait).await && lifecycle.may_stand() {
        running.raft.runtime_config().elect(true);
        if lifecycle.freshness.led_at().is_none() {
            // Starts with a pre-vote, which members that hear from a leader refuse. An error means that the
            // node has stopped.
            let _ = running.raft.trigger().elect(true).await;
        }
    }
}

/// Requests votes soon after this follower's promise to a silent leader has ended. openraft would wait for
/// another election timeout. It starts with a pre-vote, so it does not depose a leader that the others still
/// hear.
async fn replace_silent_leader(lifecycle: Arc<Lifecycle>, running: Running) {
    let timers = &lifecycle.config.timers;
    // The promises of the other members may end slightly later.
    let patience = timers.election_max + timers.heartbeat / 2;
    // Time of the last message from a leader for which an election was already started.
    let mut over = None;
    loop {
        let led_at = lifecycle.freshness.led_at().filter(|at| Some(*at) != over);
        let wait = led_at.map_or(patience, |at| at + patience - lifecycle.runtime.now())
            + head_start(&lifecycle.config, &lifecycle.space);
        // A random delay keeps candidates apart.
        let spread = timers.heartbeat * (lifecycle.runtime.random_u64() % 8) as u32 / 8;
        if !lifecycle.pause(wait + spread).await {
            return;
        }
        if led_at.is_none() || lifecycle.freshness.led_at() != led_at {
            continue;
        }
        over = led_at;
        let is_follower = running.roles.current().state == ServerState::Follower;
        if is_follower && lifecycle.may_stand() && running.raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}

/// Returns the time that this node leaves to the other candidates before it requests votes. As the leader, a
/// node with a full disk would refuse writes. It is still a candidate, because it may be the only one that has
/// all committed entries.
fn head_start(config: &NodeConfig, space: &DiskSpace) -> Duration {
    if space.shortage().is_some() { config.timers.heartbeat * 3 } else { Duration::ZERO }
}

/// Logs every change of role, term and leader. Stops the node when openraft has stopped.
async fn report(lifecycle: Arc<Lifecycle>, running: Running) {
    let mut roles = running.roles.clone();
    let mut logged = None;
    loop {
        let now = {
            let roles = roles.current();
            (roles.state, roles.vote, roles.current_leader)
        };
        if logged != Some(now) {
            logged = Some(now);
            let (state, vote, leader) = now;
            lifecycle.runtime.trace(|| format!("{state:?} vote {vote} leader {leader:?}"));
            tracing::info!(?state, %vote, ?leader, "raft");
            if let Some(leader) = leader {
                lifecycle.findings.note_leader(vote.leader_id.term, leader, lifecycle.runtime.now());
            }
        }
        if roles.changed().await.is_err() {
            break;
        }
    }
    if matches!(&*lifecycle.phase().borrow_watched(), Phase::Draining | Phase::Stopped(_)) {
        return;
    }
    // If the disk has failed, the store reports the cause more clearly than openraft.
    if let Err(error) = lifecycle.log.sync().await {
        return lifecycle.fail(error);
    }
    match &running.metrics.borrow_watched().running_state {
        Err(error) => lifecycle.fail(error),
        Ok(()) => lifecycle.fail("raft ended"),
    }
}

/// Logs when this node has no leader that a quorum follows, and when it has one again. A single check may
/// fall into an election, or into a moment in which the machine is busy.
async fn report_silence(lifecycle: Arc<Lifecycle>, running: Running) {
    let (mut was_led, mut is_logged) = (true, false);
    while lifecycle.pause(SILENCE_CHECK).await {
        if lifecycle.log.stall().stalled_for().is_some() {
            // That is logged with its own cause.
            continue;
        }
        let is_led =
            if running.leads() { !running.network.is_cut_off() } else { lifecycle.follows_quorum(&running) };
        if !is_led && !was_led && !is_logged {
            let members: Vec<String> = running.others().into_iter().map(|other| other.address).collect();
            tracing::warn!(
                ?members,
                "no leader, so this node cannot serve: a majority of the members must run and reach each other, \
                 and this node must be one of them"
            );
            is_logged = true;
        } else if is_led && is_logged {
            tracing::info!("there is a leader again");
            is_logged = false;
        }
        was_led = is_led;
    }
}

/// Establishes the cluster in the log, if this node is its first leader. Nothing else is proposed before.
async fn establish(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    let mut metrics = running.metrics.clone();
    while lifecycle.engine.cluster().is_none() {
        if running.leads() {
            match level::agreed(&lifecycle, &running).await {
                Some(level) => found(&lifecycle, &running, &proposals, level).await,
                None => _ = lifecycle.pause(level::INTERVAL_MAX).await,
            }
        }
        // A new leader refuses proposals until a quorum has acknowledged it, and there is no event for that.
        let changed = metrics.changed().await;
        if changed.is_err() {
            return;
        }
        if !lifecycle.pause(ESTABLISH_PAUSE).await {
            return;
        }
    }
    if lifecycle.engine.cluster() != Some(running.cluster) {
        lifecycle.fail("the state belongs to another cluster than the identity");
    }
}

/// Proposes the first entry of the cluster.
async fn found(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals, level: u8) {
    let order = Order::Found {
        cluster: running.cluster,
        session_lifetime_ms: lifecycle.config.session_lifetime.as_millis() as u64,
        wall_ms: lifecycle.runtime.wall_ms(),
        level,
    };
    // The result does not matter: the next check looks at the state again.
    proposals.order(running, &order, lifecycle.runtime.now() + DUTY_TIMEOUT).await;
}

/// Completes a membership change that an earlier leader left unfinished, unless this leader is making a
/// change itself.
async fn end_changes(lifecycle: Arc<Lifecycle>, running: Running) {
    while lifecycle.pause(MEMBERS_INTERVAL).await {
        if !running.leads() || !is_half_changed(&running) {
            continue;
        }
        let Ok(_changed) = lifecycle.changed.try_lock() else { continue };
        match lifecycle.runtime.timeout(DUTY_TIMEOUT, settle(&running)).await {
            Ok(Ok(())) => tracing::info!("an earlier change of the members is made"),
            // The next check tries again if necessary.
            Ok(Err(error)) => tracing::warn!(%error, "an earlier change of the members is still half made"),
            Err(_) => tracing::warn!("an earlier change of the members is still half made"),
        }
    }
}

/// Wakes all watches while there is no leader, so that their clients can ask another node.
async fn end_watches(lifecycle: Arc<Lifecycle>) {
    while lifecycle.pause(WATCHES_INTERVAL).await {
        if !lifecycle.hears_leader() {
            lifecycle.engine.wake_watches();
        }
    }
}

/// Purges entries that the state contains, a few at a time. The newest entries are kept. A leader also keeps
/// the entries that a member still lacks, up to a limit, and those that a member will need after the snapshot
/// that it is receiving.
async fn shorten_log(lifecycle: Arc<Lifecycle>, running: Running) {
    let LogRetention { entries, entries_max, bytes_max } = lifecycle.config.log;
    let step = entries / 2 + SHORTEN_COUNT;
    let metrics = running.metrics.clone();
    let mut progress = running.raft.watch_apply_progress();
    let (mut applied, mut size) = (0, lifecycle.log.size_appended());
    // Last log index at each of these total log sizes in bytes.
    let mut ends = VecDeque::from([(0, size)]);
    loop {
        let grown = |now: &Option<LogId>| {
            let now = now.map_or(0, |id| id.index);
            now >= applied + step || now > applied && lifecycle.log.size_appended() >= size + SHORTEN_SIZE
        };
        let Ok(now) = progress.wait_until(grown).await else { return };
        applied = now.map_or(0, |id| id.index);
        size = lifecycle.log.size_appended();
        ends.push_back((applied, size));
        while ends.get(1).is_some_and(|(_, end)| end + bytes_max <= size) {
            ends.pop_front();
        }
        let newest = lifecycle.log.tail_begin(entries, LOG_KEPT_SIZE_MAX);
        let oldest =
            ends.front().map_or(0, |(index, _)| *index).max((applied + 1).saturating_sub(entries_max));
        let (lacking, purged, oldest) = {
            let metrics = metrics.borrow_watched();
            let replication = metrics.replication.iter().flatten();
            let matched = replication.map(|(id, matched)| (*id, matched.map(|id| id.index)));
            let matched: BTreeMap<u64, Option<u64>> = matched.collect();
            let lacking = matched.values().map(|matched| matched.map_or(0, |index| index + 1)).min();
            let matched = |id| matched.get(&id).copied().flatten();
            let sent = running.network.transfers.log_begin(matched, size, bytes_max, lifecycle.runtime.now());
            let oldest = oldest.min(sent.unwrap_or(u64::MAX));
            (lacking.unwrap_or(u64::MAX), metrics.purged.map_or(0, |id| id.index + 1), oldest)
        };
        let begin = newest.min(applied + 1).min(lacking.max(oldest));
        if begin <= purged {
            continue;
        }
        lifecycle.runtime.trace(|| format!("the log shall begin at {begin}"));
        if !cleanup::purge_log(&lifecycle.engine, &running, begin - 1).await {
            return;
        }
    }
}

/// Time between two attempts to establish the cluster.
const ESTABLISH_PAUSE: Duration = Duration::from_millis(2);
/// Time between two checks for a lost leader. The second one without a leader is logged.
const SILENCE_CHECK: Duration = Duration::from_secs(3);
/// Time between two checks for an unfinished membership change.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two checks for a silent leader. While there is no leader, clients repeat a watch at this
/// interval.
const WATCHES_INTERVAL: Duration = Duration::from_millis(500);
/// Number of new entries after which the log is purged, in addition to half of the entries that are kept.
const SHORTEN_COUNT: u64 = 16;
/// Size in bytes of new entries after which the log is purged, however few they are.
const SHORTEN_SIZE: u64 = 2 << 20;
/// Timeout of one proposal or transfer by a background task.
const DUTY_TIMEOUT: Duration = Duration::from_secs(5);
