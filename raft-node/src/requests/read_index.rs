//! The index that a node must apply before it serves a linearizable read: the commit index of a confirmed leader.
//!
//! # Witnesses
//!
//! A read must see every write that was answered before it began. A leader that has committed an entry of its own term knows all of
//! them, unless a later leader was elected before the read began. That would have taken the votes of a quorum, and a node's vote
//! never goes back. So it is enough that each node of some quorum still had the leader's vote **at some moment after the read
//! began**. Call such a node a *witness*. The moments need not be the same, and no clock is involved.
//!
//! - **Three voters.** A follower sends its vote with its question, so it and the leader are a quorum, and the answer needs no further
//!   message. For its own reads, the leader asks its fastest follower.
//! - **Five voters.** The leader asks as many of its fastest followers as the quorum still lacks.
//! - **A follower is a witness only for its own question.** Other reads may have begun after it was sent.
//! - **Learners** are in no quorum, so their votes count for nothing. The same holds for a leader that is removing itself.
//! - **Changes of the members.** A quorum is a majority of each set of voters in the leader's newest membership, as for a commit. The
//!   leader cannot get beyond a joint membership without a majority of the old voters, so this quorum overlaps that of its successor.
//! - **A transfer of the leadership** skips the voters' waiting time, but not their votes.
//! - **A restart** loses the commit index. A restarted leader never resumes its term, so it first commits an entry of a new one.
//! - **An old copy of a data folder** has an old vote. Its node is a witness only once it would also answer a heartbeat.
//!
//! In all other cases openraft confirms the leader by heartbeats, and names the reason if it cannot: a follower is late or has another
//! vote, or the leader is new. [`read_alone`] decides when a node needs no confirmation.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use futures_util::future::join_all;
use openraft::alias::VoteOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::Linearizer;
use openraft::{LinearizerOption, RaftState, ReadPolicy, ServerState};
use rpc_core::endpoint::Lane;
use rpc_core::runtime::Instant;
use tokio::sync::oneshot;

use super::batcher::Batcher;
use super::leader::{Route, refusal, route};
use super::read_alone::{self, Shortcut};
use crate::lifecycle::{Lifecycle, Running};
use crate::network::messages::{Ballot, ReadIndex, Witness};
use crate::network::{Target, deposed, method};
use crate::observe::spans::TraceStep;
use crate::outcome::NodeRefusal;
use crate::plant;
use crate::state::any_machine::AnyEngine;
use crate::storage::log::LogStore;
use crate::types::{StoredMembership, TypeConfig};

/// Maximum number of rounds under way.
const ROUNDS_MAX: usize = 4;
/// Answer after which a read looks for the leader again.
const ASK_AGAIN: ReadIndex = ReadIndex::Refused(NodeRefusal::NotLeader { leader: None });

/// Read that waits for its index.
pub(super) struct Reader {
    pub(super) deadline: Instant,
    pub(super) answer: oneshot::Sender<ReadIndex>,
}

pub(super) fn batcher(lifecycle: &Arc<Lifecycle>) -> Batcher<Reader> {
    let weak = Arc::downgrade(lifecycle);
    Batcher::start(&lifecycle.runtime, "reads", ROUNDS_MAX, move |readers| {
        Box::pin(round(weak.clone(), readers))
    })
}

async fn round(lifecycle: Weak<Lifecycle>, mut readers: Vec<Reader>) {
    let deadline = readers.iter().map(|reader| reader.deadline).max();
    let Some((lifecycle, deadline)) = lifecycle.upgrade().zip(deadline) else { return };
    // A round that nobody awaits must neither hold up later ones, nor keep the disk of a stopped node open.
    let abandoned = async {
        for reader in &mut readers {
            reader.answer.closed().await;
        }
    };
    let answer = tokio::select! {
        biased;
        answer = attempt(&lifecycle, deadline) => answer,
        () = abandoned => return,
    };
    for reader in readers {
        // A read whose deadline has passed no longer waits.
        let _ = reader.answer.send(answer.clone());
    }
}

/// Gets an index for the reads that have begun before this call.
pub(super) async fn attempt(lifecycle: &Lifecycle, deadline: Instant) -> ReadIndex {
    let (span, answer) = match route(lifecycle.running()) {
        Route::Here(running) => {
            let span = lifecycle.spans.begin(|| TraceStep::Confirmed);
            (span, confirm(lifecycle, running, None, deadline).await)
        }
        Route::There(running, leader) => {
            let span = lifecycle.spans.begin(|| TraceStep::Forwarded { to: leader.name.id });
            (span, ask_leader(lifecycle, running, &leader, deadline).await)
        }
        Route::Nowhere(refusal) => return ReadIndex::Refused(refusal),
    };
    span.end(answer.word());
    answer
}

async fn ask_leader(
    lifecycle: &Lifecycle,
    running: &Running,
    leader: &Target,
    deadline: Instant,
) -> ReadIndex {
    let bounds = lifecycle.log.bounds();
    let vote = bounds.vote.filter(|_| lifecycle.takes_part() && lifecycle.is_led());
    let witness =
        vote.map(|vote| Witness { vote: vote.into(), committed: bounds.committed.map(|id| id.index) });
    let call = running.network.call(leader, method::READ_INDEX, Lane::Normal, deadline, witness);
    tokio::select! {
        biased;
        // A read has no effect, so it can be repeated after any error.
        answer = call => answer.unwrap_or(ASK_AGAIN),
        () = deposed(running.roles.clone(), leader.name.id) => ASK_AGAIN,
    }
}

/// Answers the question of another member.
pub(crate) async fn answer(
    lifecycle: &Lifecycle,
    running: &Running,
    member: u64,
    witness: Option<Witness>,
    deadline: Instant,
) -> ReadIndex {
    if read_alone::is_only_member(&lifecycle.engine, running) {
        // This node still reads without an index, so the new member must not get ahead of it.
        return ASK_AGAIN;
    }
    running.network.reads_at(member, lifecycle.engine.applied().index());
    let answer = confirm(lifecycle, running, witness.map(|it| (member, it.vote)), deadline).await;
    if let ReadIndex::At(index) = answer
        && witness.and_then(|it| it.committed) < Some(index)
    {
        // Otherwise the member learns of the commit only with the next entry. An error means that this node has stopped.
        let _ = running.call(running.raft.trigger().heartbeat()).await;
    }
    answer
}

/// Returns the index if this node is the leader. `context` is the member that wants to read, with its vote.
async fn confirm(
    lifecycle: &Lifecycle,
    running: &Running,
    context: Option<(u64, Ballot)>,
    deadline: Instant,
) -> ReadIndex {
    // A leader with a blocked disk is handing over. During the wait, a follower that asks learns of the successor.
    if lifecycle.stays_blocked(running.network.answer_timeout().min(deadline - lifecycle.runtime.now())).await
    {
        return ReadIndex::Refused(NodeRefusal::LeaseExpired);
    }
    if plant::READ_WITHOUT_QUORUM.is_planted() {
        let applied = running.metrics.borrow_watched().last_applied;
        return ReadIndex::At(applied.map_or(0, |id| id.index));
    }
    if let Some(linearizer) = read_by_lease(&lifecycle.engine, &lifecycle.log, running).await {
        return ReadIndex::At(linearizer.read_log_id().index());
    }
    if !plant::READ_BY_LEASE.is_planted()
        && let Some(index) = confirm_by_witnesses(running, context).await
    {
        return ReadIndex::At(index);
    }
    // Boxed because it is large, and few reads need it.
    let confirmed = lifecycle.runtime.timeout_at(deadline, Box::pin(confirm_by_heartbeats(running))).await;
    confirmed.unwrap_or(ReadIndex::Refused(NodeRefusal::Deadline))
}

/// State of a leader that has committed an entry of its term, at one moment.
struct Leadership {
    vote: VoteOf<TypeConfig>,
    committed: u64,
    membership: Arc<StoredMembership>,
}

/// Asks openraft itself, because its metrics may lag behind what it has told others.
async fn leadership(running: &Running) -> Option<Leadership> {
    let (sender, answer) = oneshot::channel();
    // `with_raft_state` would log an error for each read that is given up.
    let asked = async {
        running.raft.external_request(|state| _ = sender.send(leadership_in(state))).await?;
        answer.await.map_err(|_| Fatal::<TypeConfig>::Stopped)
    };
    running.call(asked).await.ok()?
}

fn leadership_in(state: &RaftState<TypeConfig>) -> Option<Leadership> {
    let (vote, committed) = (*state.vote_ref(), state.local_committed()?);
    let knows_all = committed.leader_id == vote.leader_id || plant::READ_BEFORE_OWN_COMMIT.is_planted();
    (state.server_state == ServerState::Leader && knows_all).then(|| Leadership {
        vote,
        committed: committed.index,
        membership: Arc::clone(state.membership_state.effective()),
    })
}

async fn confirm_by_witnesses(running: &Running, context: Option<(u64, Ballot)>) -> Option<u64> {
    let Leadership { vote, committed, membership } = leadership(running).await?;
    let agrees = |theirs: Ballot| theirs == vote.into() || plant::WITNESS_OF_ANY_TERM.is_planted();
    let voters = membership.membership().get_joint_config();
    let mut witnesses = vec![running.name.id];
    witnesses.extend(context.filter(|(_, theirs)| agrees(*theirs)).map(|(member, _)| member));
    if is_quorum(voters, &witnesses) {
        return Some(committed);
    }

    let network = &running.network;
    let mut followers = network.fastest_followers().into_iter();
    let mut questions = Vec::new();
    while !is_quorum(voters, &witnesses) {
        let is_useful = |id: &u64| !witnesses.contains(id) && voters.iter().any(|set| set.contains(id));
        let (due, id) = followers.find(|(_, id)| is_useful(id))?;
        let target = Target::of(id, membership.get_node(&id)?);
        witnesses.push(id);
        questions.push(async move { network.call(&target, method::WITNESS, Lane::Control, due, ()).await });
    }
    join_all(questions).await.into_iter().all(|theirs| theirs.is_ok_and(agrees)).then_some(committed)
}

pub(crate) fn is_quorum(voters: &[BTreeSet<u64>], witnesses: &[u64]) -> bool {
    if plant::TWO_ARE_A_QUORUM.is_planted() && witnesses.len() >= 2 {
        return true;
    }
    voters.iter().all(|set| set.iter().filter(|id| witnesses.contains(id)).count() > set.len() / 2)
}

async fn confirm_by_heartbeats(running: &Running) -> ReadIndex {
    let by_lease = plant::READ_BY_LEASE.is_planted();
    let policy = if by_lease {
        LinearizerOption::from(ReadPolicy::LeaseRead)
    } else {
        LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(running.network.answer_timeout())
    };
    let asked = running.network.last_sent();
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
async fn read_by_lease(
    engine: &AnyEngine,
    log: &LogStore,
    running: &Running,
) -> Option<Linearizer<TypeConfig>> {
    if !running.network.has_lease_reads() {
        return None;
    }
    // openraft's own lease is not sufficient: it has no margin for differences between clocks, and delayed
    // answers extend it. But openraft knows the committed index, and refuses once it transfers the
    // leadership; the successor does not wait for the end of a lease.
    let linearizer = running.call(running.raft.get_read_linearizer(ReadPolicy::LeaseRead)).await.ok()?;
    // The order matters: if no other node can be the leader now, none had committed anything when openraft
    // answered.
    read_alone::is_allowed(engine, log, running, Shortcut::Lease(*linearizer.read_log_id().log_id()))
        .then_some(linearizer)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witnesses_are_a_majority_of_each_set_of_voters() {
        let three = BTreeSet::from([1, 2, 3]);
        for (voters, witnesses, expected) in [
            (vec![three.clone()], &[1, 3][..], true),
            (vec![three.clone()], &[1, 1], false),
            (vec![three.clone()], &[1, 9], false),
            (vec![(1..=4).collect()], &[1, 2], false),
            (vec![(1..=5).collect()], &[1, 2, 5], true),
            (vec![three.clone(), [1, 3, 4].into()], &[1, 2], false),
            (vec![three, [1, 3, 4].into()], &[1, 3], true),
        ] {
            assert_eq!(is_quorum(&voters, witnesses), expected, "{witnesses:?} of {voters:?}");
        }
    }
}
