//! Connected peers, and the subscribers to their events.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use rpc_core_runtime::Instant;
use rpc_core_transport::endpoint::{ConnId, LostReason};
use rpc_core_transport::security::{Identity, KeyId};
use tokio::sync::broadcast;

/// Events that may wait for one reader. Above the limit the oldest are dropped, and the reader gets
/// [`PeerEvent::Missed`].
pub const EVENTS_MAX: usize = 256;

/// Addresses whose last process is remembered, to detect another one. Above it the lowest is forgotten.
const PROCESSES_MAX: usize = 4_096;

/// Connection with a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerInfo {
    /// Id of the connection on this side. Two peers that call each other may have two connections.
    pub connection: ConnId,
    /// The peer's address.
    pub address: SocketAddr,
    /// Random id of the peer's process; 0 before the connection is established.
    pub client_id: u128,
    /// Boot epoch of the peer's process; another value means another process. 0 until it is established.
    pub epoch: u64,
    /// Proven identity of the peer.
    pub identity: Identity,
    /// Shared key of the connection, or that from which the keys of its client were computed.
    pub key: Option<KeyId>,
    /// True if the peer opened the connection.
    pub inbound: bool,
    /// True once the setup exchange is complete.
    pub established: bool,
    /// Smoothed round trip time.
    pub rtt: Duration,
    /// When the last valid packet of the peer arrived, on this node's clock.
    pub last_seen: Instant,
    /// Number of open calls to the peer.
    pub calling: usize,
    /// Number of open calls from the peer.
    pub serving: usize,
    /// Bytes of the datagrams sent to the peer.
    pub bytes_sent: u64,
    /// Bytes of the datagrams received from the peer.
    pub bytes_received: u64,
    /// Number of services and streams in use that were passed to the peer or by it.
    pub handles: usize,
}

/// Change of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvent {
    /// A connection is established, in either direction.
    Connected(PeerInfo),
    /// The process at this address is another one than before: the peer was restarted or replaced. Sent just
    /// before its `Connected`.
    Restarted {
        /// The address.
        address: SocketAddr,
        /// Boot epoch of the previous process.
        before: u64,
        /// Boot epoch of the current process.
        now: u64,
    },
    /// New calls use another connection, because this one is about to close or has an old key.
    Draining {
        /// The connection.
        connection: ConnId,
        /// The peer's address.
        address: SocketAddr,
    },
    /// An established connection ended.
    Lost {
        /// The connection.
        connection: ConnId,
        /// The peer's address.
        address: SocketAddr,
        /// The reason.
        reason: LostReason,
    },
    /// The reader was too slow, and this many events were dropped before the next one.
    /// [`Peer::peers`](super::Peer::peers) returns the current state.
    Missed(u64),
}

/// Stream of the events since [`Peer::events`](super::Peer::events) was called, in order.
pub struct PeerEvents {
    receiver: broadcast::Receiver<PeerEvent>,
}

impl PeerEvents {
    /// Returns the next event; `None` if the peer has ended. Never delays the peer: a reader that is more
    /// than [`EVENTS_MAX`] events behind gets [`PeerEvent::Missed`].
    pub async fn next(&mut self) -> Option<PeerEvent> {
        match self.receiver.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(count)) => Some(PeerEvent::Missed(count)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}

impl fmt::Debug for PeerEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerEvents")
    }
}

/// Connected peers, and the subscribers to their events.
pub(super) struct Roster {
    connected: BTreeMap<ConnId, SocketAddr>,
    /// Boot epoch of the last process at each address.
    processes: BTreeMap<SocketAddr, u64>,
    /// Created for the first subscriber: its buffer takes more memory than the rest of a peer.
    events: Option<broadcast::Sender<PeerEvent>>,
    ended: bool,
}

impl Roster {
    pub(super) fn new() -> Self {
        Self { connected: BTreeMap::new(), processes: BTreeMap::new(), events: None, ended: false }
    }

    pub(super) fn subscribe(&mut self) -> PeerEvents {
        let receiver = if self.ended {
            // The peer has ended, so there are no events.
            broadcast::channel(1).1
        } else {
            self.events.get_or_insert_with(|| broadcast::Sender::new(EVENTS_MAX)).subscribe()
        };
        PeerEvents { receiver }
    }

    fn tell(&self, event: PeerEvent) {
        if let Some(events) = &self.events {
            // An error means that there is no subscriber.
            let _ = events.send(event);
        }
    }

    pub(super) fn on_connected(&mut self, info: PeerInfo) {
        let (address, now) = (info.address, info.epoch);
        self.connected.insert(info.connection, address);
        if let Some(before) = self.processes.insert(address, now)
            && before != now
        {
            self.tell(PeerEvent::Restarted { address, before, now });
        }
        if self.processes.len() > PROCESSES_MAX {
            self.processes.pop_first();
        }
        self.tell(PeerEvent::Connected(info));
    }

    pub(super) fn on_draining(&self, connection: ConnId) {
        if let Some(address) = self.connected.get(&connection).copied() {
            self.tell(PeerEvent::Draining { connection, address });
        }
    }

    /// Removes a connection. There is no event if it was never established.
    pub(super) fn on_lost(&mut self, connection: ConnId, reason: &LostReason) {
        if let Some(address) = self.connected.remove(&connection) {
            self.tell(PeerEvent::Lost { connection, address, reason: reason.clone() });
        }
    }

    /// Ends the events: subscribers get those that are left, and then `None`.
    pub(super) fn end(&mut self) {
        self.ended = true;
        self.events = None;
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn connected(roster: &mut Roster, index: u32) {
        let address = SocketAddr::from((Ipv4Addr::from(0x0a00_0000 + index), 7_301));
        roster.on_connected(PeerInfo {
            connection: ConnId(u64::from(index)),
            address,
            client_id: 1,
            epoch: u64::from(index),
            identity: Identity::None,
            key: None,
            inbound: true,
            established: true,
            rtt: Duration::ZERO,
            last_seen: Instant::default(),
            calling: 0,
            serving: 0,
            bytes_sent: 0,
            bytes_received: 0,
            handles: 0,
        });
        roster.on_lost(ConnId(u64::from(index)), &LostReason::Timeout);
    }

    #[test]
    fn peers_that_come_and_go_are_remembered_up_to_a_limit() {
        let mut roster = Roster::new();
        for index in 0..2 * PROCESSES_MAX as u32 {
            connected(&mut roster, index);
            assert_eq!(roster.processes.len(), PROCESSES_MAX.min(index as usize + 1));
        }
        assert!(roster.connected.is_empty());
    }
}
