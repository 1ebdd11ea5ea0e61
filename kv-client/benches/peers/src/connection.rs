//! Client of gRPC that does as little as possible, because it shares the processors with the servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail, ensure};
use h2::client::{self, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE, USER_AGENT};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Request, Uri};
use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::net::TcpStream;

use crate::message::{StatusRequest, StatusResponse};

/// One connection to each member. Requests go to them in turn, as in etcd's client for Go. Clones share the
/// connections and the turn.
#[derive(Clone)]
pub struct Members {
    connections: Arc<[Connection]>,
    turn: Arc<AtomicUsize>,
}

impl Members {
    pub fn new(connections: Vec<Connection>) -> Self {
        Self { connections: connections.into(), turn: Arc::default() }
    }

    pub fn all(&self) -> &[Connection] {
        &self.connections
    }

    /// Sends a request with one answer to the next member, and returns the answer.
    pub async fn ask<A: Message + Default>(&self, path: &'static str, request: &impl Message) -> Result<A> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.connections[turn % self.connections.len()].ask(path, request).await
    }
}

/// Connection to one server. Clones share it.
#[derive(Clone)]
pub struct Connection {
    requests: SendRequest<Bytes>,
    authority: Authority,
}

impl Connection {
    pub async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await.with_context(|| address.to_owned())?;
        stream.set_nodelay(true)?;
        let mut builder = client::Builder::new();
        builder.initial_window_size(WINDOW_SIZE).initial_connection_window_size(WINDOW_SIZE);
        let (requests, connection) = builder.handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self { requests, authority: address.parse()? })
    }

    /// Sends a request with one answer, and returns that.
    pub async fn ask<A: Message + Default>(&self, path: &'static str, request: &impl Message) -> Result<A> {
        let (mut sending, mut answers) = self.stream(path).await?;
        sending.send_data(frame(request)?, true)?;
        let answer = answers.next().await?.context("there is no answer")?;
        ensure!(answers.next::<A>().await?.is_none(), "there is more than one answer");
        Ok(answer)
    }

    /// Begins a request with many messages and answers.
    pub async fn stream(&self, path: &'static str) -> Result<(SendStream<Bytes>, Answers)> {
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone());
        let request = Request::post(uri.path_and_query(PathAndQuery::from_static(path)).build()?)
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(TE, HeaderValue::from_static("trailers"))
            .header(USER_AGENT, HeaderValue::from_static("grpc-benchmark"))
            .body(())?;
        let (answer, sending) = self.requests.clone().ready().await?.send_request(request, false)?;
        Ok((sending, Answers { head: Some(answer), body: None, buffer: BytesMut::new() }))
    }

    pub async fn status(&self) -> Result<StatusResponse> {
        self.ask("/etcdserverpb.Maintenance/Status", &StatusRequest::default()).await
    }

    /// Returns whether the node at the other end is the leader.
    pub async fn is_leader(&self) -> Result<bool> {
        let status = self.status().await?;
        Ok(status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader))
    }
}

/// Returns the frame of a message.
pub fn frame(message: &impl Message) -> Result<Bytes> {
    let mut frame = BytesMut::with_capacity(HEAD_SIZE + message.encoded_len());
    frame.put_u8(0);
    frame.put_u32(message.encoded_len().try_into()?);
    message.encode(&mut frame)?;
    Ok(frame.freeze())
}

/// Answers to one request.
pub struct Answers {
    /// `None` once the answer has begun.
    head: Option<ResponseFuture>,
    body: Option<RecvStream>,
    buffer: BytesMut,
}

impl Answers {
    /// Returns the next answer, or `None` after the last one.
    pub async fn next<A: Message + Default>(&mut self) -> Result<Option<A>> {
        if let Some(head) = self.head.take() {
            let (head, body) = head.await?.into_parts();
            // The status of a request that failed at once stands here.
            check(&head.headers)?;
            self.body = Some(body);
        }
        let body = self.body.as_mut().context("the answer has not begun")?;
        loop {
            if let [compressed, size @ ..] = &self.buffer[..HEAD_SIZE.min(self.buffer.len())]
                && let Ok(size) = <[u8; 4]>::try_from(size)
            {
                ensure!(*compressed == 0, "the answer is compressed");
                let end = HEAD_SIZE + u32::from_be_bytes(size) as usize;
                if self.buffer.len() >= end {
                    let mut message = self.buffer.split_to(end);
                    message.advance(HEAD_SIZE);
                    return Ok(Some(A::decode(message.freeze())?));
                }
            }
            let Some(data) = body.data().await.transpose()? else { break };
            body.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
        ensure!(self.buffer.is_empty(), "the answer is incomplete");
        let trailers = body.trailers().await?.unwrap_or_default();
        check(&trailers)?;
        Ok(None)
    }
}

fn check(headers: &HeaderMap) -> Result<()> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        None | Some("0") => Ok(()),
        Some(code) => bail!("status {code}: {}", text("grpc-message").unwrap_or_default()),
    }
}

/// Size in bytes of the head of a frame: whether it is compressed, and the size of the message.
const HEAD_SIZE: usize = 5;
/// Number of bytes that a server may send before they are acknowledged.
const WINDOW_SIZE: u32 = 4 << 20;
