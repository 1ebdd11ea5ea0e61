//! Role, vote and leader of this node, for tasks that wait until one of them changes.

use parking_lot::RwLockReadGuard;

use openraft::async_runtime::watch::{RecvError, Watch, WatchReceiver, WatchSender};
use openraft::metrics::RaftServerMetrics;
use rpc_core::runtime::Runtime;

use crate::types::TypeConfig;
use crate::types::runtime::watch::{Channel, Receiver};

type ServerMetrics = RaftServerMetrics<TypeConfig>;

/// View of openraft's server metrics that notifies only when the role, the vote or the leader changes.
///
/// The metrics themselves change with every message from the leader, which would wake each request that a
/// follower has forwarded.
#[derive(Clone)]
pub(crate) struct Roles {
    /// Read directly, because a copy could name an earlier leader than [`super::Metrics`] does.
    metrics: Receiver<ServerMetrics>,
    changes: Receiver<()>,
}

impl Roles {
    /// Starts the task that filters the changes of `metrics`. It ends with openraft.
    pub(crate) fn watch(runtime: &Runtime, metrics: Receiver<ServerMetrics>) -> Self {
        let (sender, changes) = Channel::channel(());
        let role_of = |metrics: &ServerMetrics| (metrics.state, metrics.vote, metrics.current_leader);
        let mut watched = metrics.clone();
        let mut last = role_of(&watched.borrow_and_update());
        runtime.spawn("roles", async move {
            while watched.changed().await.is_ok() {
                let role = role_of(&watched.borrow_and_update());
                sender.send_if_modified(|()| role != last);
                last = role;
            }
        });
        Self { metrics, changes }
    }

    /// Returns the current metrics.
    pub(crate) fn borrow_watched(&self) -> RwLockReadGuard<'_, ServerMetrics> {
        self.metrics.borrow_watched()
    }

    /// Waits for a change that this view has not reported yet. Fails once openraft has ended.
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        self.changes.changed().await
    }

    /// Waits until a condition on the role, the vote or the leader holds. Fails once openraft has ended.
    pub(crate) async fn wait_until(
        &mut self,
        condition: impl Fn(&ServerMetrics) -> bool,
    ) -> Result<ServerMetrics, RecvError> {
        loop {
            {
                let metrics = self.borrow_watched();
                if condition(&metrics) {
                    return Ok(metrics.clone());
                }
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
