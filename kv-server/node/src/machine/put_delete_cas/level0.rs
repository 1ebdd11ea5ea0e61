//! Keys before format level 1. Only clusters that have not been upgraded, and their old log entries, need this.

use std::io;

use bytes::Bytes;
use raft_node::machine::Rows;

use super::Keys;
use crate::machine::{Expect, Row, row, row_key};

/// Keys before format level 1, with the revision of the command.
pub(crate) struct PlainKeys<'a>(pub(crate) u64, pub(crate) &'a mut dyn Rows);

impl Keys for PlainKeys<'_> {
    fn failure(&mut self, key: &[u8], expect: &Expect) -> io::Result<Option<Option<u64>>> {
        let current = row(self.1, key)?;
        let holds = match (expect, &current) {
            (Expect::Absent, current) => current.is_none(),
            (Expect::Revision(_) | Expect::Value(_), None) => false,
            (Expect::Revision(revision), Some(row)) => row.mod_revision == *revision,
            (Expect::Value(value), Some(row)) => row.value == *value,
        };
        Ok((!holds).then_some(current.map(|row| row.mod_revision)))
    }

    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool> {
        let Self(mod_revision, rows) = self;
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
