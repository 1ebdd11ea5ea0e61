//! Interface that users implement: a deterministic state machine over an ordered set of rows.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;

pub use self::copied::CopiedRows;
pub use self::memo::Memo;
pub(crate) use self::rollback::Rollback;
pub use self::row_set::{Removed, RowSet};
pub use self::versioned::{
    HistoryLimits, Moment, Span, Version, VersionVisitor, VersionedRows, VersionsRead, WRITER_SIZE_MAX,
    Written,
};
use crate::command::{COMMAND_SIZE_MAX, SESSIONS_MAX};
use crate::state::levels::LEVEL;

mod copied;
mod memo;
mod rollback;
mod row_set;
mod versioned;

/// Replicated state machine. All nodes apply the same commands in the same order and must reach the same
/// rows.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies one command: reads and changes `rows`, and returns a detail of at most
    /// [`crate::command::DETAIL_SIZE_MAX`] bytes. It must be deterministic: no clock, no randomness, and no
    /// I/O except `rows`. If the machine refuses a command (a failed condition, invalid bytes), that is an
    /// answer and not an error; it must then leave `rows` unchanged.
    ///
    /// Pass the errors of `rows` on unchanged. A command whose key, value or detail exceeds its limit is then
    /// [rolled back](crate::command::Verdict::RolledBack) on all members. Any other error means that the disk failed, and stops
    /// the node.
    fn apply(&self, context: &ApplyContext, rows: &mut dyn Rows, command: &Bytes) -> io::Result<Bytes>;

    /// Returns whether `command` only removes rows. A leader with a full disk still accepts such commands, so
    /// that users can free space.
    fn frees_space(&self, _command: &Bytes) -> bool {
        false
    }

    /// As [`StateMachine::apply`], in a cluster whose members all support versioned rows. By default, the
    /// command is applied to the plain rows, and has a revision of its own.
    fn apply_versioned(
        &self,
        moment: &Moment,
        rows: &mut dyn VersionedRows,
        command: &Bytes,
    ) -> io::Result<Bytes> {
        let context = ApplyContext { revision: rows.take_revision(), time_ms: moment.clock_ms };
        self.apply(&context, rows, command)
    }

    /// Does a part of the work that is due at a time, such as removing expired rows. The leader has this
    /// called on all nodes at least once per second while [`StateMachine::due_ms`] returns a time. Returns
    /// the amount of work done; if it is not 0, this is called again soon. One call must take less than 50
    /// ms.
    fn tick(&self, _moment: &Moment, _rows: &mut dyn VersionedRows) -> io::Result<u64> {
        Ok(0)
    }

    /// Returns the time of the cluster clock at which [`StateMachine::tick`] has work, if there will be any.
    fn due_ms(&self, _rows: &dyn VersionsRead) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Returns a digest of what commands have written without taking a revision. It leaves out what only time changes. Its
    /// result is kept until the next [`VersionedRows::note`].
    fn unversioned_digest(&self, _rows: &dyn VersionsRead) -> io::Result<u64> {
        Ok(0)
    }

    /// Returns the limits of the history. Only tests change them.
    fn history_limits(&self) -> HistoryLimits {
        HistoryLimits::DEFAULT
    }

    /// Returns the highest format level that this program supports. Only tests change it.
    fn level_max(&self) -> u8 {
        LEVEL
    }

    /// Returns the maximum number of sessions. It affects the application of commands, so it must be the same
    /// on all nodes. Only tests change it.
    fn sessions_max(&self) -> usize {
        SESSIONS_MAX
    }
}

/// Information for `apply` besides rows and command.
#[derive(Clone, Copy, Debug)]
pub struct ApplyContext {
    /// Revision of this write.
    pub revision: u64,
    /// Time in milliseconds that never goes back: the cluster clock, or, before format level 1, the highest
    /// time in any applied command.
    pub time_ms: u64,
}

/// Rows of the state machine as seen by one command, including its own changes.
pub trait Rows: RowsRead {
    /// Sets a row. Keys are limited to [`ROW_KEY_SIZE_MAX`] bytes, and values to [`ROW_VALUE_SIZE_MAX`].
    fn put(&mut self, key: &[u8], value: Bytes) -> io::Result<()>;

    /// Removes a row if it exists.
    fn delete(&mut self, key: &[u8]) -> io::Result<()>;
}

/// Read access to rows.
pub trait RowsRead {
    /// Returns the value of a row.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// Calls `each` for the rows with `from <= key` and, if `to` is given, `key < to`, ascending, until it
    /// breaks or fails.
    fn scan(&self, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> io::Result<()>;

    /// Returns up to `limit` rows of such a range.
    fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        let mut found = Vec::new();
        if limit > 0 {
            self.scan(from, to, &mut |key, value| {
                found.push((key, value));
                Ok(if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
        }
        Ok(found)
    }
}

/// Function that receives a key and its value, and returns whether to continue.
pub type RowVisitor<'a> = dyn FnMut(Bytes, Bytes) -> io::Result<ControlFlow<()>> + 'a;

/// Maximum length of a row key in bytes: a user key of 4 KiB, and 64 bytes for the state machine.
pub const ROW_KEY_SIZE_MAX: usize = 4 * 1024 + 64;
/// Maximum size of a row value in bytes: 2 MiB of user data, and 64 KiB for the state machine.
pub const ROW_VALUE_SIZE_MAX: usize = COMMAND_SIZE_MAX;
