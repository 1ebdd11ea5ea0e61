//! gRPC over HTTP/2: its frames, and the status after them in trailers
//! (`doc/PROTOCOL-HTTP2.md` in the repository of gRPC). This module has no I/O.
//!
//! A frame is one byte, which is 1 if the message is compressed, the length of the message as four bytes, and
//! the message.

use std::future::Future;
use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{Stream, StreamExt, stream};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, Version};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::exchange::{Answer, Answers, Boundary};
use super::fault::{Code, Fault};
use crate::memory::limits::MESSAGE_SIZE_MAX;
use crate::request::body::{Prefix, Whole};
use crate::request::reply::{self, HttpReply, Type};

const HEAD_SIZE: usize = 5;
/// First byte of a frame whose message is compressed.
const COMPRESSED: u8 = 1;

/// Returns whether a request has the form of gRPC. HTTP/1.1 cannot carry its answers.
pub(crate) fn is_grpc<B>(request: &hyper::Request<B>) -> bool {
    let content = request.headers().get(CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    request.version() == Version::HTTP_2 && content.starts_with(b"application/grpc")
}

/// Returns the frame of a message.
pub(crate) fn frame(message: &impl prost::Message) -> Bytes {
    let size = message.encoded_len();
    // prost writes single bytes, which a `Vec` takes much faster than a `BytesMut`.
    let mut frame = Vec::with_capacity(HEAD_SIZE + size);
    // An answer of 4 GiB cannot be collected.
    put_head(&mut frame, size as u32);
    // Fails only without space, and a `Vec` grows.
    let _ = message.encode(&mut frame);
    frame.into()
}

/// Returns the beginning of a frame whose message follows.
///
/// # Errors
/// Fails if the size has more than 32 bits.
pub(crate) fn head(size: usize) -> Result<Bytes, Fault> {
    let size = u32::try_from(size)
        .map_err(|_| Fault::invalid("etcdserver: the answer is larger than 4 GiB; set a limit"))?;
    let mut head = BytesMut::with_capacity(HEAD_SIZE);
    put_head(&mut head, size);
    Ok(head.freeze())
}

pub(crate) fn put_head(buffer: &mut impl BufMut, size: u32) {
    buffer.put_u8(0);
    buffer.put_u32(size);
}

/// Returns the form of a body with one message of at most `size_max` bytes.
pub(crate) fn whole_body(size_max: usize) -> Whole {
    let body_size = |prefix: &[u8]| Some(Head::of(prefix).ok()??.size.saturating_add(HEAD_SIZE));
    Whole { size_max: HEAD_SIZE + size_max, prefix: Some(Prefix { size: HEAD_SIZE, body_size }) }
}

/// Returns the message in a frame. One that was compressed with gzip is unpacked when it is received.
pub(crate) fn message(frame: &Bytes) -> Result<Bytes, Fault> {
    if frame.first() == Some(&COMPRESSED) {
        return Err(Fault::new(Code::Unimplemented, "messages may only be compressed with gzip"));
    }
    let head = Head::of(frame)?.filter(|head| head.size == frame.len() - HEAD_SIZE);
    head.ok_or_else(|| Fault::invalid("the body of the request is not one frame of gRPC"))?;
    Ok(frame.slice(HEAD_SIZE..))
}

/// Finds the end of the frame at the start of `bytes`, which are part of a stream.
pub(crate) fn boundary(bytes: &[u8], is_last: bool) -> Result<Boundary, Fault> {
    match Head::of(bytes)? {
        Some(Head { size }) if size > MESSAGE_SIZE_MAX => {
            Err(Fault::invalid(format!("the message has {size} bytes, and may have {MESSAGE_SIZE_MAX}")))
        }
        Some(Head { size }) if bytes.len() >= HEAD_SIZE + size => Ok(Boundary::Message(HEAD_SIZE + size)),
        _ if is_last && !bytes.is_empty() => {
            Err(Fault::invalid("the last message of the request is incomplete"))
        }
        _ => Ok(Boundary::Incomplete),
    }
}

/// Beginning of a frame.
struct Head {
    size: usize,
}

impl Head {
    /// Returns `None` if the buffer does not have the whole head.
    fn of(buffer: &[u8]) -> Result<Option<Self>, Fault> {
        match buffer {
            [0 | COMPRESSED, a, b, c, d, ..] => {
                Ok(Some(Self { size: u32::from_be_bytes([*a, *b, *c, *d]) as usize }))
            }
            [] | [0 | COMPRESSED, ..] => Ok(None),
            [..] => Err(Fault::invalid("the body of the request is not a frame of gRPC")),
        }
    }
}

/// Returns the frames of an answer, and its status in trailers. It ends with the first error.
pub(crate) fn frames<A: Answer>(
    answers: Answers<A>,
    ending: impl Future<Output = Fault> + Send + 'static,
) -> impl Stream<Item = io::Result<Frame<Bytes>>> + Send {
    stream::unfold(Some((answers, Box::pin(ending))), |state| async move {
        let (mut answers, mut ending) = state?;
        let fault = tokio::select! {
            biased;
            fault = &mut ending => Some(fault),
            answer = answers.next() => match answer {
                Some(Ok(answer)) => return Some((Ok(Frame::data(frame(&answer))), Some((answers, ending)))),
                Some(Err(fault)) => Some(fault),
                None => None,
            },
        };
        Some((Ok(Frame::trailers(status(fault.as_ref()))), None))
    })
}

/// Returns the answer to a request that failed. It has no message, and the status in its headers.
pub(crate) fn refuse(fault: &Fault) -> HttpReply {
    let mut reply = reply::whole(hyper::StatusCode::OK, Type::Grpc, Bytes::new());
    reply.headers_mut().extend(status(Some(fault)));
    // For the metrics: the HTTP status of gRPC is always 200.
    reply.extensions_mut().insert(fault.code.status());
    if fault.code == Code::Unimplemented {
        reply.headers_mut().insert(GRPC_ACCEPT_ENCODING, HeaderValue::from_static("identity,gzip"));
    }
    reply
}

const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const KV_TOKEN: HeaderName = HeaderName::from_static("kv-token");

/// Returns the status of a request.
pub(crate) fn status(fault: Option<&Fault>) -> HeaderMap {
    let mut status = HeaderMap::with_capacity(2);
    let Some(fault) = fault else {
        status.insert(GRPC_STATUS, HeaderValue::from_static("0"));
        return status;
    };
    let (code, message) = fault.grpc_status();
    status.insert(GRPC_STATUS, (code as u32).into());
    if let Ok(message) = HeaderValue::try_from(utf8_percent_encode(message, NOT_IN_MESSAGES).to_string()) {
        status.insert(GRPC_MESSAGE, message);
    }
    // Clients compare the whole text, so the token cannot be a part of it.
    if let Some(token) = fault.token_text().and_then(|token| HeaderValue::try_from(token).ok()) {
        status.insert(KV_TOKEN, token);
    }
    status
}

/// Characters that stand as `%XX` in the text of a status, with all that are not ASCII.
const NOT_IN_MESSAGES: &AsciiSet = &CONTROLS.add(b'%');
