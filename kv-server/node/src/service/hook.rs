//! The one place at which requests meet standbys and takeovers, which stand above the service.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kv_client_protocol::api::{KvError, Standby};
use kv_server_machine::standby::Relations;
use kv_server_machine::{KvMachine, standby};
use raft_node::Node;
use raft_node::machine::VersionsRead;
use raft_node::outcome::{Age, Consistency, Read};
use rpc_core::runtime::Instant;

use super::Running;
use super::admit::operation::Operation;
use crate::replica::refusal;
use crate::types::Error;

/// Questions of the service to the layer above it.
pub trait ClusterHook: Send + Sync {
    /// Refuses a request that the cluster does not serve in its present role.
    ///
    /// # Errors
    /// Fails with the reason for the client.
    fn admit(&self, operation: &Operation<'_>) -> Result<(), Error>;

    /// Waits until the keys of a standby have all writes that its source has answered.
    fn confirm_read(&self, deadline: Instant) -> BoxFuture<'_, Result<(), Error>>;

    /// Returns the time by which a revision of a standby may be behind its source, if that is known.
    fn lag(&self, revision: u64) -> Option<Duration>;

    /// Returns further counters for the status.
    fn counters(&self) -> Vec<(String, u64)>;

    /// Is called a few times a second, which saves idle nodes another timer.
    fn tick(self: Arc<Self>);
}

impl Running {
    /// Reads the keys of a standby. A linearizable read first reaches the revision of the source, and the age of a stale one
    /// includes the lag.
    pub(super) async fn read_on_standby<T: Send>(
        &self,
        consistency: Consistency,
        deadline: Instant,
        read: &(impl Fn(&dyn VersionsRead) -> io::Result<T> + Sync),
    ) -> Result<Read<T>, Error> {
        check_readable(&self.node)?;
        if consistency == Consistency::Linearizable {
            self.hook.confirm_read(deadline).await?;
        }

        let checked = |rows: &dyn VersionsRead| match unreadable(rows) {
            Some(error) => Ok(Err(error)),
            None => read(rows).map(Ok),
        };
        let found = self.node.load_versions(Consistency::Stale, deadline, checked).await;
        let Read { value, revision, age } = found.map_err(|error| refusal::of_read(error, &self.node))?;
        let age = match (consistency, age, self.hook.lag(revision)) {
            (Consistency::Linearizable, ..) => Age::Linearizable,
            (Consistency::Stale, Age::AtMost(age), Some(lag)) => Age::AtMost(age.max(lag)),
            (Consistency::Stale, ..) => Age::Unbounded,
        };
        Ok(Read { value: value?, revision, age })
    }

    /// As [`Running::check_cluster`], for revisions and leases. Those of a source continue in its standby.
    pub(super) fn check_lineage(&self, named: u128) -> Result<(), KvError> {
        let checked = self.check_cluster(named);
        if checked.is_err() && relations(&self.node).predecessor() == Some(named) {
            return Ok(());
        }
        checked
    }

    /// Returns the cluster that gives the revisions of this one. A client can then continue at the source, too.
    pub(super) fn lineage(&self) -> Result<u128, KvError> {
        if self.node.look(|rows, _| standby::role(rows)) == Some(Standby::Follows)
            && let Some(source) = relations(&self.node).predecessor()
        {
            return Ok(source);
        }
        self.cluster()
    }
}

/// Returns the relations to other clusters that a node has applied. The node notices a failed disk by itself.
pub fn relations(node: &Node<KvMachine>) -> Relations {
    node.look(|rows, _| Relations::read(rows)).unwrap_or_default()
}

/// Checks that the keys of a node may be read now.
///
/// # Errors
/// Fails if the cluster is fenced, or is a standby without a whole copy.
pub fn check_readable(node: &Node<KvMachine>) -> Result<(), Error> {
    node.look(|rows, _| unreadable(rows)).map_or(Ok(()), Err)
}

/// Returns the error for any read of these rows, if there is one.
fn unreadable(rows: &dyn VersionsRead) -> Option<Error> {
    match standby::role(rows)? {
        Standby::Fenced => Some(refusal::fenced()),
        Standby::Follows => {
            (!standby::is_whole(rows)).then(|| refusal::following(rows, "and has no whole copy of it yet"))
        }
    }
}
