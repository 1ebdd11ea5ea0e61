//! One connection to a member of etcd, and calls of gRPC on it.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{HeaderMap, Request, StatusCode, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kv_server_cluster::standby::source::SourceError;
use kv_x509::Refusal;
use percent_encoding::percent_decode;
use prost::Message;
use rpc_core::runtime::Runtime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::request::reply::Body;

/// Connection. It ends when its last clone and its last call are dropped.
#[derive(Clone)]
pub(super) struct Connection {
    url: Uri,
    requests: SendRequest<Body>,
    /// Token of the user, if etcd needs one.
    pub(super) token: Option<String>,
}

/// Reason why a call has no answer.
#[derive(Debug)]
pub(super) enum Failure {
    /// Nothing takes a connection.
    Absent(String),
    Tls(String),
    /// The connection has ended, or does not speak gRPC.
    Closed(String),
    Silent,
    /// A message has this many bytes.
    TooLarge(usize),
    Status {
        code: u32,
        message: String,
    },
}

/// Messages of the answer to a call.
pub(super) struct Answers {
    body: Incoming,
    /// Received bytes that are no whole message yet.
    received: BytesMut,
    /// Keeps the connection open.
    _requests: SendRequest<Body>,
}

impl Connection {
    /// Connects with TCP. `url` has a host.
    pub(super) async fn reach(url: &Uri) -> Result<TcpStream, Failure> {
        let absent = |error: io::Error| Failure::Absent(error.to_string());
        let stream = TcpStream::connect((host_of(url), url.port_u16().unwrap_or(PORT_DEFAULT)))
            .await
            .map_err(absent)?;
        stream.set_nodelay(true).map_err(absent)?;
        Ok(stream)
    }

    /// Begins TLS, if there is a connector, and HTTP/2.
    pub(super) async fn open(
        runtime: &Runtime,
        url: &Uri,
        stream: TcpStream,
        tls: Option<&TlsConnector>,
    ) -> Result<Self, Failure> {
        let Some(tls) = tls else { return Self::over(runtime, url, stream).await };
        Self::over(runtime, url, Self::secure(url, stream, tls).await?).await
    }

    /// Performs the handshake of TLS.
    pub(super) async fn secure(
        url: &Uri,
        stream: TcpStream,
        tls: &TlsConnector,
    ) -> Result<TlsStream<TcpStream>, Failure> {
        let name =
            ServerName::try_from(host_of(url).to_owned()).map_err(|error| Failure::Tls(error.to_string()))?;
        tls.connect(name, stream).await.map_err(|error| match Refusal::behind(&error) {
            Some(refusal) => Failure::Tls(format!("its certificate {refusal}")),
            None if error.kind() == io::ErrorKind::InvalidData => Failure::Tls(error.to_string()),
            None => Failure::Closed(error.to_string()),
        })
    }

    async fn over(
        runtime: &Runtime,
        url: &Uri,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Self, Failure> {
        let mut builder = Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(WINDOW_SIZE).initial_connection_window_size(WINDOW_SIZE);
        let (requests, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(closed)?;
        // Its calls report its end.
        runtime.spawn("etcd connection", async move { drop(connection.await) });
        Ok(Self { url: url.clone(), requests, token: None })
    }

    /// Sends one message. etcd goes on with a watch after the end of its requests.
    pub(super) async fn send(&self, method: &str, message: &impl Message) -> Result<Answers, Failure> {
        let mut frame = Vec::with_capacity(PREFIX_SIZE + message.encoded_len());
        frame.put_u8(0);
        frame.put_u32(message.encoded_len() as u32);
        message.encode(&mut frame).expect("a vector grows");
        let mut request = Request::post(format!("{}{method}", self.url))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if method != STATUS {
            // A member without a leader then fails at once, and ends its watches.
            request = request.header("hasleader", "true");
        }
        if let Some(token) = &self.token {
            request = request.header("token", token);
        }
        let request = request
            .body(Body::from(Bytes::from(frame)))
            .map_err(|error| Failure::Closed(error.to_string()))?;
        let mut requests = self.requests.clone();
        requests.ready().await.map_err(closed)?;
        let (head, body) = requests.send_request(request).await.map_err(closed)?.into_parts();
        if head.status != StatusCode::OK {
            return Err(Failure::Closed(format!("the answer is HTTP {}", head.status)));
        }
        check_status(&head.headers)?;
        Ok(Answers { body, received: BytesMut::new(), _requests: requests })
    }

    /// Performs a call with one answer.
    pub(super) async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        let mut answers = self.send(method, request).await?;
        let answer =
            answers.next().await?.ok_or_else(|| Failure::Closed("the answer is empty".to_owned()))?;
        // A stream that is dropped before its end is reset, and servers limit the number of those.
        answers.next::<A>().await?;
        Ok(answer)
    }
}

impl Answers {
    /// Returns the next message, or `None` after the last one. Dropping the future loses nothing.
    pub(super) async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, Failure> {
        loop {
            if let Some(mut prefix) = self.received.get(1..PREFIX_SIZE) {
                let size = prefix.get_u32() as usize;
                if size > MESSAGE_SIZE_MAX {
                    return Err(Failure::TooLarge(size));
                }
                if self.received.len() >= PREFIX_SIZE + size {
                    let message = self.received.split_to(PREFIX_SIZE + size).freeze().slice(PREFIX_SIZE..);
                    return A::decode(message).map(Some).map_err(|error| Failure::Closed(error.to_string()));
                }
            }
            let Some(frame) = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await else {
                return Err(Failure::Closed("the answer has no status".to_owned()));
            };
            match frame.map_err(closed)?.into_data() {
                Ok(data) => self.received.extend_from_slice(&data),
                Err(frame) => {
                    if let Some(trailers) = frame.trailers_ref() {
                        return check_status(trailers).map(|()| None);
                    }
                }
            }
        }
    }
}

impl Failure {
    /// Returns whether a new login may help.
    pub(super) fn needs_login(&self) -> bool {
        // A connection from before `auth enable` has no token. etcd then takes the name in its certificate for the user.
        let texts = [
            "invalid auth token",
            "revision of auth store is old",
            "user name is empty",
            "permission denied",
        ];
        matches!(self, Self::Status { message, .. } if texts.iter().any(|text| message.contains(text)))
    }
}

impl From<Failure> for SourceError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Absent(reason) => Self::Unavailable(format!("cannot connect: {reason}")),
            Failure::Tls(reason) => Self::Refused(format!(
                "TLS failed ({reason}). Check http or https, --cacert, and whether etcd needs --cert and --key"
            )),
            Failure::Closed(reason) => Self::Unavailable(format!(
                "the connection has ended ({reason}). Check http or https, and whether etcd needs --cert and --key"
            )),
            Failure::Silent => Self::Unavailable("no answer in time".to_owned()),
            Failure::TooLarge(size) => {
                Self::Refused(format!("an answer has {size} bytes, which is too many"))
            }
            Failure::Status { message, .. } if message.contains("has been compacted") => Self::Compacted,
            Failure::Status { code: UNKNOWN | DEADLINE_EXCEEDED | UNAVAILABLE, message } => {
                Self::Unavailable(message)
            }
            Failure::Status { message, .. }
                if message.contains("user name is empty") || message.contains("permission") =>
            {
                Self::Refused(format!("{message}. Following needs a user with the role root (--user)"))
            }
            Failure::Status { message, .. } => Self::Refused(message),
        }
    }
}

/// Fails if the headers or trailers have a status other than OK.
fn check_status(headers: &HeaderMap) -> Result<(), Failure> {
    let Some(code) = headers.get("grpc-status").filter(|code| *code != "0") else { return Ok(()) };
    let message = headers.get("grpc-message").map_or(&[][..], |message| message.as_bytes());
    let message = percent_decode(message).decode_utf8_lossy().chars().take(REASON_LENGTH_MAX).collect();
    Err(Failure::Status {
        code: code.to_str().ok().and_then(|code| code.parse().ok()).unwrap_or(UNKNOWN),
        message,
    })
}

fn closed(error: hyper::Error) -> Failure {
    Failure::Closed(std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string))
}

fn host_of(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']')
}

/// Method that a member answers without a leader.
pub(super) const STATUS: &str = "etcdserverpb.Maintenance/Status";
/// Status codes of gRPC.
const UNKNOWN: u32 = 2;
const DEADLINE_EXCEEDED: u32 = 4;
pub(super) const UNIMPLEMENTED: u32 = 12;
const UNAVAILABLE: u32 = 14;
const PORT_DEFAULT: u16 = 2379;
/// Size in bytes of the flag and the length before a message.
const PREFIX_SIZE: usize = 5;
/// Bytes that etcd may send ahead of the reader.
const WINDOW_SIZE: u32 = 4 << 20;
/// Maximum size of a message in bytes.
const MESSAGE_SIZE_MAX: usize = 32 << 20;
/// Maximum number of characters of etcd's reason for an error.
const REASON_LENGTH_MAX: usize = 300;
