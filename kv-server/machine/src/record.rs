//! Records: what a store holds and how it changes, independent of its storage. This is a durable format.
//!
//! ```text
//! | 1 | revision | time |                                       numbers: u64, big-endian
//! | 2 | created | modified | version | lease | key | value |    bytes: their length as u32, then themselves
//! | 3 | key |
//! | 4 | index | time | is late: u8 |
//! | 5 | id | time to live | outlives its keys: u8 |
//! | 6 | id |
//! | 7 | row | value |
//! | 8 | row |
//! ```

pub mod export;
pub mod import;
pub mod replay;
pub(crate) mod unversioned;

use bytes::{Buf, BufMut, Bytes};

/// Part of a full snapshot, or of the stream of changes.
///
/// A snapshot has keys, leases and rows of users, in any order. In the stream, each change belongs to the last
/// `Revision` or `Step` before it. Times are the leader's wall clock in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Begins the changes of keys that have this revision. Each key has at most one.
    Revision {
        /// Revision, one above the one before.
        revision: u64,
        /// Time of the change.
        time_ms: u64,
    },
    /// A key has this version.
    Key(KeyVersion),
    /// A key is deleted.
    Deleted(Bytes),
    /// Begins a change of leases or users, which has no revision of its own.
    Step {
        /// Index of its entry in the log.
        index: u64,
        /// Time of the change.
        time_ms: u64,
        /// It happened after the revision before it, and not as a part of that one.
        is_late: bool,
    },
    /// A lease exists. Renewals are not recorded, because a restored lease has its full time again.
    Lease {
        /// Id of the lease.
        id: u64,
        /// Time to live.
        ttl_ms: u64,
        /// It does not end with its last key, although its id says so.
        outlives_keys: bool,
    },
    /// The lease with this id has ended. The deletes of its keys are records of their own.
    LeaseEnded(u64),
    /// A row about users, roles or authentication is set or removed.
    Access {
        /// Key of the row in the state machine.
        row: Bytes,
        /// Value of the row; `None` removes it.
        value: Option<Bytes>,
    },
}

/// Key with its value and metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyVersion {
    /// Key.
    pub key: Bytes,
    /// Value.
    pub value: Bytes,
    /// Revision of the write that created the key.
    pub created: u64,
    /// Revision of the last write.
    pub modified: u64,
    /// Number of writes since the key was created.
    pub version: u64,
    /// Lease of the key, or 0.
    pub lease: u64,
}

impl Record {
    /// Appends the record to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Revision { revision, time_ms } => put_head(out, 1, &[*revision, *time_ms]),
            Self::Key(KeyVersion { key, value, created, modified, version, lease }) => {
                put_head(out, 2, &[*created, *modified, *version, *lease]);
                put_bytes(out, key);
                put_bytes(out, value);
            }
            Self::Deleted(key) => {
                put_head(out, 3, &[]);
                put_bytes(out, key);
            }
            Self::Step { index, time_ms, is_late } => {
                put_head(out, 4, &[*index, *time_ms]);
                out.put_u8(u8::from(*is_late));
            }
            Self::Lease { id, ttl_ms, outlives_keys } => {
                put_head(out, 5, &[*id, *ttl_ms]);
                out.put_u8(u8::from(*outlives_keys));
            }
            Self::LeaseEnded(id) => put_head(out, 6, &[*id]),
            Self::Access { row, value: Some(value) } => {
                put_head(out, 7, &[]);
                put_bytes(out, row);
                put_bytes(out, value);
            }
            Self::Access { row, value: None } => {
                put_head(out, 8, &[]);
                put_bytes(out, row);
            }
        }
    }

    /// Takes a record from the front of `input`, whose memory it shares. Returns `None` if there is no valid one.
    pub fn decode(input: &mut Bytes) -> Option<Self> {
        Some(match input.try_get_u8().ok()? {
            1 => Self::Revision { revision: number(input)?, time_ms: number(input)? },
            2 => Self::Key(KeyVersion {
                created: number(input)?,
                modified: number(input)?,
                version: number(input)?,
                lease: number(input)?,
                key: bytes(input)?,
                value: bytes(input)?,
            }),
            3 => Self::Deleted(bytes(input)?),
            4 => Self::Step { index: number(input)?, time_ms: number(input)?, is_late: flag(input)? },
            5 => Self::Lease { id: number(input)?, ttl_ms: number(input)?, outlives_keys: flag(input)? },
            6 => Self::LeaseEnded(number(input)?),
            7 => Self::Access { row: bytes(input)?, value: Some(bytes(input)?) },
            8 => Self::Access { row: bytes(input)?, value: None },
            _ => return None,
        })
    }
}

fn put_head(out: &mut Vec<u8>, kind: u8, numbers: &[u64]) {
    out.put_u8(kind);
    for number in numbers {
        out.put_u64(*number);
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).expect("keys and values have a few MiB at most"));
    out.put_slice(bytes);
}

fn number(input: &mut Bytes) -> Option<u64> {
    input.try_get_u64().ok()
}

fn flag(input: &mut Bytes) -> Option<bool> {
    Some(input.try_get_u8().ok()? != 0)
}

fn bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = input.try_get_u32().ok()? as usize;
    (length <= input.len()).then(|| input.split_to(length))
}
