//! Writes whose command depends on the state before them. The leader holds other large writes back meanwhile.

use std::io;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use rpc_core::runtime::Instant;

use super::Proposals;
use crate::command::Reply;
use crate::machine::VersionsRead;
use crate::outcome::NodeRefusal;
use crate::requests::propose_error::ProposeError;
use crate::state::client_command::ClientCommand;
use crate::state::damage::is_repairable;

impl Proposals {
    /// Proposes the write (session, sequence, floor) on this leader, once. `make` creates its body from the
    /// state to which it will be applied, except for small writes in between.
    pub(crate) async fn propose_alone(
        &self,
        (session, sequence, floor): (u64, u64, u64),
        make: impl FnOnce(&dyn VersionsRead) -> io::Result<Bytes> + Send,
        deadline: Instant,
    ) -> Result<Reply, ProposeError> {
        let not_leader = || ProposeError::Refused(NodeRefusal::NotLeader { leader: None });
        let running = self.lifecycle.running().filter(|running| running.leads()).ok_or_else(not_leader)?;
        if self.is_closed() {
            return Err(NodeRefusal::Draining.into());
        }
        let _admitted = self.capacity.admit(self.body_size_max.min(crate::command::BODY_SIZE_MAX))?;
        let turn = self.capacity.turn(usize::MAX, deadline).await?;
        // The outcome of earlier writes may be unknown. They are applied before the blank entry, or never.
        let blank = running.call(running.raft.write_blank());
        let blank = self.runtime.timeout_at(deadline, blank).await;
        let term = blank.map_err(|_| NodeRefusal::Deadline)?.map_err(|_| not_leader())?.log_id.leader_id;
        let body = self.engine.read_versions(|rows, _| make(rows)).map_err(|error| {
            if crate::disk::is_out_of_descriptors(&error) || is_repairable(&error) {
                return NodeRefusal::Busy;
            }
            match error.kind() {
                io::ErrorKind::InvalidData => self.engine.damage().give_up(error),
                _ => self.lifecycle.fail(error),
            }
            NodeRefusal::NotMember
        })?;
        // Another leader may have applied large writes since then.
        if running.metrics.borrow_watched().vote.leader_id != term {
            return Err(not_leader());
        }
        let command = ClientCommand::Write { session, sequence, floor, body };
        let answer = self.propose_now(running, &command, deadline).await;
        drop(turn);
        answer
    }
}
