//! Selection of the nodes' HTTP ports.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

/// First port that is tried if none was asked for.
const PORT_DEFAULT: u16 = 7380;

/// Addresses of the HTTP ports.
#[derive(Default)]
pub(super) struct HttpPorts {
    /// One address for each node.
    pub(super) addresses: Vec<SocketAddr>,
    /// UDP sockets with the same port numbers. While they are open, no other `dev` selects these ports: its
    /// nodes may not have opened theirs yet, or may be down.
    reserved: Vec<UdpSocket>,
}

impl HttpPorts {
    /// Uses the ports that the user asked for.
    pub(super) fn given(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, reserved: Vec::new() }
    }

    /// Adds the port of the next node, with the UDP socket that reserves it.
    pub(super) fn add(&mut self, address: SocketAddr, reservation: UdpSocket) {
        self.addresses.push(address);
        self.reserved.push(reservation);
    }

    /// Selects consecutive free ports for the nodes at the UDP addresses `nodes`. Returns `None` if there are
    /// none.
    pub(super) fn select(nodes: &[SocketAddr]) -> Option<Self> {
        let count = nodes.len();
        (PORT_DEFAULT..=u16::MAX).step_by(10).find_map(|first| {
            let addresses: Vec<SocketAddr> =
                (first..=u16::MAX).take(count).map(|port| (Ipv4Addr::LOCALHOST, port).into()).collect();
            if addresses.iter().any(|address| nodes.contains(address)) {
                return None;
            }
            let reserved: Option<Vec<UdpSocket>> =
                addresses.iter().map(|address| UdpSocket::bind(address).ok()).collect();
            let is_free = addresses.len() == count && taken(&addresses).is_empty();
            reserved.filter(|_| is_free).map(|reserved| Self { addresses, reserved })
        })
    }
}

/// Returns the ports on which no HTTP port can be opened.
pub(super) fn taken(addresses: &[SocketAddr]) -> Vec<u16> {
    let is_taken = |address: &&SocketAddr| TcpListener::bind(address).is_err();
    addresses.iter().filter(is_taken).map(SocketAddr::port).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_ports_are_free_and_stay_reserved() {
        let nodes = [7301, 7302, 7303].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let first = HttpPorts::select(&nodes).unwrap();
        let second = HttpPorts::select(&nodes).unwrap();
        assert!(first.addresses.iter().all(|address| !second.addresses.contains(address)));
        let addresses = second.addresses.clone();
        let _in_use = TcpListener::bind(addresses[1]).unwrap();
        assert_eq!(taken(&addresses), [addresses[1].port()]);
        drop(second);
        let third = HttpPorts::select(&nodes).unwrap();
        assert!(third.addresses.iter().all(|address| !addresses.contains(address)), "one is in use");
        drop(third);
        // The UDP ports of the nodes must stay free for them.
        let others = HttpPorts::select(&first.addresses).unwrap();
        assert!(others.addresses.iter().all(|address| !first.addresses.contains(address)));
    }
}
