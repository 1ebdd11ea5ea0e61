//! Frames of HTTP/2 in an order that no client library can be told to produce, and compressed frames of gRPC.

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::Port;
use super::grpc_client::{GrpcClient, Received};
use crate::conn::http2::{DATA, END_HEADERS, HEADERS, PREFACE};
use crate::etcd::message::{LeaseRequest, LeaseResponse, PutRequest, PutResponse};
use crate::memory::limits::{BODY_SIZE_MAX, Limits};
use crate::request::gzip::tests::pack;

/// Types of frames (RFC 9113, section 6).
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
/// Flag of the last frame of a request.
const END_STREAM: u8 = 0x1;

fn put_frame(bytes: &mut BytesMut, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    bytes.put_uint(payload.len() as u64, 3);
    bytes.put_u8(kind);
    bytes.put_u8(flags);
    bytes.put_u32(stream);
    bytes.put_slice(payload);
}

/// Returns the first bytes of a connection.
fn greeting() -> BytesMut {
    let mut bytes = BytesMut::from(PREFACE);
    put_frame(&mut bytes, SETTINGS, 0, 0, &[]);
    bytes
}

/// Encodes the head of a request, with literals of less than 127 bytes (RFC 7541, section 6.2.2).
fn head(method: &str, path: &str, headers: &[(&str, &str)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let start = [(":method", method), (":scheme", "http"), (":authority", "localhost"), (":path", path)];
    for (name, value) in start.iter().chain(headers) {
        bytes.push(0);
        for text in [name, value] {
            bytes.push(text.len() as u8);
            bytes.extend(text.as_bytes());
        }
    }
    bytes
}

/// Returns the type and the stream of the next frame.
async fn next_frame(connection: &mut TcpStream) -> (u8, u32) {
    let mut head = [0; 9];
    connection.read_exact(&mut head).await.unwrap();
    let size = u32::from_be_bytes([0, head[0], head[1], head[2]]);
    connection.read_exact(&mut vec![0; size as usize]).await.unwrap();
    assert_ne!(head[3], GOAWAY, "the connection ends");
    (head[3], u32::from_be_bytes([head[5], head[6], head[7], head[8]]))
}

/// Asks for the version in a new stream. Returns the frames that arrive before the answer.
async fn frames_until_version(connection: &mut TcpStream, stream: u32) -> Vec<(u8, u32)> {
    let mut bytes = BytesMut::new();
    put_frame(&mut bytes, HEADERS, END_STREAM | END_HEADERS, stream, &head("GET", "/version", &[]));
    connection.write_all(&bytes).await.unwrap();
    let mut frames = Vec::new();
    loop {
        match next_frame(connection).await {
            frame if frame == (HEADERS, stream) => return frames,
            frame => frames.push(frame),
        }
    }
}

/// A program cancels all that it waits for when one of its time limits is over. Its other requests share the
/// connection.
#[tokio::test]
async fn many_canceled_requests_do_not_end_the_connection() {
    let port = Port::open().await;
    let mut bytes = greeting();
    let canceled = 300;
    for number in 0..canceled {
        put_frame(
            &mut bytes,
            HEADERS,
            END_STREAM | END_HEADERS,
            2 * number + 1,
            &head("GET", "/version", &[]),
        );
        put_frame(&mut bytes, RST_STREAM, 0, 2 * number + 1, &8_u32.to_be_bytes());
    }
    let mut connection = TcpStream::connect(port.serving.address()).await.unwrap();
    connection.write_all(&bytes).await.unwrap();
    let frames = frames_until_version(&mut connection, 2 * canceled + 1).await;
    assert!(frames.contains(&(SETTINGS, 0)), "{frames:?}");
}

/// curl 7.88 reports the reset of a stream, and not the answer that came before it.
#[tokio::test]
async fn a_refusal_waits_for_a_late_body_and_does_not_reset_its_stream() {
    let port = Port::with(Limits::default(), |config| config.token = Some("secret".to_owned())).await;
    let length = ("content-length", "2");
    let token = ("authorization", "Bearer secret");
    let refused = [
        ("POST", "/etcdserverpb.KV/Put", vec![length, ("content-type", "application/grpc")]),
        ("POST", "/v3/kv/put", vec![length]),
        ("PUT", "/kv/a", vec![length]),
        ("PATCH", "/kv/a", vec![length, token]),
        ("POST", "/v3/absent", vec![length, token]),
        ("POST", "/absent", vec![length, token]),
    ];
    for (method, path, headers) in refused {
        let mut connection = TcpStream::connect(port.serving.address()).await.unwrap();
        let mut bytes = greeting();
        put_frame(&mut bytes, HEADERS, END_HEADERS, 1, &head(method, path, &headers));
        connection.write_all(&bytes).await.unwrap();
        let mut frames = frames_until_version(&mut connection, 3).await;

        let mut body = BytesMut::new();
        put_frame(&mut body, DATA, END_STREAM, 1, b"{}");
        connection.write_all(&body).await.unwrap();
        while !frames.contains(&(HEADERS, 1)) {
            frames.push(next_frame(&mut connection).await);
        }
        frames.extend(frames_until_version(&mut connection, 5).await);
        assert!(!frames.contains(&(RST_STREAM, 1)), "{method} {path}: {frames:?}");
    }
}

#[tokio::test]
async fn a_body_that_is_too_large_is_refused_although_it_never_arrives() {
    let port = Port::open().await;
    let mut connection = TcpStream::connect(port.serving.address()).await.unwrap();
    let mut bytes = greeting();
    let length = (BODY_SIZE_MAX + 1).to_string();
    put_frame(&mut bytes, HEADERS, END_HEADERS, 1, &head("PUT", "/kv/a", &[("content-length", &length)]));
    connection.write_all(&bytes).await.unwrap();
    let early = frames_until_version(&mut connection, 3).await;
    assert!(!early.contains(&(HEADERS, 1)), "the answer has not waited for the body");
    while next_frame(&mut connection).await != (HEADERS, 1) {}
}

#[tokio::test]
async fn messages_may_be_compressed_with_gzip() {
    let port = Port::open().await;
    let client = GrpcClient::new(&port).await;
    let send = async |method: &str, body: Vec<u8>| {
        Received::new(client.send(&format!("etcdserverpb.{method}"), Bytes::from(body).into()).await)
    };
    let packed_put = |size: usize| {
        let request = PutRequest { key: "a".into(), value: vec![b'.'; size].into(), ..PutRequest::default() };
        pack(&prost::Message::encode_to_vec(&request))
    };
    for size in [1, 100_000] {
        assert!(send("KV/Put", packed_put(size)).await.next::<PutResponse>().await.is_some());
        assert_eq!(port.plain("GET", "/kv/a", "").await.text().len(), size);
    }
    let too_large = Err((3, "etcdserver: request is too large".to_owned()));
    let mut frame = packed_put(1);
    *frame.last_mut().unwrap() = 0x7f;
    assert_eq!(send("KV/Put", frame.clone()).await.end().await, too_large);
    assert_eq!(send("Lease/LeaseKeepAlive", frame).await.end().await, too_large);
    let mut frame = packed_put(1);
    let checksum = frame.len() - 8;
    frame[checksum] ^= 1;
    let damaged = Err((3, "the compressed message is not valid gzip".to_owned()));
    assert_eq!(send("KV/Put", frame).await.end().await, damaged);

    let renewals = [7, 8].map(|id| pack(&prost::Message::encode_to_vec(&LeaseRequest { id, keys: false })));
    let mut answers = send("Lease/LeaseKeepAlive", renewals.concat()).await;
    for id in [7, 8] {
        assert_eq!(answers.next::<LeaseResponse>().await.unwrap().id, id);
    }
}
