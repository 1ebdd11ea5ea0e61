//! etcd's gRPC API, and that it is the same as the one in JSON.

use kv_http::testing::message::PutResponse;

use crate::support::wire::grpc::{WATCH, call, create, keys, next, put, watch_of};
use crate::support::wire::grpc_client::GrpcClient;
use crate::support::wire::{Port, on_port};

/// The client for Go sends each request in a frame of its own. HTTP/2 ends connections with too many small ones
/// that wait.
#[test]
fn one_stream_opens_thousands_of_watches_at_once() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let (requests, mut answers) = client.open(WATCH, &create(watch_of("a"))).await;
        for _ in 1..5_000 {
            requests.send(&create(watch_of("a")));
        }
        for watch_id in 0..5_000 {
            let created = next(&mut answers).await;
            assert_eq!((created.created, created.watch_id), (true, watch_id));
        }
    });
}

/// Programs open a stream for each kind of metadata. An apiserver has hundreds of watches.
#[test]
fn one_connection_has_many_streams() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let mut open = Vec::new();
        for _ in 0..600 {
            let (requests, mut answers) = client.open(WATCH, &create(watch_of("a"))).await;
            next(&mut answers).await;
            open.push((requests, answers));
        }
        let _: PutResponse = call(&client, "KV/Put", &put("a", "1")).await.unwrap();
        for (_, answers) in &mut open {
            assert_eq!(keys(&next(answers).await), [b"a"]);
        }
    });
}
