//! Answers to the questions of the service: what a standby, a fenced cluster and one in a takeover serve.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kv_client_protocol::api::{Consistency, KvError, LeasesRequest, Standby};
use kv_server_machine::standby;
use kv_server_node::replica::refusal;
use kv_server_node::service::admit::operation::Operation;
use kv_server_node::service::hook::ClusterHook;
use kv_server_node::types::Error;
use raft_node::machine::VersionsRead;
use rpc_core::runtime::Instant;

use super::replicator::Replicator;
use super::runner::start_if_due;
use crate::plant;

impl ClusterHook for Replicator {
    fn admit(&self, operation: &Operation<'_>) -> Result<(), Error> {
        if standby::role_by(self.node.mark()).is_some() {
            self.node.look(|rows, _| check_role(rows, operation))?;
        }

        // Clients wait while the members of a takeover copy the data. Renewals pass, so that holders keep their leases.
        let is_held =
            (operation.is_write() || operation.is_read()) && !matches!(operation, Operation::Renew(_));
        if is_held && self.node.lacks_majority() { Err(KvError::NoQuorum.into()) } else { Ok(()) }
    }

    fn confirm_read(&self, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if plant::FOLLOWER_READ_UNCONFIRMED.is_planted() { Ok(()) } else { self.confirm(deadline).await }
        })
    }

    fn lag(&self, revision: u64) -> Option<Duration> {
        self.lock_gauge().1.lag(revision, self.runtime.now())
    }

    fn counters(&self) -> Vec<(String, u64)> {
        let conditions = [
            ("fenced", self.relations().fenced_for.is_some()),
            ("old_site_unfenced", self.old_site().is_some()),
        ];
        conditions.into_iter().filter(|(_, holds)| *holds).map(|(name, _)| (name.to_owned(), 1)).collect()
    }

    fn tick(self: Arc<Self>) {
        start_if_due(&self);
    }
}

/// Refuses what a standby or a fenced cluster does not serve. Writes are checked again when they are applied, and
/// reads when they are performed.
fn check_role(rows: &dyn VersionsRead, operation: &Operation<'_>) -> Result<(), Error> {
    let Some(role) = standby::role(rows) else { return Ok(()) };
    let rest = match operation {
        _ if operation.is_write() => {
            "and takes no writes: send them there, or type `kv-client follow switch`"
        }
        // Grants and ends of leases have no revision that could be confirmed.
        Operation::Leases(LeasesRequest { consistency: Consistency::Linearizable, .. }) => {
            "and knows its leases only with a delay: ask there"
        }
        Operation::Auth(_) => return Ok(()),
        _ if operation.is_read() && role == Standby::Fenced => "",
        _ if operation.is_read() && !standby::is_whole(rows) => "and has no whole copy of it yet",
        _ => return Ok(()),
    };
    Err(match role {
        Standby::Follows => refusal::following(rows, rest),
        Standby::Fenced => refusal::fenced(),
    })
}
