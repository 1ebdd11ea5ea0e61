//! Evidence that two members of one cluster have committed different logs.
//!
//! Raft rules that out only while disks keep what they have synced. Images that are put back on a majority can elect a
//! leader, and commit other entries at the same indexes, even in the same term. This is a format of the wire.

use openraft::EntryPayload;
use openraft::alias::EntryOf;
use serde::{Deserialize, Serialize};

use crate::consensus::old_copy::LogPosition;
use crate::types::{Proposal, TypeConfig};

/// One entry of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Witness {
    #[serde(rename = "p")]
    pub(crate) position: LogPosition,
    /// `None` if the entry is no longer in the log.
    #[serde(rename = "d")]
    pub(crate) digest: Option<u32>,
}

impl Witness {
    pub(crate) fn of(entry: &EntryOf<TypeConfig>) -> Self {
        let command: &[u8] = match &entry.payload {
            EntryPayload::Normal(Proposal(command)) => &command[..command.len().min(DIGESTED_SIZE_MAX)],
            _ => &[],
        };
        Self { position: entry.log_id.into(), digest: Some(crc32c::crc32c(command)) }
    }

    pub(crate) fn at(position: impl Into<LogPosition>) -> Self {
        Self { position: position.into(), digest: None }
    }

    /// Returns whether no log can have both entries.
    pub(crate) fn contradicts(self, other: Self) -> bool {
        if self.position.index() == 0 || other.position.index() == 0 {
            return false;
        }
        if self.position == other.position {
            return self.digest.zip(other.digest).is_some_and(|(own, other)| own != other);
        }
        // Along one log, indexes and leaders only grow.
        self.position.cmp(&other.position) != self.position.index().cmp(&other.position.index())
    }
}

/// Number of bytes of a command that count. Its time and its session come first.
const DIGESTED_SIZE_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_that_cannot_share_a_log_contradict() {
        let own = Witness { position: LogPosition(3, 1, 50), digest: Some(7) };
        for (position, digest, contradicts) in [
            (LogPosition::default(), None, false),
            (LogPosition(2, 2, 49), Some(8), false),
            (LogPosition(3, 1, 50), None, false),
            (LogPosition(3, 1, 50), Some(7), false),
            (LogPosition(3, 1, 50), Some(8), true),
            (LogPosition(3, 2, 50), None, true),
            (LogPosition(4, 1, 49), None, true),
        ] {
            let other = Witness { position, digest };
            assert_eq!([own.contradicts(other), other.contradicts(own)], [contradicts; 2], "{other:?}");
        }
    }
}
