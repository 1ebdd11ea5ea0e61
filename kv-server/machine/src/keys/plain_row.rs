//! Rows of keys before format level 1, which had no versions.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use raft_node::machine::RowsRead;
use raft_node::mvcc::RowRange;

use crate::{CLASS_KEY, FORMAT, row_key};

/// Row of a key.
///
/// Layout, big-endian: format number (1 byte), create revision (8), modification revision (8), the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Revision of the write that created the key. A key that is deleted and set again gets a new one.
    pub create_revision: u64,
    /// Revision of the last write.
    pub mod_revision: u64,
    /// Value of the key.
    pub value: Bytes,
}

impl Row {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(ROW_HEADER_SIZE + self.value.len());
        bytes.put_u8(FORMAT);
        bytes.put_u64(self.create_revision);
        bytes.put_u64(self.mod_revision);
        bytes.put_slice(&self.value);
        bytes.freeze()
    }

    pub(crate) fn decode(bytes: &Bytes) -> io::Result<Self> {
        let number = |at: usize| {
            let field = bytes.get(at..at + 8).and_then(|field| field.try_into().ok());
            field.map(u64::from_be_bytes)
        };
        match (bytes.first(), number(1), number(9)) {
            (Some(&FORMAT), Some(create_revision), Some(mod_revision)) => {
                Ok(Self { create_revision, mod_revision, value: bytes.slice(ROW_HEADER_SIZE..) })
            }
            (format, ..) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("row of {} bytes with format {format:?}, expected format {FORMAT}", bytes.len()),
            )),
        }
    }
}

/// Returns the row of a user key, or `None` if the key does not exist.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn row(rows: &(impl RowsRead + ?Sized), key: &[u8]) -> io::Result<Option<Row>> {
    rows.get(&row_key(key))?.map(|bytes| Row::decode(&bytes)).transpose()
}

/// Returns the rows of the user keys with `from <= key` and, if given, `key < to`.
pub fn rows_of(from: &[u8], to: Option<&[u8]>) -> RowRange {
    let end = to.map_or_else(|| Bytes::from_static(&[CLASS_KEY + 1]), row_key);
    RowRange { from: row_key(from), to: Some(end) }
}

/// Size of a row without the value, in bytes.
const ROW_HEADER_SIZE: usize = 17;
