//! Methods for continuous backups.

use std::sync::Arc;

use kv_client_protocol::api::{BackupStatus, KeyRange, KvBackup, KvError, PastReply, PastRequest, Point};
use kv_server_node::service::admit::admitted::Admitted;
use kv_server_node::service::admit::operation::Operation;
use rpc_core::rpc::Ctx;

use super::Features;
use crate::backup::past;

impl KvBackup for Features {
    // As the status of the node, it needs neither a right nor a quorum.
    async fn backup_status(&self, _ctx: Ctx) -> Result<Option<BackupStatus>, KvError> {
        Ok(self.backups().map(|backups| backups.status()))
    }

    async fn past_keys(&self, ctx: Ctx, request: PastRequest) -> Result<PastReply, KvError> {
        let keys = KeyRange::of_prefix(request.prefix.clone());
        // As a request for changes, it may wait for long, and so takes no turn.
        let admitted = self.service.admit(&ctx, Operation::Changes(&keys)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let read = async {
            let is_time = matches!(request.point, Point::TimeMs(_));
            let reply = past::read_past(
                self.service.runtime(),
                self.backups().map(Arc::as_ref),
                running,
                request,
                &keys,
                deadline,
            )
            .await?;
            Ok::<_, KvError>(if is_time { past::unless_copied(running, reply) } else { reply })
        };
        admitted.serve(read).await
    }
}
