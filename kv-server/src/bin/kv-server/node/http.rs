//! HTTP port of a node (docs/reference/http.md): its start and its end.
//!
//! The port runs on the workers of the node, so that its work cannot delay consensus. It answers as soon as
//! the process runs, with errors while the node cannot serve.

mod connections;
mod metrics;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_client::{Client, SystemNames};
use kv_http::{Address, Runtimes, UnixAddress};
use kv_server::server::{LocalServer, Process, Server};
use kv_server_cluster::data_dir::real::usage;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::endpoint;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use tokio::sync::oneshot;

use crate::config::http::{HttpConfig, has_credentials};
use crate::process::exit::Exit;
use crate::process::workers::Workers;

/// Time limit for closing the port. Open requests have 2 s to end.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(3);
/// Time limit for closing the sessions of the port.
const SESSIONS_TIME_MAX: Duration = Duration::from_millis(500);

/// Open HTTP port.
pub(crate) struct HttpPort {
    close: oneshot::Sender<()>,
    closed: oneshot::Receiver<()>,
    /// URL at which clients reach the port; `None` if it is only for monitoring.
    url: Option<String>,
    /// Clients need a certificate or a token.
    is_guarded: bool,
    node: LocalServer,
    /// Runtime of the workers.
    runtime: Runtime,
}

impl HttpPort {
    /// Opens the port, and serves it on the `workers`. `data` is the folder of the node, `listen` the address on
    /// which it listens, and `memory` the number of bytes that it may use.
    pub(crate) fn open(
        workers: &Workers,
        config: HttpConfig,
        data: PathBuf,
        listen: SocketAddr,
        security: Security,
        memory: Option<u64>,
        has_peer_port: bool,
    ) -> Result<Self, Exit> {
        let _entered = workers.enter();
        let runtime = workers.nearby();
        let HttpConfig { port: mut config, tls: files, client_ca, .. } = config;
        let failed = |error: io::Error| Exit::Fatal(format!("the HTTP port cannot be served: {error}"));
        let (close, closing) = oneshot::channel();
        config.connections = connections::count_max(&config, has_peer_port, workers.count());
        if let Some(memory) = memory {
            config.memory = kv_server::memory::http_share(memory);
        }
        let client = client(runtime.clone(), listen, security).map_err(failed)?;
        let node =
            LocalServer::new(runtime.clone(), Some(Box::new(ThisProcess { data, client: client.clone() })));
        let lender = node.clone();
        config.settle_memory = Some(Arc::new(move |size| lender.settle_memory(size)));
        let tls = config.tls.clone();
        let unix_addresses = config.unix_addresses.clone();
        let is_guarded = has_credentials(&config);
        let runtimes = Runtimes { work: runtime.clone(), connections: workers.moving() };
        let serving =
            kv_http::serve_node_in(runtimes, config, node.clone(), Box::pin(async { drop(closing.await) }));
        let serving = serving.map_err(Exit::Http)?;
        if let (Some(files), Some(tls), Some(served)) = (files, tls, serving.certificate()) {
            files.follow(&runtime, tls, served).map_err(failed)?;
        }
        if let Some(file) = client_ca {
            file.follow(&runtime).map_err(failed)?;
        }
        let mut url = None;
        for UnixAddress { path, access } in unix_addresses {
            tracing::info!(path = %path.display(), "Unix socket open");
            url = url.or_else(|| (!access.is_monitoring()).then(|| serving.url().to_owned()));
        }
        for Address { socket: address, access } in serving.addresses() {
            if access.is_monitoring() {
                tracing::info!(%address, "metrics port open");
            } else {
                tracing::info!(%address, "HTTP port open");
                url = Some(serving.url().to_owned());
            }
        }
        let (end, closed) = oneshot::channel();
        let served = node.clone();
        runtime.spawn("http end", async move {
            serving.ended().await;
            tokio::join!(biased; served.close(SESSIONS_TIME_MAX), client.close(SESSIONS_TIME_MAX));
            drop(end);
        });
        Ok(Self { close, closed, url, is_guarded, node, runtime })
    }

    /// Returns the first URL for clients, if the port serves any.
    pub(crate) fn url(&self) -> Option<String> {
        self.url.clone()
    }

    /// Returns whether the port demands a certificate or a token.
    pub(crate) fn is_guarded(&self) -> bool {
        self.is_guarded
    }

    /// Passes the requests of the port to the node from now on.
    pub(crate) fn started(&self, server: &Server) {
        self.node.start(server);
        metrics::sample(&self.runtime, server.clone());
    }

    /// Closes the port. Open requests have a moment to end.
    pub(crate) async fn close(self, runtime: &Runtime) {
        drop(self.close);
        if runtime.timeout(CLOSE_TIME_MAX, self.closed).await.is_err() {
            tracing::warn!("the HTTP port did not close in time");
        }
    }
}

/// Process of the node, with its data in a folder.
struct ThisProcess {
    data: PathBuf,
    client: Client,
}

impl Process for ThisProcess {
    fn metrics(&self, server: &Server) -> String {
        metrics::text(server, &self.data)
    }

    fn data_size(&self) -> Option<u64> {
        usage(&self.data).ok()
    }

    fn data_dir(&self) -> PathBuf {
        self.data.clone()
    }

    fn client(&self) -> Client {
        self.client.clone()
    }
}

/// Creates a client of the node that listens on `node`, for the flows. It connects when it is first used.
fn client(runtime: Runtime, node: SocketAddr, security: Security) -> io::Result<Client> {
    let transport = endpoint::Config { calls_max: kv_client::CALLS_MAX, ..endpoint::Config::default() };
    let peer = Peer::builder(runtime.clone()).security(security).config(transport);
    let peer = peer.start(UdpSocket::any()?).map_err(io::Error::other)?;
    let node = match node.ip().is_unspecified() {
        true => (Ipv4Addr::LOCALHOST, node.port()).into(),
        false => node,
    };
    Ok(Client::builder(runtime, peer).endpoints([node.into()]).resolver(Arc::new(SystemNames)).build())
}
