//! Decides whether a node may serve a linearizable read without asking another one. Every shortcut goes through [`is_allowed`].
//!
//! The node must lead, be a voter, and not be changing the voters. Leading is not enough: a leader that has removed itself keeps
//! its role for a moment, while the last voter elects itself at once, whatever it has promised.

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use crate::lifecycle::Running;
use crate::plant;
use crate::state::any_machine::AnyEngine;
use crate::storage::log::LogStore;
use crate::types::LogId;

/// Reason why no other node can have answered a write that the read would miss.
#[derive(Clone, Copy)]
pub(super) enum Shortcut {
    /// There is no other member, so the applied state is the newest.
    OnlyMember,
    /// The voters have promised to elect no other leader ([`crate::consensus::lease`]). The read waits for this entry.
    Lease(LogId),
}

/// Returns whether this node may take the shortcut now.
pub(super) fn is_allowed(engine: &AnyEngine, log: &LogStore, running: &Running, shortcut: Shortcut) -> bool {
    // Most reads end here, before any further lock.
    if matches!(shortcut, Shortcut::OnlyMember) && !is_only_member(engine, running) {
        return false;
    }

    let metrics = running.metrics.borrow_watched();
    let voters = metrics.membership_config.membership().get_joint_config();
    let is_settled_voter = matches!(&voters[..], [voters] if voters.contains(&running.name.id))
        || plant::REMOVED_LEADER_READS.is_planted();
    let leads = metrics.state == ServerState::Leader;
    let vote = metrics.vote;
    let committed = metrics.cluster_committed;
    drop(metrics);

    let bounds = log.bounds();
    // The metrics may lag behind a vote for another member, and a leader with a blocked disk is handing over.
    let stays_leader = bounds.vote == Some(vote) && !log.stall().is_blocked();
    if !(leads && stays_leader && is_settled_voter) {
        return false;
    }

    // Only an entry of its own term shows a leader all that was committed before.
    let is_own = |entry: LogId| entry.leader_id == vote.leader_id;
    match shortcut {
        Shortcut::OnlyMember => {
            let applied = engine.applied().log_id;
            // A member that was just removed may have applied more.
            applied.is_some_and(is_own) && applied >= bounds.committed
        }
        Shortcut::Lease(read) => {
            is_own(read) && committed.is_some_and(is_own) && running.network.has_lease(vote.leader_id.term)
        }
    }
}

/// Returns whether the applied membership consists of this node.
pub(super) fn is_only_member(engine: &AnyEngine, running: &Running) -> bool {
    engine.only_member().is_some_and(|id| id == running.name.id || plant::REMOVED_LEADER_READS.is_planted())
}
