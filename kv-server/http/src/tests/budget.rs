//! Memory budget: clients that do not finish their input cannot exceed it, nor keep others from being served.

use std::io;

use bytes::Bytes;
use futures_util::future::{join_all, select_all};
use futures_util::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::Port;
use super::grpc_client::{GrpcClient, Received, frame};
use super::http_client::{Body, body_of};
use crate::etcd::message::{
    AuthenticateRequest, PutRequest, PutResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::memory::limits::{Limits, OPEN_BODY_SIZE_MAX};

/// Budget of which one client gets 2,496 KiB for large bodies, 1,248 for requests, 832 for the backlog, and
/// 416 as a guest.
const MEMORY: usize = 12 << 20;
const PUT: &str = "etcdserverpb.KV/Put";
pub(super) const WATCH: &str = "etcdserverpb.Watch/Watch";

async fn small_port() -> Port {
    Port::with(Limits { memory: MEMORY, ..Limits::default() }, |_| ()).await
}

fn put(size: usize) -> PutRequest {
    PutRequest { key: "a".into(), value: vec![0; size].into(), ..PutRequest::default() }
}

pub(super) fn watch(key: impl Into<Bytes>) -> WatchRequest {
    let create = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
    WatchRequest { create_request: Some(create), ..WatchRequest::default() }
}

/// Returns a body with all but the last byte of a message.
fn unfinished(message: &impl prost::Message) -> Body {
    let frame = frame(message);
    body_of(stream::iter([io::Result::Ok(frame.slice(..frame.len() - 1))]).chain(stream::pending()))
}

/// Opens a connection and sends `text`, which the port may refuse.
async fn begin(port: &Port, text: impl AsRef<[u8]>) -> TcpStream {
    let mut stream = TcpStream::connect(port.serving.address()).await.unwrap();
    let _ = stream.write_all(text.as_ref()).await;
    stream
}

fn head(request: &str, size: usize) -> String {
    format!("{request} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {size}\r\n\r\n")
}

/// Returns all that the port sends until it closes the connection.
async fn rest(stream: &mut TcpStream) -> String {
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}

/// Returns the bytes that are charged to the budget, with those for this question.
pub(super) async fn charged(port: &Port) -> usize {
    let metrics = port.plain("GET", "/metrics", "").await;
    let value = metrics.text().lines().find_map(|line| line.strip_prefix("kv_http_memory_bytes "));
    value.unwrap().parse().unwrap()
}

#[tokio::test]
async fn an_unfinished_body_holds_up_no_other_request() {
    let port = Port::open().await;
    let mut slow = begin(&port, head("PUT /kv/a", 100_000)).await;
    while charged(&port).await < 100_000 {}
    assert_eq!(port.plain("PUT", "/kv/b", "1").await.status, 200);
    slow.write_all(&[0; 100_000]).await.unwrap();
    let mut status = [0; 12];
    slow.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    while charged(&port).await >= 100_000 {}
}

#[tokio::test]
async fn a_stalled_body_gives_way_to_one_that_waits() {
    let port = small_port().await;
    let mut stalled = begin(&port, head("PUT /kv/a", 2 << 20)).await;
    while charged(&port).await < 2 << 20 {}
    assert_eq!(port.plain("PUT", "/kv/b", &"x".repeat(1 << 20)).await.status, 200);
    let answer = rest(&mut stalled).await;
    assert!(answer.starts_with("HTTP/1.1 408") && answer.contains("stalled"), "{answer}");
}

/// The bodies that wait must leave room in the window of the connection for those that have memory.
#[tokio::test]
async fn large_puts_on_one_connection_wait_for_memory() {
    let port = Port::with(Limits { memory: 96 << 20, ..Limits::default() }, |_| ()).await;
    let client = GrpcClient::new(&port).await;
    let request = put(600_000);
    for answer in join_all((0..110).map(|_| client.call::<PutResponse>(PUT, &request))).await {
        answer.unwrap();
    }
}

#[tokio::test]
async fn bodies_that_cannot_even_wait_are_refused() {
    let port = small_port().await;
    let client = GrpcClient::new(&port).await;
    let request = put(1_000_000);
    let calls = (0..40).map(|_| Box::pin(client.send(PUT, unfinished(&request))));
    let (refused, _, _others) = select_all(calls).await;
    assert_eq!(Received::new(refused).end().await, Err((8, "etcdserver: too many requests".to_owned())));
    assert!(charged(&port).await < MEMORY / 2);
    assert_eq!(port.plain("PUT", "/kv/b", "1").await.status, 200);
}

#[tokio::test]
async fn a_login_is_small() {
    let port = Port::open().await;
    let mut login = begin(&port, head("POST /v3/auth/authenticate", OPEN_BODY_SIZE_MAX + 1)).await;
    assert!(rest(&mut login).await.contains("request is too large"));
    let request = AuthenticateRequest { name: "a".to_owned(), password: "x".repeat(OPEN_BODY_SIZE_MAX) };
    let client = GrpcClient::new(&port).await;
    let refused = client.send("etcdserverpb.Auth/Authenticate", unfinished(&request)).await;
    assert_eq!(Received::new(refused).end().await, Err((3, "etcdserver: request is too large".to_owned())));
}

#[tokio::test]
async fn unfinished_logins_take_only_the_share_of_guests() {
    let port = small_port().await;
    let guest = GrpcClient::new(&port).await;
    let request = AuthenticateRequest { name: "a".to_owned(), password: "x".repeat(10_000) };
    let calls =
        (0..200).map(|_| Box::pin(guest.send("etcdserverpb.Auth/Authenticate", unfinished(&request))));
    let (refused, _, _others) = select_all(calls).await;
    assert_eq!(Received::new(refused).end().await.unwrap_err().0, 8);
    assert!(charged(&port).await < MEMORY / 16);
    assert_eq!(port.plain("PUT", "/kv/b", "1").await.status, 200);
    assert_eq!(port.plain("GET", "/livez", "").await.status, 200);
}

#[tokio::test]
async fn unfinished_messages_give_way_and_silent_streams_stay() {
    let port = small_port().await;
    let client = GrpcClient::new(&port).await;
    let (_requests, mut silent) = client.open(WATCH, &watch("a")).await;
    assert!(silent.next::<WatchResponse>().await.unwrap().created);
    let request = watch(vec![1; 30_000]);
    let mut calls: Vec<_> = (0..100).map(|_| Box::pin(client.send(WATCH, unfinished(&request)))).collect();
    loop {
        let (ended, _, others) = select_all(calls).await;
        calls = others;
        match Received::new(ended).end().await.unwrap_err() {
            (8, _) => {}
            (14, text) if text.contains("stalled") => break,
            other => panic!("{other:?}"),
        }
    }
    port.put("a", "1").await;
    assert_eq!(silent.next::<WatchResponse>().await.unwrap().events.len(), 1);
}

/// The client takes no answers, so the stream takes no more requests, and these collect in the port.
#[tokio::test]
async fn messages_that_back_up_are_charged() {
    let port = small_port().await;
    let client =
        GrpcClient::with_window(&port.runtime, port.connect().await, port.address(), Some(1_000)).await;
    // Each of these requests is refused with a longer answer.
    let create_request = Some(WatchCreateRequest { start_revision: -1, ..WatchCreateRequest::default() });
    let refused =
        Bytes::from(frame(&WatchRequest { create_request, ..WatchRequest::default() }).repeat(1_000));
    let endless = stream::iter([frame(&watch("a"))]).chain(stream::repeat(refused));
    let _unread = client.send(WATCH, body_of(endless.map(io::Result::Ok))).await;
    // 64 KiB that were read ahead, a window of 64 KiB, and about 90 KiB for two connections with a request each.
    while charged(&port).await < 200 << 10 {}
    assert_eq!(port.plain("PUT", "/kv/b", "1").await.status, 200);
    assert!(charged(&port).await < 512 << 10);
}

#[tokio::test]
async fn a_watch_beyond_the_budget_is_refused_and_the_others_go_on() {
    let port = small_port().await;
    let (requests, mut answers) = GrpcClient::new(&port).await.open(WATCH, &watch("a")).await;
    assert!(answers.next::<WatchResponse>().await.unwrap().created);
    let refused = loop {
        requests.send(&watch(vec![1; 4_000]));
        let answer = answers.next::<WatchResponse>().await.unwrap();
        if answer.canceled {
            break answer;
        }
    };
    assert_eq!(refused.watch_id, -1);
    assert!(refused.cancel_reason.contains("too many watches"), "{refused:?}");

    port.put("a", "1").await;
    assert_eq!(answers.next::<WatchResponse>().await.unwrap().events.len(), 1);
}

#[tokio::test]
async fn large_headers_are_charged_while_they_arrive() {
    let port = small_port().await;
    let http1 = format!("GET /kv/a HTTP/1.1\r\nhost: localhost\r\na: {}", "x".repeat(40_000));
    // Empty settings, and headers with `:method GET` that need a continuation.
    let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x01\x01\0\0\0\0\x01\x82";
    for text in [http1.as_bytes(), http2] {
        let mut streams = join_all((0..4).map(|_| begin(&port, text))).await;
        // The backlog has room for three.
        select_all(streams.iter_mut().map(|stream| Box::pin(rest(stream)))).await;
    }
    let long = "x".repeat(40_000);
    while charged(&port).await > 256 << 10 {}
    let answer = port.client().await.send("GET", "/kv/a", &[("a", &long)], "").await;
    assert_eq!((answer.status.as_u16(), answer.header("connection")), (404, "close"));
}

#[tokio::test]
async fn a_connection_without_a_request_gives_way_if_places_are_short() {
    let port = Port::with(Limits { connections: 2, ..Limits::default() }, |_| ()).await;
    let mut idle = port.client().await;
    assert_eq!(idle.send("GET", "/kv/a", &[], "").await.status, 404);
    let mut stalled = begin(&port, "GET /kv/a HTTP/1.1\r\n").await;
    assert_eq!(rest(&mut stalled).await, "");
    assert_eq!(port.plain("GET", "/kv/a", "").await.status, 404);
    assert_eq!(idle.send("GET", "/kv/a", &[], "").await.status, 404);
}
