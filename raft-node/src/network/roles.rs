//! Role, vote and leader of this node, for tasks that wait until one of them changes.

use openraft::ServerState;
use openraft::alias::VoteOf;
use openraft::async_runtime::watch::{RecvError, Watch, WatchReceiver, WatchSender};
use openraft::metrics::RaftServerMetrics;
use rpc_core::runtime::Runtime;

use crate::types::TypeConfig;
use crate::types::raft_runtime::watch::{Channel, Receiver, Sender};

type ServerMetrics = RaftServerMetrics<TypeConfig>;
type Vote = VoteOf<TypeConfig>;

/// View of openraft's server metrics that notifies only when the role, the vote or the leader changes.
///
/// The metrics themselves change with every message from the leader, which would wake each request that a
/// follower has forwarded.
#[derive(Clone)]
pub(crate) struct Roles {
    /// Read directly, because a copy could name an earlier leader than [`super::Metrics`] does.
    metrics: Receiver<ServerMetrics>,
    /// Highest vote that was passed to [`Roles::announce`].
    announced: Sender<Option<Vote>>,
    changes: Receiver<()>,
}

/// Role, vote and leader at one moment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RoleView {
    pub(crate) state: ServerState,
    pub(crate) vote: Vote,
    pub(crate) current_leader: Option<u64>,
}

impl Roles {
    /// Starts the task that filters the changes of `metrics`. It ends with openraft.
    pub(crate) fn watch(runtime: &Runtime, mut metrics: Receiver<ServerMetrics>) -> Self {
        let (sender, changes) = Channel::channel(());
        let (announced, mut announcements) = Channel::channel(None);
        let roles = Self { metrics: metrics.clone(), announced, changes };

        let watched = roles.clone();
        let mut last = watched.current();
        runtime.spawn("roles", async move {
            loop {
                let changed = tokio::select! {
                    biased;
                    changed = metrics.changed() => changed,
                    changed = announcements.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
                let role = watched.current();
                sender.send_if_modified(|()| role != last);
                last = role;
            }
        });
        roles
    }

    /// Records the vote of a leader that this node hears while its disk is blocked. openraft learns of a leader only
    /// once that vote is durable, but requests can be forwarded before. This promises nothing to the leader.
    pub(crate) fn announce(&self, vote: Vote) {
        self.announced.send_if_greater(Some(vote));
    }

    /// Returns the announced leader, until openraft knows it or a later vote.
    pub(crate) fn announced_leader(&self) -> Option<u64> {
        let vote = (*self.announced.borrow_watched())?;
        (vote > self.metrics.borrow_watched().vote).then_some(vote.leader_id.node_id)
    }

    /// Returns the current role, vote and leader.
    pub(crate) fn current(&self) -> RoleView {
        let announced = self.announced_leader();
        let ServerMetrics { state, vote, current_leader, .. } = *self.metrics.borrow_watched();
        let is_replaced = state == ServerState::Leader && announced.is_some();
        let state = if is_replaced { ServerState::Follower } else { state };
        RoleView { state, vote, current_leader: announced.or(current_leader) }
    }

    /// Waits for a change that this view has not reported yet. Fails once openraft has ended.
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        self.changes.changed().await
    }

    /// Waits until a condition on the role, the vote or the leader holds. Fails once openraft has ended.
    pub(crate) async fn wait_until(
        &mut self,
        condition: impl Fn(&RoleView) -> bool,
    ) -> Result<RoleView, RecvError> {
        loop {
            let role = self.current();
            if condition(&role) {
                return Ok(role);
            }
            self.changed().await?;
        }
    }
}

/// Waits until this node learns of another leader than `leader`.
pub(crate) async fn deposed(mut roles: Roles, leader: u64) {
    // An error means that openraft has stopped. The forwarded request may still be answered.
    let other = roles.wait_until(|roles| roles.current_leader.is_some_and(|id| id != leader)).await;
    if other.is_err() {
        std::future::pending::<()>().await;
    }
}
