//! etcd's API: JSON below `/v3`, and gRPC.
//!
//! `encoding` has the difference between the two: how bytes become the messages of `message`, and messages
//! bytes. `json` and `grpc` are its parts, with `inbox` for requests of many messages, and `parts`
//! for the limits that hold before decoding. Everything after that is the same for both. `fault` has the
//! errors. `range`, `touched`, `txn` and `watcher` translate requests without I/O. The other modules serve
//! them.

mod auth;
mod boundary;
mod call;
mod cluster;
mod convert;
mod election;
mod encoding;
mod exchange;
mod fault;
#[cfg(test)]
mod fuzzing;
mod grpc;
mod health;
mod inbox;
mod json;
mod kept;
mod kv;
mod lease;
mod maintenance;
mod member;
#[rustfmt::skip]
#[allow(unreachable_pub, clippy::use_self, reason = "the file is made by `kv-server/http/proto`")]
pub(crate) mod message;
mod pages;
mod parts;
mod progress;
mod queue;
mod range;
mod snapshot;
mod swap;
mod touched;
mod txn;
mod watch;
mod watcher;

use std::sync::Arc;

use futures_util::future::OptionFuture;
use hyper::{Method, Request, StatusCode};
use kv_client::api::{AuthError, KvError};

use self::encoding::Encoding;
use self::exchange::{Answer, Answers};
use self::fault::{Code, Fault};
use self::inbox::Inbox;
use self::parts::Shape;
use crate::body::{Upload, Whole};
use crate::budget::{Account, Share};
use crate::gateway::Gateway;
use crate::guard::Denial;
use crate::leader;
use crate::limits::{BODY_SIZE_MAX, PART_COST, REQUEST_SIZE_MAX};
use crate::reply::HttpReply;
use crate::store::Store;

pub(crate) use self::cluster::version;

/// Method of etcd's API, and the encoding of the request for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    encoding: Encoding,
    /// Path in JSON without `/v3/`, which also stands for the same method of gRPC.
    method: &'a str,
    /// False if the request has no token. Only known for gRPC.
    has_token: bool,
}

impl<'a> Target<'a> {
    /// Request for the version, which has the errors of the API.
    pub(crate) const VERSION: Self = Self { encoding: Encoding::Json, method: "version", has_token: true };

    /// Returns what a request for `path` asks for, or `None` if it is none for this API.
    pub(crate) fn of<B>(request: &Request<B>, path: &'a str) -> Option<Self> {
        if grpc::is_grpc(request) {
            let has_token =
                ["token", "authorization"].iter().any(|name| request.headers().contains_key(*name));
            return Some(Self { encoding: Encoding::Grpc, method: grpc::method(path), has_token });
        }
        // The API had other names in earlier versions of etcd.
        let prefixes = ["/v3/", "/v3beta/", "/v3alpha/"];
        let path = prefixes.iter().find_map(|prefix| path.strip_prefix(prefix))?.trim_end_matches('/');
        // Leases were below the keys once.
        let method = if path.starts_with("kv/lease/") { &path["kv/".len()..] } else { path };
        Some(Self { encoding: Encoding::Json, method, has_token: true })
    }

    pub(crate) fn is_grpc(self) -> bool {
        self.encoding == Encoding::Grpc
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
        let long = [
            "watch",
            "lock/lock",
            "election/campaign",
            "election/observe",
            "lease/keepalive",
            "health/watch",
        ];
        long.contains(&self.method)
    }

    /// Returns the form of the body if it is one message. Returns `None` for a stream of messages, and for a
    /// method that is not served: its client may wait for an answer before it ends the body.
    pub(crate) fn whole_body(self) -> Option<Whole> {
        let streams =
            ["watch", "lease/keepalive", "election/observe", "maintenance/snapshot", "health/watch"];
        let is_served = PATHS.contains(&self.method) || self.method == "health/check";
        if !is_served || streams.contains(&self.method) {
            return None;
        }
        Some(match self.encoding {
            Encoding::Json => Whole { size_max: BODY_SIZE_MAX, prefix: None },
            Encoding::Grpc => grpc::whole_body(REQUEST_SIZE_MAX),
        })
    }

    /// Returns whether the request may change keys.
    pub(crate) fn is_write(self) -> bool {
        matches!(self.method, "kv/put" | "kv/txn" | "kv/deleterange")
    }

    /// Returns whether everyone may send the request.
    pub(crate) fn is_open(self) -> bool {
        self.method.starts_with("health/")
    }

    /// Returns whether clients send the request before they have a token. Patroni reads the list of members
    /// then.
    pub(crate) fn is_login(self) -> bool {
        ["auth/authenticate", "cluster/member/list"].contains(&self.method)
    }

    /// Returns whether the request has a password, for which it wants a token.
    pub(crate) fn has_password(self) -> bool {
        self.method == "auth/authenticate"
    }

    /// Returns whether the request is for the state of the node, which needs no user in etcd.
    pub(crate) fn is_status(self) -> bool {
        self.method == "maintenance/status"
    }

    /// Returns the HTTP methods of the path, or `None` if it is not served.
    pub(crate) fn methods(self) -> Option<&'static str> {
        (self.is_grpc() || PATHS.contains(&self.method)).then_some("POST")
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
    pub(crate) fn denied(self, denial: &Denial) -> HttpReply {
        let fault = match denial {
            // etcd's client for Go crashes without a user if it is told that its token is wrong.
            Denial::Token if self.is_grpc() && !self.has_token => {
                Fault::invalid("etcdserver: user name is empty")
            }
            Denial::User => KvError::from(AuthError::UserEmpty).into(),
            Denial::Token => Fault::new(Code::Unauthenticated, "etcdserver: invalid auth token"),
            Denial::Certificate(_) => Fault::new(Code::Unauthenticated, denial.to_string()),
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
    pub(crate) fn refused(self, error: KvError) -> HttpReply {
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

/// Paths of the methods in JSON that are served.
const PATHS: [&str; 45] = [
    "kv/range",
    "kv/put",
    "kv/deleterange",
    "kv/txn",
    "kv/compaction",
    "watch",
    "lease/grant",
    "lease/revoke",
    "lease/keepalive",
    "lease/timetolive",
    "lease/leases",
    "lock/lock",
    "lock/unlock",
    "election/campaign",
    "election/proclaim",
    "election/leader",
    "election/resign",
    "election/observe",
    "maintenance/status",
    "maintenance/alarm",
    "maintenance/defragment",
    "maintenance/hash",
    "maintenance/snapshot",
    "maintenance/transfer-leadership",
    "cluster/member/list",
    "cluster/member/add",
    "cluster/member/remove",
    "cluster/member/promote",
    "auth/authenticate",
    "auth/status",
    "auth/enable",
    "auth/disable",
    "auth/user/add",
    "auth/user/get",
    "auth/user/list",
    "auth/user/delete",
    "auth/user/changepw",
    "auth/user/grant",
    "auth/user/revoke",
    "auth/role/add",
    "auth/role/get",
    "auth/role/list",
    "auth/role/delete",
    "auth/role/grant",
    "auth/role/revoke",
];

/// Serves a request of etcd's API. A [whole body](Target::whole_body) must have been received.
pub(crate) async fn serve<S: Store>(
    gateway: &Arc<Gateway<S>>,
    Target { encoding, method, .. }: Target<'_>,
    mut request: Request<Box<Upload>>,
    account: &Arc<Account>,
) -> HttpReply {
    if request.method() != Method::POST {
        return encoding.refuse(&absent(encoding, method));
    }
    let needs_leader =
        encoding == Encoding::Grpc && request.headers().get("hasleader").is_some_and(|value| value == "true");
    if needs_leader
        && !request.body_mut().during(leader::is_found(&gateway.runtime, || gateway.has_leader())).await
    {
        return encoding.refuse(&Fault::no_leader());
    }
    let g = gateway;
    let shape = if method == "kv/txn" { Shape::Transaction } else { Shape::Flat };
    let call = Call { gateway, encoding, shape, needs_leader, body: request.into_body(), account };
    let served = match method {
        "kv/range" => call.range().await,
        "kv/put" => call.unary(|request| kv::put(g, request)).await,
        "kv/deleterange" => call.unary(|request| kv::delete_range(g, request)).await,
        "kv/txn" => call.unary(|request| kv::txn(g, request)).await,
        "kv/compaction" => call.unary(|request| kv::compaction(g, request)).await,
        "watch" => call.stream(|requests| watch::watch(g, requests)).await,
        "lease/grant" => call.unary(|request| lease::grant(g, request)).await,
        "lease/revoke" => call.unary(|request| lease::revoke(g, request)).await,
        "lease/keepalive" => call.stream(|requests| lease::keep_alive(g, requests)).await,
        "lease/timetolive" => call.unary(|request| lease::time_to_live(g, request)).await,
        "lease/leases" => call.unary(|request| lease::leases(g, request)).await,
        "lock/lock" => call.unary(|request| election::lock(g, request)).await,
        "lock/unlock" => call.unary(|request| election::unlock(g, request)).await,
        "election/campaign" => call.unary(|request| election::campaign(g, request)).await,
        "election/proclaim" => call.unary(|request| election::proclaim(g, request)).await,
        "election/leader" => call.unary(|request| election::leader(g, request)).await,
        "election/resign" => call.unary(|request| election::resign(g, request)).await,
        "election/observe" => call.stream(|requests| election::observe(g, requests)).await,
        "maintenance/status" => call.unary(|request| maintenance::status(g, request)).await,
        "maintenance/alarm" => call.unary(|request| maintenance::alarm(g, request)).await,
        "maintenance/defragment" => call.unary(|request| maintenance::defragment(g, request)).await,
        "maintenance/hash" => call.unary(|request| maintenance::hash(g, request)).await,
        "maintenance/snapshot" => call.stream(|requests| snapshot::snapshot(g, requests)).await,
        "maintenance/transfer-leadership" => call.unary(|request| maintenance::move_leader(g, request)).await,
        "health/check" => call.unary(|request| health::check(g, request)).await,
        "health/watch" => call.stream(|requests| health::watch(g, requests)).await,
        "cluster/member/list" => call.unary(|request| cluster::members(g, request)).await,
        "cluster/member/add" => call.unary(|request| member::add(g, request)).await,
        "cluster/member/remove" => call.unary(|request| member::remove(g, request)).await,
        "cluster/member/promote" => call.unary(|request| member::promote(g, request)).await,
        "auth/authenticate" => call.unary(|request| auth::authenticate(g, request)).await,
        "auth/status" => call.unary(|request| auth::status(g, request)).await,
        "auth/enable" => call.unary(|request| auth::enable(g, request)).await,
        "auth/disable" => call.unary(|request| auth::disable(g, request)).await,
        "auth/user/add" => call.unary(|request| auth::add_user(g, request)).await,
        "auth/user/get" => call.unary(|request| auth::user(g, request)).await,
        "auth/user/list" => call.unary(|request| auth::users(g, request)).await,
        "auth/user/delete" => call.unary(|request| auth::delete_user(g, request)).await,
        "auth/user/changepw" => call.unary(|request| auth::change_password(g, request)).await,
        "auth/user/grant" => call.unary(|request| auth::grant_role(g, request)).await,
        "auth/user/revoke" => call.unary(|request| auth::revoke_role(g, request)).await,
        "auth/role/add" => call.unary(|request| auth::add_role(g, request)).await,
        "auth/role/get" => call.unary(|request| auth::role(g, request)).await,
        "auth/role/list" => call.unary(|request| auth::roles(g, request)).await,
        "auth/role/delete" => call.unary(|request| auth::delete_role(g, request)).await,
        "auth/role/grant" => call.unary(|request| auth::grant_permission(g, request)).await,
        "auth/role/revoke" => call.unary(|request| auth::revoke_permission(g, request)).await,
        _ => Err(absent(encoding, method)),
    };
    served.unwrap_or_else(|fault| encoding.refuse(&fault.named(|token| gateway.write_token(token))))
}

/// Returns the answer to a request for a method that is not served.
fn absent(encoding: Encoding, method: &str) -> Fault {
    let service = method.strip_prefix("/etcdserverpb.").unwrap_or(method).to_ascii_lowercase();
    let why = if service.starts_with("cluster/") {
        "start a member with its new address, and it tells the others".to_owned()
    } else {
        let path = if encoding == Encoding::Json { "/v3/" } else { "" };
        format!("this port does not serve {path}{method}")
    };
    match encoding {
        Encoding::Json => Fault::new(Code::NotFound, format!("Not Found: {why}")),
        Encoding::Grpc => Fault::new(Code::Unimplemented, why),
    }
}

/// Request whose answer has the same encoding.
struct Call<'a, S: Store> {
    gateway: &'a Arc<Gateway<S>>,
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

impl<'a, S: Store> Call<'a, S> {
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

    /// Serves a request for keys, whose answer may be too large for the memory.
    fn range(self) -> Served<'a> {
        let (gateway, encoding) = (self.gateway, self.encoding);
        Box::pin(async move { kv::range(gateway, encoding, self.read()?).await })
    }

    /// Serves a request with many answers.
    fn stream<Q, A, F>(self, serve: impl FnOnce(Inbox<Q>) -> F + Send + 'a) -> Served<'a>
    where
        Q: exchange::Request,
        A: Answer,
        F: Future<Output = Result<Answers<A>, Fault>> + Send + 'a,
    {
        let (closing, needs_leader) = (self.gateway.closing(), self.needs_leader);
        let leaderless = needs_leader.then(|| self.gateway.leader.lost());
        let removed = self.gateway.user_removed();
        let ending = async {
            tokio::select! {
                biased;
                () = closing => Fault::stopped(),
                error = removed => error.into(),
                Some(()) = OptionFuture::from(leaderless) => Fault::no_leader(),
            }
        };
        Box::pin(async move {
            let answers = tokio::select! {
                biased;
                answers = serve(Inbox::new(self.encoding, self.body, Arc::clone(self.account))) => answers?,
                // The client may not have sent its first message yet.
                error = self.gateway.user_removed() => return Err(error.into()),
            };
            Ok(self.encoding.stream(&self.gateway.runtime, answers, ending))
        })
    }

    /// Decodes the only message of a request.
    fn read<Q: exchange::Request>(self) -> Result<Q, Fault> {
        let share = if self.body.share() == Share::Guests { Share::Guests } else { Share::Requests };
        let body = self.body.into_bytes(self.account)?;
        let charge = |parts: usize| self.account.charge(share, parts * PART_COST);
        let request: Q = self.encoding.parse(body, self.shape, charge)?;
        let size = request.encoded_len();
        if size > REQUEST_SIZE_MAX {
            return Err(Fault::too_large(format!("it has {size} bytes, and may have {REQUEST_SIZE_MAX}")));
        }
        Ok(request)
    }
}
