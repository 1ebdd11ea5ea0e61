//! Answers to transactions. They may be larger than the memory: a long list of keys comes page by page.

use std::fmt;

use bytes::Bytes;
use kv_client_protocol::api::Item;
use rpc_core::runtime::BoxFuture;

use super::answers::Reservation;
use super::error::WriteError;

/// Result of a transaction.
#[derive(Debug)]
pub struct Performed {
    /// Revision of the store after the transaction.
    pub revision: u64,
    /// Results of its operations.
    pub branch: Branch,
}

/// Branch that was performed.
#[derive(Debug)]
pub struct Branch {
    /// All comparisons held.
    pub held: bool,
    /// Result of each operation of the branch.
    pub results: Vec<Done>,
}

/// Result of an operation. Its `revision` is that of the transaction if keys have been changed so far, and otherwise
/// the one before.
#[derive(Debug)]
pub enum Done {
    /// Keys were read.
    Range(Ranged),
    /// A key was set.
    Put {
        /// Revision after the operation.
        revision: u64,
        /// Key as it was before, if it existed and was requested.
        previous: Listing,
    },
    /// Keys were removed.
    Delete {
        /// Revision after the operation.
        revision: u64,
        /// Number of the keys.
        count: u64,
        /// Keys as they were before, if they were requested.
        previous: Listing,
    },
    /// A nested transaction was performed.
    Txn(Branch),
}

/// Result of a range.
#[derive(Debug)]
pub struct Ranged {
    /// Revision of the store, even if the range was read at an earlier one.
    pub revision: u64,
    /// Keys of the answer.
    pub keys: Listing,
    /// Number of keys in the range, regardless of limit and filters.
    pub count: u64,
    /// The limit has left keys out.
    pub more: bool,
}

/// List of keys, or what is left of one.
#[derive(Debug, Default)]
pub struct Listing {
    /// First keys. In the answer itself, there may be none even if more follow.
    pub items: Vec<Item>,
    /// Memory of `items`, unless they are small. It must be dropped before `rest` is read.
    pub reservation: Option<Reservation>,
    /// Keys after them.
    pub rest: Option<Rest>,
}

/// Keys of a list that were not read yet, for `LocalNode::read_rest`. The node keeps their revision while this exists and is
/// read in time.
pub struct Rest {
    /// Sum of their [`wire_size`].
    pub size: u64,
    /// Position in the list. Only the node uses it.
    pub pages: Box<dyn Pages>,
}

/// Position in a list of keys.
pub trait Pages: Send + Sync {
    /// Returns the memory in bytes that the next page needs.
    fn page_size(&self) -> usize;

    /// Gives back all memory for answers that this holds, so that it may wait for more.
    fn release(&mut self) {}

    /// Reads the next page into a room of [`Pages::page_size`] bytes, on the thread of the node.
    fn read(self: Box<Self>, reservation: Reservation) -> BoxFuture<Result<Listing, TxnError>>;
}

impl fmt::Debug for Rest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rest").field("size", &self.size).finish_non_exhaustive()
    }
}

impl Listing {
    /// Returns the size in bytes of the keys and values in `items`.
    pub fn loaded_size(&self) -> usize {
        self.items.iter().map(|item| item.key.len() + item.value.as_ref().map_or(0, Bytes::len)).sum()
    }
}

impl Branch {
    /// Returns the size in bytes of the keys that its ranges have yet to read.
    pub fn rest_size(&self) -> usize {
        let size = |done: &Done| match done {
            Done::Range(ranged) => ranged.keys.rest.as_ref().map_or(0, |rest| rest.size as usize),
            Done::Put { .. } | Done::Delete { .. } => 0,
            Done::Txn(nested) => nested.rest_size(),
        };
        self.results.iter().map(size).sum()
    }

    /// Returns the sum of [`Listing::loaded_size`] for all lists.
    pub fn loaded_size(&self) -> usize {
        let size = |done: &Done| match done {
            Done::Range(Ranged { keys, .. })
            | Done::Put { previous: keys, .. }
            | Done::Delete { previous: keys, .. } => keys.loaded_size(),
            Done::Txn(nested) => nested.loaded_size(),
        };
        self.results.iter().map(size).sum()
    }
}

/// Error of a transaction. Unless it says otherwise, the transaction had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnError {
    /// The node has refused the request, or the outcome of the write is **unknown**.
    Node(WriteError),
    /// A put keeps the value or the lease of a key that does not exist.
    KeyNotFound,
    /// A range asks for a revision that is no longer kept.
    Compacted,
    /// A range asks for a revision that does not exist yet.
    FutureRevision,
    /// The puts keep values of more than this many bytes.
    KeepsTooMuch(usize),
    /// More than this many deletes name a range.
    TooManyRanges(usize),
    /// The compared keys change faster than the node can compare them.
    Outpaced,
    /// The node lost the revision before the answer was read completely.
    RevisionLost,
    /// The transaction **is committed**, but the node lost the revision before it had read the answer.
    Unanswered {
        /// Revision of its changes.
        revision: u64,
    },
}

impl<E: Into<WriteError>> From<E> for TxnError {
    fn from(error: E) -> Self {
        Self::Node(error.into())
    }
}

/// Returns the size in bytes of a key in a list of etcd's messages. gRPC sends the size of an answer before it, and the
/// node knows it without reading the values. `numbers` are the two revisions, the version and the lease.
pub fn wire_size(key_size: usize, value_size: usize, numbers: [u64; 4]) -> usize {
    // A field has a tag of one byte, and is left out if it is empty or 0.
    let number = |number: u64| if number == 0 { 0 } else { 2 + number.ilog2() as usize / 7 };
    let bytes = |size: usize| number(size as u64) + size;
    bytes(bytes(key_size) + bytes(value_size) + numbers.into_iter().map(number).sum::<usize>())
}
