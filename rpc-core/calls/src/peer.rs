//! A [`Peer`] is one socket that is server and client at once.
//!
//! One task drives the socket. It receives a batch of datagrams, passes it to the endpoint, and polls the
//! handler of each request once; only handlers that have to wait become tasks. Then every woken task runs
//! once before anything is sent, so that requests, responses and acknowledgements share datagrams.
//!
//! Several sockets with a task each (SO_REUSEPORT) would not make a connection faster, because it is one pair
//! of addresses and stays on one socket.

mod answered;
mod channel;
mod deadlines;
mod doorbell;
mod driver;
mod drops;
mod mounts;
mod name;
mod open;
mod path_error;
mod paths;
mod peers;
mod rerouting;
mod restores;
mod roster;
mod serving;
mod sessions;
mod sockets;
mod state;
mod waiting;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rpc_core_runtime::Runtime;
use rpc_core_runtime::driver::{DatagramSocket, canonical};
use rpc_core_transport::endpoint::{self, ConnId, Endpoint};
use rpc_core_transport::security::Security;
use rpc_core_transport::wire::close;
use tokio::sync::Notify;

use self::channel::{Link, Target};
use self::doorbell::Doorbell;
pub use self::mounts::Mounts;
use self::name::Name;
#[doc(hidden)]
pub use self::path_error::PathError;
use self::peers::OnConnect;
pub use self::roster::{EVENTS_MAX, PeerEvent, PeerEvents, PeerInfo};
use self::sockets::{OpenSocket, Sockets};
use self::state::{OnReturnPath, State};
use crate::rpc::envelope::Space;
use crate::rpc::interceptor::Interceptor;
use crate::rpc::limits::GateSnapshot;
use crate::rpc::metrics::{CallSnapshot, MethodSnapshot};
use crate::rpc::path::Path;
use crate::rpc::policy::Policy;
use crate::rpc::registry::{NameCollision, Served, Table};
use crate::rpc::retry::{Budgets, RetryPolicy};
use crate::rpc::{MethodId, Remote, Services, describe, reserved};

/// Handlers that may run at the same time on one peer. Further calls are answered with SERVER_BUSY.
pub const HANDLERS_MAX: usize = 65_536;

/// Maximum time for which latency mode polls the socket before the driver sleeps.
const SPIN_MAX: Duration = Duration::from_secs(1);

type IsOpen = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Socket with its services and connections. Cheap to clone; it runs until it is closed.
#[derive(Clone)]
pub struct Peer {
    inner: Arc<Inner>,
}

/// State shared by the handles, the channels and the driver task.
struct Inner {
    runtime: Runtime,
    local_addr: SocketAddr,
    on_connect: Option<OnConnect>,
    /// Returns true if a method, by its full name, is also served on connections above the limit.
    is_vital: fn(&str) -> bool,
    /// Returns true if peers with a node key may call a method, by its full name.
    is_open: IsOpen,
    policy: Arc<Policy>,
    /// Root path of the services on this peer and on remote ones.
    root: Path,
    budgets: Budgets,
    /// Time for which the driver always polls the socket before it sleeps.
    spin: Duration,
    state: Mutex<State>,
    /// Wakes the driver when there is something to send, or when the peer closes.
    doorbell: Doorbell,
    /// Notified when the driver has ended or a drain is complete.
    quiet: Notify,
}

impl Inner {
    /// This is a mutex of `std`, because its poison tells the driver of a panic.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Peer {
    /// Starts building a peer.
    pub fn builder(runtime: Runtime) -> Builder {
        Builder {
            runtime,
            services: Services::new(),
            config: endpoint::Config::default(),
            security: None,
            reflection: true,
            on_connect: None,
            is_vital: |_| false,
            is_open: Box::new(|_| true),
            policy: Policy::default(),
            interceptors: Vec::new(),
            spin: Duration::ZERO,
            open_socket: None,
            on_return_path: None,
        }
    }

    /// Returns the address of the socket.
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr
    }

    /// Returns the peer at `address`. Nothing is sent before the first call; after a lost connection, the
    /// next call opens a new one.
    pub fn remote(&self, address: SocketAddr) -> Remote {
        let target = Target::Address(canonical(address));
        Remote::with_root(Arc::new(Link::new(Arc::clone(&self.inner), target)), self.inner.root.clone())
    }

    /// As [`Peer::remote`], for a process that may be copied with its connections, as serverless platforms do. No call
    /// takes the answer to the call of another copy. The connection ends when the wall clock jumps, as after a restore.
    #[doc(hidden)]
    pub fn copy_safe_remote(&self, address: SocketAddr) -> Remote {
        let link = Link::new(Arc::clone(&self.inner), Target::Address(canonical(address))).copy_safe();
        Remote::with_root(Arc::new(link), self.inner.root.clone())
    }

    /// As [`Peer::remote`]. While `address` is silent, calls take the connection `back` instead. The caller must know that
    /// the same peer has opened it.
    #[doc(hidden)]
    pub fn remote_or_back(&self, address: SocketAddr, back: ConnId) -> Remote {
        let target = Target::Either { address: canonical(address), back };
        Remote::with_root(Arc::new(Link::new(Arc::clone(&self.inner), target)), self.inner.root.clone())
    }

    /// Returns the peer that belongs at `address`, over the connection `back` that it has opened, if that one works. For an address
    /// at which somebody else answers.
    #[doc(hidden)]
    pub fn remote_back(&self, address: SocketAddr, back: ConnId) -> Option<Remote> {
        let state = self.inner.lock();
        let other = state.endpoint.connection(back).filter(|_| state.endpoint.takes_calls(back))?.remote;
        state.announce_return_path(canonical(address), other);
        let link = Link::new(Arc::clone(&self.inner), Target::Connection { conn: back, address: other });
        Some(Remote::with_root(Arc::new(link), self.inner.root.clone()))
    }

    /// Returns why calls to `address` have got no answer lately, if that is known.
    #[doc(hidden)]
    pub fn path_error(&self, address: SocketAddr) -> Option<PathError> {
        self.inner.lock().paths.error(self.inner.runtime.now(), canonical(address)).cloned()
    }

    /// Returns the addresses at which calls have got no answer lately.
    #[doc(hidden)]
    pub fn silent_addresses(&self) -> Vec<SocketAddr> {
        self.inner.lock().paths.outages().collect()
    }

    /// Returns when a slow transfer of an open call to `address` last advanced.
    #[doc(hidden)]
    pub fn last_progress(&self, address: SocketAddr) -> Option<rpc_core_runtime::Instant> {
        let state = self.inner.lock();
        state.endpoint.last_progress(*state.outgoing.get(&canonical(address))?, endpoint::CallId(u64::MAX))
    }

    /// Returns the client id of the process that answers calls to `address` now.
    #[doc(hidden)]
    pub fn process_at(&self, address: SocketAddr) -> Option<u128> {
        let state = self.inner.lock();
        let address = canonical(address);
        let info = state.endpoint.connection(*state.outgoing.get(&address)?)?;
        (info.established && !state.paths.has_outage(address)).then_some(info.client_id)
    }

    /// Returns the peer behind `name` as the only remote of this peer, which is closed when the last clone of
    /// the remote is dropped.
    fn into_remote(self, name: Name) -> Remote {
        let root = self.inner.root.clone();
        let link = Link::new(Arc::clone(&self.inner), Target::Address(name.address())).owning(self, name);
        Remote::with_root(Arc::new(link), root)
    }

    /// Returns the services of the peer, which can be changed while it runs.
    pub fn services(&self) -> Mounts {
        Mounts::new(Arc::clone(&self.inner))
    }

    /// Holds back new requests that do not fit one packet, except those of the methods in `but`: they wait at
    /// their senders. `None` ends this. For a peer that has accepted as much work as its memory can hold.
    /// Requests that have begun to arrive are not affected.
    pub fn hold_requests(&self, but: Option<&[MethodId]>) {
        let but = but.map(|but| but.iter().map(|method| method.0).collect());
        self.inner.lock().endpoint.hold_requests(but);
        self.inner.doorbell.ring();
    }

    /// Refuses new calls, waits for the open ones for at most `grace`, and then closes the peer.
    pub async fn drain(&self, grace: Duration) {
        {
            let mut state = self.inner.lock();
            state.draining = true;
            state.endpoint.drain(self.inner.runtime.now());
        }
        self.inner.doorbell.ring();
        // After a timeout, the next step is the same.
        let _ = self.inner.runtime.timeout(grace, self.until(State::is_quiet)).await;
        self.close().await;
    }

    /// Closes the peer and its connections. Open calls end with an error, and handlers are dropped.
    pub async fn close(&self) {
        self.begin_close();
        self.closed().await;
    }

    /// Closes all connections and lets the driver end.
    fn begin_close(&self) {
        {
            let mut state = self.inner.lock();
            state.closing = true;
            state.endpoint.close_all(self.inner.runtime.now(), close::NORMAL, "closed");
        }
        self.inner.doorbell.ring();
    }

    /// Waits until the peer has ended: it was closed, or it has [failed](Self::failure).
    pub async fn closed(&self) {
        self.until(|state| state.ended).await;
    }

    /// Returns the reason, in one sentence, if the peer has ended by itself: its socket failed, or it found an
    /// error of its own.
    pub fn failure(&self) -> Option<String> {
        self.inner.lock().failure.clone()
    }

    /// Waits until the driver has reached this state.
    async fn until(&self, is_reached: fn(&State) -> bool) {
        loop {
            let quiet = self.inner.quiet.notified();
            if is_reached(&self.inner.lock()) {
                return;
            }
            quiet.await;
        }
    }

    /// Returns how packets are protected.
    pub fn security(&self) -> Security {
        self.inner.lock().endpoint.security().clone()
    }

    /// Returns the totals of what was sent, received, lost and dropped since the start.
    pub fn counters(&self) -> endpoint::Counters {
        self.inner.lock().endpoint.counters().clone()
    }

    /// Returns the counters of retries, and of whatever else calls did besides their first transmission.
    pub fn call_counters(&self) -> CallSnapshot {
        self.inner.policy.counters.snapshot()
    }

    /// Returns the counters and the limits of each served method, by its full name.
    pub fn method_metrics(&self) -> BTreeMap<String, (MethodSnapshot, Vec<GateSnapshot>)> {
        let methods = Arc::clone(&self.inner.lock().methods);
        let snapshot =
            |served: &Served| (served.name.to_string(), (served.metrics.snapshot(), served.gates()));
        methods.iter().map(snapshot).collect()
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Peer({})", self.inner.local_addr)
    }
}

/// Builder for [`Peer`].
pub struct Builder {
    runtime: Runtime,
    services: Services,
    config: endpoint::Config,
    reflection: bool,
    on_connect: Option<OnConnect>,
    is_vital: fn(&str) -> bool,
    is_open: IsOpen,
    policy: Policy,
    interceptors: Vec<Arc<dyn Interceptor>>,
    security: Option<Security>,
    spin: Duration,
    open_socket: Option<OpenSocket>,
    on_return_path: Option<OnReturnPath>,
}

impl Builder {
    /// Sets the services of the peer.
    #[must_use]
    pub fn services(mut self, services: Services) -> Self {
        self.services = services;
        self
    }

    /// Sets whether `rpc.ping`, `rpc.describe` and the other methods of [`describe::Reflection`] are served.
    /// Default true.
    #[must_use]
    pub fn reflection(mut self, reflection: bool) -> Self {
        self.reflection = reflection;
        self
    }

    /// Sets the limits and timers of the transport.
    #[must_use]
    pub fn config(mut self, config: endpoint::Config) -> Self {
        self.config = config;
        self
    }

    /// Sets a check for each peer that connects, which runs before any of its calls is served. On an error
    /// the connection is closed, and the peer is sent the first 256 bytes of the message. Its open calls end
    /// as not executed or unknown, as on any lost connection. The check runs in the task that drives the
    /// socket, so it must not block.
    #[must_use]
    pub fn on_connect(
        mut self,
        judge: impl Fn(&PeerInfo) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.on_connect = Some(Arc::new(judge));
        self
    }

    /// Selects the methods, by their full names, that are also served on connections above
    /// [`Config::connections_max`](endpoint::Config::connections_max): those that keep this peer and others
    /// running, as opposed to the work of clients. Default none.
    #[must_use]
    pub fn vital(mut self, is_vital: fn(&str) -> bool) -> Self {
        self.is_vital = is_vital;
        self
    }

    /// Selects the methods, by their full names, that peers with the identity
    /// [`Node`](rpc_core_transport::security::Identity::Node) may call, such as clients that
    /// [`Security::accept_clients`] accepts. Other calls of theirs are refused with [`Code::Forbidden`]. Default
    /// all.
    ///
    /// [`Code::Forbidden`]: crate::rpc::Code::Forbidden
    #[must_use]
    pub fn open_to_node_keys(mut self, is_open: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        self.is_open = Box::new(is_open);
        self
    }

    /// Sets the policy for retries.
    #[must_use]
    pub fn retries(mut self, retries: RetryPolicy) -> Self {
        self.policy.retries = retries;
        self
    }

    /// Adds an interceptor for all calls. It runs inside of those that were added before.
    #[must_use]
    pub fn interceptor(mut self, interceptor: impl Interceptor) -> Self {
        self.interceptors.push(Arc::new(interceptor));
        self
    }

    /// Sets whether requests and responses above 1 KiB are compressed (LZ4) if they shrink by a tenth.
    /// Applies to peers that support it, unless method or call say otherwise. Default false: on a fast
    /// network it costs more than it saves.
    #[must_use]
    pub fn compress(mut self, compress: bool) -> Self {
        self.policy.compress = compress;
        self
    }

    /// Sets whether callers receive the message of a handler's panic besides the error id. Default false: it
    /// may contain secrets.
    #[must_use]
    pub fn panic_messages(mut self, tell: bool) -> Self {
        self.policy.panic_messages = tell;
        self
    }

    /// Sets how packets are protected and which peers are accepted. There is no default.
    #[must_use]
    pub fn security(mut self, security: Security) -> Self {
        self.security = Some(security);
        self
    }

    /// Enables latency mode: the driver polls the socket for `spin`, at most one second, before it sleeps.
    /// Default zero: the driver then polls only while a call of its own waits for an answer and recent
    /// answers arrived within 50 microseconds. This way, calls to a near peer are answered sooner for no more
    /// processor time.
    ///
    /// Sleeping and being woken takes some tens of microseconds on each side, more than everything else in a
    /// small call on a fast network. `spin` should be a little longer than a round trip: 50 microseconds
    /// within a machine or a rack. The price is processor time: up to `spin` after everything that the peer
    /// sends or receives, and a whole core while its calls follow each other without longer pauses. An idle
    /// peer costs nothing. Other tasks of the runtime run between the polls; if the processors are busy with
    /// other work, polling only takes time from it. Sockets without support for polling
    /// ([`DatagramSocket::can_spin`]), such as those of the simulation, ignore the setting.
    #[must_use]
    pub fn latency_mode(mut self, spin: Duration) -> Self {
        self.spin = spin.min(SPIN_MAX);
        self
    }

    /// Lets the peer call a silent address from a new source port, on a socket from `open`. Only for a peer that nobody
    /// connects to.
    #[doc(hidden)]
    #[must_use]
    pub fn free_ports<S: DatagramSocket>(
        mut self,
        open: impl Fn() -> io::Result<S> + Send + Sync + 'static,
    ) -> Self {
        self.open_socket = Some(Box::new(move || Ok(Box::new(open()?))));
        self
    }

    /// Sets a function that is told the two addresses of a peer before [`Peer::remote_or_back`] uses the second one. It must
    /// not use this peer.
    #[doc(hidden)]
    #[must_use]
    pub fn on_return_path(mut self, hook: impl Fn(SocketAddr, SocketAddr) + Send + Sync + 'static) -> Self {
        self.on_return_path = Some(Box::new(hook));
        self
    }

    /// Starts the peer on `socket`.
    ///
    /// # Errors
    /// When two methods share one wire id, or [`Builder::security`] was not called.
    pub fn start(mut self, socket: impl DatagramSocket) -> Result<Peer, StartError> {
        let security = self.security.take().ok_or(StartError::NoSecurity)?;
        Ok(self.start_with(security, Box::new(socket))?)
    }

    /// Starts the peer on `socket` without encryption: packets only have a checksum.
    ///
    /// # Errors
    /// When two methods share one wire id, or one has the name of a built-in method.
    pub fn start_insecure(self, socket: impl DatagramSocket) -> Result<Peer, NameCollision> {
        self.start_with(Security::insecure(), Box::new(socket))
    }

    /// Starts the peer. The socket is a trait object, so that the driver is compiled once and not by each
    /// crate.
    fn start_with(self, security: Security, socket: Box<dyn DatagramSocket>) -> Result<Peer, NameCollision> {
        let Self {
            runtime,
            services,
            config,
            reflection,
            on_connect,
            is_vital,
            is_open,
            spin,
            mut policy,
            interceptors,
            open_socket,
            on_return_path,
            ..
        } = self;
        policy.interceptors = interceptors.into();
        policy.space = Space::new(config.message_size_max);
        let random = runtime.clone();
        let (epoch, client_id) = (runtime.random_u64(), security.client_id(runtime.random_u128()));
        let endpoint =
            Endpoint::new(config, security, epoch, client_id, Box::new(move || random.random_u64()));
        let inner = Arc::new(Inner {
            runtime: runtime.clone(),
            local_addr: socket.local_addr(),
            root: Path::root(),
            budgets: Budgets::new(policy.retries),
            policy: Arc::new(policy),
            on_connect,
            is_vital,
            is_open,
            spin,
            state: Mutex::new(State::new(
                endpoint,
                Table::default().with(&services)?.with(&reserved::services())?,
                on_return_path,
            )),
            doorbell: Doorbell::default(),
            quiet: Notify::new(),
        });
        let peer = Peer { inner: Arc::clone(&inner) };
        if reflection {
            let described = Arc::clone(&inner);
            let methods = move || described.lock().methods.catalogue();
            peer.services().merge(describe::services(methods))?;
        }
        runtime.spawn("peer driver", driver::run(driver::Driven(inner), Sockets::new(socket, open_socket)));
        Ok(peer)
    }
}

/// Reason why a peer does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// Two methods share one wire id.
    #[error("{0}")]
    NameCollision(NameCollision),
    /// [`Builder::security`] was not called.
    #[error("no security was chosen (Builder::security, or start_insecure)")]
    NoSecurity,
}

impl From<NameCollision> for StartError {
    fn from(collision: NameCollision) -> Self {
        Self::NameCollision(collision)
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("services", &self.services).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
