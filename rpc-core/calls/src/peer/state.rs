//! State of a peer behind its lock: the endpoint, waiting callers and running handlers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rpc_core_runtime::{Abort, Instant, Runtime};
use rpc_core_transport::endpoint::{CallId, ConnId, Endpoint};

use super::drops::Reports;
use super::paths::Paths;
use super::restores::Restores;
use super::roster::Roster;
use super::waiting::Waiting;
use crate::rpc::dispatch::Response;
use crate::rpc::registry::Table;
use crate::rpc::session::Session;
use crate::rpc::{CallOutcome, CallTag, Code, RpcError};

/// Time after which a caller that was refused because of a limit may retry.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Is told the address of a silent peer, and the other one at which it is called instead.
pub(super) type OnReturnPath = Box<dyn Fn(SocketAddr, SocketAddr) + Send + Sync>;

/// State that changes while a peer runs.
pub(super) struct State {
    pub(super) endpoint: Endpoint,
    /// Methods that are served; replaced as a whole.
    pub(super) methods: Arc<Table>,
    /// Connections that this side opened.
    pub(super) outgoing: BTreeMap<SocketAddr, ConnId>,
    /// Trouble with the addresses of those connections.
    pub(super) paths: Paths,
    pub(super) on_return_path: Option<OnReturnPath>,
    /// Limits for the log lines about lost batches, and about failed sends.
    pub(super) batch_reports: Reports,
    pub(super) send_reports: Reports,
    /// Callers that wait for an answer.
    pub(super) waiting: Waiting,
    /// Running handlers.
    pub(super) serving: BTreeMap<(ConnId, CallId), Abort>,
    /// Sessions of the connections that carry services or streams.
    pub(super) sessions: BTreeMap<ConnId, Arc<Session>>,
    /// Sessions of lost connections, which must be ended without the lock.
    pub(super) lost_sessions: Vec<(Arc<Session>, RpcError)>,
    pub(super) restores: Restores,
    pub(super) roster: Roster,
    pub(super) draining: bool,
    pub(super) closing: bool,
    pub(super) ended: bool,
    /// Reason why the driver ended although nobody closed the peer.
    pub(super) failure: Option<String>,
}

impl State {
    pub(super) fn new(endpoint: Endpoint, methods: Table, on_return_path: Option<OnReturnPath>) -> Self {
        Self {
            endpoint,
            methods: Arc::new(methods),
            outgoing: BTreeMap::new(),
            paths: Paths::default(),
            on_return_path,
            batch_reports: Reports::default(),
            send_reports: Reports::default(),
            waiting: Waiting::default(),
            serving: BTreeMap::new(),
            sessions: BTreeMap::new(),
            lost_sessions: Vec::new(),
            restores: Restores::default(),
            roster: Roster::new(),
            draining: false,
            closing: false,
            ended: false,
            failure: None,
        }
    }

    /// Returns the connection that this side has opened to `address`; opens one if there is none.
    pub(super) fn outgoing_to(&mut self, address: SocketAddr, now: Instant) -> ConnId {
        *self.outgoing.entry(address).or_insert_with(|| self.endpoint.connect(now, address))
    }

    /// Answers a call of a peer. A large response for which there is no room is replaced by an error.
    ///
    /// `tag` is that of the request. A refusal needs none, because it holds for every request with this call number.
    pub(super) fn answer(
        &mut self,
        conn: ConnId,
        call: CallId,
        tag: Option<CallTag>,
        mut response: Response,
    ) {
        if !self.endpoint.has_room(response.body.len()) {
            let message = format!("no room for the answer of {} bytes beside others", response.body.len());
            let error =
                RpcError::new(Code::ServerBusy, CallOutcome::Executed, message).retry_after(RETRY_AFTER);
            response = Response::refusal(&error);
        }
        let Response { status, form, body } = response;
        let (form, body) = match tag {
            Some(tag) => tag.attach(form, body),
            None => (form, body),
        };
        self.endpoint.respond(conn, call, status, form, body);
    }

    /// Returns whether no call is open in either direction and nothing is unacknowledged. Connections with a
    /// silent peer do not count: that peer was killed or cut off.
    pub(super) fn is_quiet(&self) -> bool {
        let is_silent = |conn: &ConnId| self.endpoint.is_silent(*conn);
        let served = || self.serving.keys().all(|(conn, _)| is_silent(conn));
        let notified = || self.sessions.iter().all(|(conn, session)| session.is_quiet() || is_silent(conn));
        self.ended || (self.waiting.is_empty() && served() && self.endpoint.is_idle() && notified())
    }

    /// Abandons the connections that a copy of this process may have used. Returns true if the driver has to report them.
    #[inline]
    pub(super) fn end_if_restored(&mut self, runtime: &Runtime, now: Instant) -> bool {
        if !self.restores.is_watching() {
            return false;
        }
        let Some(outdated) = self.restores.take_outdated(&self.endpoint, runtime, now) else { return false };
        self.outgoing.retain(|_, conn| !outdated.contains(conn));
        for conn in outdated {
            self.endpoint.abandon(now, conn);
        }
        true
    }
}
