//! Answers on a stream of watches, as bytes of gRPC or JSON. Their changes are added page by page.

use std::sync::Arc;
use std::{io, iter};

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::Frame;
use kv_client::api::KvError;
use kv_server_node::local::Subscription;
use kv_server_node::types::Error;
use kv_server_node::types::watch::Page;
use prost::Message;
use prost::encoding::int64;
use tokio::task::yield_now;

use super::watcher;
use crate::etcd::call::Identity;
use crate::etcd::message::WatchResponse;
use crate::etcd::wire::encoding::{Encoding, Streamed};
use crate::etcd::wire::fault::Fault;
use crate::etcd::wire::grpc;
use crate::request::events::{CHUNK_SIZE_MAX, Format, Sender};
use crate::request::gateway::Gateway;
use crate::request::reply::line;

/// Answers that are not sent yet.
pub(super) struct Answers {
    gateway: Arc<Gateway>,
    sender: Sender,
    encoding: Encoding,
    identity: Identity,
    has_ended: bool,
    /// Status that follows the last answer.
    trailers: Option<Box<HeaderMap>>,
}

impl Answers {
    pub(super) fn new(
        gateway: &Arc<Gateway>,
        subscription: Subscription,
        encoding: Encoding,
        identity: Identity,
    ) -> Self {
        let sender = Sender::new(subscription, Arc::clone(&gateway.page_cache), watcher::encode);
        Self { gateway: Arc::clone(gateway), sender, encoding, identity, has_ended: false, trailers: None }
    }

    pub(super) fn subscription(&mut self) -> &mut Subscription {
        &mut self.sender.subscription
    }

    pub(super) fn have_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns the next bytes or the trailers, or `None` if all answers are sent.
    pub(super) async fn next_chunk(&mut self) -> Option<io::Result<Frame<Bytes>>> {
        match self.sender.next_chunk().await {
            Ok(Some(chunk)) => Some(Ok(Frame::data(chunk))),
            Ok(None) => self.trailers.take().map(|trailers| Ok(Frame::trailers(*trailers))),
            Err(error) => {
                // The client opens a new stream, and learns there that its revision is compacted.
                self.has_ended = true;
                Some(Err(io::Error::other(error)))
            }
        }
    }

    /// Adds the end of the stream, with its reason unless the client has ended it.
    pub(super) fn end(&mut self, fault: Option<Fault>) {
        self.has_ended = true;
        if self.encoding != Encoding::Json {
            self.trailers = Some(Box::new(grpc::status(fault.as_ref())));
        } else if let Some(fault) = fault {
            self.sender.add_text(line(&fault.streamed()));
        }
    }

    /// Adds an answer without changes.
    pub(super) async fn add(&mut self, id: i64, revision: u64, response: WatchResponse) {
        let result =
            WatchResponse { header: self.empty(id, revision).await.header, watch_id: id, ..response };
        let is_json = self.encoding == Encoding::Json;
        self.sender.add_text(if is_json { line(&Streamed { result }) } else { grpc::frame(&result) });
    }

    /// Adds the changes of the last update: as one answer, or as several if they are large and `fragment` is set.
    ///
    /// # Errors
    /// Fails if they cannot be read or sent. Nothing was added then.
    pub(super) async fn add_changes(
        &mut self,
        id: i64,
        revision: u64,
        pages: &[Page],
        fragment: bool,
    ) -> Result<(), Error> {
        let sizes = self.measure(pages).await?;
        let mut response = self.empty(id, revision).await;
        if !fragment {
            return self.add_message(&response, pages, sizes.iter().sum());
        }
        let mut begin = 0;
        while begin < pages.len() {
            let end = begin + fragment_length(&pages[begin..]);
            response.fragment = end < pages.len();
            self.add_message(&response, &pages[begin..end], sizes[begin..end].iter().sum())?;
            begin = end;
        }
        Ok(())
    }

    /// Returns the page of an update that [`Answers::add_small_changes`] can send.
    pub(super) fn small_page(&self, pages: &[Page]) -> Option<Page> {
        match (self.encoding, pages) {
            (Encoding::Grpc, [page]) if page.size <= SMALL_PAGE_SIZE_MAX => Some(*page),
            _ => None,
        }
    }

    /// As [`Answers::add_changes`], also for further watches that are due for the same changes. Returns their ids.
    ///
    /// The answers differ only in the id, so everything else is looked up and encoded once. Together they are one chunk.
    pub(super) async fn add_small_changes(
        &mut self,
        id: i64,
        revision: u64,
        page: Page,
    ) -> Result<Vec<i64>, Error> {
        let events = self.sender.small_page(page, Format::Protobuf).await?;
        let header = self.empty(0, revision).await.encode_to_vec();
        let size_max = FRAMING_SIZE_MAX + header.len() + events.len();
        let others = self.subscription().take_alike((CHUNK_SIZE_MAX / size_max).saturating_sub(1));

        let mut chunk = Vec::with_capacity((1 + others.len()) * size_max);
        for id in iter::once(&id).chain(&others) {
            // Messages that follow each other are read as one, with the fields of all.
            let size = header.len() + int64::encoded_len(WATCH_ID_TAG, id) + events.len();
            grpc::put_head(&mut chunk, size as u32);
            chunk.extend_from_slice(&header);
            int64::encode(WATCH_ID_TAG, id, &mut chunk);
            chunk.extend_from_slice(&events);
        }
        self.sender.add_text(chunk);
        Ok(others)
    }

    /// Returns the encoded size of each page, with which a frame of gRPC begins. JSON needs only the first page.
    async fn measure(&mut self, pages: &[Page]) -> Result<Vec<usize>, Error> {
        let format = self.format();
        let mut sizes = vec![0; pages.len()];
        let measured = if self.encoding == Encoding::Json { 1 } else { pages.len() };
        // The first page comes last, so that it is still there when it is sent.
        for index in (0..measured).rev() {
            sizes[index] = self.sender.prepare(pages[index], format).await?;
            if index > 0 {
                yield_now().await;
            }
        }
        Ok(sizes)
    }

    /// Adds one answer: `response`, with the changes in `pages` of `size` bytes.
    fn add_message(&mut self, response: &WatchResponse, pages: &[Page], size: usize) -> Result<(), Error> {
        let is_json = self.encoding == Encoding::Json;
        let beginning = if is_json {
            let whole = line(&Streamed { result: response });
            [&whole[..whole.len() - "}}\n".len()], br#","events":["#].concat()
        } else {
            let head = grpc::head(response.encoded_len() + size).map_err(|_| KvError::Denied {
                reason: "the changes of one revision are larger than 4 GiB; watch with `fragment`".to_owned(),
            })?;
            [head, response.encode_to_vec().into()].concat()
        };
        self.sender.add_text(beginning);
        for (index, page) in pages.iter().enumerate() {
            if is_json && index > 0 {
                self.sender.add_text(",");
            }
            self.sender.add_page(*page, self.format());
        }
        if is_json {
            self.sender.add_text("]}}\n");
        }
        Ok(())
    }

    fn format(&self) -> Format {
        if self.encoding == Encoding::Json { Format::Json } else { Format::Protobuf }
    }

    /// Returns an answer that has only its header and its watch.
    async fn empty(&mut self, id: i64, revision: u64) -> WatchResponse {
        // Clients compare the term in the header to notice a node that is behind.
        self.identity = self.identity.renewed(&self.gateway).await;
        WatchResponse { header: self.identity.header(revision), watch_id: id, ..WatchResponse::default() }
    }
}

/// Returns the number of pages in the first fragment.
fn fragment_length(pages: &[Page]) -> usize {
    let mut size = 0;
    let fitting = pages.iter().take_while(|page| {
        size += page.size;
        size <= FRAGMENT_SIZE_MAX
    });
    fitting.count().max(1)
}

/// Number of the field `watch_id` in [`WatchResponse`].
const WATCH_ID_TAG: u32 = 2;
/// Maximum size in bytes of the head of a gRPC frame and that field.
const FRAMING_SIZE_MAX: usize = 16;
/// Maximum size in bytes of a page whose answer is certain to fit into a chunk.
const SMALL_PAGE_SIZE_MAX: usize = CHUNK_SIZE_MAX / 2;
/// Maximum size in bytes of a fragment with several changes, as in etcd.
const FRAGMENT_SIZE_MAX: usize = 2 << 20;
