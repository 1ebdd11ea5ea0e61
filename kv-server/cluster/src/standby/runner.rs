//! Task of each node of a standby. It asks the source for its revision, and on the leader it repeats the work.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join4, try_join};
use kv_client_protocol::api::{FollowPhase, SourceKind, Standby};
use kv_server_machine::standby;
use kv_server_machine::standby::{Fence, Step};
use kv_server_node::replica::readiness;
use raft_node::outcome::Consistency;
use raft_node::status::Role;

use super::leader::copy::copy;
use super::leader::old_site;
use super::leader::stream::stream;
use super::leader::switch::beside_stream;
use super::leader::upkeep::copy_access;
use super::leader::work::{Stop, Work};
use super::replicator::Replicator;
use crate::standby::source::{Depth, Head, Presence, SourceError};

/// Starts the task if the cluster follows a source or has one to fence, and there is none. It ends with that duty.
pub(super) fn start_if_due(replicator: &Arc<Replicator>) {
    if !readiness::has_serving_level(&replicator.node) {
        return;
    }

    replicator.discard_key();
    let is_following = follows(replicator);
    if !is_following && replicator.old_site().is_none() || replicator.is_running.swap(true, Ordering::Relaxed)
    {
        return;
    }
    let replicator = Arc::clone(replicator);
    replicator.runtime.clone().spawn("follower", async move {
        let work = async {
            if is_following { follow_source(&replicator).await } else { fence_old_site(&replicator).await }
        };
        tokio::select! {
            biased;
            _ = replicator.node.stopped() => {}
            () = work => {}
        }
        replicator.forget_source();
        replicator.is_running.store(false, Ordering::Relaxed);
    });
}

async fn follow_source(replicator: &Replicator) {
    tokio::select! {
        biased;
        () = until(replicator, || !follows(replicator)) => {}
        _ = join4(keep_key(replicator), measure(replicator), monitor_fence(replicator), lead(replicator)) => {}
    }
}

async fn fence_old_site(replicator: &Replicator) {
    while let Some(site) = replicator.old_site() {
        replicator.obtain_key().await;
        if leads(replicator) {
            // It may be away for good.
            let _ = old_site::fence(replicator, site).await;
        }
        let _ = replicator.runtime.timeout(RETRY_PAUSE, until(replicator, || follows(replicator))).await;
    }
}

fn follows(replicator: &Replicator) -> bool {
    replicator.node.look(|rows, _| standby::role(rows)) == Some(Standby::Follows)
}

fn leads(replicator: &Replicator) -> bool {
    replicator.node.status().role == Role::Leader
}

async fn until(replicator: &Replicator, condition: impl Fn() -> bool) {
    while !condition() {
        replicator.runtime.sleep(CHECK_INTERVAL).await;
    }
}

async fn keep_key(replicator: &Replicator) -> Infallible {
    loop {
        replicator.obtain_key().await;
        replicator.runtime.sleep(MEASURE_INTERVAL).await;
    }
}

/// Watches etcd during a switch.
async fn monitor_fence(replicator: &Replicator) -> (Infallible, Infallible) {
    let tick = async {
        loop {
            replicator.fence_monitor.tick(replicator.runtime.now());
            replicator.runtime.sleep(MEASURE_INTERVAL).await;
        }
    };
    let look = async {
        loop {
            let phase = replicator.standby().map(|standby| standby.phase);
            if !matches!(phase, Some(FollowPhase::Switching | FollowPhase::Ready)) {
                replicator.fence_monitor.end();
            } else if replicator.source_kind() == Some(SourceKind::Etcd) {
                look_at_etcd(replicator).await;
            }
            replicator.runtime.sleep(MEASURE_INTERVAL).await;
        }
    };
    join(tick, look).await
}

async fn look_at_etcd(replicator: &Replicator) {
    let Replicator { runtime, fence_monitor, .. } = replicator;
    let fence = async {
        let (_, source) = replicator.source()?;
        let is_fenced = source.is_fenced().await?;
        let asked = runtime.now();
        Ok::<_, SourceError>((is_fenced, source.head().await?.revision, asked))
    };
    match runtime.timeout(FENCE_TIMEOUT, fence).await {
        Ok(Ok((true, revision, asked))) => fence_monitor.confirm(revision, asked),
        Ok(Ok((false, ..))) => fence_monitor.end(),
        // While its members stop one by one, etcd has no quorum.
        Ok(Err(_)) | Err(_) => {
            if replicator.presence().await.is_ok_and(|all| all.iter().all(|(_, it)| *it != Presence::Silent))
            {
                fence_monitor.see_all(runtime.now());
            }
        }
    }
}

/// Keeps the lag known.
async fn measure(replicator: &Replicator) -> Infallible {
    loop {
        replicator.observe_phase();
        // The gauge has the answer.
        let _ = replicator.source_head().await;
        replicator.runtime.sleep(MEASURE_INTERVAL).await;
    }
}

async fn lead(replicator: &Replicator) -> Infallible {
    let mut logged = None;
    loop {
        until(replicator, || leads(replicator)).await;
        let error = match attempt(replicator).await {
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
        set_error(replicator, error);
        let epoch = replicator.relations().epoch;
        // An order need not wait.
        let _ = replicator
            .runtime
            .timeout(pause, until(replicator, || replicator.relations().epoch != epoch))
            .await;
        if !leads(replicator) {
            set_error(replicator, None);
        }
    }
}

fn set_error(replicator: &Replicator, error: Option<String>) {
    if let Some(standby) = replicator.standby() {
        replicator.measured(standby.source, |gauge| {
            gauge.work_error = error;
            gauge.upkeep_error = None;
        });
    }
}

/// Works until something fails, an order is given, or the node has ceased to lead.
async fn attempt(replicator: &Replicator) -> Stop {
    let mut work = match begin(replicator).await {
        Ok(work) => work,
        Err(stop) => return stop,
    };
    let order_count = replicator.relations().order_count;
    let superseded =
        until(replicator, || !leads(replicator) || replicator.relations().order_count != order_count);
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

async fn begin(replicator: &Replicator) -> Result<Work<'_>, Stop> {
    catch_up(replicator).await?;
    replicator.observe_phase();
    replicator.obtain_key().await;
    let (_, source) = replicator.source()?;
    Ok(Work { replicator, source, epoch: replicator.relations().epoch })
}

/// Waits until this node has applied all steps so far.
async fn catch_up(replicator: &Replicator) -> Result<(), Stop> {
    let deadline = replicator.runtime.now() + CATCH_UP_TIMEOUT;
    replicator.read_node(Consistency::Linearizable, deadline, |_| Ok(())).await.map(drop).map_err(Stop::Own)
}

async fn run(work: &mut Work<'_>) -> Result<Infallible, Stop> {
    let standby = work.standby()?;
    let is_halted = matches!(standby.phase, FollowPhase::Halted(_));
    if standby.fence == Fence::MaybeRaised && (is_halted || standby.phase == FollowPhase::Following) {
        let has_fenced_etcd =
            standby.has_tried_fence && work.replicator.source_kind() == Some(SourceKind::Etcd);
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
        set_error(work.replicator, None);
        return pending().await;
    }
    // Nothing is written to the log while the source is away.
    let head = work.head().await?;
    work.step(Step::Claim { source_entry: head.entry }).await?;
    work.epoch += 1;
    // A tip vouches for the present keys, so it is only noted here if none of them is kept.
    let standby = work.standby()?;
    if let Some(tip) = head.lineage.tip().filter(|_| !standby.has_copy || standby.is_given_up) {
        work.step(Step::SourceTip(tip)).await?;
    }
    catch_up(work.replicator).await?;

    if work.standby()?.needs_copy {
        copy(work).await?;
        tracing::info!(revision = work.replicator.revision(), "the copy of the source is installed");
    }
    try_join(stream(work), beside_stream(work)).await.map(|(never, _)| never)
}

/// Begins a new copy or halts, if that is what a failure calls for. Returns what is left of the failure.
async fn react(work: &Work<'_>, stop: Stop) -> Stop {
    let standby = work.replicator.standby();
    let is_streaming = standby.as_ref().is_some_and(|standby| !standby.needs_copy);
    let phase = standby.map(|standby| standby.phase);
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
    let own = work.replicator.revision();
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
