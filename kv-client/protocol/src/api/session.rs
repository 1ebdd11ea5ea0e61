//! Sessions: they identify repeated requests of the same write.

use serde::{Deserialize, Serialize};

use super::Hint;

/// Request to open a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRequest {
    /// Random number. Repeated requests with the same nonce return the same session.
    #[serde(rename = "n")]
    pub nonce: u128,
}

/// Open session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    /// Id of the session. It is never used again in this cluster.
    #[serde(rename = "s")]
    pub session: u64,
    /// Cluster of the session.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Lifetime of the session after its last use. It is shorter while the session table is more than half
    /// full.
    #[serde(rename = "x")]
    pub lifetime_ms: u64,
    /// Leader, if it is not the node that answered.
    #[serde(rename = "l")]
    pub leader: Option<Hint>,
}

/// Request to close a session. Its records are removed, so its writes can no longer be resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseRequest {
    /// Cluster of the session.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Id of the session.
    #[serde(rename = "s")]
    pub session: u64,
}

/// Request for the session table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionsRequest {
    /// Number of sessions to list, at most [`super::SESSIONS_LISTED_MAX`].
    pub count: u32,
}

/// Selection of the sessions to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndSessions {
    /// One session.
    One {
        /// Id of the session.
        session: u64,
    },
    /// All sessions that have been unused for a minimum time.
    Unused {
        /// Minimum time without use.
        for_ms: u64,
    },
}
