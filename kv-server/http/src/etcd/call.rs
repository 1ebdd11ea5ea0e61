//! Calls of the store, with errors in etcd's form.

use kv_client::CommitOutcome;
use kv_client::api::{CommitReply, Performed, Transaction, TxnOptions};
use kv_server_machine::native_txn::Commit;
use kv_server_node::types::View;

use super::message::ResponseHeader;
use super::wire::convert::int;
use super::wire::fault::Fault;
use crate::request::gateway::Gateway;

/// Cluster and node, as the headers of answers name them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    /// Id of the cluster in the store.
    pub(crate) cluster: u128,
    /// Header without a revision.
    node: ResponseHeader,
}

impl Identity {
    /// Returns the identity with the present term, for the answer to a request that may have taken long.
    /// Clients discard the answer of a node whose term is behind that of another one.
    pub(crate) async fn renewed(self, gateway: &Gateway) -> Self {
        identity(gateway).await.unwrap_or(self)
    }

    /// Returns the header of an answer at a revision.
    pub(crate) fn header(&self, revision: u64) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: int(revision), ..self.node })
    }
}

/// Returns the id for etcd's clients. They take 0 as missing.
pub fn short_id(id: u128) -> u64 {
    if id as u64 == 0 { ID_OF_0 } else { id as u64 }
}

/// Id for clients of the node with the id 0.
const ID_OF_0: u64 = i64::MAX as u64;

/// Returns the identity of the cluster and the node.
pub(crate) async fn identity(gateway: &Gateway) -> Result<Identity, Fault> {
    let View { cluster, id, term } = gateway.node.view().await?;
    let node = ResponseHeader {
        cluster_id: short_id(cluster),
        member_id: short_id(id.into()),
        revision: 0,
        raft_term: term,
    };
    Ok(Identity { cluster, node })
}

/// Returns the header of an answer that belongs to no revision. It has the newest one that the node knows.
pub(crate) async fn recent(gateway: &Gateway) -> Result<ResponseHeader, Fault> {
    let identity = identity(gateway).await?;
    Ok(ResponseHeader { revision: int(gateway.node.revision()), ..identity.node })
}

/// Commits a transaction that has both branches.
pub(crate) async fn commit(gateway: &Gateway, transaction: Transaction) -> Result<Performed, Fault> {
    commit_with(gateway, transaction, None).await
}

/// As [`commit`], with options if there are any.
pub(crate) async fn commit_with(
    gateway: &Gateway,
    transaction: Transaction,
    options: Option<TxnOptions>,
) -> Result<Performed, Fault> {
    performed(gateway.commit(Commit { transaction, options, ..Commit::default() }).await?)
}

/// Returns the results of a transaction that has both branches.
pub(crate) fn performed(reply: CommitReply) -> Result<Performed, Fault> {
    match CommitOutcome::from(reply) {
        CommitOutcome::Committed(performed) => Ok(performed),
        CommitOutcome::NotCommitted(reason) => Err(Fault::from(reason)),
        CommitOutcome::Unknown(token) => Err(token.into()),
    }
}
