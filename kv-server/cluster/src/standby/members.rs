//! Questions between the members of a standby, about what each of them keeps outside the replicated state.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kv_client_protocol::api::KvError;
use kv_server_machine::KvMachine;
use raft_node::Node;
use raft_node::resolver::KnownAddresses;
use rpc_core::peer::Peer;
use rpc_core::rpc::Ctx;
use serde::{Deserialize, Serialize};

/// Service of each node for the other members of its cluster.
#[rpc_core::service(name = "standby")]
pub(crate) trait StandbyMember {
    /// Returns `None` unless the node is a member of `cluster`, and can confirm what is asked.
    #[rpc(idempotent)]
    async fn ask(&self, ctx: Ctx, cluster: u128, question: MemberQuestion) -> Result<Option<Bytes>, KvError>;
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum MemberQuestion {
    /// Asks for the key of the source's secrets. Only the replicated state has its id.
    Key(u128),
    /// Asks whether the node has watched the source stop behind the fence at this revision. The answer is empty.
    HasWatched(u64),
}

/// Other members of this node's cluster.
pub(super) struct Members {
    pub(super) node: Node<KvMachine>,
    pub(super) peer: Peer,
    pub(super) addresses: Arc<dyn KnownAddresses>,
}

impl Members {
    /// Asks all of them, and returns the first answer.
    pub(super) async fn ask(&self, question: MemberQuestion) -> Option<Bytes> {
        let status = self.node.status();
        let cluster = status.cluster?;
        let others = status.members.iter().filter(|member| member.id != status.id);
        let ask = |address| {
            let member = StandbyMemberClient::new(self.peer.remote(address));
            member.ask(cluster, question).timeout(TIMEOUT).once().into_future()
        };
        let mut answers: FuturesUnordered<_> =
            others.filter_map(|member| self.addresses.resolve(&member.address)).map(ask).collect();
        while let Some(answer) = answers.next().await {
            if let Ok(Some(answer)) = answer {
                return Some(answer);
            }
        }
        None
    }
}

const TIMEOUT: Duration = Duration::from_secs(1);
