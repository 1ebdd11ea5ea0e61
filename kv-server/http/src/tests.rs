//! Tests of connections, TLS, frames and budgets: the port on loopback, and a store in memory behind the adapter.
//!
//! The answers of the store are tested against a real node, in `kv-server/tests/it/wire`.

#![allow(deprecated, reason = "the hooks of the adapter stand for the node")]

mod adapter;
mod addresses;
mod budget;
mod clients;
mod frames;
mod grpc_client;
mod http_client;
#[path = "../../../kv-client/tests/it/keyspace.rs"]
mod keyspace;
mod limits;
mod members;
mod memory;
mod metrics;
mod status;
mod tls;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rpc_core::driver::system;
use rpc_core::runtime::Runtime;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use self::memory::Memory;
use crate::compat::adapter::Adapter;
use crate::config::Config;
use crate::memory::limits::Limits;
use crate::server::{Serving, Tasks, open};

/// Open port with its store.
struct Port {
    store: Memory,
    runtime: Runtime,
    serving: Serving,
    /// Closes the port when it is dropped.
    _stop: oneshot::Sender<()>,
}

impl Port {
    fn open() -> Self {
        Self::with(Limits::default(), |_| ())
    }

    fn with(limits: Limits, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new((Ipv4Addr::LOCALHOST, 0).into());
        change(&mut config);
        let (store, (stop, stopped)) = (Memory::new(), oneshot::channel());
        let shutdown = async { drop(stopped.await) };
        let node = Adapter::new(store.clone(), config.clone(), runtime());
        let serving = open(config, limits, Arc::new(node), Box::pin(shutdown)).unwrap();
        Self { store, runtime: runtime(), serving, _stop: stop }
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

fn runtime() -> Runtime {
    system::runtime(tokio::runtime::Handle::current())
}
