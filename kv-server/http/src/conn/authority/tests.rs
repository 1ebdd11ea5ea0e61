use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rpc_core::sim::World;
use tokio::io::{AsyncWriteExt, duplex};
use tokio::sync::mpsc;

use super::*;
use crate::conn::http2::{DATA, END_HEADERS};
use crate::testing::Tasks;

/// Fields that add an authority to the dynamic table, with the Huffman code.
const GO_3_5_0: &[u8] = b"\x41\x96\xff\xa3Td\x98tQ\xea\x0f\xfd\x84N\xae\x05\xc0\xb8n\t\x97_\xff\xe7";
const GO_3_4: &[u8] = b"\x41\x8f\x9d)\xae\xe3\x0c\x04N\xae\x05\xc0\xb8n\t\x97_";
const VALID: &[u8] = b"\x41\x8cBOaW5R\xd8;\x82e\xd7\xff";
/// `POST`, `http` and `/` from the static table.
const REQUEST_LINE: &[u8] = b"\x83\x86\x84";
const SETTINGS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let size = (payload.len() as u32).to_be_bytes();
    [&size[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

fn request(stream: u8, fields: &[u8]) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, stream, &[REQUEST_LINE, fields].concat())
}

fn connection(frames: &[Vec<u8>]) -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frames.concat()].concat()
}

/// Returns what the filter passes on of input that arrives in pieces of `size` bytes.
fn filter(input: &[u8], size: usize) -> Vec<u8> {
    let mut filter = Filter::default();
    let mut output = vec![0; input.len()];
    let mut buffer = ReadBuf::new(&mut output);
    for piece in input.chunks(size) {
        filter.push(piece);
        filter.pop(&mut buffer);
        assert!(filter.input.len() < FRAME_HEADER_SIZE + FRAME_SIZE_MAX);
    }
    buffer.filled().to_vec()
}

#[test]
fn the_library_takes_the_requests_of_old_go_clients() {
    let plain_with_name = b"\x40\x0a:authority\x08http://a";
    for (field, expected) in [
        (GO_3_5_0, "-initially--127-0-0-1-"),
        (GO_3_4, "http---127-0-0-"),
        (plain_with_name, "http---a"),
        (VALID, "store.infra:2379"),
    ] {
        // The second request has the first entry of the dynamic table. The third is padded, and has a priority.
        let padded = [&[2, 0, 0, 0, 0, 0], REQUEST_LINE, field, &[0, 0]].concat();
        let padded = frame(HEADERS, END_HEADERS | PADDED | PRIORITY, 5, &padded);
        let input = connection(&[request(1, field), frame(DATA, 0, 1, field), request(3, b"\xbe"), padded]);
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let (near, mut far) = duplex(1 << 10);
            far.write_all(&input).await.unwrap();
            let (seen, mut hosts) = mpsc::unbounded_channel();
            let service = service_fn(move |request: Request<Incoming>| {
                seen.send(request.uri().authority().unwrap().to_string()).unwrap();
                async { io::Result::Ok(Response::new(String::new())) }
            });
            let builder = hyper::server::conn::http2::Builder::new(Tasks::new(runtime.clone()));
            runtime.spawn("connection", builder.serve_connection(TokioIo::new(Repaired::new(near)), service));
            for _ in 0..3 {
                let host = runtime.timeout(std::time::Duration::from_secs(1), hosts.recv()).await;
                assert_eq!(host.ok().flatten().as_deref(), Some(expected));
            }
        });
    }
}

#[test]
fn other_connections_are_not_changed() {
    let valid_first = connection(&[request(1, VALID), request(3, GO_3_4)]);
    let http_1 = [b"PUT /kv/a HTTP/1.1\r\n\r\n", &connection(&[request(1, GO_3_4)])[..]].concat();
    for input in [valid_first, http_1] {
        assert_eq!(filter(&input, 1), input);
    }
}

#[test]
fn damaged_input_is_passed_on_in_the_same_way_whatever_its_pieces() {
    let runtime = World::new(1).observer();
    let below = |limit: usize| runtime.random_u64() as usize % limit;
    let body = frame(DATA, 0, 1, &request(1, GO_3_4));
    let whole = connection(&[request(1, GO_3_5_0), body.clone(), request(3, GO_3_4), request(5, VALID)]);
    let repaired = filter(&whole, whole.len());
    assert!(repaired != whole && repaired.windows(body.len()).any(|bytes| bytes == body));
    for _ in 0..5_000 {
        let mut input = whole.clone();
        for _ in 0..=below(6) {
            input[below(whole.len())] = below(256) as u8;
        }
        let output = filter(&input, input.len());
        assert_eq!(filter(&input, 1 + below(40)), output, "{input:?}");
        for (before, after) in input.iter().zip(&output).filter(|(before, after)| before != after) {
            assert!(
                after.is_ascii_alphanumeric() || *after == b'-' || *after == before & !HUFFMAN,
                "{input:?}"
            );
        }
    }
}
