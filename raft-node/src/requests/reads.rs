//! Waits of reads. A linearizable one gets an index from the leader ([`read_index`]), and waits until this node has applied it.
//! A stale one waits only for the writes that this node has answered ([`super::own_writes`]).

use std::future::pending;
use std::io;
use std::pin::pin;
use std::time::Duration;

use rpc_core::rpc::retry::Attempts;
use rpc_core::rpc::scope;
use rpc_core::runtime::Instant;
use tokio::sync::oneshot;

use super::leader::{ROUTE_BACKOFF, Route, await_leader};
use super::own_writes::Missing;
use super::proposals::Proposals;
use super::read_alone::{self, Shortcut};
use super::read_index::{self, Reader};
use crate::lifecycle::{Lifecycle, Running, SILENCE_MAX};
use crate::mvcc::WaitError;
use crate::network::messages::ReadIndex;
use crate::outcome::{NodeRefusal, ReadError};
use crate::plant;

/// Time after its start in which a node expects to find a leader, even if that needs an election.
const LEADER_SEARCH_TIME: Duration = Duration::from_secs(2);

/// Returns whether this node reaches a leader that a quorum follows, so that the writes waiting here can be
/// settled.
pub(crate) async fn is_led(lifecycle: &Lifecycle, proposals: &Proposals, deadline: Instant) -> bool {
    match proposals.route() {
        Ok(Route::Here(running)) => !running.network.is_cut_off(),
        Ok(Route::There(..)) => matches!(attempt(lifecycle, proposals, deadline).await, ReadIndex::At(_)),
        Ok(Route::Nowhere(_)) | Err(_) => false,
    }
}

/// Waits until the applied state is fresh enough for a linearizable read that started now. The waits that few reads need are boxed.
pub(crate) async fn catch_up(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    deadline: Instant,
) -> Result<(), ReadError> {
    let mut attempts = Attempts::new(deadline, ROUTE_BACKOFF);
    let index = loop {
        proposals.check_open().map_err(ReadError::Refused)?;
        let answer = match lifecycle.running() {
            Some(_) if !lifecycle.has_serving_level() => {
                ReadIndex::Refused(NodeRefusal::NotLeader { leader: None })
            }
            Some(running)
                if read_alone::is_allowed(
                    &lifecycle.engine,
                    &lifecycle.log,
                    running,
                    Shortcut::OnlyMember,
                ) =>
            {
                return Ok(());
            }
            _ => attempt(lifecycle, proposals, deadline).await,
        };
        match answer {
            ReadIndex::At(index) => break index,
            ReadIndex::Refused(refusal @ (NodeRefusal::NotLeader { .. } | NodeRefusal::NotMember)) => {
                Box::pin(await_leader(lifecycle, &mut attempts, deadline)).await;
                if !attempts.has_time(lifecycle.runtime.now()) {
                    return Err(ReadError::Refused(refusal));
                }
            }
            ReadIndex::Refused(refusal) => return Err(ReadError::Refused(refusal)),
        }
    };
    check_disk(lifecycle).await?;
    if lifecycle.engine.applied().index() >= Some(index) || plant::READ_BEFORE_APPLIED.is_planted() {
        return Ok(());
    }
    Box::pin(await_applied(lifecycle, index, deadline)).await
}

/// Waits until the applied state is fresh enough for a stale read.
pub(crate) async fn prepare_stale(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    deadline: Instant,
) -> Result<(), ReadError> {
    if proposals.own_writes.may_lack_earlier(lifecycle) {
        Box::pin(catch_up_after_start(lifecycle, proposals, deadline)).await?;
    }
    await_own_writes(lifecycle, proposals, deadline).await
}

/// As [`catch_up`], unless the node finds no quorum. It then serves what it has, because that may be the last copy of the data.
async fn catch_up_after_start(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    deadline: Instant,
) -> Result<(), ReadError> {
    let search_end = lifecycle.start.at + LEADER_SEARCH_TIME;
    if lifecycle.runtime.now() < search_end {
        let caught_up = catch_up(lifecycle, proposals, deadline.min(search_end)).await;
        if caught_up.is_ok() || deadline <= search_end {
            return caught_up;
        }
    }
    if lifecycle.running().is_some_and(|running| lifecycle.follows_quorum(running)) {
        return catch_up(lifecycle, proposals, deadline).await;
    }
    Ok(())
}

/// Waits until the applied state includes every write that this node has answered since it started.
pub(crate) async fn await_own_writes(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    deadline: Instant,
) -> Result<(), ReadError> {
    // Boxed because they are large, and most reads need neither.
    match proposals.own_writes.missing(lifecycle) {
        Missing::Nothing => Ok(()),
        Missing::UpTo(at) => Box::pin(fetch_committed(lifecycle, proposals, at.index, deadline)).await,
        Missing::Unplaced => Box::pin(catch_up(lifecycle, proposals, deadline)).await,
    }
}

/// Waits until this node has applied `index`, which is committed.
async fn fetch_committed(
    lifecycle: &Lifecycle,
    proposals: &Proposals,
    index: u64,
    deadline: Instant,
) -> Result<(), ReadError> {
    // Unasked, the leader would report the commit only with its next entry or heartbeat, and pause between the messages to a
    // spare follower. A question for an index ends both delays. Its answer is not needed, and neither is a quorum.
    let prompt = async {
        attempt(lifecycle, proposals, deadline).await;
        pending().await
    };
    tokio::select! {
        biased;
        applied = await_applied(lifecycle, index, deadline) => applied,
        never = prompt => never,
    }
}

/// Asks for an index once, together with the other reads of this node.
async fn attempt(lifecycle: &Lifecycle, proposals: &Proposals, deadline: Instant) -> ReadIndex {
    let asked = async {
        // A traced read needs a round of its own, which carries its trace.
        if scope::trace().is_some() {
            return lifecycle.runtime.enter(read_index::attempt(lifecycle, deadline)).await;
        }
        let (answer, answered) = oneshot::channel();
        proposals.reads.add(Reader { deadline, answer });
        answered.await.unwrap_or(ReadIndex::Refused(NodeRefusal::NotMember))
    };
    lifecycle.runtime.timeout_at(deadline, asked).await.unwrap_or(ReadIndex::Refused(NodeRefusal::Deadline))
}

/// Waits until this node has applied `index`. Refuses the read while no leader sends entries: a removed
/// member, for example, would wait in vain.
async fn await_applied(lifecycle: &Lifecycle, index: u64, deadline: Instant) -> Result<(), ReadError> {
    let runtime = &lifecycle.runtime;
    // A leader needs no other node to apply an entry.
    let follower = || lifecycle.running().filter(|running| !running.leads());
    let silent_at =
        || follower().map(|_| lifecycle.freshness.led_at().unwrap_or(lifecycle.start.at) + SILENCE_MAX);
    let mut applied = pin!(lifecycle.engine.wait_applied(index));
    loop {
        match runtime.timeout_at(silent_at().unwrap_or(deadline).min(deadline), applied.as_mut()).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(WaitError::Full)) => return Err(ReadError::Refused(NodeRefusal::Busy)),
            Ok(Err(WaitError::Closed)) => return Err(ReadError::Refused(NodeRefusal::NotMember)),
            Err(_) if runtime.now() >= deadline => return Err(ReadError::Deadline),
            Err(_) if silent_at().is_some_and(|at| runtime.now() >= at) => {
                let leader = follower().and_then(Running::other_leader);
                return Err(ReadError::Refused(NodeRefusal::NotLeader { leader }));
            }
            // The leader has sent something in the meantime.
            Err(_) => check_disk(lifecycle).await?,
        }
    }
}

/// Sends a reader to another node while the disk is blocked, because this one receives no entries. Disks that have
/// stalled together get a moment to recover together.
async fn check_disk(lifecycle: &Lifecycle) -> Result<(), ReadError> {
    if lifecycle.stays_blocked(lifecycle.config.timers.heartbeat).await {
        return Err(ReadError::Disk(io::Error::new(io::ErrorKind::TimedOut, "a sync does not return")));
    }
    Ok(())
}
