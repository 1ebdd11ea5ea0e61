//! List of connected peers, subscription to their events, and disconnection.

use std::net::SocketAddr;
use std::sync::Arc;

use rpc_core_runtime::driver::canonical;
use rpc_core_transport::endpoint::{ConnId, ConnectionInfo};
use rpc_core_transport::wire::close;

use super::roster::{PeerEvents, PeerInfo};
use super::state::State;
use super::{Inner, Peer};

/// Check for a peer that has connected. An error refuses the peer and is sent to it.
pub(super) type OnConnect = Arc<dyn Fn(&PeerInfo) -> Result<(), String> + Send + Sync>;

impl Peer {
    /// Returns every connection of this peer, established or in setup, in ascending order of ids.
    pub fn peers(&self) -> Vec<PeerInfo> {
        let state = self.inner.lock();
        state.endpoint.connections().map(|(conn, info)| state.peer_info(conn, &info)).collect()
    }

    /// Returns the events of all connections from now on.
    pub fn events(&self) -> PeerEvents {
        self.inner.lock().roster.subscribe()
    }

    /// Closes all connections with the peer at `address`, which is sent the first 256 bytes of `reason`. Open
    /// calls in either direction end as on any lost connection. Returns the number of connections. The peer
    /// may connect again: [`Builder::on_connect`](super::Builder::on_connect) can refuse it.
    pub fn disconnect(&self, address: SocketAddr, reason: &str) -> usize {
        let (now, address) = (self.inner.runtime.now(), canonical(address));
        let mut state = self.inner.lock();
        let conns: Vec<_> = state
            .endpoint
            .connections()
            .filter(|(_, info)| info.remote == address)
            .map(|(conn, _)| conn)
            .collect();
        for conn in &conns {
            state.endpoint.close(now, *conn, close::DISCONNECTED, reason);
        }
        // The next call opens a new connection.
        state.outgoing.retain(|_, conn| !conns.contains(conn));
        drop(state);
        self.inner.doorbell.ring();
        conns.len()
    }
}

impl State {
    pub(super) fn peer_info(&self, connection: ConnId, info: &ConnectionInfo) -> PeerInfo {
        PeerInfo {
            connection,
            address: info.remote,
            client_id: info.client_id,
            epoch: info.epoch,
            identity: info.identity,
            key: self.endpoint.key_of(connection),
            inbound: info.inbound,
            established: info.established,
            rtt: info.rtt,
            last_seen: info.heard,
            calling: info.calling,
            serving: info.serving,
            bytes_sent: info.bytes_sent,
            bytes_received: info.bytes_received,
            handles: self.sessions.get(&connection).map_or(0, |session| session.handles()),
        }
    }
}

/// Runs the check for a peer that has connected; without the lock, so that the check may use the peer.
pub(super) fn judge(inner: &Inner, conn: ConnId) {
    let Some(hook) = &inner.on_connect else { return };
    let info = {
        let state = inner.lock();
        let Some(info) = state.endpoint.connection(conn) else { return };
        state.peer_info(conn, &info)
    };
    if let Err(reason) = hook(&info) {
        inner.lock().endpoint.close(inner.runtime.now(), conn, close::REFUSED, &reason);
    }
}
