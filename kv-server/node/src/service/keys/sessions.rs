//! Session table for operators.

use std::time::Duration;

use kv_client_protocol::api::{
    EndSessions, KvError, KvSessions, SESSIONS_LISTED_MAX, SESSIONS_MAX, SessionTable, SessionsEnded,
    SessionsRequest,
};
use rpc_core::rpc::Ctx;
use rpc_core::runtime::Instant;

use crate::replica::refusal;
use crate::service::admit::operation::Operation;
use crate::service::{Running, Service};

// Clients show this limit to users.
const _: () = assert!(SESSIONS_MAX == raft_node::command::SESSIONS_MAX);

impl KvSessions for Service {
    async fn sessions(&self, ctx: Ctx, request: SessionsRequest) -> Result<SessionTable, KvError> {
        let admitted = self.admit(&ctx, Operation::Sessions).await?;
        let (running, count) = (admitted.running, request.count.min(SESSIONS_LISTED_MAX) as usize);
        admitted.serve(async { Ok::<_, KvError>(running.node.sessions(count)) }).await
    }

    async fn end_sessions(&self, ctx: Ctx, which: EndSessions) -> Result<SessionsEnded, KvError> {
        let admitted = self.admit(&ctx, Operation::EndSessions).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        admitted.serve(end(running, which, deadline)).await
    }
}

async fn end(running: &Running, which: EndSessions, deadline: Instant) -> Result<SessionsEnded, KvError> {
    let node = &running.node;
    let ended = match which {
        EndSessions::One { session } => node.end_session(session, deadline).await,
        EndSessions::Unused { for_ms } => {
            node.end_unused_sessions(Duration::from_millis(for_ms), deadline).await
        }
    };
    ended.map_err(|error| refusal::of_read(error, node))
}
