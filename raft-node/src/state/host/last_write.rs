//! The last write of a state, and its fingerprint. Nodes need them when two histories meet.

use std::io;

use super::Host;
use crate::machine::StateMachine;
use crate::state::contents::Contents;

impl<S: StateMachine> Host<S> {
    /// Returns the leader's wall clock at the last revision, in milliseconds since the Unix epoch, if it is known.
    pub(crate) fn written_ms(&self) -> Option<u64> {
        self.core.replica().last_write.map(|write| write.wall_ms).filter(|wall_ms| *wall_ms > 0)
    }

    /// Returns the fingerprint of the state. The first call after a change without a revision reads all such rows.
    pub(crate) fn contents(&self) -> io::Result<Contents> {
        let replica = self.core.replica();
        let digest = match replica.unversioned_digest.get() {
            Some(digest) => *digest,
            None => {
                let digest = self.read_versions(|rows, _| self.machine.unversioned_digest(rows))?;
                *replica.unversioned_digest.get_or_init(|| digest)
            }
        };
        let last_write =
            replica.last_write.and_then(|write| replica.head.lineage.clone().until(write.index).tip());
        Ok(Contents { digest, last_write })
    }
}
