//! Progress of members that receive the state. It is a separate service, because other programs implement
//! [`Kv`](crate::api::Kv) as it is.

use raft_types::Learner;
use rpc_core::rpc::Ctx;
use serde::{Deserialize, Serialize};

use crate::api::KvError;

/// Service for the progress of members that receive the state, below `kv`.
#[rpc_core::service(name = "kv")]
pub trait KvLearners {
    /// Returns the progress of members that receive the state: those without a vote, and voters that receive
    /// a snapshot. A node that is not the leader asks the leader.
    #[rpc(idempotent)]
    async fn learners(&self, ctx: Ctx) -> Result<Learners, KvError>;
}

/// Members that receive the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learners {
    /// Progress of each member, by id.
    pub learners: Vec<Learner>,
}
