//! etcd's API: JSON below `/v3`, and gRPC.
//!
//! Modules, each of which uses only earlier ones:
//! - `message`, `json`, `method`: the generated messages, their fields as JSON, and the table of the methods
//! - `wire`: how bytes become messages, and messages and errors bytes
//! - `call`: calls of the node, with errors in etcd's form
//! - `keys`, `watch`, `lease`, `election`, `auth`, `operator`: the methods, each for both encodings
//! - `fuzzing`: tests of the decoders
//!
//! This module knows neither sockets nor the plain API.

mod auth;
pub(crate) mod call;
mod election;
#[cfg(test)]
mod fuzzing;
mod json;
mod keys;
mod lease;
mod operator;
mod wire;
#[rustfmt::skip]
#[allow(missing_docs, clippy::use_self, reason = "the file is made by `kv-server/http/proto`")]
pub mod message;
mod method;
mod watch;

use std::sync::Arc;

use futures_util::future::OptionFuture;
use hyper::http::request::Parts;
use hyper::{Request, StatusCode};
use kv_client::api::AuthError;
use kv_server_node::types::Error;
use rpc_core::runtime::BoxFuture;

use self::keys::{compaction, hash, kv};
use self::lease::keep_alive;
pub(crate) use self::method::Method;
use self::method::{Body, Callers, Serving, Work};
pub use self::operator::cluster::ETCD_VERSION;
pub(crate) use self::operator::cluster::version;
use self::operator::{cluster, health, maintenance, member, snapshot};
use self::wire::encoding::Encoding;
use self::wire::exchange::{Answer, Answers};
use self::wire::fault::{Code, Fault};
use self::wire::inbox::Inbox;
use self::wire::parts::Shape;
use self::wire::{exchange, grpc};
use crate::memory::budget::{Account, Share};
use crate::memory::limits::{BODY_SIZE_MAX, PART_COST};
use crate::metrics::grpc_counts::GrpcMethod;
use crate::request::body::{Upload, Whole};
use crate::request::gateway::Gateway;
use crate::request::guard::Denial;
use crate::request::leader;
use crate::request::reply::HttpReply;

/// Returns all methods for the metrics of gRPC.
pub(crate) fn grpc_methods() -> impl Iterator<Item = GrpcMethod> {
    Method::ALL.iter().map(|&(path, method)| {
        let kind = match method {
            Method::Watch | Method::LeaseKeepAlive => "bidi_stream",
            Method::RangeStream => "server_stream",
            _ if method.body() == Body::Stream => "server_stream",
            _ => "unary",
        };
        GrpcMethod { path, kind, is_timed: kind == "unary" && method.work() == Work::Short }
    })
}

/// Method of etcd's API, and the encoding of the request for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    encoding: Encoding,
    /// `None` if the method is not served.
    method: Option<Method>,
}

impl Target {
    /// Request for the version, which has the errors of the API.
    pub(crate) const VERSION: Self = Self { encoding: Encoding::Json, method: None };

    /// Returns what a request asks for, or `None` if it is none for this API.
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        let path = request.uri().path();
        if grpc::is_grpc(request) {
            return Some(Self { encoding: Encoding::Grpc, method: Method::of_grpc(path) });
        }
        Some(Self { encoding: Encoding::Json, method: Method::of_json(json_path(path)?) })
    }

    pub(crate) fn is_grpc(self) -> bool {
        self.encoding == Encoding::Grpc
    }

    /// Returns the position of the method in [`grpc_methods`], if this is a call of gRPC that is served.
    pub(crate) fn grpc_method(self) -> Option<usize> {
        self.method.filter(|_| self.is_grpc()).map(|method| method as usize)
    }

    /// Returns the name of the encoding for the metrics.
    pub(crate) fn name(self) -> &'static str {
        match self.encoding {
            Encoding::Json => "v3",
            Encoding::Grpc => "grpc",
        }
    }

    /// Returns whether a request may take for ever.
    pub(crate) fn is_long(self) -> bool {
        self.is_work(Work::Long)
    }

    /// Returns whether the request may be served again if there is no memory for its answer.
    pub(crate) fn is_repeatable(self) -> bool {
        self.method.is_some_and(|method| method.serving() == Serving::Repeatable)
    }

    /// Returns the form of the body if it is one message. Returns `None` for a stream of messages, and for a
    /// method that is not served: its client may wait for an answer before it ends the body.
    pub(crate) fn whole_body(self, request_size_max: usize) -> Option<Whole> {
        if self.method?.body() == Body::Stream {
            return None;
        }
        Some(match self.encoding {
            // Base 64 and the names of the fields make it larger.
            Encoding::Json => Whole { size_max: BODY_SIZE_MAX.max(request_size_max / 2 * 3), prefix: None },
            Encoding::Grpc => grpc::whole_body(request_size_max),
        })
    }

    /// Returns whether everyone may send the request.
    pub(crate) fn is_open(self) -> bool {
        self.callers() == Callers::Everyone
    }

    /// Returns whether clients send the request before they have a token.
    pub(crate) fn is_login(self) -> bool {
        self.callers() == Callers::BeforeLogin
    }

    /// Returns whether the request needs a user since etcd 3.6.9, and none before.
    pub(crate) fn describes_cluster(self) -> bool {
        matches!(self.method, Some(Method::MemberList | Method::Status))
    }

    /// Returns whether the request needs a user if the store requires them.
    pub(crate) fn needs_user(self) -> bool {
        self.callers() == Callers::Users
    }

    fn is_work(self, work: Work) -> bool {
        self.method.is_some_and(|method| method.work() == work)
    }

    fn callers(self) -> Callers {
        self.method.map_or(Callers::Users, Method::callers)
    }

    /// Returns the HTTP methods of the path, or `None` if it is not served.
    pub(crate) fn methods(self) -> Option<&'static str> {
        (self.is_grpc() || self.method.is_some()).then_some("POST")
    }

    /// Returns the answer to a request with another HTTP method than POST.
    pub(crate) fn not_allowed(self) -> HttpReply {
        let fault = Fault::new(Code::Unimplemented, "Method Not Allowed: use POST");
        let mut reply = self.encoding.refuse(&fault);
        if self.encoding == Encoding::Json {
            *reply.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        }
        reply
    }

    /// Returns the answer to a request that was denied.
    pub(crate) fn denied(self, denial: &Denial, request: &Parts) -> HttpReply {
        let has_token = ["token", "authorization"].iter().any(|name| request.headers.contains_key(*name));
        let fault = match denial {
            // etcd's client for Go crashes without a user if it is told that its token is wrong.
            Denial::Token if self.is_grpc() && !has_token => Fault::invalid("etcdserver: user name is empty"),
            Denial::User => AuthError::UserEmpty.into(),
            Denial::Token => Fault::new(Code::Unauthenticated, "etcdserver: invalid auth token"),
            Denial::Password | Denial::Certificate(_) => {
                Fault::new(Code::Unauthenticated, denial.to_string())
            }
            // The text says what to type. Patroni shows it, unless the code is PERMISSION_DENIED.
            Denial::Host(_) => Fault::invalid(denial.to_string()),
            Denial::Origin(_) => Fault::new(Code::PermissionDenied, denial.to_string()),
        };
        let mut reply = self.encoding.refuse(&fault);
        // Status 401 would ask for a token.
        if self.encoding == Encoding::Json && matches!(denial, Denial::Host(_) | Denial::Certificate(_)) {
            *reply.status_mut() = StatusCode::FORBIDDEN;
        }
        reply
    }

    /// Returns the answer to a request that the node has refused.
    pub(crate) fn refused(self, error: Error) -> HttpReply {
        self.encoding.refuse(&error.into())
    }

    /// Returns the answer to a request for which there is no place now.
    pub(crate) fn busy(self, message: &str) -> HttpReply {
        self.encoding.refuse(&Fault::new(Code::ResourceExhausted, format!("etcdserver: {message}")))
    }

    /// Returns the answer to a request that the end of the port interrupts before it has an effect.
    pub(crate) fn closing(self) -> HttpReply {
        self.encoding.refuse(&Fault::stopped())
    }
}

/// Serves a request of etcd's API. A [whole body](Target::whole_body) must have been received.
pub(crate) async fn serve(
    gateway: &Arc<Gateway>,
    Target { encoding, method }: Target,
    request: &Parts,
    mut body: Box<Upload>,
    account: &Arc<Account>,
) -> HttpReply {
    let Some(method) = method.filter(|_| request.method == hyper::Method::POST) else {
        body.discard().await;
        return encoding.refuse(&absent(encoding, request.uri.path()));
    };
    let needs_leader = encoding == Encoding::Grpc && leader::is_required(&request.headers);
    if needs_leader
        && !Box::pin(body.during(leader::is_found(&gateway.runtime, || gateway.has_leader()))).await
    {
        return encoding.refuse(&Fault::no_leader());
    }
    let g = gateway;
    let shape = if method == Method::Txn { Shape::Transaction } else { Shape::Flat };
    let call = Call { gateway, encoding, shape, needs_leader, body, account };
    let served = match method {
        Method::Range => call.replying(|request| kv::range(g, encoding, request)),
        Method::RangeStream => call.replying(|request| kv::range_stream(g, encoding, request)),
        Method::Put => call.replying(|request| kv::put(g, encoding, request)),
        Method::DeleteRange => call.replying(|request| kv::delete_range(g, encoding, request)),
        Method::Txn => call.replying(|request| kv::txn(g, encoding, request)),
        Method::Compact => call.unary(|request| compaction::compaction(g, request)),
        Method::Watch => call.watch(),
        Method::LeaseGrant => call.unary(|request| lease::grant(g, request)),
        Method::LeaseRevoke => call.unary(|request| lease::revoke(g, request)),
        Method::LeaseKeepAlive => call.stream(|requests| keep_alive::keep_alive(g, requests)),
        Method::LeaseTimeToLive => call.unary(|request| lease::time_to_live(g, request)),
        Method::LeaseLeases => call.unary(|request| lease::leases(g, request)),
        Method::Lock => call.unary(|request| election::lock(g, request)),
        Method::Unlock => call.unary(|request| election::unlock(g, request)),
        Method::Campaign => call.unary(|request| election::campaign(g, request)),
        Method::Proclaim => call.unary(|request| election::proclaim(g, request)),
        Method::ElectionLeader => call.unary(|request| election::leader(g, request)),
        Method::Resign => call.unary(|request| election::resign(g, request)),
        Method::Observe => call.stream(|requests| election::observe(g, requests)),
        Method::Status => call.unary(|request| maintenance::status(g, request)),
        Method::Alarm => call.unary(|request| maintenance::alarm(g, request)),
        Method::Defragment => call.unary(|request| maintenance::defragment(g, request)),
        Method::Hash => call.unary(|request| hash::hash(g, request)),
        Method::HashKv => call.unary(|request| hash::hash_kv(g, request)),
        Method::Snapshot => call.stream(|requests| snapshot::snapshot(g, requests)),
        Method::MoveLeader => call.unary(|request| maintenance::move_leader(g, request)),
        Method::HealthCheck => call.unary(|request| health::check(g, request)),
        Method::HealthWatch => call.stream(|requests| health::watch(g, requests)),
        Method::MemberList => call.unary(|request| cluster::members(g, request)),
        Method::MemberAdd => call.unary(|request| member::add(g, request)),
        Method::MemberRemove => call.unary(|request| member::remove(g, request)),
        Method::MemberUpdate => call.unary(|request| member::update(g, request)),
        Method::MemberPromote => call.unary(|request| member::promote(g, request)),
        Method::Authenticate => call.unary(|request| auth::authenticate(g, request)),
        Method::AuthStatus => call.unary(|request| auth::status(g, request)),
        Method::AuthEnable => call.unary(|request| auth::enable(g, request)),
        Method::AuthDisable => call.unary(|request| auth::disable(g, request)),
        Method::UserAdd => call.unary(|request| auth::add_user(g, request)),
        Method::UserGet => call.unary(|request| auth::user(g, request)),
        Method::UserList => call.unary(|request| auth::users(g, request)),
        Method::UserDelete => call.unary(|request| auth::delete_user(g, request)),
        Method::UserChangePassword => call.unary(|request| auth::change_password(g, request)),
        Method::UserGrantRole => call.unary(|request| auth::grant_role(g, request)),
        Method::UserRevokeRole => call.unary(|request| auth::revoke_role(g, request)),
        Method::RoleAdd => call.unary(|request| auth::add_role(g, request)),
        Method::RoleGet => call.unary(|request| auth::role(g, request)),
        Method::RoleList => call.unary(|request| auth::roles(g, request)),
        Method::RoleDelete => call.unary(|request| auth::delete_role(g, request)),
        Method::RoleGrantPermission => call.unary(|request| auth::grant_permission(g, request)),
        Method::RoleRevokePermission => call.unary(|request| auth::revoke_permission(g, request)),
    };
    served.await.unwrap_or_else(|fault| encoding.refuse(&fault.named(|token| gateway.write_token(token))))
}

/// Returns the name of a method of JSON in a path below `/v3/`.
fn json_path(path: &str) -> Option<&str> {
    // The API had other names in earlier versions of etcd.
    let prefixes = ["/v3/", "/v3beta/", "/v3alpha/"];
    let path = prefixes.iter().find_map(|prefix| path.strip_prefix(prefix))?.trim_end_matches('/');
    // Leases were below the keys once.
    Some(if path.starts_with("kv/lease/") { &path["kv/".len()..] } else { path })
}

/// Returns the answer to a request for a method that is not served.
fn absent(encoding: Encoding, path: &str) -> Fault {
    let why = "this port does not serve";
    match encoding {
        Encoding::Json => Fault::new(
            Code::NotFound,
            format!("Not Found: {why} /v3/{}", json_path(path).unwrap_or_default()),
        ),
        Encoding::Grpc => Fault::new(Code::Unimplemented, format!("{why} {path}")),
    }
}

/// Request whose answer has the same encoding.
struct Call<'a> {
    gateway: &'a Arc<Gateway>,
    encoding: Encoding,
    shape: Shape,
    /// A stream ends if the cluster has no leader.
    needs_leader: bool,
    body: Box<Upload>,
    account: &'a Arc<Account>,
}

/// Future of one method. It has its own memory: otherwise, each request would take that of the largest method,
/// and move it several times.
type Served<'a> = futures_util::future::BoxFuture<'a, Result<HttpReply, Fault>>;

impl<'a> Call<'a> {
    /// Serves a request with one answer.
    fn unary<Q, A, F>(self, serve: impl FnOnce(Q) -> F + Send + 'a) -> Served<'a>
    where
        Q: exchange::Request,
        A: Answer,
        F: Future<Output = Result<A, Fault>> + Send + 'a,
    {
        let encoding = self.encoding;
        Box::pin(async move {
            let answer = serve(self.read()?).await?;
            Ok(encoding.reply(&answer))
        })
    }

    /// Serves a request that encodes its answer itself, because it may be too large for the memory.
    fn replying<Q, F>(self, serve: impl FnOnce(Q) -> F + Send + 'a) -> Served<'a>
    where
        Q: exchange::Request,
        F: Future<Output = Result<HttpReply, Fault>> + Send + 'a,
    {
        Box::pin(async move { serve(self.read()?).await })
    }

    /// Serves a request with many answers.
    fn stream<Q, A, F>(self, serve: impl FnOnce(Inbox<Q>) -> F + Send + 'a) -> Served<'a>
    where
        Q: exchange::Request + 'a,
        A: Answer,
        F: Future<Output = Result<Answers<A>, Fault>> + Send + 'a,
    {
        let (gateway, encoding, ending) = (self.gateway, self.encoding, self.ending());
        self.open(move |requests| async move {
            Ok(encoding.stream(&gateway.runtime, serve(requests).await?, ending))
        })
    }

    /// Serves a stream of watches, which encodes its answers itself.
    fn watch(self) -> Served<'a> {
        let (gateway, encoding, ending) = (self.gateway, self.encoding, self.ending());
        self.open(move |requests| watch::watch(gateway, encoding, requests, ending))
    }

    /// Returns the future that ends a stream, with the reason.
    fn ending(&self) -> BoxFuture<Fault> {
        let (closing, needs_leader) = (self.gateway.closing(), self.needs_leader);
        let leaderless = needs_leader.then(|| self.gateway.leader.lost());
        let removed = self.gateway.user_removed();
        Box::pin(async {
            tokio::select! {
                biased;
                () = closing => Fault::stopped(),
                error = removed => error.into(),
                Some(()) = OptionFuture::from(leaderless) => Fault::no_leader(),
            }
        })
    }

    /// Passes the requests of a stream to `serve`, which returns when the answer begins.
    fn open<Q, F>(self, serve: impl FnOnce(Inbox<Q>) -> F + Send + 'a) -> Served<'a>
    where
        Q: exchange::Request,
        F: Future<Output = Result<HttpReply, Fault>> + Send + 'a,
    {
        let leaderless = self.needs_leader.then(|| self.gateway.leader.lost());
        Box::pin(async move {
            tokio::select! {
                biased;
                reply = serve(Inbox::new(self.encoding, self.body, Arc::clone(self.account))) => reply,
                // The client may not have sent its first message yet.
                error = self.gateway.user_removed() => Err(error.into()),
                Some(()) = OptionFuture::from(leaderless) => Err(Fault::no_leader()),
            }
        })
    }

    /// Decodes the only message of a request.
    fn read<Q: exchange::Request>(self) -> Result<Q, Fault> {
        let share = if self.body.share() == Share::Guests { Share::Guests } else { Share::Requests };
        let body = self.body.into_bytes(self.account)?;
        let charge = |parts: usize| self.account.charge(share, parts * PART_COST);
        let request: Q = self.encoding.parse(body, self.shape, charge)?;
        let size = request.encoded_len();
        let size_max = self.gateway.site.request_size_max;
        if size > size_max {
            return Err(Fault::too_large(format!("it has {size} bytes, and may have {size_max}")));
        }
        Ok(request)
    }
}
