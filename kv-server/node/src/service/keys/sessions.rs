//! Session table for operators.

use std::time::Duration;

use kv_client_protocol::api::{EndSessions, KvError, SESSIONS_MAX, SessionsEnded};
use rpc_core::runtime::Instant;

use crate::replica::refusal;
use crate::service::Running;

// Clients show this limit to users.
const _: () = assert!(SESSIONS_MAX == raft_node::command::SESSIONS_MAX);

pub(in crate::service) async fn end(
    running: &Running,
    which: EndSessions,
    deadline: Instant,
) -> Result<SessionsEnded, KvError> {
    let node = &running.node;
    let ended = match which {
        EndSessions::One { session } => node.end_session(session, deadline).await,
        EndSessions::Unused { for_ms } => {
            node.end_unused_sessions(Duration::from_millis(for_ms), deadline).await
        }
    };
    ended.map_err(|error| refusal::of_read(error, node))
}
