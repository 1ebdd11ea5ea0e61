//! A running node of a [`Machine`].

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raft_types::{MemberChange, Token};
use rpc_core::peer::Peer;
use rpc_core::runtime::{Instant, Runtime};

use super::encoding;
use super::machine::{Encoded, Machine};
use super::outcome::{Forgotten, Outcome, Reason};
use super::table::{Table, TableError};
use super::writer::{Pauses, Writer};
use crate::host::Host;
use crate::node::{Boot, Node};
use crate::outcome::{ChangeError, Consistency, NodeRefusal, ReadError, WriteOutcome};
use crate::storage::StartError;

/// Time for a request with all its retries, unless [`Replica::with_timeout`] sets another.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// Time for each of the three steps of a shutdown.
const GRACE: Duration = Duration::from_secs(1);

/// One node of a replicated [`Machine`]. Every node takes every request, and forwards it to the leader if necessary.
/// Cheap to clone.
pub struct Replica<M: Machine> {
    shared: Arc<Shared<M>>,
    timeout: Duration,
}

struct Shared<M: Machine> {
    runtime: Runtime,
    peer: Peer,
    node: Node<Encoded<M>>,
    writer: Writer<Encoded<M>>,
}

impl<M: Machine> Replica<M> {
    /// Starts a node. It does not wait for the others: requests do.
    ///
    /// # Errors
    /// Fails if the configuration is inconsistent, or if the disk fails, is damaged, or belongs to another node.
    pub async fn start(machine: M, host: Host) -> Result<Self, StartError> {
        let Host { runtime, config, security, socket, resolver, disk, .. } = host;
        let boot = Boot::open(runtime.clone(), disk, Arc::new(Encoded(machine)), config).await?;
        let peer = Peer::builder(runtime.clone()).services(boot.services()).security(security).start(socket);
        let peer = peer.map_err(|error| StartError::Config(error.to_string()))?;
        let node = boot.start(peer.clone(), resolver);
        let writer = Writer::new(runtime.clone(), node.clone());
        Ok(Self { shared: Arc::new(Shared { runtime, peer, node, writer }), timeout: TIMEOUT_DEFAULT })
    }

    /// Returns the same node with another time for each request.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Applies a command at most once, and retries through elections until the timeout. If the future is dropped,
    /// the command may still be committed.
    pub fn write(
        &self,
        command: &M::Command,
    ) -> impl Future<Output = Outcome<M::Output>> + Send + use<'_, M> {
        let body = encoding::encode_command(command);
        async move {
            match body {
                Ok(body) => self.shared.writer.write(body, self.deadline()).await,
                Err(error) => {
                    let reason = format!("the command cannot be encoded and read back: {error}");
                    Outcome::NotCommitted(Reason::Invalid(reason))
                }
            }
        }
    }

    /// Settles a command that any node has called unknown: it was committed, or is rolled back now. The outcome stays
    /// unknown if no quorum answers in time. The call can be repeated.
    ///
    /// # Errors
    /// Fails for the token of another cluster, and may fail after [`Token::expires_ms`], which is usually a day away.
    pub async fn resolve(&self, token: Token) -> Result<Outcome<M::Output>, Forgotten> {
        let Shared { runtime, node, .. } = &*self.shared;
        let deadline = self.deadline();
        let mut pauses = Pauses::new(runtime, deadline);
        loop {
            let answer = match node.cluster() {
                Some(cluster) if cluster != token.cluster => return Err(Forgotten),
                Some(_) => node.resolve(token.session, token.sequence, deadline).await,
                None => WriteOutcome::Refused(NodeRefusal::NotMember),
            };
            let refusal = match answer {
                WriteOutcome::Settled(record) => return Ok(Outcome::of(&record, token)),
                WriteOutcome::Stale | WriteOutcome::SessionExpired => return Err(Forgotten),
                WriteOutcome::Refused(refusal) => refusal,
                WriteOutcome::RecordsFull | WriteOutcome::Unknown => NodeRefusal::Busy,
            };
            if pauses.wait_after(refusal).await.is_err() {
                return Ok(Outcome::Unknown(token));
            }
        }
    }

    /// Reads a state that has every command which was committed before this call. No command is applied while `read`
    /// runs, so keep it short.
    ///
    /// # Errors
    /// Fails if no quorum answers in time, or if the disk fails.
    pub async fn read<T: Send>(
        &self,
        read: impl Fn(&Table<'_, M::Value>) -> Result<T, TableError> + Sync,
    ) -> Result<T, ReadError> {
        self.read_with(Consistency::Linearizable, &read).await
    }

    /// As [`Replica::read`], but needs no quorum. It may lack commands that were written at other nodes.
    ///
    /// # Errors
    /// Fails if this node does not catch up with its own commands in time, or if the disk fails.
    pub async fn read_stale<T: Send>(
        &self,
        read: impl Fn(&Table<'_, M::Value>) -> Result<T, TableError> + Sync,
    ) -> Result<T, ReadError> {
        self.read_with(Consistency::Stale, &read).await
    }

    async fn read_with<T: Send>(
        &self,
        consistency: Consistency,
        read: &(impl Fn(&Table<'_, M::Value>) -> Result<T, TableError> + Sync),
    ) -> Result<T, ReadError> {
        let Shared { runtime, node, .. } = &*self.shared;
        let deadline = self.deadline();
        let mut pauses = Pauses::new(runtime, deadline);
        loop {
            match node.read(consistency, deadline, |rows| Table::read(rows, read)).await {
                Err(ReadError::Refused(refusal)) => {
                    pauses.wait_after(refusal).await.map_err(ReadError::Refused)?
                }
                found => return found.map(|found| found.value),
            }
        }
    }

    /// Adds, replaces or removes a member, or moves the leadership. Returns the id of that member.
    ///
    /// # Errors
    /// Fails if the cluster would lose its quorum, if the node is not suitable, or if the change was not completed in
    /// time. It is safe to repeat.
    pub async fn change(&self, change: MemberChange) -> Result<u64, ChangeError> {
        self.shared.node.change(change, self.deadline()).await
    }

    /// Returns the node's socket, on which the program can serve and call its own methods, and gossip.
    pub fn peer(&self) -> &Peer {
        &self.shared.peer
    }

    /// Returns the node below this interface, for its [status](Node::status), its [failure](Node::stopped) and backups.
    pub fn node(&self) -> &Node<Encoded<M>> {
        &self.shared.node
    }

    /// Hands the leadership over, saves the state and closes the socket. The directory is free once all clones are dropped.
    pub async fn shutdown(&self) {
        let Shared { runtime, peer, node, writer } = &*self.shared;
        writer.close(runtime.now() + GRACE).await;
        node.shutdown(GRACE).await;
        peer.drain(GRACE).await;
    }

    fn deadline(&self) -> Instant {
        self.shared.runtime.now() + self.timeout
    }
}

impl<M: Machine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), timeout: self.timeout }
    }
}

impl<M: Machine> fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Replica({})", self.shared.peer.local_addr())
    }
}
