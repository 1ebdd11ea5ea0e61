//! Methods of a standby, of its members among each other, and of its source.

use bytes::Bytes;
use kv_client_protocol::api::{FollowOrder, FollowStatus, InspectRequest, Inspected, KvError, KvStandby};
use kv_server_node::service::admit::operation::Operation;
use kv_server_node::service::admit::requests;
use kv_server_node::service::{Running, answer_by};
use kv_server_node::types::Error;
use rpc_core::rpc::Ctx;

use super::Features;
use crate::standby;
use crate::standby::cluster;
use crate::standby::cluster::{Answer, Followed, Question};
use crate::standby::members::{MemberQuestion, StandbyMember};
use crate::standby::source::{Pair, SourceError};

impl KvStandby for Features {
    // As the status of the node, it needs neither a right nor a quorum.
    async fn follow_status(&self, ctx: Ctx, asks_leader: bool) -> Result<FollowStatus, KvError> {
        let running = self.service.wait_for_start().await;
        let runtime = self.service.runtime();
        running.require_data(runtime, answer_by(runtime.now(), ctx.deadline)).await?;
        self.replicator().recent_status(asks_leader).await
    }

    async fn follow_order(&self, ctx: Ctx, order: FollowOrder) -> Result<FollowStatus, KvError> {
        let replaces = matches!(order, FollowOrder::Start { replace: true, .. });
        let admitted = self.service.admit(&ctx, Operation::Follow { replaces }).await?;
        let work = standby::order(self.replicator(), order, admitted.deadline);
        admitted.serve_as(work, requests::ordered).await
    }

    async fn follow_inspect(&self, ctx: Ctx, request: InspectRequest) -> Result<Inspected, KvError> {
        let admitted = self.service.admit(&ctx, Operation::Follow { replaces: false }).await?;
        let running = admitted.running;
        let work = async {
            running.cluster()?;
            standby::inspect(self.replicator(), request).await
        };
        admitted.serve(work).await
    }
}

impl Features {
    /// Checks that this node may show its data to a standby, and obey its fence.
    async fn admit_standby(&self, ctx: &Ctx, running: &Running) -> Result<(), Error> {
        // The data says whether authentication is on.
        let runtime = self.service.runtime();
        running.require_data(runtime, answer_by(runtime.now(), ctx.deadline)).await?;
        if self.service.admission.is_unproven(ctx, running) {
            self.service.admit(ctx, Operation::Follow { replaces: false }).await?;
        }
        Ok(())
    }
}

impl Followed for Features {
    async fn ask(&self, ctx: Ctx, pair: Pair, question: Question) -> Result<Answer, SourceError> {
        self.service.check_sender(&ctx).map_err(|error| SourceError::Refused(error.to_string()))?;
        let running = self.service.wait_for_start().await;
        let deadline = answer_by(self.service.runtime().now(), ctx.deadline);
        if !matches!(question, Question::Alive) {
            self.admit_standby(&ctx, running).await.map_err(source_error)?;
        }

        let is_open_poll = matches!(question, Question::Changes(_)) && !running.requires_users();
        let answer = cluster::serve(self.service.runtime(), &running.node, pair, question, deadline).await?;
        // Authentication may have been turned on during the wait, before these changes were made.
        if is_open_poll && running.requires_users() {
            self.admit_standby(&ctx, running).await.map_err(source_error)?;
        }
        Ok(answer)
    }
}

impl StandbyMember for Features {
    async fn ask(&self, ctx: Ctx, cluster: u128, question: MemberQuestion) -> Result<Option<Bytes>, KvError> {
        self.service.check_sender(&ctx)?;
        let running = self.service.wait_for_start().await;
        running.check_cluster(cluster)?;
        Ok(self.replicator().answer(question))
    }
}

/// Converts a refusal for a standby.
fn source_error(error: Error) -> SourceError {
    match error.auth() {
        Some(_) => SourceError::Refused(error.to_string()),
        None => SourceError::Unavailable(error.to_string()),
    }
}
