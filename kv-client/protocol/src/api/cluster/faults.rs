//! Faults of the links between members. A node knows their addresses, which a client behind NAT does not.

use rpc_core::driver::fault::{Direction, LinkPolicy};
use serde::{Deserialize, Serialize};

/// Change of one node's faults. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFaultsRequest {
    /// Removes all faults first.
    pub heal: bool,
    /// Each replaces the faults of the same kind on its link that would end no later.
    pub set: Vec<MemberFault>,
}

/// Fault of one direction of the link to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFault {
    /// Id of the other node.
    pub node: u64,
    /// Direction, as seen from the asked node.
    pub direction: Direction,
    /// Only its cut, loss and delay count.
    pub policy: LinkPolicy,
    /// Time after which it ends by itself. It does not run while the fault waits for a write.
    pub left_ms: Option<u64>,
    /// It begins when a client sends the asked node a write.
    pub at_next_write: bool,
}

/// Faults of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFaults {
    /// All that have not ended.
    pub faults: Vec<MemberFault>,
}
