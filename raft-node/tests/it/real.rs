//! Tests of the same nodes with real sockets, clocks and disks, which check that nothing depends on the
//! simulation.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use raft_node::machine::{ApplyContext, Rows, StateMachine};
use raft_node::outcome::{Consistency, OpenOutcome, WriteOutcome};
use raft_node::status::StopReason;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::runtime::Runtime;

use crate::support::counter::{self, Counter, add};
use crate::support::real::{Running, address, on_this_machine, start};

#[test]
fn three_nodes_on_loopback_commit_restart_and_still_know_it() {
    on_this_machine(async |runtime: Runtime, folder: &Path| {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let bound: Vec<UdpSocket> = (0..3).map(|_| UdpSocket::bind(any).expect("a port")).collect();
        let addresses: Vec<SocketAddr> = bound.iter().map(address).collect();
        let deadline = || runtime.now() + Duration::from_secs(20);
        let mut nodes = Vec::new();
        for (id, socket) in (1..).zip(bound) {
            nodes.push(start(Counter, &runtime, folder, id, &addresses, socket, |_| {}).await);
        }
        let node = &nodes[0].node;
        let OpenOutcome::Opened { session } = node.open_session(7, deadline()).await else {
            panic!("not opened")
        };
        for sequence in 1..=20 {
            let outcome = node.write(session, sequence, sequence, add("x", sequence), deadline()).await;
            assert!(matches!(outcome, WriteOutcome::Settled(_)), "{outcome:?}");
        }
        for Running { node, peer } in nodes {
            node.shutdown(Duration::from_secs(5)).await;
            assert_eq!(node.stopped().await, StopReason::Shutdown);
            peer.close().await;
        }
        let mut nodes = Vec::new();
        for (id, address) in (1..).zip(&addresses) {
            let socket = UdpSocket::bind(*address).expect("the port is free again");
            nodes.push(start(Counter, &runtime, folder, id, &addresses, socket, |_| {}).await);
        }
        let read =
            nodes[2].node.read(Consistency::Linearizable, deadline(), |rows| counter::value(rows, "x")).await;
        assert_eq!(read.expect("a read").value, 210);
        for Running { node, peer } in nodes {
            node.shutdown(Duration::from_secs(5)).await;
            peer.close().await;
        }
    });
}

#[test]
fn nodes_on_all_addresses_reach_each_other_by_ipv4_by_ipv6_and_by_name() {
    on_this_machine(async |runtime: Runtime, folder: &Path| {
        let bind = |address: &str| UdpSocket::bind(address.parse().expect("an address"));
        let (Ok(_), Ok(one), Ok(two), Ok(three)) =
            (bind("[::1]:0"), bind("[::]:0"), bind("[::]:0"), bind("[::]:0"))
        else {
            eprintln!("SKIPPED: this machine has no IPv6");
            assert!(std::env::var_os("CI").is_none(), "CI needs a machine with IPv6");
            return;
        };
        let sockets = [("127.0.0.1", one), ("[::1]", two), ("localhost", three)];
        let members = sockets.each_ref().map(|(host, socket)| format!("{host}:{}", address(socket).port()));
        let mut nodes = Vec::new();
        for (id, (_, socket)) in (1..).zip(sockets) {
            nodes.push(start(Counter, &runtime, folder, id, &members, socket, |_| {}).await);
        }
        let deadline = runtime.now() + Duration::from_secs(20);
        for (nonce, Running { node, .. }) in (1..).zip(&nodes) {
            let opened = node.open_session(nonce, deadline).await;
            assert!(matches!(opened, OpenOutcome::Opened { .. }), "{nonce}: {opened:?}");
        }
        for Running { node, peer } in nodes {
            node.shutdown(Duration::from_secs(5)).await;
            peer.close().await;
        }
    });
}

struct Broken;

impl StateMachine for Broken {
    fn apply(&self, _: &ApplyContext, _: &mut dyn Rows, _: &Bytes) -> io::Result<Bytes> {
        panic!("a broken machine")
    }
}

#[test]
fn a_node_ends_with_the_name_of_the_task_that_panicked() {
    on_this_machine(async |runtime: Runtime, folder: &Path| {
        let socket = UdpSocket::bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port");
        let addresses = [address(&socket)];
        let Running { node, peer } = start(Broken, &runtime, folder, 1, &addresses, socket, |_| {}).await;
        let deadline = runtime.now() + Duration::from_secs(20);
        let OpenOutcome::Opened { session } = node.open_session(7, deadline).await else {
            panic!("not opened")
        };
        assert_eq!(node.write(session, 1, 1, Bytes::new(), deadline).await, WriteOutcome::Unknown);
        let StopReason::Fatal(reason) = node.stopped().await else { panic!("it stopped as if asked to") };
        assert_eq!(reason, "the task `raft` panicked: a broken machine");
        peer.close().await;
    });
}
