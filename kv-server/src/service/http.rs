//! Requests of the HTTP ports: for the address of this node's port, and reads and compactions of the port in
//! this process.

use std::time::Duration;

use kv_client::api::{Caller, HttpAddress, KvError, KvHttp, ReadReply, ReadRequest};
use rpc_core::rpc::{Ctx, Never};

use super::operation::Operation;
use super::{Admitted, Running, Service, read};
use crate::machine::transaction::TransactionCommand;
use crate::machine::{LEVEL_LARGE, compaction};
use crate::proposal;

/// Maximum time of a read for the port in this process. Other clients wait as long for a node that is alive
/// before they ask another one as well.
const LOCAL_READ_TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum time of a compaction.
const COMPACTION_TIME_MAX: Duration = Duration::from_secs(5);

impl KvHttp for Service {
    async fn http_address(&self, _ctx: Ctx) -> Result<HttpAddress, Never> {
        // The URL is known when the node runs.
        self.running.wait().await;
        Ok(HttpAddress { url: self.http_url.get().cloned() })
    }
}

impl Service {
    /// Reads a page of keys for a client of the port in this process, which limits the number of its requests
    /// itself.
    ///
    /// # Errors
    /// As for any client.
    pub(crate) async fn read_locally(
        &self,
        caller: Caller,
        request: ReadRequest,
    ) -> Result<ReadReply, KvError> {
        let operation = Operation::Read(&request.keys);
        operation.check()?;
        let method = operation.method();
        let deadline = self.runtime.now() + LOCAL_READ_TIME_MAX;
        let (running, access) = self.authorize(caller.into(), false, &operation, deadline).await?;
        access.confirm_read(&running.node, &request, deadline).await?;
        let address = running.peer.local_addr();
        let admitted = Admitted {
            service: self,
            running,
            method,
            address,
            access,
            deadline,
            permit: None,
            audited: None,
        };
        admitted.serve(read::read(self, running, request, deadline)).await
    }

    /// Checks that a client of the port may make requests of operators that the port serves itself.
    ///
    /// # Errors
    /// As for any client.
    pub(crate) async fn check_operator(&self, caller: Caller) -> Result<(), KvError> {
        let deadline = self.runtime.now() + LOCAL_READ_TIME_MAX;
        self.authorize(caller.into(), false, &Operation::Operate, deadline).await.map(drop)
    }

    /// Compacts revisions for clients of etcd's API: see [`crate::machine::compaction`].
    ///
    /// # Errors
    /// As for any client. Repeating a compaction of unknown outcome does no harm.
    pub(crate) async fn compact(&self, revision: u64) -> Result<(), KvError> {
        let running = self.running.wait().await;
        let deadline = self.runtime.now() + COMPACTION_TIME_MAX;
        self.require_level(running, LEVEL_LARGE, deadline).await?;
        let command = TransactionCommand::Compact(revision).encode();
        let command = command.map_err(|error| KvError::Disk { reason: error.to_string() })?;
        proposal::settled(running.node.submit(command, deadline).await, &running.node).map(drop)
    }

    /// Returns whether the HTTP ports of all members know ids of events that name the cluster.
    pub(crate) fn names_event_clusters(&self) -> bool {
        self.running.get().is_some_and(|running| running.node.level() >= LEVEL_LARGE)
    }

    /// Returns the last revision that is compacted, as far as this node knows.
    pub(crate) fn compacted(&self) -> u64 {
        // Damage of the row stops the node when it is read for a write.
        let compacted = |running: &Running| running.node.look(|rows, _| compaction::compacted(rows)).ok();
        self.running.get().and_then(compacted).unwrap_or_default()
    }
}
