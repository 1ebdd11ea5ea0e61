//! Helpers of the tests in `watches`.

use std::net::{Ipv4Addr, SocketAddr};

use kv_client::Client;
use rpc_core::peer::Peer;
use rpc_core::sim::OBSERVER;

use crate::support::cluster::{ALL, Cluster, address};

/// A client with a socket of its own.
pub(crate) fn client(cluster: &Cluster, port: u16) -> Client {
    client_of(cluster, port, ALL)
}

/// As [`client`], which asks `nodes` in this order.
pub(crate) fn client_of(cluster: &Cluster, port: u16, nodes: [u64; 3]) -> Client {
    let socket = cluster.world.bind(OBSERVER, SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let peer = Peer::builder(cluster.clock.clone()).start_insecure(socket).unwrap();
    Client::builder(cluster.clock.clone(), peer).endpoints(nodes.map(|node| address(node).into())).build()
}
