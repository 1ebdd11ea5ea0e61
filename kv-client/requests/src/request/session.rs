//! Sessions of one client, or of a node for its HTTP port, and what failed attempts prove.

mod doubt;

pub use raft_types::session::{Full, SessionId, Sessions, WriteEnd};

pub use self::doubt::Doubt;
use crate::api::{Opened, WriteReply};

/// Returns the end of a write that a resolve has settled.
pub fn resolved_end(reply: &WriteReply) -> WriteEnd {
    if matches!(reply, WriteReply::RolledBack { .. }) { WriteEnd::RolledBack } else { WriteEnd::Recorded }
}

/// Returns the session in the answer of a node.
pub fn id_of(opened: &Opened) -> SessionId {
    SessionId { cluster: opened.cluster, session: opened.session }
}
