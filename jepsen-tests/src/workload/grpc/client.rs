//! A small client of gRPC. It speaks HTTP/2 to real and simulated ports alike, and never repeats a request.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use kv_http::testing::Tasks;
use prost::Message;
use rpc_core::runtime::{BoxFuture, Runtime};
use tokio::sync::mpsc;

use crate::cluster::Connect;

/// Client with one connection to the port of each node.
pub(super) struct Ports {
    runtime: Runtime,
    connect: Connect,
    /// Bytes of each answer that the client takes before it reads them.
    window: u32,
    connections: BTreeMap<u64, SendRequest<Frames>>,
}

/// Reason why there is no answer, or no further one.
#[derive(Debug)]
pub(super) enum Failure {
    /// There is no connection, so the request was not sent.
    Unsent,
    /// The connection broke, or the time is over.
    Lost,
    /// The port ended the call.
    Status { code: u32, text: String, token: Option<String> },
}

impl Ports {
    pub(super) fn new(runtime: Runtime, connect: Connect, window: u32) -> Self {
        Self { runtime, connect, window, connections: BTreeMap::new() }
    }

    /// Performs a request with one answer.
    pub(super) async fn call<A: Message + Default>(
        &mut self,
        node: u64,
        method: &str,
        request: &impl Message,
        timeout: Duration,
    ) -> Result<A, Failure> {
        let deadline = format!("{}m", timeout.as_millis());
        let mut stream = self.open(node, method, &[("grpc-timeout", &deadline)]).await?;
        stream.send(request);
        stream.requests = None;
        let answer = async {
            let answer = stream.next().await?;
            match stream.next::<()>().await {
                Err(Failure::Status { code: 0, .. }) => Ok(answer),
                Err(failure) => Err(failure),
                Ok(()) => Err(garbled("a second answer")),
            }
        };
        self.runtime.timeout(timeout, answer).await.unwrap_or(Err(Failure::Lost))
    }

    /// Begins a call.
    pub(super) async fn open(
        &mut self,
        node: u64,
        method: &str,
        metadata: &[(&str, &str)],
    ) -> Result<Stream, Failure> {
        let mut request = Request::post(format!("http://localhost/etcdserverpb.{method}"));
        for (name, value) in [("content-type", "application/grpc"), ("te", "trailers")].iter().chain(metadata)
        {
            request = request.header(*name, *value);
        }
        let (requests, frames) = mpsc::unbounded_channel();
        let request = request.body(Frames(frames)).expect("methods and metadata are ASCII");
        let mut connection = match self.connections.remove(&node) {
            Some(connection) if !connection.is_closed() => connection,
            _ => {
                let connected = self.runtime.timeout(CONNECT_TIME_MAX, self.connect(node)).await;
                connected.ok().flatten().ok_or(Failure::Unsent)?
            }
        };
        let answer = Answer::Awaited(Box::pin(connection.send_request(request)));
        self.connections.insert(node, connection);
        Ok(Stream { requests: Some(requests), answer, received: BytesMut::new(), status: HeaderMap::new() })
    }

    async fn connect(&self, node: u64) -> Option<SendRequest<Frames>> {
        let stream = (self.connect)(node).await.ok()?;
        let mut builder = Builder::new(Tasks::new(self.runtime.clone()));
        // h2 measures this time by the clock of the machine, which must not affect a simulation.
        builder.initial_stream_window_size(self.window).reset_stream_duration(Duration::MAX);
        let (requests, connection) = builder.handshake(TokioIo::new(stream)).await.ok()?;
        // Its calls see the error.
        self.runtime.spawn("grpc connection", async move { drop(connection.await) });
        Some(requests)
    }
}

/// Open call. Dropping it cancels the call.
pub(super) struct Stream {
    /// `None` after the last request.
    requests: Option<mpsc::UnboundedSender<Bytes>>,
    answer: Answer,
    received: BytesMut,
    /// Headers and trailers.
    status: HeaderMap,
}

enum Answer {
    Awaited(BoxFuture<hyper::Result<Response<Incoming>>>),
    Begun(Incoming),
}

impl Stream {
    /// Sends a message. [`Stream::next`] notices if the call has ended.
    pub(super) fn send(&self, message: &impl Message) {
        let mut frame = vec![0];
        frame.put_u32(message.encoded_len() as u32);
        frame.extend(message.encode_to_vec());
        if let Some(requests) = &self.requests {
            let _ = requests.send(frame.into());
        }
    }

    /// Returns the next message. Dropping the future loses nothing. Must not be called after a failure.
    pub(super) async fn next<A: Message + Default>(&mut self) -> Result<A, Failure> {
        loop {
            if let [0, a, b, c, d, rest @ ..] = &self.received[..] {
                let size = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
                if rest.len() >= size {
                    self.received.advance(5);
                    return A::decode(self.received.split_to(size)).map_err(garbled);
                }
            }
            match &mut self.answer {
                Answer::Awaited(response) => {
                    let (head, body) = response.await.map_err(|_| Failure::Lost)?.into_parts();
                    self.status = head.headers;
                    self.answer = Answer::Begun(body);
                }
                Answer::Begun(body) => {
                    let Some(frame) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await else {
                        return Err(self.end());
                    };
                    match frame.map_err(|_| Failure::Lost)?.into_data() {
                        Ok(data) => self.received.extend_from_slice(&data),
                        Err(frame) => self.status.extend(frame.into_trailers().unwrap_or_default()),
                    }
                }
            }
        }
    }

    /// Returns the status with which the call has ended.
    fn end(&self) -> Failure {
        let header = |name: &str| Some(self.status.get(name)?.to_str().ok()?.to_owned());
        let Some(code) = header("grpc-status").and_then(|code| code.parse().ok()) else {
            return Failure::Lost;
        };
        Failure::Status { code, text: header("grpc-message").unwrap_or_default(), token: header("kv-token") }
    }
}

/// Returns a status that the port never sends, so that the checker reports it.
fn garbled(what: impl ToString) -> Failure {
    Failure::Status { code: DATA_LOSS, text: what.to_string(), token: None }
}

/// Body of a request.
struct Frames(mpsc::UnboundedReceiver<Bytes>);

impl Body for Frames {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|frame| frame.map(|frame| Ok(Frame::data(frame))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_closed() && self.0.is_empty()
    }
}

const CONNECT_TIME_MAX: Duration = Duration::from_secs(1);
/// Status code of gRPC.
const DATA_LOSS: u32 = 15;
