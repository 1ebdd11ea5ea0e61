//! The steps around every request: its admission, and the counts and logs of its outcome.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kv_client_protocol::api::{AuthChange, AuthError, Caller, Credentials, KvError, Login};
use raft_node::spans::{OpenSpan, TraceStep};
use rpc_core::rpc::Ctx;
use rpc_core::runtime::Instant;
use rpc_core::security::Identity;
use tracing::Instrument;

use super::AdmissionState;
use super::access::{self, Access, login_of, login_with_key};
use super::admission::{Applicant, Client, Load, Turn};
use super::audit::Audited;
use super::operation::Operation;
use super::origin::Origin;
use super::recent::{Arrival, Ended};
use super::requests::Answer;
use crate::measure::{FAILURES, Method, WRITES};
use crate::replica::{readiness, refusal};
use crate::service::{Running, Service, answer_by};
use crate::types::Error;

/// Time for which a write waits at a node that lacks the format level. Its client then asks another one.
const LEVEL_TIME_MAX: Duration = Duration::from_secs(1);

impl AdmissionState {
    /// Counts a write that has ended with `error`, unless its client is to blame.
    pub(crate) fn count_failed_write(&self, error: &Error) {
        if FAILURES.contains(&error.code()) {
            self.requests.failed_writes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of writes that have failed since the start.
    pub(crate) fn failed_writes(&self) -> u64 {
        self.requests.failed_writes.load(Ordering::Relaxed)
    }

    /// Returns the requests since the start, by method.
    pub(crate) fn requests(&self) -> BTreeMap<&'static str, Method> {
        self.requests.read()
    }

    /// Waits until the node has room for more work of a client. Work of the HTTP server itself needs no turn.
    pub(in crate::service) async fn take_turn(
        &self,
        running: &Running,
        origin: Origin<'_>,
        login: &Login,
        load: Load,
        deadline: Instant,
    ) -> Result<Option<Turn>, KvError> {
        if matches!(origin, Origin::Local { context, .. } if context.address.is_none()) {
            return Ok(None);
        }
        let applicant = Applicant {
            client: running.client(origin, login),
            load,
            deadline,
            is_remote: matches!(origin, Origin::Call(_)),
            is_crowded: self.in_flight.load(Ordering::Relaxed) > self.requests_max / 8 * 7,
        };
        self.queues.enter(applicant).await.map(Some)
    }
}

impl Service {
    /// Admits a request, or returns the reason for refusing it. Nothing was done for a refused request.
    pub async fn admit<'a, 'o>(
        &'a self,
        origin: impl Into<Origin<'o>>,
        operation: Operation<'_>,
    ) -> Result<Admitted<'a>, Error> {
        let origin = origin.into();
        let address = origin.address();
        let method = operation.method();
        let mut permit = Permit::new(&self.admission.in_flight);
        let login = self.login(origin, &operation).await;
        let caller = login.as_ref().ok().map(|login| &login.caller);
        let audited = self.admission.audited(self.running.get(), origin, caller, &operation);
        let arrival =
            Arrival::new(self.runtime.now(), origin.client_address(), login.as_ref().ok(), &operation);
        let deadline = answer_by(arrival.at, origin.deadline());
        let decided = if permit.number > self.admission.requests_max {
            Err(KvError::Busy { retry_after_ms: refusal::RETRY_AFTER_MS }.into())
        } else if self.draining.initialized() && operation.is_client_work() {
            Err(KvError::Draining.into())
        } else {
            match operation.check().and(login) {
                Ok(login) => self.authorize(login, origin.is_direct(), &operation, deadline).await,
                Err(error) => Err(error),
            }
        };
        let decided = decided.and_then(|(running, access)| {
            self.check_port(origin, &operation)?;
            self.admission.check_limits_stay(running, &operation)?;
            running.hook.admit(&operation)?;
            Ok((running, access))
        });
        let mut decided = match (decided, arrival.load) {
            (Ok((running, access)), Some(load)) => {
                match self.admission.take_turn(running, origin, &access.login, load, deadline).await {
                    Ok(turn) => {
                        permit.turn = turn;
                        Ok((running, access))
                    }
                    Err(error) => Err(error.into()),
                }
            }
            (decided, _) => decided,
        };
        if let (Ok(_), Some(audited)) = (&decided, &audited)
            && let Err(error) = audited.begin(&self.runtime)
        {
            decided = Err(error.into());
        }
        // The HTTP server repeats its writes, and counts their failures at the end.
        let is_remote_write = matches!(origin, Origin::Call(_)) && WRITES.contains(&method);
        let (running, access) = match decided {
            Ok(authorized) => authorized,
            Err(error) => {
                self.admission.counts.add(&error);
                let at = self.runtime.now();
                let ended = Ended { arrival: &arrival, started: at, at, is_refused: true, read_size: 0 };
                self.admission.requests.refused(method, &error, &ended);
                self.admission.slow_log.note(method, error.code(), &ended, None);
                if is_remote_write {
                    self.admission.count_failed_write(&error);
                }
                tracing::debug!(node_id = self.admission.node_id, method, client = %address, %error, "refused");
                if let Some(audited) = audited {
                    Box::pin(audited.end(self.runtime.clone(), Err(&error))).await?;
                }
                return Err(error);
            }
        };
        if let Some(faults) = self.cluster.faults.as_ref().filter(|_| WRITES.contains(&method)) {
            faults.note_write(&running.node, self.runtime.now());
        }
        let permit = Some(permit);
        Ok(Admitted {
            admission: &self.admission,
            running,
            method,
            is_remote_write,
            is_keyless_read: AdmissionState::is_keyless_read(origin, &operation),
            arrival,
            address,
            access,
            deadline,
            permit,
            audited,
        })
    }

    /// Authorizes an operation, once the node runs. This is the only place that decides it. Clients with the
    /// cluster's key may do everything, except set link faults on a node that was not started with them.
    /// `is_direct` is true for a user who is connected with its own key.
    async fn authorize(
        &self,
        login: Login,
        is_direct: bool,
        operation: &Operation<'_>,
        deadline: Instant,
    ) -> Result<(&Running, Access), Error> {
        if matches!(operation, Operation::Faults) && self.cluster.faults.is_none() {
            return Err(Error::Unsupported(
                "link faults are not enabled on this node; start it with --enable-faults",
            ));
        }
        let running = self.running.wait().await;
        // The rights of any other client are a part of the data.
        if login.caller != Caller::Root || operation.shows_data() {
            running.require_data(&self.runtime, deadline).await?;
        } else if operation.is_client_work() && !readiness::has_serving_level(&running.node) {
            let deadline = deadline.min(self.runtime.now() + LEVEL_TIME_MAX);
            // Boxed because it is large, and few requests need it.
            Box::pin(readiness::wait_for_level(&running.node, deadline)).await?;
        }

        let access = Access::new(login, is_direct, operation, &running.node);
        let checked = access.check(&running.node);
        if access.is_final(&checked, operation) {
            return checked.map(|()| (running, access));
        }
        let deadline = deadline.min(self.runtime.now() + access::CONFIRM_TIME_MAX);
        // Boxed because it is large, and few requests need it.
        let access = Box::pin(access.confirm(&running.node, operation, deadline)).await?;
        Ok((running, access))
    }

    /// Returns the client for which a call is made.
    ///
    /// # Errors
    /// [`Error::Auth`] if the call comes with the key of a user who does not exist any more. [`KvError::Denied`] if
    /// the UDP port is for members only.
    pub(crate) async fn login(&self, origin: Origin<'_>, operation: &Operation<'_>) -> Result<Login, Error> {
        let ctx = match origin {
            Origin::Call(ctx) => ctx,
            Origin::Local { context, .. } => return Ok(context.login.clone()),
        };
        // etcd's API has no such request, so a cluster that runs as etcd takes it here.
        if !matches!(operation, Operation::Follow { .. }) {
            self.check_sender(ctx)?;
        } else if ctx.identity == Identity::None {
            // Boxed because it is large, and few requests need it.
            return Box::pin(self.login_for_follow(ctx)).await;
        }
        let Identity::Node(key) = ctx.identity else { return Ok(login_of(ctx)) };
        let running = self.running.wait().await;
        readiness::check_data(&running.node)?;
        let found = running.node.look(|rows, _| login_with_key(rows, &key));
        let login = found.map_err(Error::disk)?;
        login.ok_or_else(|| Error::denied("the key belongs to no user"))
    }

    /// Returns the client of a call of `follow` without a key. Its rights are not checked yet. At a port for members only, a
    /// client or an address that the call only names does not count.
    pub(crate) async fn login_for_follow(&self, ctx: &Ctx) -> Result<Login, Error> {
        let running = self.running.wait().await;
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        running.require_data(&self.runtime, deadline).await?;
        if !self.admission.is_unproven(ctx, running) {
            return Ok(login_of(ctx));
        }

        if let Some(credentials) = Credentials::of_call(ctx) {
            let login = match self.logins().log_in(running, credentials, ctx.address.ip(), deadline).await {
                Ok(answer) => self.logins().identify(&answer.token).await?,
                Err(error) if error.auth() == Some(AuthError::NotEnabled) => Caller::Anyone.into(),
                Err(error) => return Err(error),
            };
            if login.caller != Caller::Anyone {
                return Ok(login);
            }
        }

        self.admission.check_anonymous_follow(running)?;
        Ok(Caller::Anyone.into())
    }

    /// Checks that the UDP port serves the sender of a call.
    pub fn check_sender(&self, ctx: &Ctx) -> Result<(), KvError> {
        self.admission.check_sender(ctx, self.running.get(), self.cluster.http_url.as_ref())
    }

    /// Checks that the UDP port serves the sender of an authorized request, both before and after it takes effect.
    fn check_port(&self, origin: Origin<'_>, operation: &Operation<'_>) -> Result<(), KvError> {
        let Origin::Call(ctx) = origin else { return Ok(()) };
        match operation {
            Operation::Follow { .. } => Ok(()),
            Operation::AuthChange(AuthChange::Enable) => self.admission.check_enabler(ctx),
            // The request may have waited for the node's data, which says that authentication is on.
            _ => self.check_sender(ctx),
        }
    }
}

impl Running {
    /// Returns the owner of the share of the node that a request uses.
    pub(in crate::service) fn client(&self, origin: Origin<'_>, login: &Login) -> Client {
        match &login.caller {
            Caller::User(name) if self.requires_users() => Client::user(name),
            _ => Client::Connection(origin.client_address()),
        }
    }
}

/// Admitted request.
pub struct Admitted<'a> {
    admission: &'a AdmissionState,
    /// Node that serves the request.
    pub running: &'a Running,
    method: &'static str,
    /// True for a write of keys that has come over UDP.
    is_remote_write: bool,
    /// True for a read that has come over UDP without a key.
    is_keyless_read: bool,
    pub(in crate::service) arrival: Arrival,
    pub(in crate::service) address: SocketAddr,
    pub(in crate::service) access: Access,
    /// Time at which the answer must be sent.
    pub deadline: Instant,
    /// Held until the request is answered.
    pub(in crate::service) permit: Option<Permit<'a>>,
    /// `None` if there is no audit log. It and its end are boxed, because each request is moved with all that it holds.
    audited: Option<Box<Audited>>,
}

/// Measurements of a request that is being performed.
struct Serving<'a> {
    span: tracing::Span,
    started: Instant,
    step: OpenSpan<'a>,
}

impl<'a> Admitted<'a> {
    /// Performs the request in its own span, and counts its outcome.
    pub fn serve<T, E: From<Error>>(
        self,
        work: impl Future<Output = Result<T, impl Into<Error>>>,
    ) -> impl Future<Output = Result<T, E>> {
        self.serve_as(work, |_| Answer::OK)
    }

    /// As [`Admitted::serve`]. `summarize` returns the parts of an answer for the metrics and the audit log.
    pub fn serve_as<T, E: From<Error>>(
        self,
        work: impl Future<Output = Result<T, impl Into<Error>>>,
        summarize: for<'t> fn(&'t T) -> Answer<'t>,
    ) -> impl Future<Output = Result<T, E>> {
        // Each async function around a future stores it twice. With a pointer, a request copies kilobytes less.
        self.perform(Box::pin(work), summarize)
    }

    /// Compiled for each method, so it leaves all that does not depend on `T` to other functions.
    async fn perform<T, E: From<Error>>(
        mut self,
        work: Pin<Box<impl Future<Output = Result<T, impl Into<Error>>>>>,
        summarize: for<'t> fn(&'t T) -> Answer<'t>,
    ) -> Result<T, E> {
        let serving = self.begin();
        let work = self.access.guard(&self.running.node, &self.admission.auth_changed, work);
        let mut result = work.instrument(serving.span.clone()).await;
        if self.is_keyless_read
            && let Err(error) = self.admission.check_still_open(self.running)
        {
            result = Err(error.into());
        }
        if let Some(audit) = self.end(serving, result.as_ref().map(summarize)) {
            audit.await?;
        }
        result.map_err(E::from)
    }

    fn begin(&self) -> Serving<'a> {
        let step = || TraceStep::Served { method: format!("kv.{}", self.method), caller: self.address };
        Serving {
            span: tracing::debug_span!("request", node_id = self.admission.node_id, method = self.method),
            started: self.admission.runtime.now(),
            step: self.running.node.spans().begin(step),
        }
    }

    /// Counts and logs the outcome. Returns the write to the audit log, if there is one.
    fn end<'r>(
        &mut self,
        serving: Serving<'_>,
        result: Result<Answer<'r>, &'r Error>,
    ) -> Option<BoxFuture<'r, Result<(), Error>>> {
        let runtime = &self.admission.runtime;
        let AdmissionState { counts, requests, .. } = self.admission;
        let Serving { span, started, step } = serving;

        // The audit log may take long, and is not what the turn is for.
        if let Some(mut turn) = self.permit.as_mut().and_then(|permit| permit.turn.take())
            && let Ok(answer) = &result
        {
            turn.weigh(answer.size);
        }
        let outcome = match &result {
            Ok(_) => {
                counts.answered.fetch_add(1, Ordering::Relaxed);
                "answered"
            }
            Err(error) => counts.add(error),
        };
        step.end(outcome);
        let ended = Ended {
            arrival: &self.arrival,
            started,
            at: runtime.now(),
            is_refused: result.as_ref().is_err_and(|error| error.is_definite()),
            read_size: result.as_ref().map_or(0, |answer| answer.size + answer.rest_size),
        };
        let latency_us = (ended.at - started).as_micros();
        let code = match &result {
            Ok(answer) => answer.code,
            Err(error) => error.code(),
        };
        requests.served(self.method, code, &ended);
        self.admission.slow_log.note(self.method, code, &ended, result.is_ok().then_some(&self.running.node));
        if let (true, Err(error)) = (self.is_remote_write, &result) {
            self.admission.count_failed_write(error);
        }
        match &result {
            Ok(_) => tracing::debug!(parent: &span, outcome, latency_us),
            Err(error) => tracing::debug!(parent: &span, outcome, latency_us, %error),
        }

        let audited = self.audited.take()?;
        Some(Box::pin(audited.end(runtime.clone(), result)))
    }
}

/// Number of requests since the start, by outcome.
#[derive(Debug, Default)]
pub(super) struct Counts {
    answered: AtomicU64,
    refused: AtomicU64,
    unknown: AtomicU64,
    busy: AtomicU64,
}

impl Counts {
    /// Counts an error. Returns its name in the log.
    fn add(&self, error: &Error) -> &'static str {
        let (count, word) = match error {
            Error::Store(KvError::Unknown) => (&self.unknown, "unknown"),
            Error::Store(KvError::Busy { .. }) => (&self.busy, "busy"),
            _ => (&self.refused, "refused"),
        };
        count.fetch_add(1, Ordering::Relaxed);
        word
    }

    pub(super) fn list(&self) -> Vec<(String, u64)> {
        let counts = [
            ("requests_answered", &self.answered),
            ("requests_refused", &self.refused),
            ("requests_unknown", &self.unknown),
            ("requests_busy", &self.busy),
        ];
        counts.map(|(name, count)| (name.to_owned(), count.load(Ordering::Relaxed))).to_vec()
    }
}

/// Permit for a request in flight. Dropping it releases its slot.
pub(in crate::service) struct Permit<'a> {
    in_flight: &'a AtomicUsize,
    /// Number of requests in flight, including this one.
    number: usize,
    turn: Option<Turn>,
}

impl<'a> Permit<'a> {
    fn new(in_flight: &'a AtomicUsize) -> Self {
        let number = in_flight.fetch_add(1, Ordering::Relaxed) + 1;
        Self { in_flight, number, turn: None }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_is_given_back_when_dropped() {
        let in_flight = AtomicUsize::new(0);
        let first = Permit::new(&in_flight);
        let second = Permit::new(&in_flight);
        assert_eq!((first.number, second.number), (1, 2));
        drop(first);
        drop(second);
        assert_eq!(in_flight.load(Ordering::Relaxed), 0);
    }
}
