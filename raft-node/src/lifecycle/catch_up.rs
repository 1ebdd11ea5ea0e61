//! A node whose data is an older copy: it takes no full part until it holds again all that it acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::alias::LogIdOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::vote::RaftLeaderId;

use super::contacts::OLD_COPY;
use super::introduction::{MEET_PAUSE, MEET_TIMEOUT, voters};
use super::{Lifecycle, Running};
use crate::consensus::old_copy::{LogPosition, Progress, Standing, Voter};
use crate::observe::status::Phase;
use crate::storage::log::record::encode_meta;
use crate::types::TypeConfig;

impl Lifecycle {
    /// Brings a node with an older copy of its data up to date, until it is a full member again.
    pub(super) async fn catch_up(self: Arc<Self>) {
        let own = self.identity().incarnation;
        let goal = loop {
            if let Some(running) = self.running() {
                running.raft.runtime_config().elect(false);
                let known = voters(running);
                let (missing, addresses, goal) = {
                    let contacts = self.contacts.lock();
                    let Standing::Asking(answers) = &contacts.standing else { return };
                    let others =
                        answers.voters(&known).members.iter().filter(|Voter(_, other, _)| *other != own);
                    let addresses = others
                        .map(|Voter(_, other, written)| running.network.addresses.of(*other, written))
                        .chain(self.config.members.iter().map(|(_, address)| address.clone()))
                        .filter(|address| address != self.config.address());
                    let missing = answers.missing(own, &known);
                    (missing, addresses.collect::<BTreeSet<_>>(), answers.goal())
                };
                if missing.is_empty() && !known.members.is_empty() && self.renew_vote(running, goal).await {
                    break goal;
                }
                let deadline = self.runtime.now() + MEET_TIMEOUT;
                join_all(addresses.iter().map(|address| self.meet_at(address, deadline))).await;
                let missing = match &self.contacts.lock().standing {
                    Standing::Asking(answers) => answers.missing(own, &known),
                    Standing::Whole | Standing::Behind(_) => Vec::new(),
                };
                self.set_phase(Phase::OldCopy { missing });
            }
            if !self.pause(MEET_PAUSE).await {
                return;
            }
        };
        self.contacts.lock().standing = Standing::Behind(goal.last);
        self.set_phase(Phase::OldCopy { missing: Vec::new() });
        while self.progress().last < goal.last {
            if !self.pause(CATCH_UP_PAUSE).await {
                return;
            }
        }
        // This fails only if the disk fails, which stops the node.
        self.save_is_old_copy(false).await;
        self.contacts.lock().standing = Standing::Whole;
        if let Some(running) = self.running() {
            running.raft.runtime_config().elect(self.guard.left(self.runtime.now()).is_zero());
            tracing::info!(
                log_end = self.progress().last.index(),
                "this node holds all that it acknowledged"
            );
            self.set_phase(Phase::Running);
        }
    }

    /// Repeats the newest vote among the members as this node's vote, so that it accepts no older leader.
    /// Returns whether that succeeded.
    async fn renew_vote(&self, running: &Running, goal: Progress) -> bool {
        running.raft.runtime_config().elect(false);
        if self.progress().vote < goal.vote {
            let vote = goal.vote.not_for(running.name.id).vote();
            let last = LogIdOf::<TypeConfig>::new(RaftLeaderId::new(u64::MAX, 0), u64::MAX);
            // Sent as the vote for a chosen successor, which ignores the promise to a leader: that leader may
            // be an older one.
            let leadership_transfer_from = Some(running.metrics.borrow_watched().vote);
            let request =
                openraft::raft::VoteRequest { vote, last_log_id: Some(last), leadership_transfer_from };
            if running.call(running.raft.vote(request)).await.is_err() {
                return false;
            }
        }
        self.progress().vote >= goal.vote
    }

    /// Records on the disk whether this node must contact the other members again after a restart. Returns
    /// whether the record is durable.
    pub(super) async fn save_is_old_copy(&self, is_old_copy: bool) -> bool {
        let saved = match encode_meta(&*self.disk.store, OLD_COPY, &is_old_copy) {
            Ok(()) => self.log.sync().await,
            Err(error) => Err(error),
        };
        if let Err(error) = &saved {
            tracing::warn!(%error, "the state of an older copy was not written");
        }
        saved.is_ok()
    }

    /// Waits until every other voter has reported, since the start, what it knows of this node. Returns false
    /// if one has not done so by the end of the restart guard.
    pub(crate) async fn hear_voters(&self, running: &Running) -> bool {
        loop {
            let others = voters(running).members;
            let heard = self.contacts.lock().heard.clone();
            if others.iter().all(|Voter(id, other, _)| *id == running.name.id || heard.contains(other)) {
                return true;
            }
            let left = self.guard.left(self.runtime.now());
            if left.is_zero() || !self.pause(left.min(CATCH_UP_PAUSE)).await {
                return false;
            }
        }
    }

    /// Returns the vote of this node and the end of its log.
    pub(crate) fn progress(&self) -> Progress {
        let bounds = self.log.bounds();
        // After the installation of a snapshot, the log is updated slightly later than the state.
        let last = bounds.last.max(bounds.purged).max(self.engine.applied().log_id);
        Progress { vote: bounds.vote.map(Into::into).unwrap_or_default(), last: LogPosition::from(last) }
    }

    /// Returns whether this node may be a candidate.
    pub(crate) fn may_stand(&self) -> bool {
        self.contacts.may_elect(self.progress().last)
    }
}

/// Interval at which a node that catches up checks its log, and a starting node checks for answers.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(20);
