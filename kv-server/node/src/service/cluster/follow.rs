//! Requests of operators about following, those of a follower to this cluster, and what a standby refuses.

use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{
    Consistency, FollowOrder, FollowStatus, InspectRequest, Inspected, KvError, KvFollow, KvFollowClient,
    LeasesRequest, Standby,
};
use kv_port::Error;
use kv_port::source::{Pair, SourceError};
use rpc_core::rpc::Ctx;

use crate::follow;
use crate::follow::cluster::{self, Answer, Followed, Question};
use crate::follow::members::{MemberQuestion, StandbyMember};
use crate::machine;
use crate::machine::levels::LEVEL_FOLLOW;
use crate::service::admit::operation::Operation;
use crate::service::admit::requests;
use crate::service::{Running, Service, answer_by};

impl KvFollow for Service {
    // As the status of the node, it needs neither a right nor a quorum.
    async fn follow_status(&self, ctx: Ctx, asks_leader: bool) -> Result<FollowStatus, KvError> {
        let running = self.running.wait().await;
        running.require_data(&self.runtime, answer_by(self.runtime.now(), ctx.deadline)).await?;
        running.relations(asks_leader).await
    }

    async fn follow_order(&self, ctx: Ctx, order: FollowOrder) -> Result<FollowStatus, KvError> {
        let replaces = matches!(order, FollowOrder::Start { replace: true, .. });
        let admitted = self.admit(&ctx, Operation::Follow { replaces }).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let work = async {
            running.require_level(&self.runtime, LEVEL_FOLLOW, deadline).await?;
            Ok::<_, Error>(follow::order(&running.follow, order, deadline).await?)
        };
        admitted.serve_as(work, requests::ordered).await
    }

    async fn follow_inspect(&self, ctx: Ctx, request: InspectRequest) -> Result<Inspected, KvError> {
        let admitted = self.admit(&ctx, Operation::Follow { replaces: false }).await?;
        let running = admitted.running;
        let work = async {
            running.cluster()?;
            follow::inspect(&running.follow, request).await
        };
        admitted.serve(work).await
    }
}

impl Followed for Service {
    async fn ask(&self, ctx: Ctx, pair: Pair, question: Question) -> Result<Answer, SourceError> {
        self.check_sender(&ctx).map_err(|error| SourceError::Refused(error.to_string()))?;
        let running = self.running.wait().await;
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        if !matches!(question, Question::Alive) {
            self.admit_follower(&ctx, running).await.map_err(source_error)?;
        }

        let is_open_poll = matches!(question, Question::Changes(_)) && !running.requires_users();
        let answer = cluster::serve(&self.runtime, &running.node, pair, question, deadline).await?;
        // Authentication may have been turned on during the wait, before these changes were made.
        if is_open_poll && running.requires_users() {
            self.admit_follower(&ctx, running).await.map_err(source_error)?;
        }
        Ok(answer)
    }
}

impl StandbyMember for Service {
    async fn ask(&self, ctx: Ctx, cluster: u128, question: MemberQuestion) -> Result<Option<Bytes>, KvError> {
        self.check_sender(&ctx)?;
        let running = self.running.wait().await;
        running.check_cluster(cluster)?;
        Ok(running.follow.answer(question))
    }
}

/// Converts a refusal for a follower.
fn source_error(error: Error) -> SourceError {
    match error.auth() {
        Some(_) => SourceError::Refused(error.to_string()),
        None => SourceError::Unavailable(error.to_string()),
    }
}

impl Service {
    /// Checks that this node may show its data to a follower, and obey its fence.
    async fn admit_follower(&self, ctx: &Ctx, running: &Running) -> Result<(), Error> {
        if self.admission.is_unproven(ctx) {
            return self.admit(ctx, Operation::Follow { replaces: false }).await.map(drop);
        }
        Ok(running.require_data(&self.runtime, answer_by(self.runtime.now(), ctx.deadline)).await?)
    }
}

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
        let leader = KvFollowClient::new(peer.remote(leader));
        Ok(leader.follow_status(false).timeout(LEADER_TIMEOUT).once().await.unwrap_or(own))
    }
}

/// Time for which a request for the state waits for the leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(400);
