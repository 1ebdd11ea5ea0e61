//! A port with several addresses.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::net::TcpStream;

use super::clients::{AUTHORITY, KEY, SIGNED, UNKNOWN, connector};
use super::grpc_client::GrpcClient;
use super::http_client::Client;
use super::{Port, runtime};
use crate::config::{Access, Address};
use crate::memory::limits::Limits;
use crate::tls::Tls;
use crate::tls::clients::ClientAuthorities;

/// Opens a port that asks for client certificates. Returns it with its plain, TLS and monitoring addresses.
async fn open(limits: Limits, token: Option<&str>) -> (Port, [SocketAddr; 3]) {
    let port = Port::with(limits, |config| {
        let address = |access| Address { socket: (Ipv4Addr::LOCALHOST, 0).into(), access };
        config.addresses = [Access::Plain, Access::Tls, Access::Monitoring].map(address).into();
        config.tls = Some(Tls { certificate: UNKNOWN.into(), key: KEY.into() });
        config.client_authorities = Some(Arc::new(ClientAuthorities::new(AUTHORITY.as_bytes()).unwrap()));
        config.token = token.map(str::to_owned);
    })
    .await;
    let sockets = [0, 1, 2].map(|place| port.serving.addresses()[place].socket);
    (port, sockets)
}

async fn plain(address: SocketAddr) -> Client {
    Client::over(&runtime(), TcpStream::connect(address).await.unwrap(), address).await
}

async fn with_tls(address: SocketAddr, certificate: Option<&str>) -> Client {
    let stream = TcpStream::connect(address).await.unwrap();
    let stream = connector(certificate).connect("localhost".try_into().unwrap(), stream).await.unwrap();
    Client::over(&runtime(), stream, address).await
}

#[tokio::test]
async fn plain_and_tls_addresses_serve_one_store_each_with_its_own_rules() {
    let (_port, [open_address, tls_address, _]) = open(Limits::default(), None).await;
    assert!(plain(open_address).await.send("PUT", "/kv/a", &[], "1").await.status.is_success());
    assert_eq!(with_tls(tls_address, Some(SIGNED)).await.send("GET", "/kv/a", &[], "").await.text(), "1");
    assert_eq!(with_tls(tls_address, None).await.send("GET", "/kv/a", &[], "").await.status, 403);
    // Without TLS, a web page could have made its own name resolve to this machine.
    let foreign = plain(open_address).await.send("GET", "http://page.example/kv/a", &[], "").await;
    assert_eq!(foreign.status, 403);

    let (_port, [open_address, ..]) = open(Limits::default(), Some("secret")).await;
    assert_eq!(plain(open_address).await.send("GET", "/kv/a", &[], "").await.status, 401);
}

#[tokio::test]
async fn the_address_for_monitoring_needs_no_credentials_and_has_no_keys() {
    let (_port, [open_address, _, monitoring]) = open(Limits::default(), Some("secret")).await;
    let token = [("authorization", "Bearer secret")];
    plain(open_address).await.send("PUT", "/kv/a", &token, "1").await;
    for path in ["/metrics", "/health", "/livez", "/readyz", "/version"] {
        let answer =
            plain(monitoring).await.send("GET", &format!("http://node1.example:2381{path}"), &[], "").await;
        assert_eq!(answer.status, 200, "{path}");
    }
    for (method, path) in [("GET", "/kv/a"), ("PUT", "/kv/a"), ("POST", "/v3/kv/range"), ("GET", "/")] {
        let answer = plain(monitoring).await.send(method, path, &token, "").await;
        assert_eq!(answer.status, 404, "{method} {path}");
        assert!(answer.text().starts_with("this port serves only"), "{method} {path}");
    }
    let grpc = GrpcClient::over(&runtime(), TcpStream::connect(monitoring).await.unwrap(), monitoring).await;
    let answer = grpc.with("token", "secret").send("etcdserverpb.KV/Range", bytes::Bytes::new().into()).await;
    assert_eq!(answer.status(), 404);
}

#[tokio::test]
async fn probes_are_answered_while_the_addresses_for_clients_are_full() {
    let (_port, [open_address, tls_address, monitoring]) =
        open(Limits { connections: 2, ..Limits::default() }, None).await;
    let mut held = Vec::new();
    for _ in 0..2 {
        let mut client = plain(open_address).await;
        assert_eq!(client.send("GET", "/kv/a", &[], "").await.status, 404);
        held.push(client);
    }
    let refused = with_tls(tls_address, Some(SIGNED)).await.send("GET", "/kv/a", &[], "").await;
    assert_eq!(refused.status, 503, "the addresses share their places");
    // These take the places for refusals, too.
    for _ in 0..64 {
        held.push(plain(open_address).await);
    }
    for path in ["/livez", "/metrics"] {
        assert_eq!(plain(monitoring).await.send("GET", path, &[], "").await.status, 200, "{path}");
    }
}
