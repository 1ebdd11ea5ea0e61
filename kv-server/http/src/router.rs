//! Routes a request by its path, after the checks that all requests have in common.
//!
//! This module uses no socket, and does not read or write keys.

use std::future::ready;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONNECTION, DATE, HeaderValue, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Version};
use kv_client::api::Caller;
use kv_server_node::types::answers::Reader;
use kv_server_node::types::{Error, RequestContext};
use rpc_core::runtime::BoxFuture;

use self::identity::{Identified, Unidentified};
use crate::config::Access;
use crate::conn::link::Link;
use crate::memory::budget::{Account, Charge, Full, Share};
use crate::memory::limits::{
    DISCARD_TIME_MAX, HEADER_COST, LONG_REQUEST_COST, OPEN_BODY_SIZE_MAX, REQUEST_COST,
};
use crate::metrics::grpc_counts::Counted;
use crate::monitor::{health, page};
use crate::request::body::{Upload, Whole};
use crate::request::deadline::{self, Deadline};
use crate::request::gateway::Gateway;
use crate::request::guard::Denial;
use crate::request::horizon::Horizon;
use crate::request::reply::{self, Body, COVERED_SIZE_MAX, HttpReply, Type};
use crate::request::{headers, leader};
use crate::{etcd, plain};

mod caller;
mod identity;
mod password;

/// Router of all requests. Only memory limits their number, and the node decides the order in which they are served.
pub(crate) struct Router {
    gateway: Arc<Gateway>,
}

/// Answer on its way to the connection.
pub(crate) type CountedReply = Response<Counted<Body>>;

/// Form of a request, which is also that of its errors.
#[derive(Clone, Copy)]
enum Form {
    /// Request of etcd's API.
    Etcd(etcd::Target),
    Version,
    Health,
    /// Page for a browser.
    Page,
    Plain,
    /// Request for anything else than health or the version at an address for monitoring.
    Misdirected,
}

impl Form {
    fn of<B>(request: &Request<B>, access: Access) -> Self {
        let path = request.uri().path();
        let form = match etcd::Target::of(request) {
            Some(target) => Self::Etcd(target),
            None if path == "/version" => Self::Version,
            None if health::has(path) => Self::Health,
            None if path == "/" => Self::Page,
            None => Self::Plain,
        };
        match form {
            Self::Version | Self::Health => form,
            _ if access.is_monitoring() => Self::Misdirected,
            _ => form,
        }
    }

    /// Returns whether the request needs neither token nor certificate. Some come before the token, if the
    /// port has one.
    fn is_open(self, path: &str, has_token: bool) -> bool {
        match self {
            Self::Etcd(target) => target.is_open() || has_token && target.is_login(),
            Self::Version => true,
            // The page has no data. It asks for the token, because a browser sends none for a page.
            Self::Page => has_token,
            Self::Health => path != "/metrics",
            Self::Plain | Self::Misdirected => false,
        }
    }

    /// Returns whether the request needs a user if the store requires them.
    fn needs_user(self, path: &str) -> bool {
        match self {
            Self::Etcd(target) => target.needs_user(),
            // Metrics have no keys. The token or the certificate of the port protects them, as before a user exists.
            Self::Version | Self::Health => false,
            Self::Page | Self::Misdirected => false,
            Self::Plain => plain::methods(path).is_some(),
        }
    }

    /// Returns the methods of a path, or `None` if it is not served.
    fn methods(self, path: &str) -> Option<&'static str> {
        match self {
            Self::Etcd(target) => target.methods(),
            Self::Version | Self::Page => Some("GET, HEAD"),
            // Load balancers may check with each of them.
            Self::Health => Some("GET, HEAD, OPTIONS"),
            Self::Plain => plain::methods(path),
            Self::Misdirected => None,
        }
    }

    /// Returns the form of the body if it is received before the request is served.
    fn whole_body(self, method: &Method, path: &str, request_size_max: usize) -> Option<Whole> {
        let whole = match self {
            Self::Etcd(target) => target.whole_body(request_size_max),
            Self::Plain => plain::whole_body(method),
            Self::Version | Self::Health | Self::Page | Self::Misdirected => None,
        }?;
        let size_max = if self.needs_user(path) { whole.size_max } else { OPEN_BODY_SIZE_MAX };
        Some(Whole { size_max, ..whole })
    }

    fn is_grpc(self) -> bool {
        matches!(self, Self::Etcd(target) if target.is_grpc())
    }

    /// Returns the method for the metrics of gRPC.
    fn grpc_method(self) -> Option<usize> {
        match self {
            Self::Etcd(target) => target.grpc_method(),
            _ => None,
        }
    }

    /// Returns whether the request may take for ever.
    fn is_long(self, path: &str) -> bool {
        match self {
            Self::Etcd(target) => target.is_long(),
            Self::Plain => plain::is_long(path),
            _ => false,
        }
    }

    /// Returns whether the request may be served again if there is no memory for its answer.
    fn is_repeatable(self, method: &Method, path: &str) -> bool {
        match self {
            Self::Etcd(target) => target.is_repeatable(),
            Self::Plain => plain::is_repeatable(method, path),
            _ => false,
        }
    }

    /// Returns the name of the form for the metrics.
    fn name(self) -> &'static str {
        match self {
            Self::Etcd(target) => target.name(),
            Self::Version | Self::Health | Self::Misdirected => "health",
            Self::Page => "page",
            Self::Plain => "plain",
        }
    }

    /// Returns the answer to a request that is not served now.
    fn busy(self, message: &str) -> HttpReply {
        match self {
            Self::Etcd(target) => target.busy(message),
            _ => plain::error(StatusCode::SERVICE_UNAVAILABLE, "busy", message),
        }
    }

    /// Returns the answer to a request that was interrupted while it waited.
    fn closing(self) -> HttpReply {
        match self {
            Self::Etcd(target) => target.closing(),
            _ => plain::error(StatusCode::SERVICE_UNAVAILABLE, "draining", "the node is stopping"),
        }
    }

    /// Returns the answer of a node that its cluster has removed.
    fn removed(self) -> HttpReply {
        match self {
            Self::Etcd(target) => target.closing(),
            _ => plain::error(
                StatusCode::SERVICE_UNAVAILABLE,
                "not_member",
                "this node was removed from its cluster",
            ),
        }
    }

    /// Returns the answer to a request of which the node cannot tell the user now.
    fn unavailable(self, error: Error) -> HttpReply {
        match self {
            Self::Etcd(target) => target.refused(error),
            _ => plain::error(StatusCode::SERVICE_UNAVAILABLE, "no_quorum", &error.to_string()),
        }
    }

    fn denied(self, denial: &Denial, request: &Parts) -> HttpReply {
        let mut reply = match (self, denial) {
            (Self::Etcd(target), _) => target.denied(denial, request),
            (Self::Version, _) => etcd::Target::VERSION.denied(denial, request),
            (_, Denial::Token | Denial::Password | Denial::User) => {
                plain::error(StatusCode::UNAUTHORIZED, "denied", &denial.to_string())
            }
            _ => plain::error(StatusCode::FORBIDDEN, "denied", &denial.to_string()),
        };
        // `Basic` is not offered: browsers would ask for a password themselves, and send it until they are closed.
        if reply.status() == StatusCode::UNAUTHORIZED {
            reply.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        reply
    }

    /// Returns the answer to a method that is not one of the `allowed` ones.
    fn not_allowed(self, method: &Method, allowed: &'static str) -> HttpReply {
        let mut reply = match self {
            _ if method == Method::OPTIONS => reply::whole(StatusCode::OK, Type::Text, Bytes::new()),
            Self::Etcd(target) => target.not_allowed(),
            _ => plain::error(StatusCode::METHOD_NOT_ALLOWED, "bad_method", &format!("use {allowed}")),
        };
        reply.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
        reply
    }
}

impl Router {
    pub(crate) fn new(gateway: Arc<Gateway>) -> Self {
        Self { gateway }
    }

    /// Charges a request to the budget, and returns the future of its answer. It fails if there is no memory
    /// even for a refusal, and HTTP/2 then resets the stream.
    ///
    /// The charge is made before the first poll: a connection may accept thousands of requests before any of
    /// them runs.
    pub(crate) fn accept(
        self: &Arc<Self>,
        request: Request<Incoming>,
        link: &Arc<Link>,
    ) -> BoxFuture<Result<CountedReply, Full>> {
        let path = request.uri().path();
        let form = Form::of(&request, link.access);
        let grpc = &self.gateway.traffic.grpc;
        let begun = self.gateway.runtime.now();
        let patience = deadline::patience(request.headers());
        let call = form.grpc_method().map(|method| grpc.start(method, begun, patience));
        let is_guest = !link.has_logged_in() && !form.needs_user(path);
        let is_long = form.is_long(path);
        let body_share = if is_guest { Share::Guests } else { Share::Requests };
        let head_share = if is_long && !is_guest { Share::Connections } else { body_share };
        let cost = head_cost(&request) + if is_long { LONG_REQUEST_COST } else { REQUEST_COST };
        let charge = link.take(head_share, cost).ok();
        let version = request.version();
        // HTTP/1 has one request at a time, so it may go on without a charge. It is refused unless it is for
        // health.
        if charge.is_none() && version == Version::HTTP_2 {
            let reply = self.finish(form.busy(NO_MEMORY), form, None);
            let reply = charge_reply(reply, None, link, version);
            return Box::pin(ready(Counted::reply(reply, call)));
        }
        let grpc = call.is_some().then(|| Arc::clone(grpc));
        let (parts, body) = request.into_parts();
        // Boxed because each step of the request stores it again.
        let upload = Box::new(Upload::new(Arc::clone(link), version, body, body_share, grpc));
        let deadline =
            form.is_grpc().then(|| Deadline::of(patience, leader::is_required(&parts.headers), begun));
        let unanswered = (!is_long).then(|| link.unanswered.enter());
        let router = Arc::clone(self);
        let link = Arc::clone(link);
        // Boxed because hyper and tokio would copy it several times.
        Box::pin(async move {
            let mut reply = router.serve((&parts, upload), form, deadline, &link, charge.is_some()).await;
            drop(unanswered);
            if link.has_large_buffer() {
                reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            let time = (!is_long).then(|| router.gateway.runtime.now() - begun);
            Counted::reply(charge_reply(router.finish(reply, form, time), charge, &link, version), call)
        })
    }

    /// Adds the date to an answer, and counts it with the `time` that it took.
    fn finish(&self, mut reply: HttpReply, form: Form, time: Option<Duration>) -> HttpReply {
        // No client of gRPC reads the date, and each header takes time on both sides.
        if !form.is_grpc() {
            let now = SystemTime::UNIX_EPOCH + Duration::from_millis(self.gateway.runtime.wall_ms());
            reply
                .headers_mut()
                .extend(HeaderValue::try_from(httpdate::fmt_http_date(now)).map(|date| (DATE, date)));
        }
        let status = reply.extensions().get().copied().unwrap_or_else(|| reply.status());
        self.gateway.traffic.count(form.name(), status, time);
        reply
    }

    /// Makes the checks that come before the body is read. Breaks with the answer if the request is refused, or needs
    /// nothing else.
    async fn screen(
        &self,
        (parts, upload): (&Parts, &mut Upload),
        (form, path): (Form, &str),
        link: &Link,
        is_charged: bool,
    ) -> ControlFlow<HttpReply, Identified> {
        if matches!(form, Form::Etcd(_) | Form::Plain) && self.gateway.node.is_removed() {
            return Break(form.removed());
        }
        let identified = match upload.during(pin!(self.caller(parts, form, path, link))).await {
            Ok(identified) => identified,
            Err(Unidentified::Unavailable(error)) => return Break(form.unavailable(error)),
            Err(Unidentified::Busy) => return Break(form.busy("too many logins; try again later")),
            Err(Unidentified::Denied(denial)) => {
                let stranger =
                    RequestContext { address: Some(link.address), ..RequestContext::new(Caller::Anyone) };
                let request = format!("{} {path}", parts.method);
                let audit = self.gateway.node.audit_refused(stranger, request, denial.to_string());
                tokio::join!(biased; audit, upload.discard());
                return Break(form.denied(&denial, parts));
            }
        };
        if let Some(allowed) = form.methods(path)
            && allowed != parts.method.as_str()
            && !allowed.split(", ").any(|method| method == parts.method.as_str())
        {
            return Break(form.not_allowed(&parts.method, allowed));
        }
        if !matches!(form, Form::Etcd(_))
            && form.methods(path).is_some()
            && let Err(unsupported) = headers::check(parts, plain::is_key(path))
        {
            return Break(plain::error(unsupported.status, "bad_header", &unsupported.message));
        }
        Break(match form {
            Form::Version => reply::json(StatusCode::OK, &etcd::version()),
            // A busy port is not a reason to restart the node.
            Form::Health => {
                upload.discard().await;
                let _serving = link.serve_guest();
                Box::pin(health::serve(&self.gateway, path, parts.uri.query())).await
            }
            Form::Page => page::serve(&self.gateway.runtime),
            Form::Misdirected => reply::whole(StatusCode::NOT_FOUND, Type::Text, ONLY_MONITORING),
            Form::Etcd(_) | Form::Plain if !link.is_admitted => {
                form.busy("too many connections; try again later")
            }
            Form::Etcd(_) | Form::Plain if !is_charged => form.busy(NO_MEMORY),
            Form::Etcd(_) | Form::Plain => return Continue(identified),
        })
    }

    async fn serve(
        &self,
        (parts, mut upload): (&Parts, Box<Upload>),
        form: Form,
        deadline: Option<Deadline>,
        link: &Arc<Link>,
        is_charged: bool,
    ) -> HttpReply {
        let path = parts.uri.path();
        let address = Some(link.address);
        let screened = self.screen((parts, &mut upload), (form, path), link, is_charged).await;
        let Identified { login, token } = match screened {
            Continue(identified) => identified,
            Break(reply) => {
                upload.discard().await;
                return reply;
            }
        };
        if form.needs_user(path) || login.caller != Caller::Anyone {
            link.set_logged_in();
        }
        let account = Arc::new(Account::new(link.budget.clone(), link.address));
        let gateway = {
            let mut gateway = self.gateway.acting_for(login, address);
            gateway.login.ends_with_password = token.is_some() && !form.is_long(path);
            // HTTP/2 has a task for each request. That of a stream also waits for its client.
            gateway.has_task = form.is_grpc() && !form.is_long(path);
            gateway.token = token;
            gateway.reader = Some(link.reader.clone());
            gateway.deadline = deadline;
            if gateway.site.split_horizon {
                gateway.horizon = Horizon::of_client(parts);
            }
            gateway.account = Some(Arc::clone(&account));
            Arc::new(gateway)
        };
        let is_guest = upload.share() == Share::Guests;
        let is_long = form.is_long(path);
        if let Some(whole) = form.whole_body(&parts.method, path, gateway.site.request_size_max) {
            // Begun only if the body has to be awaited. A certificate may name someone who never was a user. The pause
            // lets such a client get the node's own refusal, whether or not its body comes with the head.
            let unwanted = async {
                gateway.user_removed().await;
                gateway.runtime.sleep(DISCARD_TIME_MAX).await;
            };
            tokio::select! {
                biased;
                () = upload.receive(whole) => {}
                () = unwanted => return form.denied(&Denial::Token, parts),
            }
            if is_long && upload.charge_to(Share::Connections).is_err() {
                return form.busy(NO_MEMORY);
            }
        }
        let _serving = (is_guest && !is_long && upload.has_arrived()).then(|| link.serve_guest());
        // A guest that does not take its answer must not use the memory of those who have logged in.
        let has_reader = !is_guest || is_long;
        let mut body_copy = None;
        if has_reader && form.is_repeatable(&parts.method, path) {
            let arrived = upload.arrived().unwrap_or_default();
            if account.charge(Share::Requests, arrived.len()).is_err() {
                return form.busy(NO_MEMORY);
            }
            body_copy = Some(arrived.to_vec());
        }

        let serve = pin!(async {
            let reply = handle(&gateway, form, parts, upload, &account).await;
            let size = reply.body().size();
            let Some(body) = body_copy.filter(|_| size > COVERED_SIZE_MAX) else { return reply };
            if link.reader.try_reserve(size).is_some() {
                return reply;
            }
            drop(reply);
            // Boxed because it is large, and few requests get here.
            Box::pin(handle_again(&gateway, form, (parts, body), &account, link, size)).await
        });
        let reply = if is_long {
            tokio::select! {
                biased;
                () = self.gateway.closing() => form.closing(),
                reply = serve => reply,
            }
        } else {
            serve.await
        };
        if has_reader { reply.map(|body: Body| body.sent_to(&link.reader)) } else { reply }
    }
}

/// Passes a request to its API.
async fn handle(
    gateway: &Arc<Gateway>,
    form: Form,
    parts: &Parts,
    upload: Box<Upload>,
    account: &Arc<Account>,
) -> HttpReply {
    match form {
        Form::Etcd(target) => etcd::serve(gateway, target, parts, upload, account).await,
        // Each request takes the memory of its largest step, and is moved several times.
        _ => Box::pin(plain::serve(gateway, parts, upload, account)).await,
    }
}

/// Waits until there is memory for an answer of `size` bytes, and then serves its request a second time.
async fn handle_again(
    gateway: &Gateway,
    form: Form,
    (parts, body): (&Parts, Vec<u8>),
    account: &Arc<Account>,
    link: &Arc<Link>,
    size: usize,
) -> HttpReply {
    let _reservation = link.reader.reserve(size.min(link.reader.size_max())).await;
    // The handler must not wait for more, because all memory may be held by requests that do the same.
    let mut gateway = gateway.clone();
    gateway.reader = Some(Reader::unlimited(gateway.runtime.clone()));
    let upload = Box::new(Upload::repeated(Arc::clone(link), body));
    handle(&Arc::new(gateway), form, parts, upload, account).await
}

/// Answer to other requests at an address for monitoring.
const ONLY_MONITORING: &str = "this port serves only /metrics, /health, /livez, /readyz and /version\n";
/// Reason of a refusal for lack of memory.
const NO_MEMORY: &str = "too many requests";

/// Returns the memory in bytes of a request's address and headers.
fn head_cost<B>(request: &Request<B>) -> usize {
    let uri = request.uri();
    // The path is copied, and then decoded.
    let path = 3 * uri.path_and_query().map_or(0, |path| path.as_str().len());
    let authority = uri.authority().map_or(0, |authority| authority.as_str().len());
    let headers =
        request.headers().iter().map(|(name, value)| HEADER_COST + name.as_str().len() + value.len());
    path + authority + headers.sum::<usize>()
}

/// Keeps an answer within the budget until it is sent. `request` is the charge of its request.
fn charge_reply(
    reply: HttpReply,
    request: Option<Charge>,
    link: &Link,
    version: Version,
) -> Result<HttpReply, Full> {
    let size = reply.body().size();
    let is_http2 = version == Version::HTTP_2;
    // HTTP/1 has one answer at a time. The charge of its connection covers a small one, and these connections are few.
    let is_rare = link.access.is_monitoring() || !link.is_admitted;
    let is_covered = size == 0 || !is_http2 && (size <= COVERED_SIZE_MAX || is_rare);
    match request {
        Some(charge) if reply.body().has_reader() => return Ok(reply.map(|body| body.charged(charge))),
        _ if is_covered => return Ok(reply),
        request => drop(request),
    }

    // Everyone can get the other answers. With HTTP/2, a client can leave thousands unread.
    let take = |share| link.take(share, REQUEST_COST + size);
    let charge = match take(Share::Guests) {
        Ok(charge) => charge,
        Err(Full) if is_http2 => return Err(Full),
        // Guests must not keep a scrape from its metrics.
        Err(Full) => match take(Share::Connections) {
            Ok(charge) => charge,
            Err(Full) => return Ok(Form::Plain.busy(NO_MEMORY)),
        },
    };
    Ok(reply.map(|body| body.charged_until_sent(charge)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each request is moved several times with all of this memory, so large steps must be boxed.
    #[test]
    fn a_request_is_small() {
        fn size_of_result<A, F>(_: impl Fn(A) -> F) -> usize {
            size_of::<F>()
        }
        let size = size_of_result(
            |(router, parts, upload, link): (&'static Router, &'static Parts, _, &'static Arc<Link>)| {
                router.serve((parts, upload), Form::Plain, None, link, true)
            },
        );
        assert!(size <= 2_048, "{size} bytes");
    }
}
