//! A small client of gRPC. The wire tests of `kv-server` include this file too, with their own `Port`.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::stream;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use rpc_core::runtime::Runtime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use super::http_client::{Body, body_of, next_frame};
use super::{Port, Tasks};

/// Connection of a client.
#[derive(Clone)]
pub(crate) struct GrpcClient {
    /// Name by which the client calls the port.
    pub(crate) authority: String,
    requests: SendRequest<Body>,
    metadata: Vec<(&'static str, &'static str)>,
}

/// Status of a request that failed: its code and its text.
pub(crate) type Failure = (u32, String);

impl GrpcClient {
    pub(crate) async fn new(port: &Port) -> Self {
        Self::over(&port.runtime, port.connect().await, port.address()).await
    }

    pub(crate) async fn over(
        runtime: &Runtime,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        address: SocketAddr,
    ) -> Self {
        Self::with_window(runtime, stream, address, None).await
    }

    /// Connects a client that has room for `window` bytes of each answer until it reads them. `None` is hyper's default.
    pub(crate) async fn with_window(
        runtime: &Runtime,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        address: SocketAddr,
        window: Option<u32>,
    ) -> Self {
        let mut builder = Builder::new(Tasks::new(runtime.clone()));
        builder.initial_stream_window_size(window);
        // h2 measures this time by the clock of the machine, which must not affect a simulation.
        builder.reset_stream_duration(Duration::MAX);
        let (requests, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
        runtime.spawn("client", async move { drop(connection.await) });
        Self { authority: address.to_string(), requests, metadata: Vec::new() }
    }

    /// Sends metadata with each request.
    pub(crate) fn with(&self, name: &'static str, value: &'static str) -> Self {
        let mut client = self.clone();
        client.metadata.push((name, value));
        client
    }

    /// Sends a body, and returns once the headers of the answer have arrived.
    pub(crate) async fn send(&self, method: &str, body: Body) -> Response<Incoming> {
        let uri = format!("http://{}/{method}", self.authority);
        let request = Request::post(uri).header("content-type", "application/grpc").header("te", "trailers");
        let request =
            self.metadata.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let mut requests = self.requests.clone();
        requests.ready().await.unwrap();
        requests.send_request(request.body(body).unwrap()).await.unwrap()
    }

    /// Performs a request with one answer.
    pub(crate) async fn call<A: prost::Message + Default>(
        &self,
        method: &str,
        request: &impl prost::Message,
    ) -> Result<A, Failure> {
        let mut answers = Received::new(self.send(method, frame(request).into()).await);
        match answers.next().await {
            Some(answer) => answers.end().await.map(|()| answer),
            None => Err(answers.end().await.unwrap_err()),
        }
    }

    /// Begins a stream of requests. The first one is sent at once, as most servers wait for it.
    pub(crate) async fn open<Q: prost::Message + 'static>(
        &self,
        method: &str,
        first: &Q,
    ) -> (Requests, Received) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let requests = Requests(sender);
        requests.send(first);
        let messages = stream::unfold(receiver, |mut receiver| async {
            receiver.recv().await.map(|message: Bytes| (io::Result::Ok(message), receiver))
        });
        (requests, Received::new(self.send(method, body_of(messages)).await))
    }
}

/// Requests of a stream. It ends when they are dropped.
pub(crate) struct Requests(mpsc::UnboundedSender<Bytes>);

impl Requests {
    pub(crate) fn send(&self, request: &impl prost::Message) {
        self.0.send(frame(request)).unwrap();
    }
}

/// Returns the frame of a message.
pub(crate) fn frame(message: &impl prost::Message) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_u8(0);
    frame.put_u32(message.encoded_len() as u32);
    message.encode(&mut frame).unwrap();
    frame.freeze()
}

/// Answers of a request.
pub(crate) struct Received {
    body: Incoming,
    buffer: BytesMut,
    /// Headers, and then trailers.
    headers: HeaderMap,
}

impl Received {
    pub(crate) fn new(response: Response<Incoming>) -> Self {
        assert_eq!(
            (response.status().as_u16(), &response.headers()["content-type"]),
            (200, &"application/grpc".parse().unwrap())
        );
        let (parts, body) = response.into_parts();
        Self { body, buffer: BytesMut::new(), headers: parts.headers }
    }

    /// Returns the next answer; `None` at the end.
    pub(crate) async fn next<A: prost::Message + Default>(&mut self) -> Option<A> {
        loop {
            if let [0, a, b, c, d, rest @ ..] = &self.buffer[..] {
                let size = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
                if rest.len() >= size {
                    self.buffer.advance(5);
                    return Some(A::decode(self.buffer.split_to(size)).unwrap());
                }
            }
            let frame = next_frame(&mut self.body).await?;
            match frame.into_data() {
                Ok(part) => self.buffer.extend_from_slice(&part),
                Err(frame) => self.headers.extend(frame.into_trailers().unwrap()),
            }
        }
    }

    /// Returns the status after the last answer.
    pub(crate) async fn end(mut self) -> Result<(), Failure> {
        assert_eq!(self.next::<()>().await, None);
        assert!(self.buffer.is_empty());
        let header = |name: &str| self.headers.get(name).map_or("", |value| value.to_str().unwrap());
        match header("grpc-status").parse().unwrap() {
            0 => Ok(()),
            code => {
                Err((code, percent_decode_str(header("grpc-message")).decode_utf8().unwrap().into_owned()))
            }
        }
    }
}
