//! Requests for the other members' copies of stored items. They need no Raft, because all members may be damaged at once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;
use serde::{Deserialize, Serialize};

use crate::network::messages::Denied;
use crate::network::resolver::{self, KnownAddresses};
use crate::network::{SERVICE, method};
use crate::storage::identity::NodeName;

/// Time limit of a request, including a lookup and a handshake.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Request of `raft.copy`. The answer is the item as it is stored, if there is one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CopyRequest {
    pub(crate) cluster: u128,
    pub(crate) from: NodeName,
    pub(crate) item: ItemName,
}

/// Name of an item, which is the same on all members.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ItemName {
    /// Row or piece of the state, by its key in the tree.
    State(Bytes),
    /// Log entry, or one of its pieces.
    Log { index: u64, piece: Option<u32> },
}

/// Means to call other nodes.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) runtime: Runtime,
    pub(crate) peer: Peer,
    pub(crate) resolver: Arc<dyn KnownAddresses>,
}

/// Other members during one round of repairs.
pub(crate) struct Donors {
    dialer: Dialer,
    cluster: u128,
    own: NodeName,
    /// A member that does not answer is removed, so that it delays a round only once.
    addresses: Vec<String>,
    pub(crate) silent: Vec<String>,
}

impl Donors {
    pub(crate) fn new(dialer: Dialer, cluster: u128, own: NodeName, addresses: Vec<String>) -> Self {
        Self { dialer, cluster, own, addresses, silent: Vec::new() }
    }

    /// Returns the addresses of the members that have not failed to answer.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.addresses.clone()
    }

    /// Returns a member's copy of an item. It is not verified.
    pub(super) async fn fetch(&mut self, address: &str, item: ItemName) -> Option<Bytes> {
        let Dialer { runtime, peer, resolver } = &self.dialer;
        let deadline = runtime.now() + TIMEOUT;
        if let Some(socket) = resolver::known(&**resolver, runtime, address, deadline).await {
            let request = CopyRequest { cluster: self.cluster, from: self.own, item };
            let service = peer.remote(socket).at(SERVICE);
            let answer: Result<Option<Bytes>, CallError<Denied>> =
                service.call(method::COPY, &request).deadline(deadline).once().await;
            match answer {
                Ok(copy) => return copy,
                // A node without this cluster's data will never have one.
                Err(CallError::Method(Denied::Cluster(_))) => return None,
                Err(_) => resolver.unanswered(address, socket),
            }
        }
        self.addresses.retain(|other| other != address);
        self.silent.push(address.to_owned());
        None
    }
}
