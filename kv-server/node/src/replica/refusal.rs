//! Conversion of refusals from the host's types to those of the protocol. A refused request certainly had no
//! effect.

use kv_client_protocol::api::{Hint, KvError, Limited, Standby};
use kv_server_machine::{KvMachine, standby};
use raft_node::Node;
use raft_node::machine::VersionsRead;
use raft_node::outcome::{self, NodeRefusal, ReadError};

use super::readiness;
use crate::types::Error;

/// Time after which a client may retry when a limit is reached. Proposals in flight are answered sooner than
/// this.
pub const RETRY_AFTER_MS: u64 = 50;

/// Converts a refusal of the node.
pub fn of(refusal: NodeRefusal, node: &Node<KvMachine>) -> KvError {
    match refusal {
        // The reason helps a user more than the fact that the time is over.
        NodeRefusal::Deadline if !node.status().is_ready() => KvError::NoQuorum,
        NodeRefusal::NotLeader { leader } => KvError::NotLeader { leader: leader.map(hint) },
        NodeRefusal::LeaseExpired => KvError::NoQuorum,
        NodeRefusal::Busy => KvError::Busy { retry_after_ms: RETRY_AFTER_MS },
        NodeRefusal::TooLarge { size, max } => {
            KvError::TooLarge { what: Limited::Request, size: size as u64, max: max as u64 }
        }
        NodeRefusal::Draining => KvError::Draining,
        NodeRefusal::NotMember => {
            KvError::NotMember { phase: readiness::phase_text(node, &node.status().phase) }
        }
        NodeRefusal::Deadline => KvError::Deadline,
        NodeRefusal::DiskFull { free, reserve } => KvError::DiskFull { free, reserve },
    }
}

/// Converts the error of a read.
pub fn of_read(error: ReadError, node: &Node<KvMachine>) -> KvError {
    match error {
        ReadError::Refused(refusal) => of(refusal, node),
        ReadError::Deadline => of(NodeRefusal::Deadline, node),
        ReadError::Disk(error) => KvError::Disk { reason: error.to_string() },
    }
}

/// Converts a hint at another member.
pub(crate) fn hint(hint: outcome::Hint) -> Hint {
    Hint { id: hint.id, address: hint.address }
}

/// Returns the error of a standby. Its sentence names the source, and ends with `rest`.
pub fn following(rows: &dyn VersionsRead, rest: &str) -> Error {
    let config = standby::source(rows).ok().flatten();
    let source = config.map_or_else(|| "a source".to_owned(), |config| config.kind.at(&config.endpoints));
    Error::standby(Standby::Follows, format!("{source}, {rest}"))
}

/// Returns the error of a fenced cluster.
pub fn fenced() -> Error {
    Error::standby(Standby::Fenced, "for a switch to its standby: use the addresses of that one")
}
