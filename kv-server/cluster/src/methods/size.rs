//! Methods for the size of the cluster.

use kv_client_protocol::api::{ChangeError, JoinReply, JoinRequest, KvError, KvSize, ResizeRequest, Resized};
use kv_server_node::audit::AdminAction;
use kv_server_node::service::admit::admitted::Admitted;
use kv_server_node::service::admit::operation::Operation;
use kv_server_node::service::admit::requests;
use kv_server_node::service::admit::requests::split_refusal;
use kv_server_node::service::answer_by;
use rpc_core::rpc::Ctx;

use super::Features;
use crate::size::leader::Leader;
use crate::size::plan::{self, Admission};

impl KvSize for Features {
    async fn resize(&self, ctx: Ctx, request: ResizeRequest) -> Result<Resized, ChangeError> {
        let action = AdminAction::Resize { size: request.size };
        let admitted =
            self.service.admit(&ctx, Operation::MemberChange(&action)).await.map_err(KvError::from)?;
        let Admitted { running, deadline, .. } = admitted;
        let work = async {
            let leader = Leader::of(&self.sizing, self.service.runtime(), running, deadline)?;
            split_refusal(leader.resize(request.size).await)
        };
        admitted.serve_as::<_, KvError>(work, requests::members_changed).await?
    }

    async fn take_place(&self, ctx: Ctx, request: JoinRequest) -> Result<JoinReply, ChangeError> {
        self.service.check_sender(&ctx)?;
        let running = self.service.wait_for_start().await;
        let deadline = answer_by(self.service.runtime().now(), ctx.deadline);
        let leader = Leader::of(&self.sizing, self.service.runtime(), running, deadline)?;
        // A node beyond the size asks every second. That is no change, for the audit log or the metrics.
        if let Admission::Answer(reply) = plan::admission(&leader.view(), &request) {
            return Ok(reply);
        }
        let action = AdminAction::Join { number: request.number };
        let admitted =
            self.service.admit(&ctx, Operation::MemberChange(&action)).await.map_err(KvError::from)?;
        admitted
            .serve_as::<_, KvError>(
                async { split_refusal(leader.admit(&request).await) },
                requests::members_changed,
            )
            .await?
    }
}
