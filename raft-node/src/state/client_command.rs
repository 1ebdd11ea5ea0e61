//! Commands of clients, and their log entries.

use bytes::Bytes;

use crate::command::{CodecError, Command};
use crate::state::entry::{EntryContent, Order};

/// Command of a client, before the leader adds its time.
#[derive(Clone, Debug)]
pub(crate) enum ClientCommand {
    /// As [`Command::Open`].
    Open { nonce: u128 },
    /// As [`Command::Write`].
    Write { session: u64, sequence: u64, floor: u64, body: Bytes },
    /// As [`Command::Resolve`].
    Resolve { session: u64, sequence: u64, floor: u64 },
    /// As [`Command::Close`].
    Close { session: u64 },
    /// As [`Order::Submit`].
    Submit { body: Bytes },
}

impl ClientCommand {
    /// Returns the size of the body in bytes.
    pub(crate) fn size(&self) -> usize {
        if let Self::Write { body, .. } | Self::Submit { body } = self { body.len() } else { 0 }
    }

    /// Encodes the log entry. `time_ms` is the leader's wall clock, `clock_ms` the cluster clock.
    pub(crate) fn encode(&self, time_ms: u64, clock_ms: u64) -> Result<Bytes, CodecError> {
        let command = match *self {
            Self::Open { nonce } => Command::Open { nonce, time_ms },
            Self::Write { session, sequence, floor, ref body } => {
                Command::Write { session, sequence, floor, time_ms, body: body.clone() }
            }
            Self::Resolve { session, sequence, floor } => {
                Command::Resolve { session, sequence, floor, time_ms }
            }
            Self::Close { session } => Command::Close { session, time_ms },
            Self::Submit { ref body } => {
                let order = Order::Submit { wall_ms: time_ms, body: body.clone() };
                return EntryContent::encode_order(&order, clock_ms);
            }
        };
        EntryContent::encode_command(&command, Some(clock_ms))
    }
}
