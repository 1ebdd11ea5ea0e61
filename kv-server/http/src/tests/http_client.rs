//! A small client of HTTP/1.1. The wire tests of `kv-server` include this file too, with their own `Port`.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rpc_core::runtime::Runtime;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};

use super::Port;

/// Complete answer.
pub(crate) struct HttpAnswer {
    pub(crate) status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl HttpAnswer {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {:?}", self.body))
    }

    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

/// Connection of a client.
pub(crate) struct Client {
    address: SocketAddr,
    pub(crate) requests: SendRequest<Body>,
}

impl Port {
    pub(crate) async fn client(&self) -> Client {
        Client::over(&self.runtime, self.connect().await, self.address()).await
    }

    /// Sends a request to etcd's API, and returns the status and the JSON of the answer.
    pub(crate) async fn etcd(&self, path: &str, body: &str) -> (u16, Value) {
        let answer = self.client().await.send("POST", path, &[], body).await;
        (answer.status.as_u16(), answer.json())
    }

    /// Sends a request without headers.
    pub(crate) async fn plain(&self, method: &str, path: &str, body: &str) -> HttpAnswer {
        self.client().await.send(method, path, &[], body).await
    }
}

impl Client {
    pub(crate) async fn over(
        runtime: &Runtime,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        address: SocketAddr,
    ) -> Self {
        let (requests, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        runtime.spawn("client", async move { drop(connection.await) });
        Self { address, requests }
    }

    pub(crate) async fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> HttpAnswer {
        let response =
            self.begin(method, path, headers, Bytes::copy_from_slice(body.as_bytes()).into()).await;
        let (parts, body) = response.into_parts();
        let body = Lines::new(body).rest().await;
        HttpAnswer { status: parts.status, headers: parts.headers, body }
    }

    /// Sends a request and returns once the headers of the answer have arrived.
    pub(crate) async fn begin(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Response<Incoming> {
        let request = Request::builder().method(method).uri(path).header("host", self.address.to_string());
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.requests.ready().await.unwrap();
        self.requests.send_request(request.body(body).unwrap()).await.unwrap()
    }
}

/// Body of a request.
pub(crate) enum Body {
    /// Bytes that are not sent yet. The request announces their length.
    Whole(Bytes),
    Parts(BoxStream<'static, io::Result<Bytes>>),
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self::Whole(bytes)
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Parts(parts) => parts.poll_next_unpin(cx).map_ok(Frame::data),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Parts(_) => SizeHint::default(),
        }
    }
}

/// Creates the body of a request whose parts are sent one by one.
pub(crate) fn body_of(messages: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Body {
    Body::Parts(messages.boxed())
}

pub(crate) async fn next_frame(body: &mut Incoming) -> Option<Frame<Bytes>> {
    let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await?;
    Some(frame.unwrap())
}

/// Lines of an answer that is still being sent.
pub(crate) struct Lines {
    body: Incoming,
    buffer: BytesMut,
}

impl Lines {
    pub(crate) fn new(body: Incoming) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    pub(crate) async fn part(&mut self) -> Option<Bytes> {
        Some(next_frame(&mut self.body).await?.into_data().unwrap())
    }

    /// Returns the next line as JSON; `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<Value> {
        let mut searched = 0;
        loop {
            if let Some(length) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                return Some(serde_json::from_slice(&self.buffer.split_to(searched + length + 1)).unwrap());
            }
            searched = self.buffer.len();
            let part = self.part().await?;
            self.buffer.extend_from_slice(&part);
        }
    }

    pub(crate) async fn rest(mut self) -> Bytes {
        while let Some(part) = self.part().await {
            self.buffer.extend_from_slice(&part);
        }
        self.buffer.freeze()
    }
}
