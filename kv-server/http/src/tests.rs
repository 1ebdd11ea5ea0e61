//! Tests of whole requests: an HTTP client, the port on loopback, and a store in memory behind the adapter.

#![allow(deprecated, reason = "the hooks of the adapter stand for the node")]

mod addresses;
mod budget;
mod clients;
mod etcd;
mod frames;
mod gone;
mod grpc;
mod grpc_client;
mod health;
#[path = "../../../kv-client/tests/it/keyspace.rs"]
mod keyspace;
mod limits;
mod locks;
mod members;
mod memory;
mod metrics;
mod page;
mod plain;
mod status;
mod tls;
mod unknown;
mod watches;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::Stream;
use hyper::body::{Body as _, Frame, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rpc_core::driver::system;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use self::memory::Memory;
use crate::config::Config;
use crate::deprecated::adapter::Adapter;
use crate::limits::Limits;
use crate::reply::{Body, Type, parts};
use crate::server::{Serving, open};

/// Open port with its store.
struct Port {
    store: Memory,
    serving: Serving,
    stop: oneshot::Sender<()>,
}

/// Complete answer.
struct HttpAnswer {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl HttpAnswer {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {:?}", self.body))
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

/// Connection of a client.
struct Client {
    address: SocketAddr,
    requests: SendRequest<Body>,
}

impl Port {
    fn open() -> Self {
        Self::with(Limits::default(), |_| ())
    }

    fn with(limits: Limits, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new((Ipv4Addr::LOCALHOST, 0).into());
        change(&mut config);
        let (store, (stop, stopped)) = (Memory::new(), oneshot::channel());
        let shutdown = async { drop(stopped.await) };
        let node =
            Adapter::new(store.clone(), config.clone(), system::runtime(tokio::runtime::Handle::current()));
        let serving = open(config, limits, Arc::new(node), Box::pin(shutdown)).unwrap();
        Self { store, serving, stop }
    }

    async fn client(&self) -> Client {
        let address = self.serving.address();
        Client::over(TcpStream::connect(address).await.unwrap(), address).await
    }

    /// Sends a request to etcd's API, and returns the status and the JSON of the answer.
    async fn etcd(&self, path: &str, body: &str) -> (u16, Value) {
        let answer = self.client().await.send("POST", path, &[], body).await;
        (answer.status.as_u16(), answer.json())
    }

    /// Sends a request without headers.
    async fn plain(&self, method: &str, path: &str, body: &str) -> HttpAnswer {
        self.client().await.send(method, path, &[], body).await
    }
}

impl Client {
    async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, address: SocketAddr) -> Self {
        let (requests, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        let runtime = system::runtime(tokio::runtime::Handle::current());
        runtime.spawn("client", async move { drop(connection.await) });
        Self { address, requests }
    }

    async fn send(&mut self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> HttpAnswer {
        let response =
            self.begin(method, path, headers, Bytes::copy_from_slice(body.as_bytes()).into()).await;
        let (parts, body) = response.into_parts();
        let body = Lines::new(body).rest().await;
        HttpAnswer { status: parts.status, headers: parts.headers, body }
    }

    /// Sends a request and returns once the headers of the answer have arrived.
    async fn begin(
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

/// Creates the body of a request whose parts are sent one by one.
fn body_of(messages: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Body {
    parts(Type::Json, messages).into_body()
}

async fn next_frame(body: &mut Incoming) -> Option<Frame<Bytes>> {
    let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await?;
    Some(frame.unwrap())
}

/// Lines of an answer that is still being sent.
struct Lines {
    body: Incoming,
    buffer: BytesMut,
}

impl Lines {
    fn new(body: Incoming) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    async fn part(&mut self) -> Option<Bytes> {
        Some(next_frame(&mut self.body).await?.into_data().unwrap())
    }

    /// Returns the next line as JSON; `None` at the end.
    async fn next(&mut self) -> Option<Value> {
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

    async fn rest(mut self) -> Bytes {
        while let Some(part) = self.part().await {
            self.buffer.extend_from_slice(&part);
        }
        self.buffer.freeze()
    }
}
