//! Answers: their bodies, and the headers that all of them have.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use hyper::body::{Frame, SizeHint};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::{HeaderMap, Response, StatusCode};
use kv_server_node::types::answers::Reader;
use serde::Serialize;

use crate::memory::budget::Charge;

/// Answer to a request.
pub(crate) type HttpReply = Response<Body>;

/// Body of an answer. It holds the charge of its request until it has been sent.
pub(crate) struct Body {
    content: Content,
    /// Receiver to which the bytes are charged; `None` for the answers that everyone can get.
    reader: Option<Reader>,
    _charge: Option<Charge>,
}

enum Content {
    Whole(Bytes),
    /// Content with trailers, which are sent once.
    Trailed(Bytes, Option<Box<HeaderMap>>),
    Parts(Pin<Box<dyn Stream<Item = io::Result<Frame<Bytes>>> + Send>>),
}

/// Maximum size of one part of a body. hyper requests the next one when there is space.
const PART_SIZE_MAX: usize = 64 * 1024;
/// Maximum size in bytes of a complete body that the charge of its request covers.
pub(crate) const COVERED_SIZE_MAX: usize = 1024;

impl Body {
    fn new(content: Content) -> Self {
        Self { content, reader: None, _charge: None }
    }

    /// Charges the bytes to `reader`, from the moment that they exist until they have left.
    pub(crate) fn sent_to(mut self, reader: &Reader) -> Self {
        if let Content::Whole(bytes) | Content::Trailed(bytes, _) = &mut self.content
            && bytes.len() > COVERED_SIZE_MAX
        {
            *bytes = reader.charge(std::mem::take(bytes));
        }
        Self { reader: Some(reader.clone()), ..self }
    }

    pub(crate) fn has_reader(&self) -> bool {
        self.reader.is_some()
    }

    /// Keeps the charge until the body has been sent.
    pub(crate) fn charged(self, charge: Charge) -> Self {
        Self { _charge: Some(charge), ..self }
    }

    /// Keeps the charge until the last byte has left. The HTTP library drops a body as soon as it has taken all parts, and each
    /// of them keeps the memory of the whole.
    pub(crate) fn charged_until_sent(mut self, charge: Charge) -> Self {
        let (Content::Whole(bytes) | Content::Trailed(bytes, _)) = &mut self.content else {
            return self.charged(charge);
        };
        *bytes = Bytes::from_owner(Charged { bytes: std::mem::take(bytes), _charge: charge });
        self
    }

    /// Returns the number of bytes that are ready to be sent.
    pub(crate) fn size(&self) -> usize {
        match &self.content {
            Content::Whole(remaining) | Content::Trailed(remaining, _) => remaining.len(),
            Content::Parts(_) => 0,
        }
    }
}

struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self::new(Content::Whole(bytes))
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Self { content, reader, .. } = &mut *self;
        let next = match content {
            Content::Whole(remaining) | Content::Trailed(remaining, _) if !remaining.is_empty() => {
                Some(Frame::data(remaining.split_to(remaining.len().min(PART_SIZE_MAX))))
            }
            Content::Whole(_) => None,
            Content::Trailed(_, trailers) => trailers.take().map(|trailers| Frame::trailers(*trailers)),
            Content::Parts(parts) => {
                let charge = |bytes| match reader {
                    Some(reader) => reader.charge(bytes),
                    None => bytes,
                };
                return parts.as_mut().poll_next(cx).map_ok(|frame| frame.map_data(charge));
            }
        };
        Poll::Ready(next.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.content, Content::Whole(remaining) if remaining.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Whole(remaining) => SizeHint::with_exact(remaining.len() as u64),
            Content::Trailed(..) | Content::Parts(_) => SizeHint::default(),
        }
    }
}

/// Type of a body.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Type {
    Json,
    JsonLines,
    Text,
    Bytes,
    Events,
    Page,
    Metrics,
    Grpc,
}

/// Creates an answer with a complete body.
pub(crate) fn whole(status: StatusCode, content: Type, body: impl Into<Bytes>) -> HttpReply {
    reply(status, content, body.into().into())
}

/// Creates an answer with a complete body and trailers.
pub(crate) fn trailed(content: Type, body: Bytes, trailers: HeaderMap) -> HttpReply {
    let content_and_trailers = Content::Trailed(body, Some(Box::new(trailers)));
    reply(StatusCode::OK, content, Body::new(content_and_trailers))
}

/// Creates an answer with a JSON value.
pub(crate) fn json(status: StatusCode, value: &impl Serialize) -> HttpReply {
    match serde_json::to_vec(value) {
        Ok(body) => whole(status, Type::Json, fitted(body)),
        // The answers of this crate have only keys that are text.
        Err(error) => whole(StatusCode::INTERNAL_SERVER_ERROR, Type::Text, error.to_string()),
    }
}

/// Returns a JSON value as one line.
pub(crate) fn line(value: &impl Serialize) -> Bytes {
    // As in `json`.
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    fitted(line)
}

/// Frees the spare capacity of an encoded answer, because only its length is charged.
pub(crate) fn fitted(mut bytes: Vec<u8>) -> Bytes {
    if bytes.capacity() - bytes.len() > COVERED_SIZE_MAX {
        bytes.shrink_to_fit();
    }
    bytes.into()
}

/// Creates an answer whose body is sent part by part. An error aborts it, so that the client cannot take it
/// as complete.
pub(crate) fn parts(
    content: Type,
    parts: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> HttpReply {
    frames(content, parts.map(|part| part.map(Frame::data)))
}

/// As [`parts`], for an answer that may have trailers.
pub(crate) fn frames(
    content: Type,
    frames: impl Stream<Item = io::Result<Frame<Bytes>>> + Send + 'static,
) -> HttpReply {
    reply(StatusCode::OK, content, Body::new(Content::Parts(Box::pin(frames))))
}

/// Marks an answer whose parts are sent while others are awaited, so that proxies pass on each at once.
pub(crate) fn unbuffered(mut reply: HttpReply) -> HttpReply {
    let headers = reply.headers_mut();
    // nginx collects 4 KiB otherwise.
    headers.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
    // A proxy that compresses an answer collects it as well.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    reply
}

const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

fn reply(status: StatusCode, content: Type, body: Body) -> HttpReply {
    let is_grpc = matches!(content, Type::Grpc);
    let content = match content {
        Type::Json => "application/json",
        Type::JsonLines => "application/jsonl",
        Type::Text => "text/plain; charset=utf-8",
        Type::Bytes => "application/octet-stream",
        Type::Events => "text/event-stream",
        Type::Page => "text/html; charset=utf-8",
        Type::Metrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        Type::Grpc => "application/grpc",
    };
    let mut reply = Response::new(body);
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content));
    // Neither caches nor browsers get answers of gRPC, and each header takes time on both sides.
    if !is_grpc {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // A browser must not take a value for a page or a script.
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    reply
}
