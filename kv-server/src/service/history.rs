//! Methods that tell who changed a key.

use kv_client::api::{
    AuditReply, AuditRequest, AuditedChange, HistoryReply, KvAudit, KvError, VersionsRequest,
};
use kv_port::Error;
use raft_node::host::RowRange;
use rpc_core::rpc::Ctx;
use rpc_core::runtime::Instant;

use super::operation::Operation;
use super::origin::Origin;
use super::read::{self, writer};
use super::watch::{self, Next, Search, next_in_history};
use super::{Running, Service, requests};

impl KvAudit for Service {
    async fn audit(&self, ctx: Ctx, request: AuditRequest) -> Result<AuditReply, KvError> {
        let mut admitted = self.admit(&ctx, Operation::Changes(&request.keys)).await?;
        // As a watch, this mostly waits.
        drop(admitted.permit.take());
        let (running, deadline) = (admitted.running, admitted.deadline);
        admitted.serve(changes(self, running, request, deadline)).await
    }

    async fn history(&self, ctx: Ctx, request: VersionsRequest) -> Result<HistoryReply, KvError> {
        Ok(self.history_for((&ctx).into(), request).await?)
    }
}

impl Service {
    /// Returns the versions of a key with their writers.
    pub(crate) async fn history_for(
        &self,
        origin: Origin<'_>,
        request: VersionsRequest,
    ) -> Result<HistoryReply, Error> {
        let admitted = self.admit(origin, Operation::Versions(&request.key)).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let read = move || read::versions(self, running, request.clone(), deadline);
        admitted.serve_as(self.turns.serve(deadline, read), requests::read).await
    }
}

async fn changes(
    service: &Service,
    running: &Running,
    request: AuditRequest,
    deadline: Instant,
) -> Result<AuditReply, KvError> {
    let AuditRequest { keys, after, wait_ms } = request;
    service.require_versions(running, deadline).await?;
    let next = |rows: &RowRange, after, search: &mut Search| next(running, rows, after, search);
    let (changes, revision) = watch::wait(service, running, (keys, after, wait_ms), deadline, next).await?;
    Ok(AuditReply { changes, revision, cluster: running.cluster()? })
}

fn next(
    running: &Running,
    rows: &RowRange,
    after: u64,
    search: &mut Search,
) -> Result<Next<AuditedChange>, KvError> {
    running.node.look(|state, _| {
        next_in_history(state, rows, (after, false, CHANGES_MAX), search, |changed| {
            let written = state.version_written(&changed.row_key, &changed.version)?;
            Ok(AuditedChange {
                key: changed.row_key.slice(1..),
                revision: changed.version.revision,
                version: changed.version.number,
                time_ms: written.time_ms,
                writer: writer(&written),
            })
        })
    })
}

/// Approximate maximum number of changes in an answer. Each is read from the disk, and no entry is applied in the
/// meantime.
const CHANGES_MAX: usize = 500;
