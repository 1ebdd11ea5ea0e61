//! Progress of members that receive the state: members without a vote, and voters that receive a snapshot.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use raft_types::{Learner, SnapshotProgress};
use rpc_core::endpoint::Lane;
use rpc_core::runtime::Instant;

use crate::lifecycle::{Lifecycle, Running};
use crate::network::{Target, method};
use crate::outcome::NodeRefusal;
use crate::requests::leader::Route;
use crate::requests::proposals::Proposals;

/// Returns the progress of all members that receive the state. The leader, which may be another node,
/// provides it.
pub(crate) async fn learners(
    lifecycle: &Arc<Lifecycle>,
    proposals: &Proposals,
    deadline: Instant,
) -> Result<Vec<Learner>, NodeRefusal> {
    let learners = match proposals.route()? {
        Route::Here(running) => learners_here(lifecycle, running).await,
        Route::There(running, leader) => {
            let call = running.network.call(&leader, method::LEARNERS, Lane::Control, deadline, ());
            call.await.ok().flatten()
        }
        Route::Nowhere(refusal) => return Err(refusal),
    };
    learners.ok_or(NodeRefusal::NotLeader { leader: None })
}

/// As [`learners`], if this node is the leader; otherwise returns `None`. Calls each of the members.
pub(crate) async fn learners_here(lifecycle: &Arc<Lifecycle>, running: &Running) -> Option<Vec<Learner>> {
    let mut learners: Vec<(Target, Learner)> = {
        let metrics = running.metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let membership = &metrics.membership_config;
        let others = membership.nodes().filter(|(id, _)| **id != running.name.id);
        let learner = others.filter_map(|(id, member)| {
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id).copied().flatten());
            let matched = matched.map(|matched| matched.index);
            let voter = membership.voter_ids().any(|voter| voter == *id);
            let transfer = running.network.transfers.of(*id, matched);
            let snapshot = transfer.map(|transfer| SnapshotProgress {
                written: transfer.size.unwrap_or_else(|| lifecycle.engine.snapshots.written()),
                size: transfer.size,
                received: transfer.received,
                installed: 0,
            });
            let (id, address, last_log) = (*id, member.address.clone(), metrics.last_log_index);
            let learner = Learner { id, address, voter, answers: false, matched, last_log, snapshot };
            (!voter || snapshot.is_some()).then(|| (Target::of(id, member), learner))
        });
        learner.collect()
    };
    // openraft answers no heartbeat while it installs a snapshot, but the node still reports its progress.
    let introduction = &lifecycle.introduction(None);
    let deadline = lifecycle.runtime.now() + ANSWER_TIMEOUT;
    join_all(learners.iter_mut().map(|(target, learner)| async move {
        let answer = running.network.hello_member(target, introduction, deadline).await;
        if let Some(other) = answer.ok().filter(|other| other.name.incarnation == target.name.incarnation) {
            learner.answers = true;
            if let Some(snapshot) = &mut learner.snapshot {
                snapshot.installed = other.installed.unwrap_or(0);
            }
        }
    }))
    .await;
    Some(learners.into_iter().map(|(_, learner)| learner).collect())
}

/// Timeout for the answer of a member.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
