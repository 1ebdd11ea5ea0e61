//! Keys before format level 1. Only clusters that have not been upgraded, and their old log entries, need this.

use std::io;

use bytes::Bytes;
use raft_node::machine::Rows;

use super::{Check, Keys};
use crate::{Expect, Row, row, row_key};

/// Keys without a history.
pub(crate) struct PlainKeys<'a> {
    pub(crate) rows: &'a mut dyn Rows,
    /// Revision of the command.
    pub(crate) revision: u64,
}

impl Keys for PlainKeys<'_> {
    fn check(&mut self, key: &[u8], expect: &Expect) -> io::Result<Check> {
        let current = row(self.rows, key)?;
        let holds = match (expect, &current) {
            (Expect::Absent, current) => current.is_none(),
            (Expect::Revision(_) | Expect::Value(_), None) => false,
            (Expect::Revision(revision), Some(row)) => row.mod_revision == *revision,
            (Expect::Value(value), Some(row)) => row.value == *value,
        };
        Ok(if holds {
            Check::Holds
        } else {
            Check::Failed { mod_revision: current.map(|it| it.mod_revision) }
        })
    }

    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool> {
        let Self { rows, revision: mod_revision } = self;
        let current = row(*rows, key)?;
        if let Some(value) = value {
            let create_revision = current.as_ref().map_or(*mod_revision, |row| row.create_revision);
            let row = Row { create_revision, mod_revision: *mod_revision, value };
            rows.put(&row_key(key), row.encode())?;
        } else if current.is_some() {
            rows.delete(&row_key(key))?;
        }
        Ok(current.is_some())
    }
}
