//! Charges of the port, compared with the allocator's count for the thread of the port and its node.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use allocation_counter::{measure, opt_out};
use bytes::Bytes;
use hyper::Request;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use rpc_core::driver::system;
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::OnceCell;

use super::budget::{WATCH, charged, watch};
use super::clients::{KEY, UNKNOWN, connector};
use super::grpc_client::{GrpcClient, frame};
use super::http_client::{Body, Client, Lines, next_frame};
use super::{Port, Tasks};
use crate::config::{Access, Address};
use crate::etcd::message::{RangeRequest, RangeResponse, WatchResponse};
use crate::memory::limits::Limits;
use crate::tls::Tls;

const RANGE: &str = "etcdserverpb.KV/Range";

/// Runs the side of a client.
async fn uncounted<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let mut polled = Poll::Pending;
        opt_out(|| polled = future.as_mut().poll(cx));
        polled
    })
    .await
}

/// Checks the charge for what the port keeps as long as the result of `hold` exists. It measures `count` holders, after as
/// many have filled the caches.
fn check<T>(count: usize, open: impl Future<Output = Port>, mut hold: impl AsyncFnMut(&Port) -> T) {
    let server = Builder::new_current_thread().enable_all().build().unwrap();
    let clients = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let port = Port { runtime: system::runtime(clients.handle().clone()), ..server.block_on(open) };

    let mut held = Vec::new();
    let mut add_holders = || {
        server.block_on(uncounted(async {
            for _ in 0..count {
                held.push(hold(&port).await);
            }
            charged(&port).await
        }))
    };
    let before = add_holders();
    let mut after = 0;
    let counted = measure(|| after = add_holders()).bytes_current as usize / count;
    let charged = (after - before) / count;
    println!("{charged} bytes charged, {counted} counted");
    assert!((counted..2 * counted).contains(&charged));
}

fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}

/// Opens a port with a list of several pages.
async fn with_values() -> Port {
    let port = Port::open().await;
    for key in 'a'..'m' {
        assert_eq!(port.plain("PUT", &format!("/kv/{key}"), &"x".repeat(200_000)).await.status, 200);
    }
    port
}

#[test]
fn connections_of_http1() {
    check(32, Port::open(), async |port| {
        let mut client = port.client().await;
        assert_eq!(client.send("GET", "/kv/a", &[], "").await.status, 404);
        client
    });
}

#[test]
fn connections_with_tls() {
    let open = Port::with(Limits::default(), |config| {
        config.tls = Some(Tls { certificate: UNKNOWN.into(), key: KEY.into() });
        let socket = ([127, 0, 0, 1], 0).into();
        config.addresses = [Access::Plain, Access::Tls].map(|access| Address { socket, access }).into();
    });
    check(32, open, async |port| {
        let address = port.serving.addresses()[1].socket;
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let stream = connector(None).connect("localhost".try_into().unwrap(), stream).await.unwrap();
        let mut client = Client::over(&port.runtime, stream, address).await;
        assert_eq!(client.send("GET", "/kv/a", &[], "").await.status, 404);
        client
    });
}

#[test]
fn connections_of_grpc() {
    check(32, Port::open(), async |port| {
        let client = GrpcClient::new(port).await;
        client.call::<RangeResponse>(RANGE, &range("a", "")).await.unwrap();
        client
    });
}

#[test]
fn watches_with_server_sent_events() {
    check(32, Port::open(), async |port| {
        let events = port.client().await.begin("GET", "/watch/a", &[], Bytes::new().into()).await;
        assert_eq!(events.status(), 200);
        events
    });
}

#[test]
fn watches_with_json() {
    check(32, Port::open(), async |port| {
        let request = Bytes::from(r#"{"create_request":{"key":"YQ=="}}"#);
        let answer = port.client().await.begin("POST", "/v3/watch", &[], request.into()).await;
        let mut lines = Lines::new(answer.into_body());
        assert_eq!(lines.next().await.unwrap()["result"]["created"], true);
        lines
    });
}

/// Checks streams on one connection, each with `count` watches of different keys.
fn check_watch_streams(count: usize, key_size: usize) {
    let connection = OnceCell::new();
    let mut watches = (0..).map(|number| watch(format!("{number:0key_size$}")));
    check(32, Port::open(), async |port| {
        let client = connection.get_or_init(|| GrpcClient::new(port)).await;
        let (requests, mut answers) = client.open(WATCH, &watches.next().unwrap()).await;
        for request in watches.by_ref().take(count - 1) {
            requests.send(&request);
        }
        for _ in 0..count {
            assert!(!answers.next::<WatchResponse>().await.unwrap().canceled);
        }
        (requests, answers)
    });
}

#[test]
fn streams_of_grpc_with_one_watch() {
    check_watch_streams(1, 20);
}

#[test]
fn many_watches_of_short_keys() {
    check_watch_streams(50, 20);
}

#[test]
fn many_watches_of_long_keys() {
    check_watch_streams(50, 1_000);
}

/// Checks answers of which the client takes only the beginning. With HTTP/1, the kernel would take the rest.
fn check_unread(path: &str, content_type: &str, body: &Bytes) {
    check(8, with_values(), async |port| {
        let mut builder = http2::Builder::new(Tasks::new(port.runtime.clone()));
        builder.initial_stream_window_size(1_000);
        let (mut requests, connection) = builder.handshake(TokioIo::new(port.connect().await)).await.unwrap();
        port.runtime.spawn("client", async move { drop(connection.await) });

        let request = Request::post(format!("http://localhost/{path}"));
        let request = request.header("content-type", content_type).body(Body::from(body.clone())).unwrap();
        let mut answer = requests.send_request(request).await.unwrap();
        let mut size = 0;
        while size < 1_000 {
            size += next_frame(answer.body_mut()).await.unwrap().into_data().unwrap().len();
        }
        (requests, answer)
    });
}

#[test]
fn unread_values_of_grpc() {
    check_unread(RANGE, "application/grpc", &frame(&range("a", "")));
}

#[test]
fn unread_lists_of_grpc() {
    check_unread(RANGE, "application/grpc", &frame(&range("a", "z")));
}

#[test]
fn unread_values_of_json() {
    check_unread("v3/kv/range", "application/json", &r#"{"key":"YQ=="}"#.into());
}

#[test]
fn unread_lists_of_json() {
    check_unread("v3/kv/range", "application/json", &r#"{"key":"YQ==","range_end":"eg=="}"#.into());
}
