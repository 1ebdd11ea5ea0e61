//! Accepts connections, serves HTTP on them, and closes them at shutdown.
//!
//! This module leaves the meaning of a request to the router.

mod facts;
mod platform;
mod sockets;
mod streams;
mod tasks;

use std::future::{Future, pending};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::Builder;
use kv_server_cluster::server::LocalServer;
use rpc_core::driver::system;
use rpc_core::runtime::{BoxFuture, Runtime, Task};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SetOnce};
use tokio_rustls::TlsAcceptor;

use self::facts::Facts;
use self::sockets::Sockets;
pub(crate) use self::sockets::tcp_socket;
pub use self::streams::serve_streams;
pub use self::tasks::Tasks;
use crate::config::{Access, Address, Config};
use crate::conn::authority::Repaired;
use crate::conn::buffered::Buffered;
use crate::conn::link::Link;
use crate::conn::meter::Metered;
use crate::conn::order::after_streams;
use crate::conn::outbox::Outbox;
use crate::conn::pace::Paced;
use crate::etcd;
use crate::memory::budget::{Budget, Charge, Full, Share};
use crate::memory::limits::{
    CONNECTION_COST, CONNECTION_REQUESTS_MAX, HANDSHAKE_COST, HEAD_SIZE_MAX, HTTP2_COST, Limits, MEMORY_MIN,
    MONITORING_CONNECTIONS_MAX, MONITORING_MEMORY, TLS_COST, UNSENT_SIZE_MAX, connection_window,
    stream_window,
};
use crate::memory::sockets::SocketMemory;
use crate::metrics::grpc_counts::GrpcCounts;
use crate::metrics::traffic::Traffic;
use crate::request::gateway::{Gateway, Site};
use crate::request::guard::Guard;
use crate::router::{CountedReply, Router};
use crate::tls::clients::{ClientAuthorities, ClientCertificate, log_failed_handshake};
use crate::tls::{self, ServedCertificate};

/// Time in which open requests may end after the port is closed.
const GRACE: Duration = Duration::from_secs(2);
/// Maximum time of a TLS handshake.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// Time without a request after which a connection is closed. It is also the time for the headers of a
/// request.
const IDLE_TIME_MAX: Duration = Duration::from_secs(75);
/// Time after which the kernel or HTTP/2 checks whether the peer of a silent connection is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// Time in which a client of HTTP/2 must answer that check. The ping waits behind all that a slow client has yet to read.
const PING_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum number of connections above the limit, on which all requests are refused. Further ones are
/// dropped.
const REFUSED_CONNECTIONS_MAX: usize = 32;
/// Pause after a connection could not be accepted, for example because the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time between two reports to the memory budget of the node.
const SETTLE_INTERVAL: Duration = Duration::from_millis(250);

/// Open HTTP port.
#[derive(Debug)]
pub struct Serving {
    addresses: Vec<Address>,
    url: String,
    certificate: Option<Arc<ServedCertificate>>,
    task: Task<()>,
}

impl Serving {
    /// Returns the address of the port.
    pub fn address(&self) -> SocketAddr {
        self.addresses[0].socket
    }

    /// Returns all addresses of the port.
    pub fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Returns the URL at which clients reach the port.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the certificate of the port, which can be replaced; `None` without TLS.
    pub fn certificate(&self) -> Option<Arc<ServedCertificate>> {
        self.certificate.clone()
    }

    /// Waits until the port is closed and its requests have ended.
    pub async fn ended(self) {
        // An error means that the runtime has ended, and the port with it.
        let _ = self.task.await;
    }
}

/// Opens the HTTP port of `node`, and serves it until `shutdown` completes. Must be called in a tokio runtime with
/// timers and I/O, on which all of its work runs.
///
/// # Errors
/// Fails if the port cannot be opened, or if the configuration is not valid. The error is one sentence.
pub fn serve_node(config: Config, node: LocalServer, shutdown: BoxFuture<()>) -> io::Result<Serving> {
    let tokio = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
    serve_node_in(system::runtime(tokio).into(), config, node, shutdown)
}

/// Runtimes of a port. They have the same clock, and run their tasks in tokio runtimes with timers and I/O.
#[derive(Clone, Debug)]
pub struct Runtimes {
    /// Starts the task of each connection. It may move that task between tokio runtimes.
    pub connections: Runtime,
    /// For all other work, including the requests of a connection.
    pub work: Runtime,
}

impl From<Runtime> for Runtimes {
    fn from(runtime: Runtime) -> Self {
        Self { connections: runtime.clone(), work: runtime }
    }
}

/// As [`serve_node`], in other runtimes. The current one only watches the listening sockets.
///
/// # Errors
/// As [`serve_node`].
pub fn serve_node_in(
    runtimes: Runtimes,
    config: Config,
    node: LocalServer,
    shutdown: BoxFuture<()>,
) -> io::Result<Serving> {
    let limits = limits_of(&config);
    open(runtimes, config, limits, node, shutdown)
}

/// Returns the number of descriptors that a port may take besides those of [`Config::connections`].
pub fn further_descriptors(config: &Config) -> usize {
    let of_unix = config.unix_addresses.iter().map(|address| address.access);
    let listeners: Vec<Access> =
        config.all_addresses().iter().map(|address| address.access).chain(of_unix).collect();
    let has_monitoring = listeners.iter().any(|access| access.is_monitoring());
    let monitoring = if has_monitoring { MONITORING_CONNECTIONS_MAX + REFUSED_CONNECTIONS_MAX } else { 0 };
    listeners.len() + REFUSED_CONNECTIONS_MAX + monitoring
}

fn limits_of(config: &Config) -> Limits {
    Limits { connections: config.connections, memory: config.memory.max(MEMORY_MIN) }
}

/// As [`serve_node_in`], with any limits.
pub(crate) fn open(
    runtimes: Runtimes,
    mut config: Config,
    limits: Limits,
    node: LocalServer,
    shutdown: BoxFuture<()>,
) -> io::Result<Serving> {
    let (mut clients, mut monitoring) = (Sockets::default(), Sockets::default());
    config.addresses = config.all_addresses();
    for address in &mut config.addresses {
        let sockets = if address.access.is_monitoring() { &mut monitoring } else { &mut clients };
        address.socket = sockets.listen(*address)?;
    }
    for address in &config.unix_addresses {
        let sockets = if address.access.is_monitoring() { &mut monitoring } else { &mut clients };
        sockets.listen_unix(address)?;
    }
    let monitoring = (!monitoring.is_empty()).then_some(monitoring);
    start(runtimes, config, limits, node, Listeners { clients, monitoring }, shutdown)
}

/// Sources of the connections of a port.
struct Listeners<L> {
    clients: L,
    monitoring: Option<L>,
}

/// Serves the connections of `listeners`, whose addresses are those in `config`.
fn start(
    Runtimes { connections: starter, work: runtime }: Runtimes,
    config: Config,
    limits: Limits,
    node: LocalServer,
    listeners: Listeners<impl Listener>,
    shutdown: BoxFuture<()>,
) -> io::Result<Serving> {
    let addresses = config.all_addresses();
    if config.token.as_ref().is_some_and(|token| !is_header(token)) {
        return Err(invalid(
            "the token of the HTTP port must have at least one character, and only visible ASCII",
        ));
    }
    let certificate = config.tls.as_ref().map(ServedCertificate::new).transpose()?.map(Arc::new);
    let authorities = config.client_authorities;
    if authorities.is_some() && certificate.is_none() {
        return Err(invalid("the HTTP port needs a TLS certificate to ask clients for theirs"));
    }
    let tls = certificate
        .clone()
        .map(|it| tls::acceptor(it, authorities.clone(), &config.tls_rules))
        .transpose()?;
    let of_unix = config.unix_addresses.iter().map(|address| address.access);
    if tls.is_none() && addresses.iter().map(|address| address.access).chain(of_unix).any(Access::has_tls) {
        return Err(invalid("the HTTP port needs a TLS certificate for its address with TLS"));
    }
    let closing = Arc::new(SetOnce::new());
    let guard =
        |is_tls| Guard::new(config.token.clone(), config.hosts.clone(), is_tls).with_url(config.url.clone());
    let site = Site {
        progress_interval: config.progress_interval,
        strict_auth: config.strict_auth,
        split_horizon: config.split_horizon,
        txn_ops_max: config.max_txn_ops.min(Config::MAX_TXN_OPS_MAX),
        request_size_max: config.max_request_bytes.min(Config::MAX_REQUEST_BYTES_MAX),
        plain_guard: guard(false),
        tls_guard: guard(true)
            .with_certificates(authorities.is_some())
            .with_certificate_users(config.tls_rules.has_certificate_users),
        url: config.url.clone().unwrap_or_else(|| default_url(&addresses)),
    };
    let url = site.url.clone();
    let facts = Facts { certificate: certificate.clone(), authorities: authorities.clone() };
    let traffic = Traffic::new(GrpcCounts::new(runtime.clone(), etcd::grpc_methods()), Box::new(facts));
    let gateway = Arc::new(Gateway::new(node, runtime.clone(), site, limits, traffic, Arc::clone(&closing)));
    let watched = Arc::clone(&gateway);
    runtime.spawn("http load", async move { watched.members.watch_load(watched.closing()).await });
    let watched = Arc::clone(&gateway);
    runtime.spawn("http leader", async move {
        let has_leader = || watched.has_leader();
        watched.leader.watch(&watched.runtime, has_leader, watched.closing()).await;
    });
    if let Some(settle) = config.settle_memory {
        let watched = Arc::clone(&gateway);
        runtime.spawn("http memory", async move {
            while watched.runtime.timeout(SETTLE_INTERVAL, watched.closing()).await.is_err() {
                watched.budget.set_room(settle(watched.budget.used()));
            }
        });
    }
    let router = Arc::new(Router::new(Arc::clone(&gateway)));
    let connections = |budget: Budget, slots_max| Connections {
        runtime: runtime.clone(),
        starter: starter.clone(),
        sockets: SocketMemory::new(budget.clone()),
        budget,
        node: gateway.node.clone(),
        router: Arc::clone(&router),
        tls: tls.clone(),
        authorities: authorities.clone(),
        slots: Arc::new(Semaphore::new(slots_max)),
        slots_max,
        crowding: Notify::new(),
        closing: Arc::clone(&closing),
    };
    let clients = connections(gateway.budget.clone(), limits.connections).serve(listeners.clients);
    // Probes and scrapes have their own places and memory, so that neither side can crowd out the other.
    let monitoring = listeners.monitoring.map(|listener| {
        let budget = Budget::new(runtime.clone(), MONITORING_MEMORY);
        connections(budget, MONITORING_CONNECTIONS_MAX).serve(listener)
    });
    let task = runtime.spawn("http port", async move {
        let close = async {
            shutdown.await;
            closing.set(()).expect("a port closes once");
        };
        tokio::join!(biased; close, OptionFuture::from(monitoring), clients);
    });
    Ok(Serving { addresses, url, certificate, task })
}

/// Returns the URL of the first address for clients. One that other machines can reach is preferred.
fn default_url(addresses: &[Address]) -> String {
    let rank = |address: &&Address| (address.access.is_monitoring(), address.socket.ip().is_loopback());
    let url = |Address { socket, access }: &Address| {
        format!("http{}://{socket}", if access.has_tls() { "s" } else { "" })
    };
    addresses.iter().min_by_key(rank).map(url).unwrap_or_default()
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

fn is_header(token: &str) -> bool {
    !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic())
}

/// New connection.
struct Accepted<S> {
    stream: S,
    client: SocketAddr,
    /// Access of the address at which it has arrived.
    access: Access,
}

/// Source of connections: a socket, or a simulation.
trait Listener: Send + 'static {
    type Stream: Send + 'static;

    /// Waits for the next connection.
    fn next(&mut self) -> impl Future<Output = io::Result<Accepted<Self::Stream>>> + Send;

    /// Serves a connection until it ends.
    fn serve(
        connections: &Connections,
        stream: Self::Stream,
        link: &Arc<Link>,
    ) -> impl Future<Output = ()> + Send;
}

/// Server of the connections that share places and a budget.
struct Connections {
    runtime: Runtime,
    /// See [`Runtimes::connections`].
    starter: Runtime,
    budget: Budget,
    sockets: SocketMemory,
    node: LocalServer,
    router: Arc<Router>,
    tls: Option<TlsAcceptor>,
    authorities: Option<Arc<ClientAuthorities>>,
    /// Places for connections, and their number.
    slots: Arc<Semaphore>,
    slots_max: usize,
    /// Signal that few places are left.
    crowding: Notify,
    /// Set when the port closes.
    closing: Arc<SetOnce<()>>,
}

/// Place and memory of a connection. One above the limits has a place among the refused ones, and no charge.
struct Admission {
    _slot: OwnedSemaphorePermit,
    charge: Option<Charge>,
    /// Taken in advance, because a connection can no longer be refused when its protocol is known.
    http2_charge: Option<Charge>,
}

impl Connections {
    async fn serve<L: Listener>(self, mut listener: L) {
        let connections = Arc::new(self);
        let refused = Arc::new(Semaphore::new(REFUSED_CONNECTIONS_MAX));
        loop {
            let accepted = tokio::select! {
                biased;
                () = connections.closing.wait() => break,
                accepted = listener.next() => accepted,
            };
            let accepted = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "HTTP connection not accepted");
                    connections.runtime.sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let admission = connections.admit(accepted.client, accepted.access).or_else(|| {
                Some(Admission {
                    _slot: Arc::clone(&refused).try_acquire_owned().ok()?,
                    charge: None,
                    http2_charge: None,
                })
            });
            if connections.is_crowded() {
                connections.crowding.notify_waiters();
            }
            if let Some(admission) = admission {
                let connection = Arc::clone(&connections).connection::<L>(accepted, admission);
                connections.starter.spawn("http connection", connections.runtime.enter(connection));
            }
        }
        drop(listener);
        let _ = connections
            .runtime
            .timeout(GRACE, connections.slots.acquire_many(connections.slots_max as u32))
            .await;
    }

    /// Returns `None` if there are too many connections, or if the budget has no room for another one.
    fn admit(&self, address: SocketAddr, access: Access) -> Option<Admission> {
        let slot = Arc::clone(&self.slots).try_acquire_owned().ok()?;
        let cost = CONNECTION_COST + if access.has_tls() { TLS_COST } else { 0 };
        let charge = self.budget.take(Share::Connections, address, cost).ok()?;
        let http2_charge = self.budget.take(Share::Connections, address, HTTP2_COST).ok()?;
        Some(Admission { _slot: slot, charge: Some(charge), http2_charge: Some(http2_charge) })
    }

    fn is_crowded(&self) -> bool {
        self.slots.available_permits() <= self.slots_max / 8
    }

    /// Waits until few places for connections are left.
    async fn crowded(&self) {
        loop {
            let signal = self.crowding.notified();
            if self.is_crowded() {
                return;
            }
            signal.await;
        }
    }

    async fn connection<L: Listener>(
        self: Arc<Self>,
        Accepted { stream, client: address, access }: Accepted<L::Stream>,
        admission: Admission,
    ) {
        let link = Arc::new(Link::new(self.budget.clone(), address, access, admission.charge.is_some()));
        link.set_http2_charge(admission.http2_charge);
        // The set polls its future only when that was woken. Otherwise each request would renew these waits, under locks
        // that all connections share.
        let mut unwanted = FuturesUnordered::from_iter([self.unwanted(&link)]);
        tokio::select! {
            biased;
            () = L::serve(&self, stream, &link) => {}
            _ = unwanted.next() => {}
        }
    }

    /// Completes when the port must close a connection at once.
    async fn unwanted(&self, link: &Link) {
        let address = link.address;
        tokio::select! {
            biased;
            () = self.displaced(link) => tracing::debug!(%address, "HTTP connection closed to make room"),
            () = link.reader.evicted() => {
                tracing::info!(%address, "HTTP connection closed: it takes no answers, and others need their memory");
            }
            () = self.budget.recalled() => tracing::info!(%address, "HTTP connection closed: the node needs its memory"),
            () = self.node.removed(), if !self.node.is_removed() => {}
        }
    }

    /// Completes when a connection must make room for others: it has had time to log in and has not done so,
    /// the port has not worked for it since the last look, and places or memory are short.
    async fn displaced(&self, link: &Link) {
        while !link.has_logged_in() {
            self.budget.stall_time().await;
            tokio::select! {
                biased;
                () = self.crowded() => {}
                () = self.budget.shortage(Share::Connections) => {}
                () = self.budget.shortage(Share::Guests) => {}
            }
            if !link.has_logged_in() && !link.was_served() {
                return;
            }
        }
        pending().await
    }

    async fn handshake_and_requests(&self, stream: Buffered, link: &Arc<Link>) {
        let Some(tls) = self.tls.as_ref().filter(|_| link.access.has_tls()) else {
            return self.requests(stream, link, None).await;
        };
        // Connections above the limits are few, and not charged.
        let cost = if link.is_admitted { HANDSHAKE_COST } else { 0 };
        let handshake = async {
            let _charge = match link.take(Share::Connections, cost) {
                Err(Full) => self.budget.reserve(Share::Connections, link.address, cost).await,
                taken => taken,
            };
            tls.accept(stream).await
        };
        match self.runtime.timeout(HANDSHAKE_TIME_MAX, handshake).await {
            Ok(Ok(stream)) => {
                let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
                let judge = |it: &Arc<ClientAuthorities>| it.judge(shown, self.runtime.wall_ms());
                let certificate = self.authorities.as_ref().and_then(judge);
                self.requests(stream, link, certificate).await;
            }
            Ok(Err(error)) => log_failed_handshake(link.address, &error, self.runtime.wall_ms()),
            Err(_) => tracing::debug!("TLS handshake took too long"),
        }
    }

    async fn requests<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        &self,
        stream: T,
        link: &Arc<Link>,
        certificate: Option<ClientCertificate>,
    ) {
        let service = Requests { router: Arc::clone(&self.router), link: Arc::clone(link), certificate };
        let backlog = self.budget.limit(Share::Backlog);
        let tasks = Tasks::new(self.runtime.clone());
        let mut builder = Builder::new(tasks.clone());
        builder
            .http1()
            .timer(tasks.clone())
            .header_read_timeout(IDLE_TIME_MAX)
            .max_buf_size(HEAD_SIZE_MAX)
            .http2()
            .timer(tasks)
            .keep_alive_interval(PROBE_INTERVAL)
            .keep_alive_timeout(PING_TIME_MAX)
            // The router adds it, except for gRPC.
            .auto_date_header(false)
            .max_concurrent_streams(CONNECTION_REQUESTS_MAX)
            .initial_connection_window_size(connection_window(backlog) as u32)
            .initial_stream_window_size(stream_window(backlog) as u32)
            .max_send_buf_size(UNSENT_SIZE_MAX)
            // By default, 20 canceled requests at once end the connection with all its streams.
            .max_pending_accept_reset_streams(CONNECTION_REQUESTS_MAX as usize)
            .max_header_list_size(HEAD_SIZE_MAX as u32);
        if self.node.is_removed() {
            // Clients of gRPC leave a server out only if they cannot connect to it. Those of HTTP/1 get status 503.
            builder = builder.http1_only();
        }
        let stream = Repaired::new(Paced::new(stream, self.runtime.clone(), link.socket.get().cloned()));
        let outbox = Outbox::new(Metered::new(stream, Arc::clone(link)));
        let mut connection = pin!(builder.serve_connection(TokioIo::new(outbox.clone()), service));
        let ended = tokio::select! {
            biased;
            ended = after_streams(link, outbox.run(connection.as_mut())) => ended,
            () = self.closing.wait() => {
                connection.as_mut().graceful_shutdown();
                outbox.run(connection.as_mut()).await
            }
        };
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "HTTP connection ended early"),
            Err(error) => tracing::debug!(%error, "HTTP connection cannot be written"),
        }
    }
}

/// Receiver of the requests on one connection.
struct Requests {
    router: Arc<Router>,
    link: Arc<Link>,
    certificate: Option<ClientCertificate>,
}

impl Service<Request<Incoming>> for Requests {
    type Response = CountedReply;
    type Error = Full;
    type Future = BoxFuture<Result<CountedReply, Full>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        if let Some(certificate) = &self.certificate {
            request.extensions_mut().insert(certificate.clone());
        }
        self.router.accept(request, &self.link)
    }
}
