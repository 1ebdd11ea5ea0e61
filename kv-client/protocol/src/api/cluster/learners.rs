//! Progress of members that receive the state.

use raft_types::Learner;
use serde::{Deserialize, Serialize};

/// Members that receive the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learners {
    /// Progress of each member, by id.
    pub learners: Vec<Learner>,
}
