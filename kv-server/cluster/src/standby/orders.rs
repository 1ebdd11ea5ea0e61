//! An operator's orders: what a node asks the source before it proposes one, and the sentences of refusals.

use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::{FollowOrder, FollowPhase, FollowStatus, KvError, SourceConfig, SourceKind};
use kv_server_machine::standby::{Command, Objection, Order, Outcome};
use raft_node::offline::revisions_to_skip;
use raft_node::outcome::Consistency;
use rpc_core::runtime::Instant;

use super::inspect::{denied, require_other};
use super::members::MemberQuestion;
use super::replicator::Replicator;
use super::runner::start_if_due;
use crate::standby::propose::propose;
use crate::standby::source::{Depth, Presence, SourceError};

/// Commits an order, and returns the state after it.
///
/// # Errors
/// [`KvError::Denied`] with a sentence if it is refused, and [`KvError::Unknown`] if it may take effect.
pub(crate) async fn order(
    replicator: &Arc<Replicator>,
    order: FollowOrder,
    deadline: Instant,
) -> Result<FollowStatus, KvError> {
    let replaces = matches!(order, FollowOrder::Start { replace: true, .. });
    loop {
        let status = present_status(replicator, deadline).await?;
        let command =
            Command::Order { seen: status.order_count, order: prepare(replicator, &status, &order).await? };
        match propose(&replicator.node, &command, deadline).await? {
            Outcome::Done => break,
            Outcome::Refused(Objection::IsBusy) if replicator.runtime.now() + BUSY_TIME_LEFT < deadline => {
                replicator.runtime.sleep(BUSY_PAUSE).await;
            }
            Outcome::Refused(objection) => return Err(refused(sentence(objection))),
            // Another order came first, so this one is checked again.
            Outcome::Outdated | Outcome::Diverged(_) => {}
        }
    }
    if replaces {
        // Otherwise a token would still resolve as committed, although its write is given up.
        replicator.node.end_unused_sessions(Duration::ZERO, deadline).await.map_err(|_| KvError::Unknown)?;
    }
    let status = present_status(replicator, deadline).await.map_err(|_| KvError::Unknown);
    start_if_due(replicator);
    status
}

async fn present_status(replicator: &Replicator, deadline: Instant) -> Result<FollowStatus, KvError> {
    replicator.read_node(Consistency::Linearizable, deadline, |_| Ok(())).await?;
    replicator.observe_phase();
    // After an order with secrets, this stores their key before the answer. No other member may have it yet.
    replicator.obtain_key().await;
    replicator.status().map_err(|error| KvError::Disk { reason: error.to_string() })
}

/// Checks what the state machine cannot see.
async fn prepare(
    replicator: &Replicator,
    status: &FollowStatus,
    order: &FollowOrder,
) -> Result<Order, KvError> {
    let following = status.following.as_ref();
    Ok(match order {
        FollowOrder::Start { source, replace } => prepare_start(replicator, source, *replace).await?,
        FollowOrder::Switch => {
            if following.is_some_and(|it| it.phase == FollowPhase::Following) {
                let silent =
                    |error| refused(format!("a switch needs the source, unless it is forced: {error}"));
                let head = replicator.source_head().await.map_err(silent)?;
                require_small_lag(replicator, head.revision).await?;
            }
            Order::Switch
        }
        FollowOrder::Abort if status.switched.is_some() => {
            return Err(refused("the switch is finished, and cannot be undone".to_owned()));
        }
        FollowOrder::Abort => {
            if following.is_some_and(|it| matches!(it.phase, FollowPhase::Switching | FollowPhase::Ready)) {
                require_agreement(replicator).await?;
            }
            Order::Abort
        }
        FollowOrder::Finish => {
            match following.filter(|it| it.phase == FollowPhase::Ready) {
                Some(ready) if ready.kind == SourceKind::Etcd => {
                    require_stopped(replicator).await?;
                    require_watched(replicator, status.revision).await?;
                }
                Some(_) => require_fence(replicator).await?,
                None => {}
            }
            Order::Finish
        }
        FollowOrder::Force => {
            let mut known = status.revision;
            if let Some(following) = following {
                require_stopped(replicator).await?;
                known = known.max(following.source_revision);
            }
            let skipped = known - status.revision + revisions_to_skip(known, replicator.runtime.wall_ms());
            let can_fence = following.is_some_and(|it| it.kind == SourceKind::Cluster);
            match replicator.node.cluster().filter(|_| can_fence) {
                Some(successor) => Order::ForceAndFence { skipped, successor },
                None => Order::Force(skipped),
            }
        }
        FollowOrder::Unfence => Order::Unfence,
    })
}

async fn prepare_start(
    replicator: &Replicator,
    config: &SourceConfig,
    replace: bool,
) -> Result<Order, KvError> {
    let own_revision = replicator.revision();
    let source = replicator.link(config, None).map_err(denied)?;
    let head = source.head().await.map_err(denied)?;
    require_other(replicator, &head)?;
    if own_revision > head.revision
        && replicator.relations().switched.is_some_and(|it| it.cluster == head.cluster)
    {
        let reason = "this cluster has taken over from that one. To make that one the standby, exchange their addresses";
        return Err(refused(reason.to_owned()));
    }
    let members = source.members().await.map_err(denied)?;
    let mut config = Box::new(config.clone());
    let secrets = replicator.vault.seal(&replicator.runtime, &mut config);
    Ok(Order::Start {
        config,
        source: head.cluster,
        revision: head.revision,
        own_revision,
        members,
        replace,
        secrets,
    })
}

/// Fails if this cluster is far behind. The source's writers would have to wait until it has caught up.
async fn require_small_lag(replicator: &Replicator, source_revision: u64) -> Result<(), KvError> {
    let is_small = || {
        let following = replicator.status().ok().and_then(|status| status.following);
        following.and_then(|following| following.lag_ms).is_some_and(|lag_ms| lag_ms <= SWITCH_LAG_MS_MAX)
    };
    if !is_small() {
        // A node that has just started knows no lag yet.
        let _ =
            replicator.runtime.timeout(CATCH_UP_TIME, replicator.wait_for_revision(source_revision)).await;
    }
    if is_small() {
        Ok(())
    } else {
        Err(refused("this cluster has not caught up with the source".to_owned()))
    }
}

/// Fails while a member of the source answers, or may run.
async fn require_stopped(replicator: &Replicator) -> Result<(), KvError> {
    let all = replicator.presence().await.map_err(denied)?;
    let running: Vec<String> = all
        .into_iter()
        .filter(|(_, presence)| *presence != Presence::Absent)
        .map(|(address, _)| address)
        .collect();
    if running.is_empty() {
        return Ok(());
    }
    Err(refused(format!(
        "the source still answers at {}. Stop all its members for good first, or a lock could have two holders",
        running.join(", ")
    )))
}

/// Fails unless a member of this cluster has watched etcd stop behind its fence.
async fn require_watched(replicator: &Replicator, revision: u64) -> Result<(), KvError> {
    let question = MemberQuestion::HasWatched(revision);
    if replicator.answer(question).is_some() || replicator.members.ask(question).await.is_some() {
        return Ok(());
    }
    Err(refused(format!(
        "this cluster was stopped or cut off since etcd last confirmed its fence. If that was lifted, etcd may have writes \
         after revision {revision}. Start etcd and type `follow switch` again, or give those up with `follow switch --force`"
    )))
}

/// Fails unless a cluster of this store confirms its fence, and has taken no write since it was verified.
async fn require_fence(replicator: &Replicator) -> Result<(), KvError> {
    let (_, source) = replicator.source().map_err(denied)?;
    let revision = replicator.revision();
    let has_held = async { Ok(source.is_fenced().await? && source.head().await?.revision == revision) };
    let unconfirmed = |error: SourceError| {
        refused(format!(
            "the source does not confirm its fence ({error}). If that was lifted, it may have writes after revision \
             {revision}. Start the source, or give those up with `follow switch --force`"
        ))
    };
    if has_held.await.map_err(unconfirmed)? { Ok(()) } else { Err(refused(sentence(Objection::NotReady))) }
}

/// Fails if the members of a source have come to disagree behind the fence. Without it, they would lose writes.
async fn require_agreement(replicator: &Replicator) -> Result<(), KvError> {
    let (_, source) = replicator.source().map_err(denied)?;
    match replicator.runtime.timeout(AGREEMENT_TIME_MAX, source.disagreement(Depth::Revisions)).await {
        Ok(Ok(Some(reason))) => Err(refused(reason)),
        // An abort must also work while the source is away.
        _ => Ok(()),
    }
}

fn sentence(objection: Objection) -> String {
    match objection {
        Objection::HasData => "this cluster has keys, leases or users that the source may not have; --replace gives them up",
        Objection::IsAhead => {
            "this cluster's revision is above the source's, and revisions never go back. Unless the two are exchanged by mistake, follow with a new, empty cluster"
        }
        Objection::IsBusy => "this cluster is installing a copy, or converting its keys: try again in a moment",
        Objection::IsSwitching => "a switch has begun: finish it, or end it with `follow switch --abort`",
        Objection::NotFollowing => "this cluster has no source: `follow start` gives it one",
        Objection::NoCopy => "this cluster is still copying the source",
        Objection::IsHalted => "following has halted: `follow status` says why",
        Objection::NotReady => "the source is not fenced and verified: type `follow switch` while it runs",
        Objection::WasLifted => "an operator has lifted the fence",
        Objection::IsStandby => "this cluster is a standby",
    }
    .to_owned()
}

fn refused(reason: String) -> KvError {
    KvError::Denied { reason }
}

/// Time between two attempts while the cluster is busy, and the time that must be left for another one.
const BUSY_PAUSE: Duration = Duration::from_millis(500);
const BUSY_TIME_LEFT: Duration = Duration::from_secs(3);
/// Lag above which a switch does not begin.
const SWITCH_LAG_MS_MAX: u64 = 10_000;
/// Time for which the order of a switch waits for the source's revision.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// Time for which an abort waits for the members of the source.
const AGREEMENT_TIME_MAX: Duration = Duration::from_secs(4);
