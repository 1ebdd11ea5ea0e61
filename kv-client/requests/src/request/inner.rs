//! State that all handles and requests of one client share: the peer, the router and the sessions.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::driver::can_reach;
use rpc_core::driver::names::Resolver;
use rpc_core::peer::Peer;
use rpc_core::rpc::{CallError, CallOutcome, Code, Remote};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Notify;

use super::router::{Router, SUSPICION};
use super::session::{SessionId, Sessions};
use crate::api::{CloseRequest, Hint, KvClient, KvNodeClient};
use crate::endpoint::Endpoint;

pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout of a second probe, if only the packets of the first one were acknowledged: the node is busy.
const PROBE_TIMEOUT_BUSY: Duration = Duration::from_secs(1);
/// Timeout of the request whether a node reaches a quorum. A follower asks its leader first.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval at which a client checks whether a name must be resolved again.
const NAMES_LOOK: Duration = Duration::from_secs(1);
/// Age at which a name is always resolved again.
const NAMES_AGE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of probes at the same time.
const PROBES_MAX: usize = 8;
/// Time limit for closing the sessions of a client that was dropped.
const CLOSE_PATIENCE: Duration = Duration::from_secs(1);

pub(crate) struct Inner {
    parts: Parts,
    router: Mutex<Router>,
    sessions: Mutex<Sessions>,
    /// Nodes that are being probed, by name.
    probes: Mutex<Vec<(String, Probe)>>,
    /// Notified when a sequence is settled, because a session may have space again.
    pub(crate) room: Notify,
    /// Locked while a session is opened, so that many writers open only one.
    pub(crate) opening: tokio::sync::Mutex<()>,
}

/// Reason for a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    /// The node may have failed.
    Silent,
    /// An answer named the node as the leader.
    Leader,
    /// The node holds a write.
    Quorum,
}

/// Configuration of a client.
pub(crate) struct Parts {
    pub(crate) runtime: Runtime,
    pub(crate) peer: Peer,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) resolver: Arc<dyn Resolver>,
    /// Requests go to the leader named in answers.
    pub(crate) follow_leader: bool,
    /// The timeout also ends a transfer that makes progress.
    pub(crate) is_timeout_strict: bool,
    /// The peer is closed when the client is dropped.
    pub(crate) owns_peer: bool,
}

impl Inner {
    /// Creates the shared state of a client. Starts a task for each endpoint that is a name. The task ends
    /// when the state is dropped.
    pub(crate) fn start(parts: Parts) -> Arc<Self> {
        let mut router = Router::new(parts.endpoints.len());
        let mut names = Vec::new();
        for (index, endpoint) in parts.endpoints.iter().enumerate() {
            match endpoint.literal() {
                Some(address) => router.set_addresses(index, vec![address]),
                None => names.push((index, endpoint.to_string())),
            }
        }
        let runtime = parts.runtime.clone();
        let inner = Arc::new(Self {
            parts,
            router: Mutex::new(router),
            sessions: Mutex::default(),
            probes: Mutex::default(),
            room: Notify::new(),
            opening: tokio::sync::Mutex::new(()),
        });
        for (index, name) in names {
            runtime.spawn("client name", keep_resolved(Arc::downgrade(&inner), runtime.clone(), index, name));
        }
        inner
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.parts.runtime
    }

    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        &self.parts.endpoints
    }

    pub(crate) fn router(&self) -> MutexGuard<'_, Router> {
        self.router.lock()
    }

    pub(crate) fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock()
    }

    /// Returns any service of the node at `address`.
    pub(crate) fn service<C: From<Remote>>(&self, address: SocketAddr) -> C {
        C::from(self.parts.peer.copy_safe_remote(address))
    }

    /// Asks a node once to close a session. A session that is not closed expires.
    pub(crate) fn close_session(&self, id: SessionId, deadline: Instant) -> impl Future<Output = ()> + use<> {
        let address = self.router().choose(self.runtime().now(), &[]);
        let node = address.map(|address| self.service::<KvClient>(address));
        let request = CloseRequest { cluster: id.cluster, session: id.session };
        async move {
            if let Some(node) = node {
                let _ = node.close_session(request).deadline(deadline).once().await;
            }
        }
    }

    /// Returns the addresses of `name` (`host:port`) that this client's socket can reach.
    pub(crate) async fn resolve(&self, name: &str) -> std::io::Result<Vec<SocketAddr>> {
        let mut addresses = match name.parse::<SocketAddr>() {
            Ok(address) => vec![address],
            Err(_) => self.parts.resolver.resolve(name.to_owned()).await?,
        };
        addresses.retain(|address| can_reach(self.parts.peer.local_addr(), *address));
        // A node that listens on 0.0.0.0 does not answer on its IPv6 addresses.
        addresses.sort_by_key(SocketAddr::is_ipv6);
        Ok(addresses)
    }

    /// Updates the state of a node after an attempt has ended.
    pub(crate) fn observe<R, E>(&self, address: SocketAddr, answer: &Result<R, CallError<E>>) {
        let now = self.parts.runtime.now();
        match answer {
            Ok(_) | Err(CallError::Method(_)) => self.router().heard(address, now),
            // The node or its transport refused the request, so it is running.
            Err(CallError::Rpc(error))
                if error.origin.is_some() && error.outcome == CallOutcome::NotExecuted =>
            {
                self.router().heard(address, now);
            }
            // A busy node makes large requests wait at their sender.
            Err(CallError::Rpc(error))
                if (error.code, error.outcome) == (Code::Timeout, CallOutcome::NotExecuted)
                    && self.was_packet_heard(address, now - PROBE_TIMEOUT) => {}
            Err(CallError::Rpc(error)) if matches!(error.code, Code::Timeout | Code::ConnectionLost) => {
                self.router().silent(address, now);
            }
            // A failure on the client's side says nothing about the node.
            Err(CallError::Rpc(_)) => {}
        }
    }

    /// Uses the leader named in an answer as the preferred node, once the leader itself has answered.
    pub(crate) fn follow(self: &Arc<Self>, leader: Option<&Hint>) {
        let Some(leader) = leader.filter(|_| self.parts.follow_leader) else { return };
        if let Ok(address) = leader.address.parse() {
            let now = self.parts.runtime.now();
            let mut router = self.router();
            if router.is_preferred(address) || router.is_fresh(address, now) {
                return router.prefer(address);
            }
        }
        self.spawn_probe(leader.address.clone(), Probe::Leader);
    }

    /// Checks in the background whether the node at `address` responds, and whether it can settle writes.
    pub(crate) fn probe(self: &Arc<Self>, address: SocketAddr) {
        self.spawn_probe(address.to_string(), Probe::Silent);
        self.spawn_probe(address.to_string(), Probe::Quorum);
    }

    fn spawn_probe(self: &Arc<Self>, name: String, probe: Probe) {
        let named = (name, probe);
        {
            let mut probes = self.probes.lock();
            if probes.len() >= PROBES_MAX || probes.contains(&named) {
                return;
            }
            probes.push(named.clone());
        }
        let (inner, runtime) = (Arc::clone(self), self.parts.runtime.clone());
        self.parts.runtime.spawn("client probe", async move {
            // Resolving a name may take seconds. The probe itself has its own timeout.
            let is_found = inner.run_probe(&named.0, probe).await;
            let client = Arc::downgrade(&inner);
            drop(inner);
            if probe == Probe::Leader && !is_found {
                // Every answer names the leader, also if this client cannot reach it.
                runtime.sleep(SUSPICION).await;
            }
            if let Some(inner) = client.upgrade() {
                inner.probes.lock().retain(|other| *other != named);
            }
        });
    }

    /// Probes a node. Returns true if it is the leader that was looked for.
    async fn run_probe(&self, name: &str, probe: Probe) -> bool {
        let Ok(addresses) = self.resolve(name).await else { return false };
        for address in addresses.into_iter().take(PROBES_MAX) {
            if probe == Probe::Quorum {
                self.ask_quorum(address).await;
                continue;
            }
            let node: KvNodeClient = self.service(address);
            let version = |timeout| node.version().timeout(timeout).once();
            let begun = self.parts.runtime.now();
            let mut sign = version(PROBE_TIMEOUT).await;
            if sign.is_err() && self.was_packet_heard(address, begun) {
                sign = version(PROBE_TIMEOUT_BUSY).await;
            }
            let now = self.parts.runtime.now();
            let mut router = self.router();
            if sign.is_err() {
                router.silent(address, now);
                continue;
            }
            router.heard(address, now);
            if probe == Probe::Leader {
                router.prefer(address);
                return true;
            }
        }
        false
    }

    async fn ask_quorum(&self, address: SocketAddr) {
        let node: KvNodeClient = self.service(address);
        let reaches_quorum = match node.reaches_quorum().timeout(QUORUM_TIMEOUT).once().await {
            Ok(reaches_quorum) => reaches_quorum,
            // The node is busy, and its last answer is still valid; or it has failed, which the other probe
            // detects.
            Err(CallError::Rpc(error)) if error.code == Code::Timeout => return,
            Err(_) => false,
        };
        self.router().set_reaches_quorum(address, reaches_quorum);
    }

    /// Returns whether there is a connection to `address`. Until then, requests to it are not sent.
    pub(crate) fn is_connected(&self, address: SocketAddr) -> bool {
        self.last_heard(address).is_some()
    }

    /// Returns when the last packet from `address` arrived, if there is a connection.
    pub(crate) fn last_heard(&self, address: SocketAddr) -> Option<Instant> {
        let peers = self.parts.peer.peers();
        let connected = peers.iter().filter(|peer| peer.address == address && peer.established);
        connected.map(|peer| peer.last_seen).max()
    }

    /// Returns when a slow transfer to or from `address` last advanced.
    pub(crate) fn last_progress(&self, address: SocketAddr) -> Option<Instant> {
        self.parts.peer.last_progress(address)
    }

    pub(crate) fn is_timeout_strict(&self) -> bool {
        self.parts.is_timeout_strict
    }

    /// Returns whether any packet from `address` has arrived after `since`. A busy node still acknowledges
    /// packets.
    fn was_packet_heard(&self, address: SocketAddr, since: Instant) -> bool {
        self.parts.peer.peers().iter().any(|peer| peer.address == address && peer.last_seen > since)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let sessions = self.sessions().take_private();
        let own_peer = self.parts.owns_peer.then(|| self.parts.peer.clone());
        if sessions.is_empty() && own_peer.is_none() {
            return;
        }

        let deadline = self.runtime().now() + CLOSE_PATIENCE;
        let closes: Vec<_> = sessions.into_iter().map(|id| self.close_session(id, deadline)).collect();
        self.runtime().spawn("client close", async move {
            for close in closes {
                close.await;
            }
            if let Some(peer) = own_peer {
                peer.close().await;
            }
        });
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.parts.endpoints)
    }
}

/// Resolves the name of one endpoint again and again, until the client is dropped.
async fn keep_resolved(inner: Weak<Inner>, runtime: Runtime, index: usize, name: String) {
    let mut resolved_at: Option<Instant> = None;
    // Last problem that was logged.
    let mut logged = None;
    while let Some(inner) = inner.upgrade() {
        let is_old = resolved_at.is_none_or(|at| runtime.now() - at >= NAMES_AGE_MAX);
        if is_old || inner.router().has_silent_address(index) {
            let problem = match inner.resolve(&name).await {
                Ok(addresses) if !addresses.is_empty() => {
                    inner.router().set_addresses(index, addresses);
                    resolved_at = Some(runtime.now());
                    None
                }
                Ok(_) => Some("it has no address that this client can reach".to_owned()),
                Err(error) => Some(error.to_string()),
            };
            if let Some(error) = problem.as_ref().filter(|_| problem != logged) {
                tracing::warn!(%name, %error, "name not resolved, trying again");
            }
            logged = problem;
        }
        drop(inner);
        runtime.sleep(NAMES_LOOK).await;
    }
}
