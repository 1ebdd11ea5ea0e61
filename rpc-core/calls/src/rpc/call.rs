//! Calls on the caller's side: the method, the options, and the type of the answer.

use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::{BoxFuture, Instant};
use rpc_core_transport::endpoint::{CallId, ConnId, Lane};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::batch::Batch;
use super::channel::{Channel, Reply, SlowLink};
use super::error::{CallError, CallOutcome, Code, Failure, MethodError, RpcError};
pub use super::exchange::TIMEOUT_DEFAULT;
use super::exchange::{CallOptions, Exchange, Question};
use super::handle::{self, Arrival, Cargo, Carrier};
use super::meta::{IdempotencyKey, Trace};
use super::path::{MethodId, Path};
use super::schema::MethodSchema;
use super::{codec, envelope, explain, notify};

/// Services of a peer at a path. Cheap to clone. It connects at the first call.
#[derive(Clone)]
pub struct Remote {
    channel: Arc<dyn Channel>,
    path: Path,
}

impl Remote {
    /// Creates a remote for the root path of the peer behind `channel`.
    pub fn new(channel: Arc<dyn Channel>) -> Self {
        Self::with_root(channel, Path::root())
    }

    /// As [`Remote::new`], but shares the method names that other remotes already resolved at `root`.
    pub(crate) fn with_root(channel: Arc<dyn Channel>, root: Path) -> Self {
        Self { channel, path: root }
    }

    /// Returns the remote for the services below `name`.
    #[must_use]
    pub fn at(&self, name: &str) -> Self {
        Self { channel: Arc::clone(&self.channel), path: self.path.join(name) }
    }

    /// Returns the address of the peer.
    pub fn address(&self) -> SocketAddr {
        self.channel.address()
    }

    /// Returns the connection behind the remote of a caller.
    #[doc(hidden)]
    pub fn connection(&self) -> Option<ConnId> {
        self.channel.connection()
    }

    /// Returns the carrier of handles on the only connection behind this remote, if there is one.
    pub(crate) fn carrier(&self) -> Option<Carrier> {
        self.channel.carrier(None)
    }

    /// Returns the origin of a request that the peer behind this remote sent.
    pub(crate) fn arrival(&self, call: CallId) -> Arrival {
        Arrival { carrier: self.carrier(), call, answer: false }
    }

    /// Builds a call of `method` at this path. Awaiting it sends it.
    pub fn call<Q: Serialize + ?Sized, R, E>(&self, method: &str, request: &Q) -> Call<R, E> {
        let (body, cargo) = handle::collect(|| codec::encode(request));
        let (method, name) = self.path.resolve(method);
        Call {
            channel: Arc::clone(&self.channel),
            method,
            name,
            body,
            cargo,
            options: CallOptions::default(),
            schema: None,
            answer: PhantomData,
        }
    }

    /// Builds a call without static types, for example for scripts. Awaiting it sends it.
    ///
    /// ```no_run
    /// # async fn script(remote: rpc_core::rpc::Remote) -> Result<(), Box<dyn std::error::Error>> {
    /// use rpc_core::rpc::codec::Value;
    ///
    /// let sum = remote.call_value("calc.add", &Value::Array(vec![2.into(), 3.into()])).await?;
    /// assert_eq!(sum, Value::from(5));
    /// # Ok(())
    /// # }
    /// ```
    pub fn call_value(&self, method: &str, request: &codec::Value) -> Call<codec::Value, MethodError> {
        self.call(method, request)
    }

    /// Creates a batch. It can hold calls of this and of other remotes.
    pub fn batch(&self) -> Batch {
        Batch::new()
    }

    /// Builds a call with encoded bodies. Awaiting it sends it.
    pub fn call_raw(&self, method: &str, body: Bytes) -> RawCall {
        let (method, name) = self.path.resolve(method);
        RawCall { channel: Arc::clone(&self.channel), method, name, body, options: CallOptions::default() }
    }
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Remote({} at {:?})", self.channel.address(), self.path)
    }
}

macro_rules! options {
    () => {
        /// Sets the maximum duration of the call, including retries. The default is [`TIMEOUT_DEFAULT`].
        pub fn timeout(mut self, timeout: Duration) -> Self {
            self.options.timeout = timeout;
            self
        }

        /// Sets the time at which the call ends at the latest. Overrides the timeout.
        pub fn deadline(mut self, deadline: Instant) -> Self {
            self.options.deadline = Some(deadline);
            self
        }

        /// Lets the call outlast its timeout or deadline while a large request or answer makes progress. Has no
        /// effect on a call that a handler makes, unless it is detached.
        pub fn slow_link(mut self, slow_link: SlowLink) -> Self {
            self.options.slow_link = Some(slow_link);
            self
        }

        /// Sets the priority lane of the call.
        pub fn lane(mut self, lane: Lane) -> Self {
            self.options.lane = lane;
            self
        }

        /// Declares that repeated execution is harmless. The call is then also retried after an unknown
        /// outcome.
        pub fn idempotent(mut self, idempotent: bool) -> Self {
            self.options.idempotent = idempotent;
            self
        }

        /// Sets the key under which the method stores the answer. The call is then also retried after an
        /// unknown outcome, and executed only once. `client` identifies the caller beyond the lifetime of
        /// this process, and `sequence` its call. A method that does not store answers refuses the call:
        /// BAD_REQUEST, not executed.
        pub fn idempotency_key(mut self, client: u128, sequence: u64) -> Self {
            self.options.meta().key = Some(IdempotencyKey { client, sequence });
            self
        }

        /// Traces the call, and all calls that result from it, under `id`. A call made by a handler continues
        /// the trace of the served call automatically.
        pub fn trace(mut self, id: u128) -> Self {
            self.options.meta().trace = Some(Trace { id, ..Trace::default() });
            self
        }

        /// Sends `value` as metadata under a key of the application, which must be at least
        /// [`EXTRA_KEY_MIN`](super::meta::EXTRA_KEY_MIN). All metadata together is limited to 1 KiB.
        pub fn extra(mut self, key: u64, value: Bytes) -> Self {
            self.options.meta().extra.insert(key, value);
            self
        }

        /// Sets whether the request is compressed, if the peer supports it and it saves at least a tenth. Not
        /// useful for bodies that are already compressed or encrypted. The default is the setting of the
        /// calling peer.
        pub fn compress(mut self, compress: bool) -> Self {
            self.options.compress = Some(compress);
            self
        }

        /// Detaches the call from the handler that makes it: from its deadline, its trace and its
        /// cancellation.
        pub fn detached(mut self) -> Self {
            self.options.detached = true;
            self
        }

        /// Disables retries: the call is transmitted once, and every error is returned.
        pub fn once(mut self) -> Self {
            self.options.retry = false;
            self
        }
    };
}

/// Call that has not been sent yet. Awaiting it sends it.
#[must_use = "a call is sent when it is awaited"]
pub struct Call<R, E> {
    channel: Arc<dyn Channel>,
    method: MethodId,
    name: Arc<str>,
    body: Result<Bytes, codec::CodecError>,
    cargo: Cargo,
    options: CallOptions,
    /// Schema that this side was built with, if a macro generated the call.
    schema: Option<&'static MethodSchema>,
    answer: PhantomData<fn() -> (R, E)>,
}

impl<R, E> Call<R, E> {
    options!();

    /// Sets the schema that this side was built with. If a body cannot be read and the peer's method has a
    /// different schema, the error is [`Code::SchemaMismatch`]. This costs nothing for calls that succeed.
    pub fn schema(mut self, schema: &'static MethodSchema) -> Self {
        self.schema = Some(schema);
        self
    }
}

impl<R: DeserializeOwned + Send + 'static, E: DeserializeOwned + Send + 'static> IntoFuture for Call<R, E> {
    type Output = Result<R, CallError<E>>;
    type IntoFuture = Calling<R, E>;

    fn into_future(self) -> Calling<R, E> {
        let Self { channel, method, name, body, cargo, options, schema, .. } = self;
        let stage = match body {
            Ok(body) => {
                let scope = options.scope();
                let question = Question { method, name: Arc::clone(&name), body, cargo };
                Stage::Asking(Exchange::new(channel, question, options, scope))
            }
            Err(error) => Stage::Refused(Some(not_encoded(&name, &error))),
        };
        Calling { call: OpenCall { stage, method, name, schema }, answer: PhantomData }
    }
}

/// Call being awaited. It is sent at the first poll.
pub struct Calling<R, E> {
    call: OpenCall,
    answer: PhantomData<fn() -> (R, E)>,
}

/// The part of a [`Calling`] that is the same for all methods, and is compiled once.
struct OpenCall {
    stage: Stage,
    method: MethodId,
    name: Arc<str>,
    schema: Option<&'static MethodSchema>,
}

/// Encoded answer of a method.
enum Answer<'a> {
    Result(&'a Arc<dyn Channel>, &'a Reply),
    Error(&'a Bytes),
}

enum Stage {
    /// The request could not be encoded.
    Refused(Option<RpcError>),
    /// The call is in flight.
    Asking(Exchange),
    /// The answer could not be read, and the peer is asked for its schema. This is rare and large, so it is
    /// boxed instead of being allocated with each call.
    Explaining(BoxFuture<RpcError>),
}

impl<R: DeserializeOwned + Send + 'static, E: DeserializeOwned + Send + 'static> Future for Calling<R, E> {
    type Output = Result<R, CallError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut decoded = Poll::Pending;
        ready!(self.call.poll(cx, &mut |answer| {
            decoded = Poll::Ready(match answer {
                Answer::Result(channel, reply) => Ok(read(channel, reply)?),
                Answer::Error(body) => Err(CallError::Method(codec::decode(body)?)),
            });
            Ok(())
        }))?;
        decoded
    }
}

impl OpenCall {
    /// Waits for the answer. Returns `Ok` if `decode` has accepted it.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        decode: &mut dyn FnMut(Answer<'_>) -> Result<(), codec::CodecError>,
    ) -> Poll<Result<(), RpcError>> {
        let (channel, answer) = match &mut self.stage {
            Stage::Refused(error) => {
                return error.take().map_or(Poll::Pending, |error| Poll::Ready(Err(error)));
            }
            Stage::Asking(exchange) => {
                let answer = ready!(Pin::new(&mut *exchange).poll(cx));
                (exchange.channel(), answer)
            }
            Stage::Explaining(explained) => return explained.as_mut().poll(cx).map(Err),
        };

        let (what, decoded) = match answer {
            Ok(reply) => ("result", decode(Answer::Result(channel, &reply))),
            Err(Failure::Method(body)) => ("error", decode(Answer::Error(&body))),
            Err(Failure::Rpc(error)) => {
                let theirs = error.schema.clone();
                return Poll::Ready(Err(match self.schema {
                    Some(ours) => error.explained(&self.name, ours, theirs.as_deref()),
                    None => error,
                }));
            }
        };
        let Err(error) = decoded else { return Poll::Ready(Ok(())) };

        let message = format!("cannot read the {what} of {}: {error}", self.name);
        let error = RpcError::new(Code::Codec, CallOutcome::Executed, message);
        let Some(ours) = self.schema else { return Poll::Ready(Err(error)) };
        let (channel, method, name) = (Arc::clone(channel), self.method, Arc::clone(&self.name));
        self.stage = Stage::Explaining(Box::pin(async move {
            let theirs = explain::schema_at(&channel, method).await;
            error.explained(&name, ours, theirs.as_ref())
        }));
        self.poll(cx, decode)
    }
}

impl<R, E> fmt::Debug for Calling<R, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Calling({})", self.call.name)
    }
}

fn not_encoded(name: &str, error: &codec::CodecError) -> RpcError {
    RpcError::not_executed(Code::BadRequest, format!("cannot encode the request of {name}: {error}"))
}

impl<R: 'static, E: 'static> Call<R, E> {
    /// Asks the peer to start the method, without returning its answer. `Ok` means that the method was
    /// started, and nothing about its result. It is started at most once, like every call. The options apply
    /// to the start only: a timeout does not stop the method.
    ///
    /// # Errors
    /// Fails as a call does up to the start of its method, with an outcome that says whether it may have
    /// started.
    pub async fn notify(self) -> Result<(), RpcError> {
        let refused = |error: codec::CodecError| not_encoded(&self.name, &error);
        let body = self.body.map_err(refused)?;
        let body = notify::wrap(self.method, &body).map_err(refused)?;
        let (method, scope) = (MethodId::of(notify::NOTIFY), self.options.scope());
        let question = Question { method, name: self.name, body, cargo: self.cargo };
        match Exchange::new(self.channel, question, self.options, scope).await {
            Ok(_) => Ok(()),
            Err(Failure::Rpc(error)) => Err(error),
            Err(Failure::Method(_)) => Err(RpcError::new(
                Code::Codec,
                CallOutcome::Executed,
                "a notification has no error of its own",
            )),
        }
    }

    /// Sends a notification in a background task, with a single transmission. It may be lost: if the
    /// connection ends, after the call's timeout, or if either side has reached its limit of open calls.
    pub fn send(self) {
        let runtime = self.channel.runtime().clone();
        let name = self.name.clone();
        runtime.spawn("notify", async move {
            if let Err(error) = self.once().notify().await {
                tracing::debug!(method = &*name, %error, "notification not delivered");
            }
        });
    }
}

/// Call with encoded bodies that has not been sent yet. Awaiting it sends it.
#[must_use = "a call is sent when it is awaited"]
pub struct RawCall {
    channel: Arc<dyn Channel>,
    method: MethodId,
    name: Arc<str>,
    body: Bytes,
    options: CallOptions,
}

impl RawCall {
    options!();
}

impl IntoFuture for RawCall {
    type Output = Result<Bytes, Failure>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let scope = self.options.scope();
        let question =
            Question { method: self.method, name: self.name, body: self.body, cargo: Cargo::default() };
        let exchange = Exchange::new(self.channel, question, self.options, scope);
        Box::pin(async move { Ok(envelope::to_be_kept(exchange.await?.body)) })
    }
}

/// Decodes a result, including its handles.
fn read<R: DeserializeOwned + 'static>(
    channel: &Arc<dyn Channel>,
    reply: &Reply,
) -> Result<R, codec::CodecError> {
    let Some((connection, call)) = reply.came_by else { return codec::decode_shared(&reply.body) };
    let arrival = || Arrival { carrier: channel.carrier(Some(connection)), call, answer: true };
    handle::bind(arrival, || codec::decode_shared(&reply.body))
}
