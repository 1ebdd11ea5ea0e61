//! Starts a peer, or connects to one, in a single call, on the tokio runtime of the caller.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use rpc_core_runtime::driver::{canonical, names::SystemNames, system, udp::UdpSocket};
use rpc_core_transport::security::Security;
use tokio::runtime::Handle;

use super::name::Name;
use super::{Builder, Peer};
use crate::rpc::{CallError, Code, Never, Remote, Services};

impl Peer {
    /// Starts a peer that serves `services` at `address`, a local `host:port`. Port 0 selects a free port.
    ///
    /// # Errors
    /// When the address cannot be resolved or bound, methods share a wire id, or there is no tokio runtime.
    pub async fn bind(address: impl Display, security: Security, services: Services) -> io::Result<Self> {
        let runtime = current_runtime()?;
        let mut failure = None;
        for address in resolve(&address.to_string()).await? {
            match UdpSocket::bind(address) {
                Ok(socket) => {
                    return builder(runtime, security)
                        .services(services)
                        .start(socket)
                        .map_err(io::Error::other);
                }
                Err(error) => failure = Some(io::Error::new(error.kind(), format!("{address}: {error}"))),
            }
        }
        Err(failure.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
    }

    /// Connects to the peer at `address`, a `host:port`, and returns when it has answered. If the host has
    /// several addresses, the first one that answers is used: IPv4 is tried first, the others at intervals of
    /// 250 ms. When the peer goes silent, the host is looked up again, and calls come from another source port.
    ///
    /// The socket behind it is closed when the last clone of the returned [`Remote`] is dropped.
    ///
    /// # Errors
    /// When the address cannot be resolved, nothing answers within 5 s, or no tokio runtime is current.
    pub async fn connect(address: impl Display, security: Security) -> io::Result<Remote> {
        let runtime = current_runtime()?;
        let name = address.to_string();
        let addresses = resolve(&name).await?;
        let peer = builder(runtime, security).free_ports(UdpSocket::any);
        let peer = peer.start(UdpSocket::any()?).map_err(io::Error::other)?;
        let attempts = (0..).zip(addresses).map(|(index, address)| {
            let (runtime, remote) = (peer.inner.runtime.clone(), peer.remote(address));
            Box::pin(async move {
                runtime.sleep(CONNECT_STAGGER * index).await;
                match remote.call::<_, (), Never>("rpc.ping", &()).await {
                    Err(CallError::Rpc(error))
                        if matches!(error.code, Code::Timeout | Code::ConnectionLost) =>
                    {
                        Err(error)
                    }
                    // A refusal is an answer too.
                    Ok(()) | Err(_) => Ok(address),
                }
            })
        });
        match select_ok(attempts).await {
            Ok((address, _)) => Ok(peer.into_remote(Name::new(name, Arc::new(SystemNames), address))),
            Err(error) => {
                peer.close().await;
                Err(io::Error::new(io::ErrorKind::TimedOut, error))
            }
        }
    }
}

/// Delay before the next address of a name is tried in parallel (RFC 8305 section 5).
const CONNECT_STAGGER: Duration = Duration::from_millis(250);

/// Returns the tokio runtime of the caller. Call it first: lookups and sockets panic without one.
fn current_runtime() -> io::Result<Handle> {
    Handle::try_current().map_err(io::Error::other)
}

fn builder(runtime: Handle, security: Security) -> Builder {
    Peer::builder(system::runtime(runtime)).security(security)
}

/// Returns the addresses of `host:port`, at least one, IPv4 first.
async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let failed =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot resolve {address}: {error}"));
    let mut found: Vec<_> = tokio::net::lookup_host(address).await.map_err(failed)?.map(canonical).collect();
    found.sort_unstable();
    found.dedup();
    if found.is_empty() {
        return Err(failed(io::Error::new(io::ErrorKind::NotFound, "it has no address")));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use rpc_core_runtime::driver::DatagramSocket as _;

    use super::*;
    use crate::rpc::Ctx;

    fn services() -> Services {
        Services::new().method_sync("whoami", |ctx: Ctx, (): ()| Ok::<_, Never>(ctx.address.to_string()))
    }

    #[tokio::test]
    async fn a_peer_is_reached_by_name_and_goes_with_the_last_remote() {
        for host in ["127.0.0.1", "localhost", "[::1]"] {
            let server = Peer::bind(format!("{host}:0"), Security::insecure(), services()).await.unwrap();
            let address = format!("{host}:{}", server.local_addr().port());
            let remote = Peer::connect(address, Security::insecure()).await.unwrap();
            let own: String = remote.call::<_, _, Never>("whoami", &()).await.unwrap();
            assert!(own.parse::<SocketAddr>().unwrap().ip().is_loopback(), "{own}");
            let mut events = server.events();
            drop(remote.clone());
            assert_eq!(remote.call::<_, String, Never>("whoami", &()).await, Ok(own));
            drop(remote);
            assert!(matches!(events.next().await, Some(crate::peer::PeerEvent::Lost { .. })));
        }
    }

    #[tokio::test]
    async fn a_peer_that_never_answers_is_not_connected() {
        let silent = UdpSocket::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = silent.local_addr().to_string();
        let error = Peer::connect(&address, Security::insecure()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(error.to_string().contains(&address), "{error}");
    }

    #[test]
    fn without_a_tokio_runtime_bind_and_connect_return_an_error() {
        for address in ["127.0.0.1:0", "localhost:0"] {
            let bind = system::block_on(Peer::bind(address, Security::insecure(), services()));
            let connect = system::block_on(Peer::connect(address, Security::insecure()));
            for error in [bind.unwrap_err(), connect.unwrap_err()] {
                assert!(error.get_ref().unwrap().is::<tokio::runtime::TryCurrentError>(), "{error}");
            }
        }
    }

    #[tokio::test]
    async fn what_fails_names_the_address() {
        let error = Peer::connect("no-port", Security::insecure()).await.unwrap_err().to_string();
        assert!(error.contains("cannot resolve no-port"), "{error}");
        let server = Peer::bind("127.0.0.1:0", Security::insecure(), services()).await.unwrap();
        let taken = Peer::bind(server.local_addr(), Security::insecure(), services()).await.unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        assert!(taken.to_string().contains(&server.local_addr().to_string()), "{taken}");
    }
}
