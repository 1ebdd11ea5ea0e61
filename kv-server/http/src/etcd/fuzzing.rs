//! Thousands of seeded mutations of valid requests for the decoders of the port.
//!
//! A decoder must take any bytes without a panic. The elements that are counted before decoding must cover
//! those of the decoded request, an accepted request must survive a round trip, and a stream must have the
//! same messages in whatever pieces it arrives.

use std::fmt::Debug;

use bytes::Bytes;
use rpc_core::random::SeededRandom;
use serde_json::Value;

use super::message::{
    AuthenticateRequest, GrantPermissionRequest, LeadershipRequest, LeaseGrantRequest, MemberAddRequest,
    RangeRequest, TxnRequest, UserAddRequest, WatchRequest,
};
use super::watch::watcher::Watcher;
use super::wire::boundary::ObjectEnd;
use super::wire::encoding::Encoding;
use super::wire::exchange::{Boundary, Request};
use super::wire::fault::Fault;
use super::wire::grpc;
use super::wire::inbox::boundary;
use super::wire::parts::Shape;
use crate::memory::json_size::JsonSize;
use crate::memory::limits::PARTS_MAX;

/// Number of mutations for each message and encoding.
const MUTATIONS: u64 = 3_000;

const TRANSACTIONS: [&str; 3] = [
    r#"{"compare":[{"key":"YQ==","target":"MOD","mod_revision":"3"}],
        "success":[{"request_put":{"key":"YQ==","value":"Yg=="}}],"failure":[{"request_range":{"key":"YQ=="}}]}"#,
    r#"{"compare":[{"key":"YQ==","range_end":"eg==","result":2,"version":-1}],
        "success":[{"request_delete_range":{"key":"Yg==","range_end":"AA==","prev_kv":true}},
                   {"request_range":{"key":"Yw==","limit":1e1,"sort_order":"DESCEND"}}]}"#,
    r#"{"success":[{"request_txn":{"compare":[{"key":"YQ=="}],"failure":[{"request_txn":{"success":[
        {"request_put":{"key":"Yw==","lease":7}},{"request_range":{"key":"Yw==","revision":2}}]}}]}}]}"#,
];
const WATCHES: [&str; 3] = [
    r#"{"create_request":{"key":"YQ==","range_end":"Yg==","start_revision":"2","filters":["NOPUT",1]}}"#,
    r#"{"cancel_request":{"watch_id":4},"unknown":"}\"{"}"#,
    r#"{"progress_request":{}}"#,
];

/// Applies one to three changes that are likely to find bugs: flipped bits, false lengths, and missing,
/// repeated or foreign parts.
fn mutate(random: &mut SeededRandom, input: &mut Vec<u8>, seeds: &[Vec<u8>]) {
    const INTERESTING: &[u8] = b"\0\x01\x0b\x0c\x12\x22\x7f\x80\xff{}[],:\\-9e ";
    for _ in 0..random.between(1, 3) {
        let at = random.below(input.len().max(1) as u64) as usize;
        let end = (at + random.below(24) as usize).min(input.len());
        let interesting = *random.pick(INTERESTING).unwrap();
        match random.below(8) {
            _ if input.is_empty() => input.push(interesting),
            0 => input[at] ^= 1 << random.below(8),
            1 => input[at] = interesting,
            2 => input[at] = input[at].wrapping_add(1),
            3 => input.insert(at, interesting),
            4 => input.truncate(at),
            5 => drop(input.drain(at..end)),
            6 => drop(input.splice(at..at, input[at..end].to_vec())),
            _ => drop(input.splice(at..at, random.pick(seeds).unwrap().clone())),
        }
    }
}

/// Gives mutations of the seeds to `run`, which returns whether it accepts one.
fn mutate_all(seeds: &[Vec<u8>], run: impl Fn(&[u8]) -> bool) {
    assert!(seeds.iter().all(|seed| run(seed)), "a seed is not accepted");
    let mut accepted = 0;
    for number in 0..MUTATIONS {
        let mut random = SeededRandom::new(number);
        let mut input = random.pick(seeds).unwrap().clone();
        mutate(&mut random, &mut input, seeds);
        accepted += u64::from(run(&input));
    }
    assert!(accepted > MUTATIONS / 100, "{accepted} mutations are accepted: too wild to get far");
    assert!(accepted < MUTATIONS, "nothing is refused");
}

/// Returns the messages that `texts` have in JSON, without frames.
fn seeds<Q: Request>(encoding: Encoding, texts: &[&str]) -> Vec<Vec<u8>> {
    let encode = |text: &&str| match encoding {
        Encoding::Json => text.as_bytes().to_vec(),
        Encoding::Grpc => serde_json::from_str::<Q>(text).unwrap().encode_to_vec(),
    };
    texts.iter().map(encode).collect()
}

fn body(encoding: Encoding, message: &[u8]) -> Bytes {
    match encoding {
        Encoding::Json => Bytes::copy_from_slice(message),
        Encoding::Grpc => [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat().into(),
    }
}

/// Decodes a message, and returns it with the number of elements for which it was charged.
fn decode<Q: Request>(encoding: Encoding, shape: Shape, message: &[u8]) -> Result<(Q, usize), Fault> {
    let mut charged = 0;
    let charge = |parts| {
        charged = parts;
        Ok(())
    };
    let request = encoding.parse(body(encoding, message), shape, charge)?;
    Ok((request, charged))
}

/// Fuzzes one message in both encodings. `check` gets each accepted request, and the number of its elements.
fn fuzz<Q: Request + PartialEq + Debug>(shape: Shape, texts: &[&str], check: impl Fn(Q, usize)) {
    for encoding in [Encoding::Json, Encoding::Grpc] {
        mutate_all(&seeds::<Q>(encoding, texts), |input| {
            let Ok((request, charged)) = decode::<Q>(encoding, shape, input) else {
                assert!(encoding == Encoding::Json || Q::decode(input).is_err(), "refused: {input:?}");
                return false;
            };
            let again = Encoding::Grpc.parse(grpc::frame(&request), shape, |_| Ok(()));
            assert_eq!(again.as_ref(), Ok(&request), "{input:?}");
            check(request, charged);
            true
        });
    }
}

fn elements(request: &TxnRequest) -> usize {
    let operations = request.success.iter().chain(&request.failure);
    let in_operations = operations.map(|operation| 1 + operation.request_txn.as_ref().map_or(0, elements));
    request.compare.len() + in_operations.sum::<usize>()
}

#[test]
fn mutated_transactions_are_charged_for_all_their_elements_or_refused() {
    fuzz(Shape::Transaction, &TRANSACTIONS, |request: TxnRequest, charged| {
        assert!(elements(&request) <= charged, "{charged} elements are charged for {request:?}");
        let _ = super::keys::request::txn(&request, 128);
    });
}

#[test]
fn other_mutated_requests_are_read_back_or_refused() {
    let range = r#"{"key":"YQ==","rangeEnd":"AA==","limit":"5","sort_target":"VALUE","min_mod_revision":3}"#;
    fuzz(Shape::Flat, &[range], |request: RangeRequest, _| {
        let _ = super::keys::request::range(&request);
    });
    fuzz(Shape::Flat, &WATCHES, |request: WatchRequest, _| {
        drop(request.create_request.map(Watcher::try_from))
    });
    fuzz(
        Shape::Flat,
        &[r#"{"name":"r\u00f6\ud83d\ude00t","password":"pw"}"#],
        |_: AuthenticateRequest, _| (),
    );
    fuzz(Shape::Flat, &[r#"{"name":"a","options":{"no_password":true}}"#], |_: UserAddRequest, _| ());
    let permission = r#"{"name":"a","perm":{"permType":"WRITE","key":"YQ=="}}"#;
    fuzz(Shape::Flat, &[permission], |_: GrantPermissionRequest, _| ());
    fuzz(Shape::Flat, &[r#"{"TTL":"9223372036854775807","ID":-1}"#], |_: LeaseGrantRequest, _| ());
    fuzz(Shape::Flat, &[r#"{"peerURLs":["http://a:1",""],"isLearner":true}"#], |_: MemberAddRequest, _| ());
    fuzz(Shape::Flat, &[r#"{"leader":{"key":"YQ==","rev":3},"value":"-_8"}"#], |_: LeadershipRequest, _| ());
}

/// Returns the messages of a stream that arrives in pieces of `piece_size` bytes, and whether it is valid.
fn messages(encoding: Encoding, stream: &[u8], piece_size: usize) -> (Vec<WatchRequest>, bool) {
    let mut messages = Vec::new();
    let mut end = ObjectEnd::default();
    let mut start = 0;
    let mut arrived = 0;
    loop {
        let is_last = arrived == stream.len();
        match boundary(encoding, &stream[start..arrived], &mut end, is_last) {
            Ok(Boundary::Message(size)) => {
                match encoding.parse_streamed(&Bytes::copy_from_slice(&stream[start..start + size])) {
                    Ok(message) => messages.push(message),
                    Err(_) => return (messages, false),
                }
                start += size;
                end = ObjectEnd::default();
            }
            Ok(Boundary::Space(size)) => start += size,
            Ok(Boundary::Incomplete) if is_last => return (messages, true),
            Ok(Boundary::Incomplete) => arrived = stream.len().min(arrived + piece_size),
            Err(_) => return (messages, false),
        }
    }
}

#[test]
fn mutated_streams_have_the_same_messages_in_whatever_pieces_they_arrive() {
    for encoding in [Encoding::Json, Encoding::Grpc] {
        let bodies = seeds::<WatchRequest>(encoding, &WATCHES).into_iter().map(|seed| body(encoding, &seed));
        let stream = bodies.collect::<Vec<_>>().concat();
        assert_eq!(messages(encoding, &stream, 1).0.len(), WATCHES.len());
        mutate_all(&[stream], |input| {
            let at_once = messages(encoding, input, input.len());
            assert_eq!(messages(encoding, input, 1), at_once, "{input:?}");
            assert_eq!(messages(encoding, input, 7), at_once, "{input:?}");
            at_once.1
        });
    }
}

/// Returns the number of elements and members in a value.
fn values(value: &Value) -> usize {
    match value {
        Value::Array(elements) => elements.iter().map(|element| 1 + values(element)).sum(),
        Value::Object(members) => members.values().map(|member| 1 + values(member)).sum(),
        _ => 0,
    }
}

#[test]
fn mutated_json_has_no_more_values_than_were_counted() {
    let texts = TRANSACTIONS.iter().chain(&WATCHES).map(|text| text.as_bytes().to_vec());
    mutate_all(&texts.collect::<Vec<_>>(), |input| {
        let size = JsonSize::of(input).unwrap();
        let Ok(value) = serde_json::from_slice(input) else { return false };
        assert!(values(&value) <= size.elements + size.members, "{value}");
        true
    });
}

/// Returns a field with a length in protocol buffers.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    prost::encoding::encode_varint(content.len() as u64, &mut field);
    field.extend(content);
    field
}

#[test]
fn requests_with_too_many_elements_or_levels_are_refused_before_they_are_decoded() {
    let many = "etcdserver: too many operations in txn request";
    let deep = "etcdserver: the request is nested too deeply";
    let large = "etcdserver: request is too large";
    let nest = |transaction: Vec<u8>| field(2, &field(4, &transaction));
    let list = |element: &str, count| vec![element; count].join(",");
    // No single list of these has more elements than a transaction may have.
    let spread = nest(field(1, b"").repeat(100)).repeat(400);
    let nested = format!(r#"{{"request_txn":{{"compare":[{}]}}}}"#, list("[]", 100));
    let spread_json = format!(r#"{{"failure":[{}]}}"#, list(&nested, 400));
    let urls = format!(r#"{{"peerURLs":[{}]}}"#, list("\"\"", PARTS_MAX + 1));
    let levels = (0..1_000).fold(Vec::new(), |transaction, _| nest(transaction));
    for (encoding, shape, message, expected) in [
        (Encoding::Grpc, Shape::Transaction, field(3, b"").repeat(PARTS_MAX + 1), many),
        (Encoding::Grpc, Shape::Transaction, spread, many),
        (Encoding::Grpc, Shape::Transaction, levels, deep),
        (Encoding::Grpc, Shape::Flat, field(1, b"").repeat(PARTS_MAX + 1), large),
        (Encoding::Json, Shape::Transaction, spread_json.into_bytes(), many),
        (Encoding::Json, Shape::Transaction, r#"{"a":"#.repeat(1_000).into_bytes(), deep),
        (Encoding::Json, Shape::Flat, urls.into_bytes(), large),
    ] {
        let refused = decode::<TxnRequest>(encoding, shape, &message).map(|(_, charged)| charged);
        assert_eq!(
            refused.map_err(|fault| fault.message),
            Err(expected.to_owned()),
            "{encoding:?} {shape:?}"
        );
    }
}

#[test]
fn an_error_quotes_little_of_its_request() {
    let text = format!(r#"{{"limit":"{}"}}"#, "€".repeat(100_000));
    let fault = decode::<RangeRequest>(Encoding::Json, Shape::Flat, text.as_bytes()).unwrap_err();
    assert!(fault.message.len() < 1_000, "{} bytes", fault.message.len());
}
