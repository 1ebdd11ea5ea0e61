//! Watches: a stream subscribes to changes of keys, and takes them when it can send them.
//!
//! The history is the only queue. An [`Update`] names its changes by [`Page`]s, which the stream reads when it needs
//! them, and may read again. So a stream whose client takes nothing holds no values, and a revision of any size
//! passes page by page.

use std::sync::Arc;

use kv_client_protocol::api::KeyRange;

use super::error::Error;

/// Request for the changes of some keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    /// Keys to watch.
    pub keys: KeyRange,
    /// First revision to report; `None` for the one after the present one.
    pub start: Option<u64>,
    /// Changes to report.
    pub selection: Selection,
}

/// Kinds of changes that a watch reports, and their contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selection {
    /// Leave out the changes that set a key.
    pub no_puts: bool,
    /// Leave out the changes that remove a key.
    pub no_deletes: bool,
    /// Add the state before each change.
    pub previous: bool,
}

impl Selection {
    /// Returns whether a change is reported.
    pub fn has(self, is_delete: bool) -> bool {
        if is_delete { !self.no_deletes } else { !self.no_puts }
    }
}

/// News for a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// Next changes of a watch: one page of whole revisions, or several pages that are one revision.
    Changes {
        /// Id of the watch.
        id: i64,
        /// Revision up to which the watch has reported everything with these changes.
        revision: u64,
        /// Pages in their order. There is at least one, and none is empty.
        pages: Arc<[Page]>,
    },
    /// Answer to `Subscription::request_progress`: all watches have reported everything up to this revision, and
    /// nothing after it.
    Progress(u64),
    /// A watch has ended, and is removed.
    Ended {
        /// Id of the watch.
        id: i64,
        /// Reason: its changes are compacted, the client has lost the right to read them, or the disk failed.
        error: Error,
    },
}

/// Name of some consecutive changes. Equal pages have equal changes, also in different subscriptions of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Page {
    /// Number that stands for the watched keys.
    pub feed: u64,
    /// Changes that the page has.
    pub selection: Selection,
    /// Position of the first change.
    pub from: Position,
    /// Position after the last change.
    pub end: Position,
    /// Approximate size in bytes. It exceeds [`PAGE_SIZE_MAX`] only if the page has one change.
    pub size: usize,
}

/// Position among all changes of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Revision of the change.
    pub revision: u64,
    /// Number of changes before it in the same revision.
    pub offset: usize,
}

impl Position {
    /// Returns the position of the first change after a revision.
    pub fn after(revision: u64) -> Self {
        Self { revision: revision.saturating_add(1), offset: 0 }
    }

    /// Returns the position of the next change, if it has the same revision.
    #[must_use]
    pub fn next(self) -> Self {
        Self { offset: self.offset + 1, ..self }
    }

    /// Returns the last revision that is wholly before this position.
    pub fn revision_before(self) -> u64 {
        self.revision.saturating_sub(1)
    }
}

/// Maximum size in bytes of a page with several changes.
pub const PAGE_SIZE_MAX: usize = 256 << 10;
/// Size in bytes that the state of a key counts in a page, besides its key and value.
pub const ITEM_OVERHEAD: usize = 48;
