//! Watches: a stream subscribes to changes of keys, and takes them when it can send them.
//!
//! The history is the only queue. An [`Update`] names its changes by [`Page`]s, which the stream reads when it needs
//! them, and may read again. So a stream whose client takes nothing holds no values, and a revision of any size
//! passes page by page.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use kv_client_protocol::api::{Change, KeyRange};

use crate::error::Error;

/// Watches of one stream. Dropping it ends them.
///
/// Each watch reports all changes from its start on, once and in order. It waits while the node has no leader, lags,
/// or has not reached the start.
pub trait Subscription: Send {
    /// Waits until the node has applied all writes that were answered before this call. Without a leader, it gives up
    /// within a moment and returns false.
    ///
    /// A client that has the answer to its write expects that a watch from now on begins after that write, and that
    /// progress includes it. So call this after such a request has arrived, and before it is passed on.
    fn catch_up(&self) -> BoxFuture<'static, bool>;

    /// Returns the revision that the node has applied.
    fn revision(&self) -> u64;

    /// Adds a watch under an id that is not in use. Returns the present revision.
    ///
    /// Fails with `Compacted` if changes from the start on are not known, and with [`Error::Auth`] if the client may
    /// not read the keys. After an error that is not final, the node cannot tell now.
    fn add(&mut self, id: i64, watch: Watch) -> BoxFuture<'_, Result<u64, Error>>;

    /// Removes a watch, if there is one with this id.
    fn remove(&mut self, id: i64);

    /// Returns the revision up to which a watch has reported everything, or `None` unless it waits for the next change.
    fn progress_of(&self, id: i64) -> Option<u64>;

    /// Asks for an [`Update::Progress`] at the present revision. Returns false if there will be none, because there is
    /// no watch, or one that starts in the future.
    fn request_progress(&mut self) -> bool;

    /// Returns the next update.
    fn poll_update(&mut self, cx: &mut Context<'_>) -> Poll<Update>;

    /// Returns up to `count_max` other watches whose next update is the same as the last one, and counts that as taken.
    /// Many watches of the same keys thus need only one turn.
    fn take_alike(&mut self, count_max: usize) -> Vec<i64>;

    /// Reads a page of the last update. Each call returns the same changes. Fails with `Compacted` if the node no
    /// longer has them. The read takes a turn of the node, so it must be polled to its end, or dropped.
    fn read(&self, page: &Page) -> BoxFuture<'static, Result<Vec<Change>, Error>>;
}

impl dyn Subscription {
    /// Waits for the next update. Dropping the future loses nothing.
    pub async fn update(&mut self) -> Update {
        poll_fn(|cx| self.poll_update(cx)).await
    }
}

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
    /// Answer to [`Subscription::request_progress`]: all watches have reported everything up to this revision, and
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
    /// Place of the first change.
    pub from: Position,
    /// Place after the last change.
    pub end: Position,
    /// Approximate size in bytes. It exceeds [`PAGE_SIZE_MAX`] only if the page has one change.
    pub size: usize,
}

/// Place among all changes of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Revision of the change.
    pub revision: u64,
    /// Number of changes before it in the same revision.
    pub offset: usize,
}

impl Position {
    /// Returns the place of the first change after a revision.
    pub fn after(revision: u64) -> Self {
        Self { revision: revision.saturating_add(1), offset: 0 }
    }

    /// Returns the place of the next change, if it has the same revision.
    #[must_use]
    pub fn next(self) -> Self {
        Self { offset: self.offset + 1, ..self }
    }

    /// Returns the last revision that is wholly before this place.
    pub fn revision_before(self) -> u64 {
        self.revision.saturating_sub(1)
    }
}

/// Maximum size in bytes of a page with several changes.
pub const PAGE_SIZE_MAX: usize = 256 << 10;
/// Size in bytes that the state of a key counts in a page, besides its key and value.
pub const ITEM_OVERHEAD: usize = 48;
