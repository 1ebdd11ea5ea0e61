//! Put, delete and compare-and-set as [writes](super::write).

use std::net::SocketAddr;

use bytes::Bytes;
use kv_client_protocol::api::{KvClient, KvError, Login, WriteAnswer, WriteOp, WriteRequest};
use rpc_core::rpc::{CallError, CallOutcome};
use rpc_core::runtime::Instant;

use super::prepare::Proposed;
use super::write::{Write, WriteContext};
use crate::replica::proposal;
use crate::service::Running;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::WriteId;
use crate::service::admit::requests::Answer;
use crate::service::admit::{access, requests};
use crate::types::Error;

impl Write for WriteOp {
    /// The answer, and the key of a put.
    type Outcome = (WriteAnswer, Option<Bytes>);
    type Reply = WriteAnswer;

    fn operation(&self) -> Operation<'_> {
        Operation::Write(self)
    }

    fn proposed(&self) -> Proposed<'_> {
        Proposed::Keys(self)
    }

    async fn propose(self, context: &WriteContext<'_>) -> Result<Self::Outcome, Error> {
        let WriteContext { space, id, ref sender, deadline } = *context;
        let running = space.running;
        let put = access::put_key(&self);
        let answer = if proposal::needs_leader(&self)
            && let Some(leader) = running.node.leader_address()
        {
            let WriteId { cluster, session, sequence, floor } = id;
            let request = WriteRequest { cluster, session, sequence, floor, op: self };
            // Boxed because it is large, and few writes need it.
            Box::pin(ask_leader(running, leader, request, sender, deadline)).await?
        } else {
            let reply = proposal::write(&running.node, id, self, sender, deadline).await?;
            WriteAnswer { reply, leader: running.other_leader() }
        };
        Ok((answer, put))
    }

    async fn reply(
        (mut answer, put): Self::Outcome,
        context: &WriteContext<'_>,
    ) -> Result<WriteAnswer, Error> {
        access::hide_written(&context.space.running.node, &context.sender, put.as_ref(), &mut answer.reply);
        Ok(answer)
    }

    fn summarize(answer: &WriteAnswer) -> Answer<'_> {
        requests::written(&answer.reply)
    }
}

/// Sends a write to the leader as its client does.
async fn ask_leader(
    running: &Running,
    leader: SocketAddr,
    request: WriteRequest,
    sender: &Login,
    deadline: Instant,
) -> Result<WriteAnswer, KvError> {
    let leader = KvClient::new(running.peer.remote(leader));
    let mut call = leader.write(request).deadline(deadline);
    for (key, entry) in sender.to_entries() {
        call = call.extra(key, entry);
    }
    match call.once().await {
        Ok(WriteAnswer { reply, leader }) => {
            running.node.note_relayed_write();
            Ok(WriteAnswer { reply, leader: leader.or_else(|| running.other_leader()) })
        }
        Err(CallError::Method(error)) => Err(error),
        Err(CallError::Rpc(error)) if error.outcome == CallOutcome::NotExecuted => {
            Err(KvError::NotLeader { leader: running.other_leader() })
        }
        Err(CallError::Rpc(_)) => Err(KvError::Unknown),
    }
}
