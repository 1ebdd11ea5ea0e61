//! Tests with real sockets that have several addresses, of both IP versions.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use rpc_core::driver::can_reach;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::rpc::{Ctx, Never, Services};
use rpc_core::security::Security;

/// Returns a method that answers with the address of the caller and its argument.
fn echo() -> Services {
    Services::new()
        .method_sync("echo", |ctx: Ctx, sent: Bytes| Ok::<_, Never>((ctx.address.ip().to_string(), sent)))
}

async fn peer(address: &str) -> Peer {
    Peer::bind(address, Security::insecure(), echo()).await.expect("an address of this machine")
}

/// Addresses of this machine. Only Linux has all of 127.0.0.0/8.
#[cfg(all(target_os = "linux", not(kv_portable)))]
const LOOPBACK: [&str; 5] = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "::ffff:127.0.0.3", "::1"];
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
const LOOPBACK: [&str; 3] = ["127.0.0.1", "::ffff:127.0.0.1", "::1"];

#[tokio::test]
async fn every_peer_is_answered_from_the_address_that_it_wrote_to() {
    let has_ipv6 = UdpSocket::bind("[::1]:0".parse().expect("an address")).is_ok();
    let small = Bytes::from_static(b"small");
    let large = Bytes::from(vec![7; 100_000]);
    let mut calls = 0;
    for server in ["127.0.0.1:0", "0.0.0.0:0", "[::1]:0", "[::]:0"] {
        for client in ["127.0.0.1:0", "0.0.0.0:0", "[::1]:0", "[::]:0"] {
            if !has_ipv6 && (server.starts_with('[') || client.starts_with('[')) {
                continue;
            }
            let (server, client) = (peer(server).await, peer(client).await);
            for written in LOOPBACK {
                let ip: IpAddr = written.parse().expect("an address");
                let own = server.local_addr();
                let serves =
                    if own.ip().is_unspecified() { can_reach(own, (ip, 1).into()) } else { own.ip() == ip };
                if !serves || !can_reach(client.local_addr(), (ip, 1).into()) {
                    continue;
                }
                let remote = client.remote(SocketAddr::new(ip, own.port()));
                let from = if ip.to_canonical().is_ipv4() { "127.0.0.1" } else { "::1" };
                for sent in [&small, &large] {
                    let call = remote.call::<_, (String, Bytes), Never>("echo", sent);
                    let answer = call.timeout(Duration::from_secs(2)).await;
                    let (seen, back) = answer.unwrap_or_else(|error| panic!("{written} of {own}: {error}"));
                    assert!(seen == from && back == *sent, "{written} of {own}: called by {seen}");
                    calls += 1;
                }
            }
            client.close().await;
            server.close().await;
        }
    }
    // Without IPv6, two clients call 127.0.0.1 of one server and all IPv4 addresses of another, twice each.
    assert!(calls >= 2 * 2 * LOOPBACK.len(), "{calls} calls");
}
