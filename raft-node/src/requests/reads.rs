//! Reads: linearizable ones at an index that the leader confirms, and stale ones with their age.
//!
//! The leader asks a quorum whether it is still the leader, or uses its lease if that is enabled
//! ([`crate::consensus::lease`]).

use std::io;
use std::pin::pin;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::Linearizer;
use openraft::{LinearizerOption, ReadPolicy};
use rpc_core::endpoint::Lane;
use rpc_core::rpc::CallError;
use rpc_core::rpc::retry::Attempts;
use rpc_core::runtime::Instant;
use tokio::sync::oneshot;

use crate::host::WaitError;
use crate::lifecycle::{Lifecycle, Running, SILENCE_MAX};
use crate::network::messages::{Denied, ReadIndex};
use crate::network::{Network, Target, deposed, method};
use crate::observe::spans::TraceStep;
use crate::outcome::{NodeRefusal, ReadError};
use crate::plant;
use crate::requests::proposals::{Proposals, ROUTE_BACKOFF, Route, refusal};
use crate::types::TypeConfig;

/// Returns the index that a node must apply before it serves a linearizable read. Fails unless this node is
/// the leader and a quorum confirms it.
pub(crate) async fn read_index(life: &Lifecycle, running: &Running, deadline: Instant) -> ReadIndex {
    let runtime = &life.runtime;
    // A leader with a blocked disk is handing over. During the wait, a follower that asks learns of the successor.
    if life.stays_blocked(running.network.answer_timeout().min(deadline - runtime.now())).await {
        return ReadIndex::Refused(NodeRefusal::LeaseExpired);
    }
    if plant::READ_WITHOUT_QUORUM.is_planted() {
        let applied = running.metrics.borrow_watched().last_applied;
        return ReadIndex::At(applied.map_or(0, |id| id.index));
    }
    let (sender, answer) = oneshot::channel();
    if running.network.unconfirmed.add(sender) {
        running.network.runtime.spawn("read confirmation", confirm_all(running.clone()));
    }
    match runtime.timeout_at(deadline, answer).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(_)) => ReadIndex::Refused(NodeRefusal::NotMember),
        Err(_) => ReadIndex::Refused(NodeRefusal::Deadline),
    }
}

/// Answers the reads that wait for a confirmation, until none is left. Those that have arrived share one.
async fn confirm_all(running: Running) {
    let unconfirmed = &running.network.unconfirmed;
    loop {
        // The node first receives the requests that have already arrived.
        tokio::task::yield_now().await;
        let mut reads = unconfirmed.take();
        let answer = confirm(&running).await;
        if let ReadIndex::Refused(_) = answer {
            // The next confirmation would take as long to fail.
            reads.extend(unconfirmed.take());
        }
        for read in reads {
            // A read whose deadline has passed no longer waits.
            let _ = read.send(answer.clone());
        }
        if unconfirmed.is_done() {
            return;
        }
    }
}

/// Has a quorum confirm that this node is the leader, or uses its lease.
async fn confirm(running: &Running) -> ReadIndex {
    let by_lease = plant::READ_BY_LEASE.is_planted();
    let policy = if by_lease {
        LinearizerOption::from(ReadPolicy::LeaseRead)
    } else {
        LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(running.network.answer_timeout())
    };
    let asked = running.network.last_sent();
    if let Some(linearizer) = read_by_lease(running).await {
        return ReadIndex::At(linearizer.read_log_id().index());
    }
    loop {
        match running.call(running.raft.get_read_linearizer(policy.clone())).await {
            Ok(linearizer) if by_lease || running.network.quorum().is_after(asked) => {
                return ReadIndex::At(linearizer.read_log_id().index());
            }
            // openraft may have counted a delayed answer for a later message. The quorum is asked again.
            Ok(_) => {}
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                return ReadIndex::Refused(refusal(forward));
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                return ReadIndex::Refused(NodeRefusal::LeaseExpired);
            }
            Err(RaftError::Fatal(_)) => return ReadIndex::Refused(NodeRefusal::NotMember),
        }
    }
}

/// Returns the index that a read must wait for, if lease reads are enabled and this node holds its lease.
async fn read_by_lease(running: &Running) -> Option<Linearizer<TypeConfig>> {
    if !running.network.has_lease_reads() {
        return None;
    }
    // openraft's own lease is not sufficient: it has no margin for differences between clocks, and delayed
    // answers extend it. But openraft knows the committed index, and refuses once it transfers the
    // leadership; the successor does not wait for the end of a lease.
    let linearizer = running.call(running.raft.get_read_linearizer(ReadPolicy::LeaseRead)).await.ok()?;
    // The order matters: if no other node can be the leader now, none had committed anything when openraft
    // answered.
    running.network.has_lease(linearizer.read_log_id().log_id()).then_some(linearizer)
}

/// Returns whether this node reaches a leader that a quorum follows, so that the writes waiting here can be
/// settled.
pub(crate) async fn is_led(life: &Lifecycle, proposals: &Proposals, deadline: Instant) -> bool {
    match proposals.route() {
        Ok(Route::Here) => life.running().is_some_and(|running| !running.network.is_cut_off()),
        Ok(Route::There(running, leader)) => {
            let answer =
                life.runtime.timeout_at(deadline, ask_leader(&running.network, &leader, deadline)).await;
            matches!(answer, Ok(ReadIndex::At(_)))
        }
        Ok(Route::Nowhere) | Err(_) => false,
    }
}

/// Waits until the applied state is fresh enough for a linearizable read that started now.
pub(crate) async fn catch_up(
    life: &Lifecycle,
    proposals: &Proposals,
    deadline: Instant,
) -> Result<(), ReadError> {
    let runtime = &life.runtime;
    let mut attempts = Attempts::new(deadline, ROUTE_BACKOFF);
    let index = loop {
        let answer = match proposals.route().map_err(ReadError::Refused)? {
            Route::Here => match life.running() {
                Some(running) => {
                    let span = life.spans.begin(|| TraceStep::Confirmed);
                    let answer = read_index(life, running, deadline).await;
                    span.end(answer.word());
                    answer
                }
                None => ReadIndex::Refused(proposals.nobody()),
            },
            Route::There(running, leader) => {
                let span = life.spans.begin(|| TraceStep::Forwarded { to: leader.name.id });
                // Boxed because the future is large, and the leader does not need it.
                let asked = Box::pin(ask_leader(&running.network, &leader, deadline));
                let answer = tokio::select! {
                    biased;
                    answer = asked => answer,
                    () = deposed(running.roles.clone(), leader.name.id) => continue,
                    () = runtime.sleep_until(deadline) => ReadIndex::Refused(NodeRefusal::Deadline),
                };
                span.end(answer.word());
                answer
            }
            Route::Nowhere => ReadIndex::Refused(proposals.nobody()),
        };
        match answer {
            ReadIndex::At(index) => break index,
            ReadIndex::Refused(NodeRefusal::NotLeader { .. } | NodeRefusal::NotMember)
                if attempts.has_time(runtime.now()) =>
            {
                proposals.await_leader(&mut attempts, deadline).await;
            }
            ReadIndex::Refused(refusal) => return Err(ReadError::Refused(refusal)),
        }
    };
    if plant::READ_BEFORE_APPLIED.is_planted() {
        return Ok(());
    }
    await_applied(life, index, deadline).await
}

/// Waits until this node has applied `index`. Refuses the read while no leader sends entries: a removed
/// member, for example, would wait in vain.
async fn await_applied(life: &Lifecycle, index: u64, deadline: Instant) -> Result<(), ReadError> {
    let runtime = &life.runtime;
    check_disk(life).await?;
    if life.host.applied().index() >= Some(index) {
        return Ok(());
    }
    // A leader needs no other node to apply an entry.
    let follower = || life.running().filter(|running| !running.leads());
    let silent_at = || follower().map(|_| life.freshness.led_at().unwrap_or(life.started) + SILENCE_MAX);
    let mut applied = pin!(life.host.wait_applied(index));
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
            Err(_) => check_disk(life).await?,
        }
    }
}

/// Sends a reader to another node while the disk is blocked, because this one receives no entries. Disks that have
/// stalled together get a moment to recover together.
async fn check_disk(life: &Lifecycle) -> Result<(), ReadError> {
    if life.stays_blocked(life.config.timers.heartbeat).await {
        return Err(ReadError::Disk(io::Error::new(io::ErrorKind::TimedOut, "a sync does not return")));
    }
    Ok(())
}

/// Requests the read index from another node. Reads share these requests.
async fn ask_leader(network: &Network, leader: &Target, deadline: Instant) -> ReadIndex {
    let question = async {
        let call = network.call(leader, method::READ_INDEX, Lane::Normal, deadline, ());
        let answer: Result<ReadIndex, CallError<Denied>> = call.await;
        // A read has no effect, so the call can be repeated after any error.
        answer.unwrap_or(ReadIndex::Refused(NodeRefusal::NotLeader { leader: None }))
    };
    network.rounds.share(question).await
}

impl ReadIndex {
    /// Returns the outcome as one word for the trace.
    pub(crate) fn word(&self) -> &'static str {
        match self {
            Self::At(_) => "answered",
            Self::Refused(_) => "refused",
        }
    }
}
