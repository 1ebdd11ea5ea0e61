//! Tests of connections, TLS, frames and budgets: the port on loopback, in front of a real node with a simulated disk.
//!
//! The answers of the store are tested in `kv-server/tests/it/wire`.

mod addresses;
mod budget;
mod charges;
mod clients;
mod frames;
mod grpc_client;
mod http_client;
mod limits;
mod members;
mod metrics;
mod node;
mod tls;
mod unread;

use std::net::{Ipv4Addr, SocketAddr};

use kv_server_cluster::server::LocalServer;
use rpc_core::driver::system;
use rpc_core::runtime::Runtime;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::config::Config;
use crate::memory::limits::Limits;
use crate::server::{Serving, Tasks, open};

/// Open port with its node.
struct Port {
    node: LocalServer,
    runtime: Runtime,
    serving: Serving,
    /// Closes the port when it is dropped.
    _stop: oneshot::Sender<()>,
}

impl Port {
    async fn open() -> Self {
        Self::with(Limits::default(), |_| ()).await
    }

    async fn with(limits: Limits, change: impl FnOnce(&mut Config)) -> Self {
        Self::of(node::single().await, limits, config(change))
    }

    fn of(node: LocalServer, limits: Limits, config: Config) -> Self {
        let (stop, stopped) = oneshot::channel();
        let shutdown = async { drop(stopped.await) };
        let serving = open(runtime().into(), config, limits, node.clone(), Box::pin(shutdown)).unwrap();
        Self { node, runtime: runtime(), serving, _stop: stop }
    }

    fn address(&self) -> SocketAddr {
        self.serving.address()
    }

    async fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address()).await.unwrap();
        // Otherwise, the first message of each stream waits 40 ms behind its headers.
        stream.set_nodelay(true).unwrap();
        stream
    }
}

fn config(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::new((Ipv4Addr::LOCALHOST, 0).into());
    change(&mut config);
    config
}

fn runtime() -> Runtime {
    system::runtime(tokio::runtime::Handle::current())
}
