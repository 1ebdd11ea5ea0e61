//! Clients that disconnect without a word. Their watches must not take the places of others.

use bytes::Bytes;
use kv_http::testing::message::{WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::wire::grpc_client::GrpcClient;
use crate::support::wire::{Port, on_port};

/// Waits until the port has this number of watches.
async fn has_watches(port: &Port, count: usize) {
    let line = format!("kv_http_watches {count}\n");
    let is_reached = async || port.plain("GET", "/metrics", "").await.text().contains(&line).then_some(());
    port.cluster.eventually(&line, is_reached).await;
}

#[test]
fn a_client_of_grpc_that_disconnects_has_no_watches() {
    on_port(async |port: Port| {
        {
            let client = GrpcClient::new(&port).await;
            let create_request = Some(WatchCreateRequest { key: Bytes::from("a"), ..<_>::default() });
            let request = WatchRequest { create_request, ..<_>::default() };
            let (_requests, mut answers) = client.open("etcdserverpb.Watch/Watch", &request).await;
            assert!(answers.next::<WatchResponse>().await.unwrap().created);
            has_watches(&port, 1).await;
        }
        has_watches(&port, 0).await;
    });
}

#[test]
fn a_client_that_disconnects_within_its_request_has_no_watches() {
    on_port(async |port: Port| {
        let mut stream = port.connect().await;
        let head = "POST /v3/watch HTTP/1.1\r\nhost: localhost\r\ncontent-length: 999\r\n\r\n";
        let request = format!("{head}{}", r#"{"create_request":{"key":"YQ=="}}"#);
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_u8().await.unwrap();
        has_watches(&port, 1).await;
        drop(stream);
        has_watches(&port, 0).await;
    });
}
