//! Task of each node of a follower. It asks the source for its revision, and on the leader it repeats the work.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join4, try_join};
use kv_client_protocol::api::{FollowPhase, SourceKind, Standby};
use kv_server_machine::follow;
use kv_server_machine::follow::{Fence, Step};
use kv_server_node::replica::readiness;
use raft_node::outcome::Consistency;
use raft_node::status::Role;

use super::leader::copy::copy;
use super::leader::old_site;
use super::leader::stream::stream;
use super::leader::switch::beside_stream;
use super::leader::upkeep::copy_access;
use super::leader::work::{Stop, Work};
use super::standby::Follow;
use crate::follow::source::{Depth, Head, Presence, SourceError};

/// Starts the task if the cluster follows a source or has one to fence, and there is none. It ends with that duty.
pub(super) fn start_if_due(follow: &Arc<Follow>) {
    if !readiness::has_serving_level(&follow.node) {
        return;
    }

    follow.discard_key();
    let is_following = follows(follow);
    if !is_following && follow.old_site().is_none() || follow.is_running.swap(true, Ordering::Relaxed) {
        return;
    }
    let follow = Arc::clone(follow);
    follow.runtime.clone().spawn("follower", async move {
        let work =
            async { if is_following { follow_source(&follow).await } else { fence_old_site(&follow).await } };
        tokio::select! {
            biased;
            _ = follow.node.stopped() => {}
            () = work => {}
        }
        follow.forget_source();
        follow.is_running.store(false, Ordering::Relaxed);
    });
}

async fn follow_source(follow: &Follow) {
    tokio::select! {
        biased;
        () = until(follow, || !follows(follow)) => {}
        _ = join4(keep_key(follow), measure(follow), monitor_fence(follow), lead(follow)) => {}
    }
}

async fn fence_old_site(follow: &Follow) {
    while let Some(site) = follow.old_site() {
        follow.obtain_key().await;
        if leads(follow) {
            // It may be away for good.
            let _ = old_site::fence(follow, site).await;
        }
        let _ = follow.runtime.timeout(RETRY_PAUSE, until(follow, || follows(follow))).await;
    }
}

fn follows(follow: &Follow) -> bool {
    follow.node.look(|rows, _| follow::standby(rows)) == Some(Standby::Follows)
}

fn leads(follow: &Follow) -> bool {
    follow.node.status().role == Role::Leader
}

async fn until(follow: &Follow, condition: impl Fn() -> bool) {
    while !condition() {
        follow.runtime.sleep(CHECK_INTERVAL).await;
    }
}

async fn keep_key(follow: &Follow) -> Infallible {
    loop {
        follow.obtain_key().await;
        follow.runtime.sleep(MEASURE_INTERVAL).await;
    }
}

/// Watches etcd during a switch.
async fn monitor_fence(follow: &Follow) -> (Infallible, Infallible) {
    let tick = async {
        loop {
            follow.fence_monitor.tick(follow.runtime.now());
            follow.runtime.sleep(MEASURE_INTERVAL).await;
        }
    };
    let look = async {
        loop {
            let phase = follow.follower().map(|follower| follower.phase);
            if !matches!(phase, Some(FollowPhase::Switching | FollowPhase::Ready)) {
                follow.fence_monitor.end();
            } else if follow.source_kind() == Some(SourceKind::Etcd) {
                look_at_etcd(follow).await;
            }
            follow.runtime.sleep(MEASURE_INTERVAL).await;
        }
    };
    join(tick, look).await
}

async fn look_at_etcd(follow: &Follow) {
    let Follow { runtime, fence_monitor, .. } = follow;
    let fence = async {
        let (_, source) = follow.source()?;
        let is_fenced = source.is_fenced().await?;
        let asked = runtime.now();
        Ok::<_, SourceError>((is_fenced, source.head().await?.revision, asked))
    };
    match runtime.timeout(FENCE_TIMEOUT, fence).await {
        Ok(Ok((true, revision, asked))) => fence_monitor.confirm(revision, asked),
        Ok(Ok((false, ..))) => fence_monitor.end(),
        // While its members stop one by one, etcd has no quorum.
        Ok(Err(_)) | Err(_) => {
            if follow.presence().await.is_ok_and(|all| all.iter().all(|(_, it)| *it != Presence::Silent)) {
                fence_monitor.see_all(runtime.now());
            }
        }
    }
}

/// Keeps the lag known.
async fn measure(follow: &Follow) -> Infallible {
    loop {
        follow.observe_phase();
        // The gauge has the answer.
        let _ = follow.source_head().await;
        follow.runtime.sleep(MEASURE_INTERVAL).await;
    }
}

async fn lead(follow: &Follow) -> Infallible {
    let mut logged = None;
    loop {
        until(follow, || leads(follow)).await;
        let error = match attempt(follow).await {
            Stop::Superseded | Stop::Replanned => None,
            Stop::CopyAgain(reason) => Some(reason.to_owned()),
            Stop::UncheckedAccess => Some(UNCHECKED_ACCESS.to_owned()),
            Stop::Own(error) => Some(format!("this cluster cannot commit: {error}")),
            Stop::Source(error) => Some(error.to_string()),
            Stop::Misfit(reason)
            | Stop::NoMemory(reason)
            | Stop::Inconsistent(reason)
            | Stop::Diverged(reason) => Some(reason),
        };
        if let Some(error) = error.as_ref().filter(|_| error != logged) {
            tracing::warn!(%error, "following is interrupted, and is tried again");
        }
        logged.clone_from(&error);
        let pause = if error.is_some() { RETRY_PAUSE } else { Duration::from_millis(1) };
        set_error(follow, error);
        let epoch = follow.relations().epoch;
        // An order need not wait.
        let _ = follow.runtime.timeout(pause, until(follow, || follow.relations().epoch != epoch)).await;
        if !leads(follow) {
            set_error(follow, None);
        }
    }
}

fn set_error(follow: &Follow, error: Option<String>) {
    if let Some(follower) = follow.follower() {
        follow.measured(follower.source, |gauge| {
            gauge.work_error = error;
            gauge.upkeep_error = None;
        });
    }
}

/// Works until something fails, an order is given, or the node has ceased to lead.
async fn attempt(follow: &Follow) -> Stop {
    let mut work = match begin(follow).await {
        Ok(work) => work,
        Err(stop) => return stop,
    };
    let order_count = follow.relations().order_count;
    let superseded = until(follow, || !leads(follow) || follow.relations().order_count != order_count);
    let worked = async {
        let Err(stop) = run(&mut work).await;
        react(&work, stop).await
    };
    tokio::select! {
        biased;
        () = superseded => Stop::Superseded,
        stop = worked => stop,
    }
}

async fn begin(follow: &Follow) -> Result<Work<'_>, Stop> {
    catch_up(follow).await?;
    follow.observe_phase();
    follow.obtain_key().await;
    let (_, source) = follow.source()?;
    Ok(Work { follow, source, epoch: follow.relations().epoch })
}

/// Waits until this node has applied all steps so far.
async fn catch_up(follow: &Follow) -> Result<(), Stop> {
    let deadline = follow.runtime.now() + CATCH_UP_TIMEOUT;
    follow.read_node(Consistency::Linearizable, deadline, |_| Ok(())).await.map(drop).map_err(Stop::Own)
}

async fn run(work: &mut Work<'_>) -> Result<Infallible, Stop> {
    let follower = work.follower()?;
    let is_halted = matches!(follower.phase, FollowPhase::Halted(_));
    if follower.fence == Fence::MaybeRaised && (is_halted || follower.phase == FollowPhase::Following) {
        let has_fenced_etcd = follower.has_tried_fence && work.follow.source_kind() == Some(SourceKind::Etcd);
        // A change of users behind the fence can split etcd's members, which would then lose writes. The order of an
        // abort has checked that already.
        if is_halted
            && has_fenced_etcd
            && let Some(reason) = work.source.disagreement(Depth::Revisions).await?
        {
            return Err(Stop::Inconsistent(reason));
        }
        work.source.set_fence(false, work.epoch).await?;

        // After the next step, a change of users from behind the fence would pass for an authorized one.
        if !is_halted && has_fenced_etcd {
            work.head().await?;
            copy_access(work).await?;
        }
        work.step(Step::Unfenced).await?;
    }
    if is_halted {
        set_error(work.follow, None);
        return pending().await;
    }
    // Nothing is written to the log while the source is away.
    let head = work.head().await?;
    work.step(Step::Claim { source_entry: head.entry }).await?;
    work.epoch += 1;
    // A tip vouches for the present keys, so it is only noted here if none of them is kept.
    let follower = work.follower()?;
    if let Some(tip) = head.lineage.tip().filter(|_| !follower.has_copy || follower.is_given_up) {
        work.step(Step::SourceTip(tip)).await?;
    }
    catch_up(work.follow).await?;

    if work.follower()?.needs_copy {
        copy(work).await?;
        tracing::info!(revision = work.follow.revision(), "the copy of the source is installed");
    }
    try_join(stream(work), beside_stream(work)).await.map(|(never, _)| never)
}

/// Begins a new copy or halts, if that is what a failure calls for. Returns what is left of the failure.
async fn react(work: &Work<'_>, stop: Stop) -> Stop {
    let follower = work.follow.follower();
    let is_streaming = follower.as_ref().is_some_and(|follower| !follower.needs_copy);
    let phase = follower.map(|follower| follower.phase);
    let stop = match stop {
        Stop::Diverged(_) if is_streaming && is_compacted_at_next(work).await => Stop::COMPACTED,
        stop => stop,
    };
    let step = match stop {
        _ if matches!(phase, Some(FollowPhase::Halted(_))) => return stop,
        // The last step of this copy checks that the source continues the present one.
        Stop::CopyAgain(reason) => match work.head().await {
            Ok(Head { revision, .. }) => {
                tracing::warn!(revision, reason, "the source is copied again");
                Step::BeginCopy { revision }
            }
            Err(Stop::Diverged(reason)) => Step::Halt { reason, is_diverged: true },
            Err(stop) => return stop,
        },
        // When it is ready, this cluster may have taken over the addresses itself.
        Stop::Source(error @ SourceError::OtherCluster(_)) if phase != Some(FollowPhase::Ready) => {
            Step::Halt { reason: error.to_string(), is_diverged: false }
        }
        Stop::Misfit(reason) => Step::Halt {
            reason: format!("at the source, {reason}. `follow check` names it: delete it there"),
            is_diverged: false,
        },
        Stop::NoMemory(reason) | Stop::Inconsistent(reason) => Step::Halt { reason, is_diverged: false },
        Stop::UncheckedAccess => Step::Halt { reason: UNCHECKED_ACCESS.to_owned(), is_diverged: false },
        Stop::Diverged(reason) => Step::Halt { reason, is_diverged: true },
        Stop::Superseded | Stop::Replanned | Stop::Own(_) | Stop::Source(_) => return stop,
    };
    if let Step::Halt { reason, .. } = &step {
        tracing::error!(%reason, "following has halted; `kv-client follow status` says what to do");
    }
    work.step(step).await.err().unwrap_or(Stop::Replanned)
}

/// Returns whether the source has compacted exactly at the next revision. Older versions of etcd then leave the deletes of
/// that revision out of a watch, instead of ending it.
async fn is_compacted_at_next(work: &Work<'_>) -> bool {
    let own = work.follow.revision();
    work.source.first_kept(own).await == Ok(own + 1)
}

const UNCHECKED_ACCESS: &str = "users or roles have changed while etcd was fenced, when etcd 3.4 and 3.5 let anyone change \
                                them. This cluster keeps the earlier ones. Compare both, and undo at etcd what you do not want";
/// Time between two looks at the role and the orders.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time between two questions for the source's revision.
const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a look at etcd waits for its fence.
const FENCE_TIMEOUT: Duration = Duration::from_secs(1);
