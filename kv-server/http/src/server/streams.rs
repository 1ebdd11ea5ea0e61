//! Port without sockets, for a simulation. It is generic, so that only a program that uses it compiles it.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use kv_server_cluster::server::LocalServer;
use rpc_core::runtime::{BoxFuture, Runtime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::UnboundedReceiver;

use super::{Accepted, Connections, Listener, Listeners, Serving, limits_of, start};
use crate::config::{Access, Config};
use crate::conn::link::Link;

/// As [`super::serve_node`], for the `connections` with the addresses of their clients, and without TLS. All work runs in
/// `runtime`.
///
/// # Errors
/// Fails if the configuration is not valid.
pub fn serve_streams<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    runtime: Runtime,
    config: Config,
    node: LocalServer,
    connections: UnboundedReceiver<(T, SocketAddr)>,
    shutdown: BoxFuture<()>,
) -> io::Result<Serving> {
    let limits = limits_of(&config);
    start(
        runtime.into(),
        config,
        limits,
        node,
        Listeners { clients: connections, monitoring: None },
        shutdown,
    )
}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Listener for UnboundedReceiver<(T, SocketAddr)> {
    type Stream = T;

    async fn next(&mut self) -> io::Result<Accepted<T>> {
        match self.recv().await {
            Some((stream, client)) => Ok(Accepted { stream, client, access: Access::Plain }),
            None => pending().await,
        }
    }

    fn serve(connections: &Connections, stream: T, link: &Arc<Link>) -> impl Future<Output = ()> + Send {
        connections.requests(stream, link, None)
    }
}
