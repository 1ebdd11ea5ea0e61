//! Connections: from the listening socket to the requests on it, and the end of all of them.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use kv_client::{Client, Endpoint};
use rpc_core::driver::system;
use rpc_core::runtime::{BoxFuture, Runtime, Task};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_rustls::TlsAcceptor;

use crate::clients::{ClientAuthorities, ClientCertificate, log_failed_handshake};
use crate::config::Config;
use crate::gateway::{Gateway, Site, closed};
use crate::guard::Guard;
use crate::limits::{
    CONNECTION_REQUESTS_MAX, CONNECTION_UNREAD_SIZE_MAX, HEAD_SIZE_MAX, Limits, UNREAD_SIZE_MAX,
    UNSENT_SIZE_MAX,
};
use crate::outbox::Outbox;
use crate::pace::Paced;
use crate::router::Router;
use crate::store::Store;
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
/// Maximum number of connections above the limit, on which all requests are refused. Further ones are
/// dropped.
const REFUSED_CONNECTIONS_MAX: usize = 32;
/// Pause after a connection could not be accepted, for example because the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Open HTTP port.
#[derive(Debug)]
pub struct Serving {
    address: SocketAddr,
    url: String,
    certificate: Option<Arc<ServedCertificate>>,
    task: Task<()>,
}

impl Serving {
    /// Returns the address of the port.
    pub fn address(&self) -> SocketAddr {
        self.address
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

/// Opens the HTTP port, and serves it until `shutdown` completes. Must be called in a tokio runtime with
/// timers and I/O, on which all of its work runs.
///
/// The first endpoint of `client` must be the address of the node to which the port belongs. The client must
/// allow [`kv_client::CALLS_MAX`] open calls, because each watch has one.
///
/// # Errors
/// Fails if the port cannot be opened, or if the configuration is not valid. The error is one sentence.
pub fn serve(
    config: Config,
    client: Client,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Serving> {
    serve_until(config, client, Box::pin(shutdown))
}

/// As [`serve`]. It is not generic, so that the port is compiled with this crate, and not again with each program.
#[inline(never)]
fn serve_until(config: Config, client: Client, shutdown: BoxFuture<()>) -> io::Result<Serving> {
    if client.endpoints().first().and_then(Endpoint::literal).is_none() {
        return Err(invalid(
            "the first endpoint of the HTTP port's client must be the IP address of its node",
        ));
    }
    let limits = Limits { connections: config.connections, ..Limits::default() };
    open(config, limits, client, shutdown)
}

/// As [`serve`], for any store.
pub(crate) fn open<S: Store>(
    config: Config,
    limits: Limits,
    store: S,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Serving> {
    let tokio = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
    let runtime = system::runtime(tokio);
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
    let tls = certificate.clone().map(|it| tls::acceptor(it, authorities.clone())).transpose()?;
    let listener = listen(config.listen)?;
    let address = listener.local_addr()?;
    let (close, closing) = watch::channel(false);
    let site = Site {
        guard: Guard::new(config.token, config.hosts, tls.is_some())
            .with_url(config.url.clone())
            .with_certificates(authorities.is_some()),
        url: config
            .url
            .unwrap_or_else(|| format!("http{}://{address}", if tls.is_some() { "s" } else { "" })),
        metrics: config.metrics,
        data_size: config.data_size,
        local_read: config.local_read,
        event_clusters: config.event_clusters,
        folder: config.folder,
        compactions: config.compactions,
        users: config.users,
        starting: config.starting,
    };
    let url = site.url.clone();
    let gateway = Arc::new(Gateway::new(store, runtime.clone(), site, limits, closing.clone()));
    let watched = Arc::clone(&gateway);
    runtime.spawn("http load", async move { watched.members.watch_load(watched.closing()).await });
    let watched = Arc::clone(&gateway);
    runtime.spawn("http leader", async move {
        let has_leader = || watched.has_leader();
        watched.leader.watch(&watched.runtime, has_leader, watched.closing()).await;
    });
    let router = Arc::new(Router::new(gateway, limits));
    let connections = Connections { runtime: runtime.clone(), router, tls, authorities, closing };
    let slots = Arc::new(Semaphore::new(limits.connections));
    let task = runtime.spawn("http port", connections.serve(listener, slots, close, shutdown));
    Ok(Serving { address, url, certificate, task })
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

fn is_header(token: &str) -> bool {
    !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic())
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = StdListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    });
    listener.map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::AddrInUse => "another program uses it".to_owned(),
            _ => error.to_string(),
        };
        io::Error::new(error.kind(), format!("the HTTP port {address} cannot be opened: {why}"))
    })
}

/// Server of all connections.
struct Connections<S> {
    runtime: Runtime,
    router: Arc<Router<S>>,
    tls: Option<TlsAcceptor>,
    authorities: Option<Arc<ClientAuthorities>>,
    closing: watch::Receiver<bool>,
}

impl<S: Store> Connections<S> {
    async fn serve(
        self,
        listener: TcpListener,
        slots: Arc<Semaphore>,
        close: watch::Sender<bool>,
        shutdown: impl Future<Output = ()> + Send,
    ) {
        let connections = Arc::new(self);
        let refused = Arc::new(Semaphore::new(REFUSED_CONNECTIONS_MAX));
        let limit = slots.available_permits() as u32;
        let mut shutdown = pin!(shutdown);
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut shutdown => break,
                accepted = listener.accept() => accepted,
            };
            let stream = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "HTTP connection not accepted");
                    connections.runtime.sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let slot = Arc::clone(&slots).try_acquire_owned();
            let is_admitted = slot.is_ok();
            if let Ok(slot) = slot.or_else(|_| Arc::clone(&refused).try_acquire_owned()) {
                let connection = Arc::clone(&connections).connection(stream, is_admitted, slot);
                connections.runtime.spawn("http connection", connection);
            }
        }
        drop(listener);
        // Fails only if there are no connections.
        let _ = close.send(true);
        let _ = connections.runtime.timeout(GRACE, slots.acquire_many(limit)).await;
    }

    async fn connection(
        self: Arc<Self>,
        (stream, address): (TcpStream, SocketAddr),
        is_admitted: bool,
        _slot: OwnedSemaphorePermit,
    ) {
        let keepalive = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL);
        let options =
            SockRef::from(&stream).set_tcp_keepalive(&keepalive).and_then(|()| stream.set_nodelay(true));
        if let Err(error) = options {
            tracing::debug!(%error, "options of an HTTP connection not set");
        }
        match &self.tls {
            None => self.requests(stream, address, None, is_admitted).await,
            Some(tls) => match self.runtime.timeout(HANDSHAKE_TIME_MAX, tls.accept(stream)).await {
                Ok(Ok(stream)) => {
                    let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
                    let judge = |it: &Arc<ClientAuthorities>| it.judge(shown, self.runtime.wall_ms());
                    let certificate = self.authorities.as_ref().and_then(judge);
                    self.requests(stream, address, certificate, is_admitted).await;
                }
                Ok(Err(error)) => log_failed_handshake(address, &error, self.runtime.wall_ms()),
                Err(_) => tracing::debug!("TLS handshake took too long"),
            },
        }
    }

    async fn requests<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        &self,
        stream: T,
        address: SocketAddr,
        certificate: Option<ClientCertificate>,
        is_admitted: bool,
    ) {
        let service = service_fn(|mut request: Request<Incoming>| {
            if let Some(certificate) = &certificate {
                request.extensions_mut().insert(certificate.clone());
            }
            let router = Arc::clone(&self.router);
            // hyper and tokio would copy these kilobytes several times.
            Box::pin(async move { Ok::<_, Infallible>(router.answer(request, address, is_admitted).await) })
        });
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIME_MAX)
            .max_buf_size(HEAD_SIZE_MAX)
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(PROBE_INTERVAL)
            // The router adds it, except for gRPC.
            .auto_date_header(false)
            .max_concurrent_streams(CONNECTION_REQUESTS_MAX)
            .initial_connection_window_size(CONNECTION_UNREAD_SIZE_MAX)
            .initial_stream_window_size(UNREAD_SIZE_MAX)
            .max_send_buf_size(UNSENT_SIZE_MAX)
            // By default, 20 canceled requests at once end the connection with all its streams.
            .max_pending_accept_reset_streams(CONNECTION_REQUESTS_MAX as usize)
            .max_header_list_size(HEAD_SIZE_MAX as u32);
        let outbox = Outbox::new(Paced::new(stream, self.runtime.clone()));
        let mut connection = pin!(builder.serve_connection(TokioIo::new(outbox.clone()), service));
        let ended = tokio::select! {
            biased;
            ended = outbox.run(connection.as_mut()) => ended,
            () = closed(self.closing.clone()) => {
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
