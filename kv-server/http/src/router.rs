//! Choice of the request by its path, after the checks that all requests have in common.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{ALLOW, DATE, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, Request, StatusCode};
use kv_client::api::{Caller, KvError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::caller::{Identified, Unidentified};
use crate::deadline::Deadline;
use crate::gateway::Gateway;
use crate::guard::Denial;
use crate::limits::{GRPC_SLOT_WAIT, Limits, SLOT_WAIT};
use crate::reply::{self, Body, HttpReply, Type};
use crate::store::Store;
use crate::{etcd, health, page, plain};

mod caller;

/// Router of all requests. It limits how many are served at the same time.
pub(crate) struct Router<S> {
    gateway: Arc<Gateway<S>>,
    requests: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    logins: Arc<Semaphore>,
    /// Places for requests that wait for one of the others.
    waiting: Semaphore,
}

/// Form of a request, which is also that of its errors.
#[derive(Clone, Copy)]
enum Form<'a> {
    /// Request of etcd's API.
    Etcd(etcd::Target<'a>),
    Version,
    Health,
    /// Page for a browser.
    Page,
    Plain,
}

impl<'a> Form<'a> {
    fn of(request: &Request<Incoming>, path: &'a str) -> Self {
        match etcd::Target::of(request, path) {
            Some(target) => Self::Etcd(target),
            None if path == "/version" => Self::Version,
            None if health::has(path) => Self::Health,
            None if path == "/" => Self::Page,
            None => Self::Plain,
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
            Self::Plain => false,
        }
    }

    /// Returns whether the request needs a user if the store requires them.
    fn needs_user(self, path: &str) -> bool {
        match self {
            Self::Etcd(target) => !target.is_open() && !target.is_login() && !target.is_status(),
            // Metrics have no keys. The token or the certificate of the port protects them, as before a user exists.
            Self::Version | Self::Health => false,
            Self::Page => false,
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
        }
    }

    fn is_grpc(self) -> bool {
        matches!(self, Self::Etcd(target) if target.is_grpc())
    }

    /// Returns whether the request has a password.
    fn has_password(self) -> bool {
        matches!(self, Self::Etcd(target) if target.has_password())
    }

    /// Returns whether the request may take for ever.
    fn is_long(self, path: &str) -> bool {
        match self {
            Self::Etcd(target) => target.is_long(),
            Self::Plain => plain::is_long(path),
            _ => false,
        }
    }

    /// Returns whether the request may change keys.
    fn is_write(self, method: &Method) -> bool {
        match self {
            Self::Etcd(target) => target.is_write(),
            _ => !method.is_safe(),
        }
    }

    /// Returns the name of the form for the metrics.
    fn name(self) -> &'static str {
        match self {
            Self::Etcd(target) => target.name(),
            Self::Version | Self::Health => "health",
            Self::Page => "page",
            Self::Plain => "plain",
        }
    }

    /// Returns the time for which the request waits for its turn.
    fn patience(self) -> Duration {
        match self {
            Self::Etcd(target) if target.is_grpc() => GRPC_SLOT_WAIT,
            _ => SLOT_WAIT,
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

    /// Returns the answer to a request of which the node cannot tell the user now.
    fn unavailable(self, error: KvError) -> HttpReply {
        match self {
            Self::Etcd(target) => target.refused(error),
            _ => plain::error(StatusCode::SERVICE_UNAVAILABLE, "no_quorum", &error.to_string()),
        }
    }

    fn denied(self, denial: &Denial) -> HttpReply {
        let mut reply = match (self, denial) {
            (Self::Etcd(target), _) => target.denied(denial),
            (Self::Version, _) => etcd::Target::VERSION.denied(denial),
            (_, Denial::Token | Denial::User) => {
                plain::error(StatusCode::UNAUTHORIZED, "denied", &denial.to_string())
            }
            _ => plain::error(StatusCode::FORBIDDEN, "denied", &denial.to_string()),
        };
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

impl<S: Store> Router<S> {
    pub(crate) fn new(gateway: Arc<Gateway<S>>, limits: Limits) -> Self {
        let [requests, writes, streams] =
            [limits.requests, limits.writes, limits.streams].map(|limit| Arc::new(Semaphore::new(limit)));
        let logins = Arc::new(Semaphore::new(limits.logins));
        Self { gateway, requests, writes, streams, logins, waiting: Semaphore::new(limits.waiting) }
    }

    /// Answers a request from `address`, and counts it. `is_admitted` is false if there are too many connections.
    pub(crate) async fn answer(
        &self,
        request: Request<Incoming>,
        address: SocketAddr,
        is_admitted: bool,
    ) -> HttpReply {
        let begun = self.gateway.runtime.now();
        let path = request.uri().path().to_owned();
        let form = Form::of(&request, &path);
        let mut reply = self.serve(request, (form, &path), address, is_admitted).await;
        // No client of gRPC reads the date, and each header takes time on both sides.
        if !form.is_grpc() {
            let now = SystemTime::UNIX_EPOCH + Duration::from_millis(self.gateway.runtime.wall_ms());
            reply
                .headers_mut()
                .extend(HeaderValue::try_from(httpdate::fmt_http_date(now)).map(|date| (DATE, date)));
        }
        let time = (!form.is_long(&path)).then(|| self.gateway.runtime.now() - begun);
        let status = reply.extensions().get().copied().unwrap_or_else(|| reply.status());
        self.gateway.traffic.count(form.name(), status, time);
        reply
    }

    async fn serve(
        &self,
        request: Request<Incoming>,
        (form, path): (Form<'_>, &str),
        address: SocketAddr,
        is_admitted: bool,
    ) -> HttpReply {
        let (parts, body) = request.into_parts();
        let deadline = form.is_grpc().then(|| Deadline::of(&parts.headers, self.gateway.runtime.now()));
        let is_audited = self.gateway.site.users.as_ref().is_some_and(|users| users.are_audited());
        let address = (is_audited || form.has_password()).then_some(address);
        let Identified { login, token } = match self.caller(&parts, form, path).await {
            Ok(identified) => identified,
            Err(Unidentified::Unavailable(error)) => return form.unavailable(error),
            Err(Unidentified::Denied(denial)) => {
                let stranger = self.gateway.acting_for(Caller::Anyone, address);
                stranger.audit_refused(&format!("{} {path}", parts.method), &denial).await;
                return form.denied(&denial);
            }
        };
        if let Some(allowed) = form.methods(path)
            && !allowed.split(", ").any(|method| method == parts.method.as_str())
        {
            return form.not_allowed(&parts.method, allowed);
        }
        match form {
            Form::Version => return reply::json(StatusCode::OK, &etcd::version()),
            // A busy port is not a reason to restart the node.
            Form::Health => return Box::pin(health::serve(&self.gateway, path)).await,
            Form::Page => return page::serve(&self.gateway.runtime),
            Form::Etcd(_) | Form::Plain => {}
        }
        if !is_admitted {
            return form.busy("too many connections; try again later");
        }
        let (request, is_long) = (Request::from_parts(parts, body), form.is_long(path));
        let slots = if is_long {
            &self.streams
        } else if form.has_password() {
            &self.logins
        } else if form.is_write(request.method()) {
            &self.writes
        } else {
            &self.requests
        };
        let Some(slot) = self.slot(slots, form.patience()).await else {
            return form.busy("too many requests; try again later");
        };
        let mut gateway = self.gateway.acting_for(login, address);
        gateway.token = token;
        gateway.deadline = deadline;
        let gateway = Arc::new(gateway);
        let serve = async {
            match form {
                Form::Etcd(target) => etcd::serve(&gateway, target, request).await,
                // Each request takes the memory of its largest step, and is moved several times.
                _ => Box::pin(plain::serve(&gateway, request)).await,
            }
        };
        let reply = if is_long {
            tokio::select! {
                biased;
                () = self.gateway.closing() => form.closing(),
                reply = serve => reply,
            }
        } else {
            serve.await
        };
        reply.map(|body: Body| body.hold(slot))
    }

    /// Waits for its turn; returns `None` if that takes longer than `patience`, or if too many others wait.
    async fn slot(&self, slots: &Arc<Semaphore>, patience: Duration) -> Option<OwnedSemaphorePermit> {
        // Mostly there is a free one, and then no timer is needed.
        if let Ok(slot) = Arc::clone(slots).try_acquire_owned() {
            return Some(slot);
        }
        let _place = self.waiting.try_acquire().ok()?;
        let slot = Arc::clone(slots).acquire_owned();
        self.gateway.runtime.timeout(patience, slot).await.ok()?.ok()
    }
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
        let size = size_of_result(|(router, request): (&'static Router<kv_client::Client>, _)| {
            router.answer(request, SocketAddr::from(([0; 4], 0)), true)
        });
        assert!(size <= 4_096, "{size} bytes");
    }
}
