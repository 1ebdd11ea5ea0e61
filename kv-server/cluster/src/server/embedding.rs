//! A node inside another program, which calls the store, and serves its own methods on the same socket.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use kv_client_requests::Client;
use raft_node::{Host, StartError};
use rpc_core::peer::Peer;
use rpc_core::rpc::registry::NameCollision;
use rpc_core::rpc::{Code, Ctx, RpcError, Services};
use rpc_core::security::Identity;

use super::Server;
use super::config::ServerConfig;

impl Server {
    /// Starts a node on a real or simulated machine. `configure` may change the default settings.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub async fn start_on(host: Host, configure: impl FnOnce(&mut ServerConfig)) -> Result<Self, StartError> {
        let Host { runtime, config, security, socket, resolver, disk, .. } = host;
        let mut config = ServerConfig::new(config, security);
        configure(&mut config);
        Self::start_boxed(runtime, disk, socket, config, resolver).await
    }

    /// Returns the node's socket, for calls to other nodes and for gossip.
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Creates a client that has all rights, and sends its requests to this node. Keep it, because it has its own sessions.
    pub fn client(&self) -> Client {
        let mut address: SocketAddr = self.local_addr();
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                Ipv6Addr::LOCALHOST.into()
            });
        }
        let builder = Client::builder(self.runtime.clone(), self.peer.clone());
        builder.endpoints([address.into()]).follow_leader(false).build()
    }

    /// Serves the program's own methods to those who have the cluster's key. Without a key, anybody can call them.
    ///
    /// # Errors
    /// Fails if a name is in use. None of the methods is served then.
    pub fn serve(&self, services: Services) -> Result<(), NameCollision> {
        self.peer.services().merge(services)
    }

    /// As [`Server::serve`], and also to every user who has a key of their own. Roles do not apply to these methods. A user
    /// who is deleted is refused once this node has applied that change.
    ///
    /// # Errors
    /// As [`Server::serve`].
    pub fn serve_users(&self, services: Services) -> Result<(), NameCollision> {
        let names: Vec<String> = services.names().map(str::to_owned).collect();
        let service = Arc::downgrade(&self.service);
        // A connection outlives its user, and a node without data accepts any key.
        let check_user = move |ctx: &Ctx| {
            let Identity::Node(key) = &ctx.identity else { return Ok(()) };
            let service = service.upgrade();
            if service.as_ref().and_then(|it| it.running()).is_some_and(|running| running.has_user_with(key))
            {
                return Ok(());
            }
            Err(RpcError::not_executed(Code::Forbidden, "the key belongs to no user"))
        };
        self.serve(services.guarded(check_user))?;
        self.user_methods.add(names);
        Ok(())
    }
}
