//! HTTP port of a simulated node: the real one, on the runtime of its node, with connections in memory. They have no
//! delay, and break only with the node.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use kv_server::server::{LocalServer, Server};
use rpc_core::runtime::{Aborted, Runtime, Task};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::{mpsc, oneshot};

/// Open port.
pub(super) struct SimPort {
    node: LocalServer,
    listener: mpsc::UnboundedSender<(DuplexStream, SocketAddr)>,
    close: oneshot::Sender<()>,
    closed: Task<()>,
}

impl SimPort {
    /// Opens the port before its node has started, as the program does.
    pub(super) fn open(runtime: &Runtime, address: SocketAddr) -> Self {
        let node = LocalServer::new(runtime.clone(), None);
        let (listener, connections) = mpsc::unbounded_channel();
        let (close, closing) = oneshot::channel();
        let config = kv_http::Config::new(address);
        let shutdown = Box::pin(async { drop(closing.await) });
        let serving =
            kv_http::testing::serve_streams(runtime.clone(), config, node.clone(), connections, shutdown);
        let serving = serving.expect("the default configuration is valid");
        let served = node.clone();
        let closed = runtime.spawn("http", async move {
            serving.ended().await;
            served.close(SESSIONS_TIME_MAX).await;
        });
        Self { node, listener, close, closed }
    }

    /// Passes requests to `server` from now on.
    pub(super) fn started(&self, server: &Server) {
        self.node.start(server);
    }

    /// Connects a client that has the address `from`.
    pub(super) fn connect(&self, from: SocketAddr) -> io::Result<DuplexStream> {
        let (near, far) = duplex(BUFFER_SIZE);
        self.listener.send((far, from)).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(near)
    }

    /// Closes the port. Open requests have a moment to end. Fails if the node crashes meanwhile.
    pub(super) async fn close(self) -> Result<(), Aborted> {
        drop(self.close);
        self.closed.await
    }
}

/// Bytes that a connection holds in each direction.
const BUFFER_SIZE: usize = 16 << 10;
/// Time limit for closing the sessions of the port.
const SESSIONS_TIME_MAX: Duration = Duration::from_millis(500);
