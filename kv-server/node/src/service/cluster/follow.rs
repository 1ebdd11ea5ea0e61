//! Relations of this cluster to others, and the requests that a standby refuses.

use std::time::Duration;

use kv_client_protocol::api::{Consistency, FollowStatus, KvError, KvStandbyClient, LeasesRequest, Standby};
use kv_server_machine as machine;

use crate::follow;
use crate::service::Running;
use crate::service::admit::operation::Operation;

impl Running {
    /// Refuses what a follower or a fenced cluster does not serve. Writes are checked again when they are applied, and
    /// reads when they are performed.
    pub(crate) fn check_standby(&self, operation: &Operation<'_>) -> Result<(), KvError> {
        self.node.look(|rows, _| {
            let Some(standby) = machine::follow::standby(rows) else { return Ok(()) };
            let rest = match operation {
                _ if operation.is_write() => {
                    "and takes no writes: send them there, or type `kv-client follow switch`"
                }
                // Grants and ends of leases have no revision that could be confirmed.
                Operation::Leases(LeasesRequest { consistency: Consistency::Linearizable, .. }) => {
                    "and knows its leases only with a delay: ask there"
                }
                Operation::Auth(_) => return Ok(()),
                _ if operation.is_read() && standby == Standby::Fenced => "",
                _ if operation.is_read() && !machine::follow::is_whole(rows) => {
                    "and has no whole copy of it yet"
                }
                _ => return Ok(()),
            };
            Err(match standby {
                Standby::Follows => follow::refusal(rows, rest),
                Standby::Fenced => follow::fenced(),
            })
        })
    }

    /// As [`Running::check_cluster`], for revisions and leases. Those of a source continue in its follower.
    pub(crate) fn check_lineage(&self, named: u128) -> Result<(), KvError> {
        let checked = self.check_cluster(named);
        if checked.is_err() && self.follow.relations().predecessor() == Some(named) {
            return Ok(());
        }
        checked
    }

    /// Returns the cluster that gives the revisions of this one. A client can then continue at the source, too.
    pub(crate) fn lineage(&self) -> Result<u128, KvError> {
        if self.node.look(|rows, _| machine::follow::standby(rows)) == Some(Standby::Follows)
            && let Some(source) = self.follow.relations().predecessor()
        {
            return Ok(source);
        }
        self.cluster()
    }

    /// Returns the relations to other clusters: as the leader knows them if `asks_leader` and it answers.
    pub(crate) async fn relations(&self, asks_leader: bool) -> Result<FollowStatus, KvError> {
        let Self { node, peer, follow } = self;
        let own = follow.status().map_err(|error| KvError::Disk { reason: error.to_string() })?;
        let Some(leader) = node.leader_address().filter(|_| asks_leader && own.following.is_some()) else {
            return Ok(own);
        };
        let leader = KvStandbyClient::new(peer.remote(leader));
        Ok(leader.follow_status(false).timeout(LEADER_TIMEOUT).once().await.unwrap_or(own))
    }
}

/// Time for which a request for the state waits for the leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(400);
