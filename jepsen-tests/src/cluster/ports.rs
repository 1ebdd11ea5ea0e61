//! Ports for nodes on loopback.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use rpc_core::random::SeededRandom;
use rpc_core::runtime::Runtime;

use super::ClusterError;

/// Ports of the nodes. They are below the range from which Linux assigns client ports, so no client can take
/// the port of a node while it is down.
const PORTS: std::ops::Range<u64> = 12_000..32_000;
/// Maximum number of ports tried per node.
const PORT_ATTEMPTS: u32 = 100;

/// Returns addresses on loopback that are free now, for UDP and TCP.
pub(crate) fn free_addresses(
    runtime: &Runtime,
    count: u64,
) -> Result<BTreeMap<u64, SocketAddr>, ClusterError> {
    let mut random = SeededRandom::new(runtime.random_u64());
    let mut found = Vec::new();
    let mut attempts = PORT_ATTEMPTS * u32::try_from(count).unwrap_or(u32::MAX);
    while (found.len() as u64) < count {
        if attempts == 0 {
            return Err(ClusterError(format!("no {count} free ports from {} to {}", PORTS.start, PORTS.end)));
        }
        attempts -= 1;
        let port = random.between(PORTS.start, PORTS.end - 1) as u16;
        // Keep all sockets open until enough are found, so that no port is found twice.
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            found.extend(std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok());
        }
    }
    let addresses = found.iter().map(std::net::UdpSocket::local_addr).collect::<io::Result<Vec<_>>>();
    let addresses =
        addresses.map_err(|error| ClusterError(format!("a socket without an address: {error}")))?;
    Ok((1..).zip(addresses).collect())
}
