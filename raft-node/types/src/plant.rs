//! Bugs that can be planted in the sessions of a writer ([`rpc_core::plant`]). Each changes one line.

#![expect(missing_docs, reason = "each bug has its description")]

use rpc_core::plant::Bug;

pub const SEQUENCE_REUSED: Bug =
    Bug::new("sequence-reused", "a new write takes the sequence of one whose outcome is unknown");
pub const FLOOR_TOO_HIGH: Bug =
    Bug::new("floor-too-high", "the floor passes writes whose outcome is unknown");
/// Bug of client and server.
pub const RECORD_REPLAYED: Bug =
    Bug::new("record-replayed", "a write gets the record of its number, whichever write has made that");
