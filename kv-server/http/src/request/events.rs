//! Way of the changes of watches to their clients, in whatever encoding.
//!
//! A stream makes its next bytes only when the HTTP library asks for them. The encoded changes are on a `page_cache` that all
//! streams share, and each stream copies them into small `fragments`. So a client that takes nothing holds two pieces,
//! however large its changes are.

mod fragments;
mod page_cache;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kv_client::api::Change;
use kv_server_node::local::Subscription;
use kv_server_node::types::Error;
use kv_server_node::types::watch::Page;

pub(crate) use self::fragments::{CHUNK_SIZE_MAX, fragments, lines};
pub(crate) use self::page_cache::{Format, PageCache};
use self::page_cache::{Label, Loan};

/// Function that encodes the changes of a page.
pub(crate) type Encode = fn(Format, Vec<Change>) -> Vec<u8>;

/// Subscription, with the messages that it has begun to send.
pub(crate) struct Sender {
    pub(crate) subscription: Subscription,
    page_cache: Arc<PageCache>,
    encode: Encode,
    parts: VecDeque<Part>,
    /// Page that was used last, unless all of it is sent.
    loan: Option<Loan>,
}

enum Part {
    Text(Bytes),
    Page {
        label: Label,
        /// Number of its encoded bytes that are sent.
        sent: usize,
    },
}

impl Sender {
    pub(crate) fn new(subscription: Subscription, page_cache: Arc<PageCache>, encode: Encode) -> Self {
        Self { subscription, page_cache, encode, parts: VecDeque::new(), loan: None }
    }

    /// Adds a few bytes.
    pub(crate) fn add_text(&mut self, text: impl Into<Bytes>) {
        self.parts.push_back(Part::Text(text.into()));
    }

    /// Adds a page of the last update. No further update may be taken until all parts are sent.
    pub(crate) fn add_page(&mut self, page: Page, format: Format) {
        self.parts.push_back(Part::Page { label: Label { page, format }, sent: 0 });
    }

    /// Encodes a page of the last update, and returns its size in bytes. If it is the next page to be sent, it is kept
    /// as long as there is room.
    pub(crate) async fn prepare(&mut self, page: Page, format: Format) -> Result<usize, Error> {
        Ok(self.bytes_of(Label { page, format }).await?.len())
    }

    /// Returns a small page of the last update, which the caller copies into a text.
    pub(crate) async fn small_page(&mut self, page: Page, format: Format) -> Result<Bytes, Error> {
        let bytes = self.bytes_of(Label { page, format }).await;
        self.loan = None;
        bytes
    }

    /// Returns the next few bytes, which the caller must copy at once, or `None` if all parts are sent.
    ///
    /// # Errors
    /// Fails if a page cannot be read any more. A message may then be incomplete, so the stream must be aborted.
    pub(crate) async fn next_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        match self.parts.pop_front() {
            None => {
                // A large revision has thousands of parts.
                self.parts.shrink_to(PARTS_KEPT);
                self.loan = None;
                Ok(None)
            }
            Some(Part::Text(text)) => Ok(Some(text)),
            Some(Part::Page { label, sent }) => {
                let bytes = self.bytes_of(label).await?;
                let end = bytes.len().min(sent + CHUNK_SIZE_MAX);
                if end < bytes.len() {
                    self.parts.push_front(Part::Page { label, sent: end });
                } else {
                    self.loan = None;
                }
                Ok(Some(bytes.slice(sent..end)))
            }
        }
    }

    async fn bytes_of(&mut self, label: Label) -> Result<Bytes, Error> {
        if let Some(bytes) = self.loan.as_ref().and_then(|loan| loan.bytes_of(&label)) {
            return Ok(bytes);
        }
        self.loan = None;
        let (subscription, encode) = (&mut self.subscription, self.encode);
        let load = move || {
            // The subscription is not `Sync`, so the future must not hold a shared reference.
            let changes = subscription.read(&label.page);
            async move { Ok(encode(label.format, changes.await?)) }
        };
        let (loan, bytes) = self.page_cache.lend(label, load).await?;
        self.loan = Some(loan);
        Ok(bytes)
    }
}

/// Number of parts for which an idle stream keeps room.
const PARTS_KEPT: usize = 4;
