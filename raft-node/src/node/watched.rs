//! Followers at which clients watch changes. Other followers learn of a commit only with the next entries or heartbeat.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use rpc_core::endpoint::Lane;
use rpc_core::rpc::CallError;

use super::Node;
use crate::machine::StateMachine;
use crate::network::messages::Denied;
use crate::network::{method, watch_notice};

impl<S: StateMachine> Node<S> {
    /// Longest time between two calls of [`Node::note_watchers`] that keeps their effect.
    pub const WATCHERS_INTERVAL: Duration = watch_notice::INTERVAL;

    /// Has the leader report each commit to this node at once, for the next seconds. Cheap enough to call it after each
    /// round of entries, which also reaches a new leader.
    pub fn note_watchers(&self) {
        let Some(running) = self.lifecycle.running().filter(|running| !running.leads()) else { return };
        let vote = running.metrics.borrow_watched().vote;
        let now = self.lifecycle.runtime.now();
        if !vote.committed || !running.network.watch_notice.take_turn(vote.leader_id.term, now) {
            return;
        }
        let Some(leader) = running.leader() else { return };
        let network = Arc::clone(&running.network);
        self.lifecycle.runtime.spawn("watch notice", async move {
            let deadline = now + watch_notice::INTERVAL;
            // If the call fails, changes arrive with the leader's heartbeats.
            let _: Result<(), CallError<Denied>> =
                network.call(&leader, method::WATCHED, Lane::Normal, deadline, ()).await;
        });
    }
}
