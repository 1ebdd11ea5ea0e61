//! Real nodes for the port, and requests to them that bypass it.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use kv_client::api::{Access, AuthChange, AuthChanged, KeyRange, Permission, ROOT, WriteOp, WriteReply};
use kv_server_cluster::server::{LocalServer, Server, ServerConfig};
use kv_server_node::types::RequestContext;
use raft_node::NodeConfig;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::resolver::Literal;
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

use super::{Port, runtime};

pub(super) fn empty_disk() -> SimDisk {
    SimDisk::new(SeededRandom::new(1), SimDiskOptions::default())
}

pub(super) async fn start(
    runtime: &Runtime,
    disk: &SimDisk,
    socket: impl DatagramSocket,
    config: NodeConfig,
    http_url: Option<&str>,
) -> Server {
    let mut config = ServerConfig::new(config, Security::insecure());
    config.service.http_url = http_url.map(str::to_owned);
    let starting = Server::start(runtime.clone(), disk.open(runtime), socket, config, Arc::new(Literal));
    runtime.spawn("start", starting).await.unwrap().unwrap()
}

/// Waits until the node commits writes, and returns it as its port sees it.
pub(super) async fn ready(server: &Server, runtime: &Runtime) -> LocalServer {
    let node = LocalServer::of(server, runtime);
    node.write(context(), WriteOp::Delete { key: "missing".into() }).await.unwrap();
    node
}

/// Starts a cluster of one node in real time. It ends with the test's runtime.
pub(super) async fn single() -> LocalServer {
    let runtime = runtime();
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let config = NodeConfig::new(1, vec![(1, socket.local_addr().to_string())]);
    let server = start(&runtime, &empty_disk(), socket, config, None).await;
    ready(&server, &runtime).await
}

/// Returns the context of a request that has all rights, and fails only if the node hangs.
fn context() -> RequestContext {
    RequestContext { timeout: Duration::from_secs(30), ..RequestContext::internal() }
}

impl Port {
    pub(super) async fn put(&self, key: &'static str, value: &'static str) {
        let reply = self.node.write(context(), WriteOp::Put { key: key.into(), value: value.into() }).await;
        assert!(matches!(reply, Ok(WriteReply::Committed { .. })), "{reply:?}");
    }

    /// Turns authentication on, with a user that can read only `key`.
    pub(super) async fn require_users(&self, user: &str, key: &'static str) {
        let permission = Permission { keys: KeyRange::of_key(key), access: Access::Read };
        for change in [
            AuthChange::AddUser { name: user.to_owned(), password: None },
            AuthChange::AddRole("reader".to_owned()),
            AuthChange::GrantPermission { role: "reader".to_owned(), permission },
            AuthChange::GrantRole { user: user.to_owned(), role: "reader".to_owned() },
            AuthChange::AddUser { name: ROOT.to_owned(), password: None },
            AuthChange::GrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() },
            AuthChange::Enable,
        ] {
            let changed = self.node.change_auth(context(), change).await;
            assert!(matches!(changed, Ok(AuthChanged::Done { .. })), "{changed:?}");
        }
    }
}
