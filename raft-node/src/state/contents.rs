//! Fingerprint of a state, by which a restored cluster proves that it has all changes of its source. Revisions cannot
//! prove that, because some changes take none. This is a format of the disk and of the wire.

use raft_types::Tip;
use serde::{Deserialize, Serialize};

/// Fingerprint of what clients have written. Ticks, sessions and renewals do not change it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// [Digest](super::machine::StateMachine::unversioned_digest) of the changes without a revision.
    #[serde(rename = "d")]
    pub(crate) digest: u64,
    /// Log entry of the last revision, if that is known.
    #[serde(rename = "w")]
    pub(crate) last_write: Option<Tip>,
}
