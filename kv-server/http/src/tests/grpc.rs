//! etcd's gRPC API, and that it is the same as the one in JSON.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_client::api::KvError;
use rpc_core::runtime::BoxFuture;
use serde::Serialize;
use serde_json::{Value, json};

use super::Port;
use super::grpc_client::{Failure, GrpcClient, Received, frame};
use crate::Compactions;
use crate::etcd::message::health_check_response::ServingStatus;
use crate::etcd::message::{
    AuthenticateRequest, AuthenticateResponse, CompactionRequest, DeleteRangeRequest, DeleteRangeResponse,
    Done, Empty, HashRequest, HashResponse, HealthCheckRequest, HealthCheckResponse, LeaderKey,
    LeaderResponse, LeadershipRequest, LeaseGrantRequest, LeaseRequest, LeaseResponse, LeasesResponse,
    LockRequest, LockResponse, Member, MemberAddRequest, MemberAddResponse, MemberListResponse,
    MemberRequest, MoveLeaderRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    StatusResponse, TxnRequest, TxnResponse, UnlockRequest, WatchCancelRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use crate::gzip::tests::pack;
use crate::limits::{COLLECTED_SIZE_MAX, Limits};

const KV: &str = "etcdserverpb.KV";

fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

async fn call<A: prost::Message + Default>(
    client: &GrpcClient,
    method: &str,
    request: &impl prost::Message,
) -> Result<A, Failure> {
    client.call(&format!("etcdserverpb.{method}"), request).await
}

async fn refused(client: &GrpcClient, method: &str, request: &impl prost::Message) -> Failure {
    call::<Empty>(client, method, request).await.unwrap_err()
}

/// Performs the same request in both forms, and compares the answers.
async fn compare<A: prost::Message + Default + Serialize>(
    (port, client): (&Port, &GrpcClient),
    (path, body): (&str, Value),
    (method, request): (&str, &impl prost::Message),
) -> A {
    let answer: A = client.call(method, request).await.unwrap();
    let (status, found) = port.etcd(path, &body.to_string()).await;
    assert_eq!((status, found), (200, serde_json::to_value(&answer).unwrap()), "{method}");
    answer
}

#[tokio::test]
async fn both_forms_have_the_same_answers() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let both = (&port, &client);
    for key in ["a", "b", "c"] {
        port.store.put(key, "old");
    }
    let json =
        ("/v3/kv/range", json!({"key": "YQ==", "range_end": "AA==", "limit": 2, "sort_order": "DESCEND"}));
    let request = RangeRequest { limit: 2, sort_order: 2, ..range("a", "\0") };
    let found: RangeResponse = compare(both, json, ("etcdserverpb.KV/Range", &request)).await;
    assert_eq!(
        (found.kvs.len(), found.kvs[0].key.as_ref(), found.more, found.count),
        (2, &b"c"[..], true, 3)
    );

    // Transactions without a change have the same answer each time.
    let compare_old = json!({"key": "YQ==", "target": "VALUE", "value": "b2xk"});
    let json = json!({"compare": [compare_old], "success": [{"request_range": {"key": "Yg=="}}]});
    let operation = RequestOp { request_range: Some(range("b", "")), ..RequestOp::default() };
    let is_old =
        crate::etcd::message::Compare { target: 3, key: "a".into(), value: "old".into(), ..<_>::default() };
    let request = TxnRequest { compare: vec![is_old], success: vec![operation], failure: Vec::new() };
    let done: TxnResponse = compare(both, ("/v3/kv/txn", json), ("etcdserverpb.KV/Txn", &request)).await;
    assert!(done.succeeded && done.responses[0].response_range.is_some(), "{done:?}");

    let none = || json!({});
    let _: LeasesResponse =
        compare(both, ("/v3/lease/leases", none()), ("etcdserverpb.Lease/LeaseLeases", &Empty {})).await;
    let _: MemberListResponse =
        compare(both, ("/v3/cluster/member/list", none()), ("etcdserverpb.Cluster/MemberList", &Empty {}))
            .await;
    let status: StatusResponse =
        compare(both, ("/v3/maintenance/status", none()), ("etcdserverpb.Maintenance/Status", &Empty {}))
            .await;
    assert!(status.version.starts_with("3.6."), "{status:?}");
    for method in ["Hash", "HashKV"] {
        let method = format!("etcdserverpb.Maintenance/{method}");
        let _: HashResponse =
            compare(both, ("/v3/maintenance/hash", none()), (&method, &HashRequest::default())).await;
    }
}

#[tokio::test]
async fn keys_are_changed() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let first: PutResponse = call(&client, "KV/Put", &put("foo", "1")).await.unwrap();
    let second = PutRequest { prev_kv: true, ..put("foo", "2") };
    let second: PutResponse = call(&client, "KV/Put", &second).await.unwrap();
    assert_eq!(second.prev_kv.unwrap().value, "1");
    let earlier = RangeRequest { revision: first.header.unwrap().revision, ..range("foo", "") };
    let earlier: RangeResponse = call(&client, "KV/Range", &earlier).await.unwrap();
    assert_eq!((earlier.kvs[0].value.as_ref(), earlier.header.unwrap().revision), (&b"1"[..], 2));
    let delete = DeleteRangeRequest { key: "foo".into(), ..<_>::default() };
    let deleted: DeleteRangeResponse = call(&client, "KV/DeleteRange", &delete).await.unwrap();
    assert_eq!((deleted.deleted, port.store.value("foo")), (1, None));
    let _: Done = call(&client, "KV/Compact", &CompactionRequest { revision: 2 }).await.unwrap();
}

/// Compactions of a store that has no other node.
#[derive(Default)]
struct Compacted(AtomicU64);

impl Compactions for Compacted {
    fn compact(&self, revision: u64) -> BoxFuture<Result<(), KvError>> {
        self.0.store(revision, Ordering::Relaxed);
        Box::pin(std::future::ready(Ok(())))
    }

    fn last(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[tokio::test]
async fn revisions_before_a_compaction_are_refused() {
    let port =
        Port::with(Limits::default(), |config| config.compactions = Some(Arc::new(Compacted::default())));
    let client = GrpcClient::new(&port).await;
    for value in ["1", "2", "3"] {
        port.store.put("a", value);
    }
    let at = |revision| RangeRequest { revision, ..range("a", "") };
    let compaction = CompactionRequest { revision: 2 };
    let _: RangeResponse = call(&client, "KV/Range", &at(1)).await.unwrap();
    let _: Done = call(&client, "KV/Compact", &compaction).await.unwrap();
    let compacted = || (11, "etcdserver: mvcc: required revision has been compacted".to_owned());
    assert_eq!(call::<Done>(&client, "KV/Compact", &compaction).await, Err(compacted()));
    assert_eq!(call::<RangeResponse>(&client, "KV/Range", &at(1)).await, Err(compacted()));
    let operation = |revision| RequestOp { request_range: Some(at(revision)), ..RequestOp::default() };
    let txn = |revision| TxnRequest { success: vec![operation(revision)], ..TxnRequest::default() };
    assert_eq!(call::<TxnResponse>(&client, "KV/Txn", &txn(1)).await, Err(compacted()));
    let found: RangeResponse = call(&client, "KV/Range", &at(2)).await.unwrap();
    assert_eq!(found.kvs[0].value, "2", "the revision of the compaction stays");
    let _: TxnResponse = call(&client, "KV/Txn", &txn(2)).await.unwrap();

    let watch = |start_revision| create(WatchCreateRequest { start_revision, ..watch_of("a") });
    let (requests, mut answers) = client.open(WATCH, &watch(1)).await;
    assert!(next(&mut answers).await.created);
    let canceled = next(&mut answers).await;
    assert_eq!((canceled.canceled, canceled.compact_revision), (true, 2));
    requests.send(&watch(2));
    assert!(next(&mut answers).await.created);
    let mut revisions = Vec::new();
    while revisions.len() < 2 {
        let events = next(&mut answers).await.events;
        revisions.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
    }
    assert_eq!(revisions, [2, 3]);
}

#[tokio::test]
async fn an_answer_may_be_larger_than_the_memory_for_it() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let value = "x".repeat(1_000_000);
    for index in 0..12 {
        port.store.put(&format!("k{index:02}"), &value);
    }
    port.store.state().page = 2;
    assert!(12 * value.len() > COLLECTED_SIZE_MAX);
    for (limit, keys) in [(0, 12), (11, 11), (3, 3)] {
        let request = RangeRequest { limit, ..range("k", "l") };
        let found: RangeResponse = call(&client, "KV/Range", &request).await.unwrap();
        assert_eq!((found.kvs.len(), found.count, found.more), (keys, 12, keys < 12));
        assert!(found.kvs.iter().all(|kv| kv.value.len() == value.len()));
        assert!(found.kvs.is_sorted_by_key(|kv| &kv.key));
        assert_eq!(found.header.unwrap().revision, 12);
    }
}

#[tokio::test]
async fn refused_requests_have_the_codes_and_texts_of_etcd() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let many = vec![RequestOp { request_range: Some(range("a", "")), ..<_>::default() }; 129];
    let lease = PutRequest { lease: 5, ..put("a", "") };
    let value = |size| PutRequest { value: vec![0; size].into(), ..put("large", "") };
    let _: PutResponse = call(&client, "KV/Put", &value(1_500_000)).await.unwrap();
    for ((code, text), expected_code, expected) in [
        (refused(&client, "KV/Put", &put("", "1")).await, 3, "etcdserver: key is not provided"),
        (refused(&client, "KV/Put", &value(1_600_000)).await, 3, "etcdserver: request is too large"),
        (refused(&client, "KV/Put", &lease).await, 5, "etcdserver: requested lease not found"),
        (
            refused(&client, "KV/Range", &RangeRequest { revision: 9, ..range("a", "") }).await,
            11,
            "etcdserver: mvcc: required revision is a future revision",
        ),
        (
            refused(&client, "KV/Txn", &TxnRequest { success: many, ..<_>::default() }).await,
            3,
            "etcdserver: too many operations in txn request",
        ),
        (
            refused(&client, "KV/Range", &RangeRequest { sort_target: 77, ..range("a", "") }).await,
            3,
            "etcdserver: invalid sort option",
        ),
        (
            refused(&client, "KV/RangeStream", &range("a", "")).await,
            12,
            "this port cannot serve the request yet",
        ),
        (
            refused(&client, "Cluster/MemberUpdate", &Empty {}).await,
            3,
            "etcdserver: given member URLs are invalid",
        ),
        (refused(&client, "Auth/UserAdd", &Empty {}).await, 9, "etcdserver: root user does not exist"),
        (
            refused(&client, "Auth/Authenticate", &Empty {}).await,
            9,
            "etcdserver: authentication is not enabled",
        ),
        (
            refused(&client, "Maintenance/MoveLeader", &MoveLeaderRequest { target_id: 99 }).await,
            9,
            "etcdserver: bad leader transferee",
        ),
    ] {
        assert_eq!((code, text.as_str()), (expected_code, expected));
    }
    let (code, _) = client.call::<Empty>("no.such.Service/Method", &Empty {}).await.unwrap_err();
    assert_eq!(code, 12);
}

/// Without a replicated roster, a node runs before it is added. It is a learner until it has the state.
#[tokio::test]
async fn members_are_added_promoted_and_removed() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let add = |url: &str| MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner: false };
    let learners = |members: &[Member]| members.iter().map(|it| (it.id, it.is_learner)).collect::<Vec<_>>();

    let added: MemberAddResponse =
        call(&client, "Cluster/MemberAdd", &add("http://10.0.0.9:7301")).await.unwrap();
    assert_eq!(added.member.unwrap().peer_urls, ["udp://10.0.0.9:7301"]);
    assert_eq!(learners(&added.members), [(1, false), (2, true), (9, true)]);
    for _ in 0..2 {
        let voting: MemberListResponse =
            call(&client, "Cluster/MemberPromote", &MemberRequest { id: 9 }).await.unwrap();
        assert_eq!(learners(&voting.members), [(1, false), (2, true), (9, false)]);
    }
    let (_, left) = port.etcd("/v3/cluster/member/remove", r#"{"ID": "9"}"#).await;
    assert_eq!(left["members"].as_array().unwrap().len(), 2, "{left}");

    for (method, request, code, text) in [
        ("Cluster/MemberRemove", 9, 5, "etcdserver: member not found"),
        ("Cluster/MemberPromote", 9, 5, "etcdserver: member not found"),
    ] {
        let refusal = refused(&client, method, &MemberRequest { id: request }).await;
        assert_eq!(refusal, (code, text.to_owned()));
    }
    for (url, code, text) in [
        ("http://10.0.0.7:7301", 9, "no node answers at 10.0.0.7:7301: start it with --join first"),
        ("http://", 3, "given member URLs are invalid"),
    ] {
        let (refused, sentence) = refused(&client, "Cluster/MemberAdd", &add(url)).await;
        assert!(refused == code && sentence.contains(text), "{refused} {sentence}");
    }
}

#[tokio::test]
async fn frames_that_cannot_be_read_are_refused() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let whole = frame(&put("a", "1"));
    let compressed = Bytes::from([&[1], &whole[1..]].concat());
    let twice = Bytes::from([&whole[..], &whole[..]].concat());
    let (short, wild) = (whole.slice(..whole.len() - 1), Bytes::from_static(&[0, 0, 0, 0, 2, 0xff, 0xff]));
    for (body, code) in [(compressed, 12), (twice, 3), (short, 3), (Bytes::new(), 3), (wild, 3)] {
        let response = client.send(&format!("{KV}/Put"), body.clone().into()).await;
        let encoding = response.headers().get("grpc-accept-encoding").cloned();
        assert_eq!(encoding.is_some(), code == 12);
        assert_eq!(Received::new(response).end().await.unwrap_err().0, code, "{body:?}");
    }
    assert_eq!(port.store.value("a"), None);
    // In a stream, the size is refused before the message arrives.
    let large = Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff]);
    let refused = Received::new(client.send("etcdserverpb.Watch/Watch", large.into()).await).end().await;
    let (code, text) = refused.unwrap_err();
    assert!(code == 3 && text.contains("4294967295 bytes"), "{code} {text}");
}

#[tokio::test]
async fn clients_send_the_token_in_their_metadata() {
    let port = Port::with(Limits::default(), |config| config.token = Some("secret".to_owned()));
    let client = GrpcClient::new(&port).await;
    let wrong = client.with("token", "wrong");
    for (client, code, text) in
        [(&client, 3, "etcdserver: user name is empty"), (&wrong, 16, "etcdserver: invalid auth token")]
    {
        let denied = call::<PutResponse>(client, "KV/Put", &put("a", "1")).await;
        assert_eq!(denied, Err((code, text.to_owned())));
    }
    let login = AuthenticateRequest { name: "root".to_owned(), password: "secret".to_owned() };
    let login: AuthenticateResponse = call(&client, "Auth/Authenticate", &login).await.unwrap();
    assert_eq!(login.token, "secret");
    for name in ["token", "authorization"] {
        let client = client.with(name, "secret");
        let _: PutResponse = call(&client, "KV/Put", &put("a", "1")).await.unwrap();
    }
}

#[tokio::test]
async fn any_name_of_the_port_is_served() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await.at("store.infra:2379");
    call::<PutResponse>(&client, "KV/Put", &put("a", "1")).await.unwrap();
}

#[tokio::test]
async fn messages_may_be_compressed_with_gzip() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let send = async |method: &str, body: Vec<u8>| {
        Received::new(client.send(&format!("etcdserverpb.{method}"), Bytes::from(body).into()).await)
    };
    let packed_put = |size: usize| {
        let request = PutRequest { value: vec![b'.'; size].into(), ..put("a", "") };
        pack(&prost::Message::encode_to_vec(&request))
    };
    for size in [1, 100_000] {
        assert!(send("KV/Put", packed_put(size)).await.next::<PutResponse>().await.is_some());
        assert_eq!(port.store.value("a").unwrap().len(), size);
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

#[tokio::test]
async fn leases_are_granted_extended_and_revoked() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let grant = LeaseGrantRequest { ttl: 30, id: 7 };
    let granted: LeaseResponse = call(&client, "Lease/LeaseGrant", &grant).await.unwrap();
    assert_eq!((granted.id, granted.ttl), (7, 30));
    let taken = call::<LeaseResponse>(&client, "Lease/LeaseGrant", &grant).await.unwrap_err();
    assert_eq!(taken, (9, "etcdserver: lease already exists".to_owned()));
    let _: PutResponse = call(&client, "KV/Put", &PutRequest { lease: 7, ..put("a", "1") }).await.unwrap();
    let lease = LeaseRequest { id: 7, keys: true };
    let state: LeaseResponse = call(&client, "Lease/LeaseTimeToLive", &lease).await.unwrap();
    assert_eq!((state.granted_ttl, state.keys), (30, vec!["a".into()]));
    let (requests, mut answers) = client.open("etcdserverpb.Lease/LeaseKeepAlive", &lease).await;
    assert_eq!(answers.next::<LeaseResponse>().await.unwrap().ttl, 30);
    requests.send(&LeaseRequest { id: 8, keys: false });
    let missing: LeaseResponse = answers.next().await.unwrap();
    assert_eq!((missing.id, missing.ttl), (8, 0));
    drop(requests);
    assert_eq!(answers.end().await, Ok(()));
    let _: Done = call(&client, "Lease/LeaseRevoke", &lease).await.unwrap();
    assert_eq!(port.store.value("a"), None);
}

fn create(watch: WatchCreateRequest) -> WatchRequest {
    WatchRequest { create_request: Some(watch), ..WatchRequest::default() }
}

fn watch_of(key: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() }
}

const WATCH: &str = "etcdserverpb.Watch/Watch";

async fn next(answers: &mut Received) -> WatchResponse {
    answers.next().await.unwrap()
}

fn keys(response: &WatchResponse) -> Vec<&[u8]> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().key.as_ref()).collect()
}

#[tokio::test]
async fn one_stream_has_several_watches() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let (requests, mut answers) = client.open(WATCH, &create(watch_of("a"))).await;
    assert!(next(&mut answers).await.created);
    requests.send(&create(watch_of("b")));
    let second = next(&mut answers).await;
    assert_eq!((second.created, second.watch_id), (true, 1));
    port.store.put("b", "1");
    let event = next(&mut answers).await;
    assert_eq!((event.watch_id, keys(&event)), (1, vec![&b"b"[..]]));
    let cancel_request = Some(WatchCancelRequest { watch_id: 1 });
    requests.send(&WatchRequest { cancel_request, ..<_>::default() });
    assert!(next(&mut answers).await.canceled);
    port.stop.send(()).unwrap();
    assert_eq!(answers.end().await, Err((14, "etcdserver: server stopped".to_owned())));
}

/// The client for Go sends each request in a frame of its own. HTTP/2 ends connections with too many small ones
/// that wait.
#[tokio::test]
async fn one_stream_opens_thousands_of_watches_at_once() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let (requests, mut answers) = client.open(WATCH, &create(watch_of("a"))).await;
    for _ in 1..5_000 {
        requests.send(&create(watch_of("a")));
    }
    for watch_id in 0..5_000 {
        let created = next(&mut answers).await;
        assert_eq!((created.created, created.watch_id), (true, watch_id));
    }
}

/// An apiserver answers a list from its cache once a watch has reached the revision of the last write.
#[tokio::test]
async fn progress_is_told_at_once_and_after_all_events() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let (requests, mut answers) = client.open(WATCH, &create(watch_of("quiet"))).await;
    next(&mut answers).await;
    requests.send(&create(watch_of("busy")));
    next(&mut answers).await;
    for revision in 1..=20 {
        port.store.put(if revision % 2 == 0 { "busy" } else { "other" }, "1");
        requests.send(&WatchRequest { progress_request: Some(Empty {}), ..<_>::default() });
        let mut last_event = 0;
        let progress = loop {
            let answer = next(&mut answers).await;
            match answer.events.last() {
                Some(event) => last_event = event.kv.as_ref().unwrap().mod_revision,
                None => break answer,
            }
        };
        assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, revision));
        assert_eq!(
            last_event,
            if revision % 2 == 0 { revision } else { 0 },
            "every event comes once, before"
        );
    }
}

#[tokio::test]
async fn large_changes_come_in_fragments_if_the_client_asks_for_it() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    for key in ["a", "b", "c", "d", "e"] {
        port.store.put(key, &"x".repeat(900_000));
    }
    assert_eq!(port.etcd("/v3/kv/deleterange", r#"{"key":"YQ==","range_end":"AA=="}"#).await.0, 200);
    for (fragment, expected) in [(false, vec![(5, false)]), (true, vec![(2, true), (2, true), (1, false)])] {
        let watch = WatchCreateRequest {
            range_end: "\0".into(),
            start_revision: 6,
            prev_kv: true,
            fragment,
            ..watch_of("a")
        };
        let (_requests, mut answers) = client.open(WATCH, &create(watch)).await;
        next(&mut answers).await;
        for expected in expected {
            let part = next(&mut answers).await;
            assert_eq!((part.events.len(), part.fragment), expected);
        }
    }
}

#[tokio::test]
async fn clients_may_refuse_to_wait_for_a_leader() {
    let port = Port::open();
    let patient = GrpcClient::new(&port).await;
    let impatient = patient.with("hasleader", "true");
    let without_message = impatient.send(WATCH, super::body_of(futures_util::stream::pending()));
    let (without_message, (_requests, answers)) = tokio::join!(without_message, async {
        let (requests, mut answers) = impatient.open(WATCH, &create(watch_of("a"))).await;
        next(&mut answers).await;
        port.store.state().ready = false;
        (requests, answers)
    });
    let no_leader = (14, "etcdserver: no leader".to_owned());
    assert_eq!(Received::new(without_message).end().await, Err(no_leader.clone()));
    assert_eq!(answers.end().await, Err(no_leader.clone()));
    assert_eq!(call::<RangeResponse>(&impatient, "KV/Range", &range("a", "")).await, Err(no_leader));
    let _: RangeResponse = call(&patient, "KV/Range", &range("a", "")).await.unwrap();
    port.store.state().ready = true;
    let _: RangeResponse = call(&impatient, "KV/Range", &range("a", "")).await.unwrap();
}

#[tokio::test]
async fn locks_and_elections_are_served() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let name = || LockRequest { name: "job".into(), ..LockRequest::default() };
    let held: LockResponse = client.call("v3lockpb.Lock/Lock", &name()).await.unwrap();
    assert_eq!(held.key, "job/65");
    let _: Done = client.call("v3lockpb.Lock/Unlock", &UnlockRequest { key: held.key }).await.unwrap();
    let election = |method| format!("v3electionpb.Election/{method}");
    let none = client.call::<LeaderResponse>(&election("Leader"), &name()).await;
    assert_eq!(none, Err((2, "election: no leader".to_owned())));
    let campaign = LockRequest { value: "me".into(), ..name() };
    let won: crate::etcd::message::CampaignResponse =
        client.call(&election("Campaign"), &campaign).await.unwrap();
    let (_requests, mut leaders) = client.open(&election("Observe"), &name()).await;
    assert_eq!(leaders.next::<LeaderResponse>().await.unwrap().kv.unwrap().value, "me");
    let leader: Option<LeaderKey> = won.leader;
    let _: Done = client
        .call(&election("Proclaim"), &LeadershipRequest { leader: leader.clone(), value: "you".into() })
        .await
        .unwrap();
    assert_eq!(leaders.next::<LeaderResponse>().await.unwrap().kv.unwrap().value, "you");
    let _: Done =
        client.call(&election("Resign"), &LeadershipRequest { leader, ..<_>::default() }).await.unwrap();
}

#[tokio::test]
async fn operators_see_the_health_and_move_the_leader() {
    let port = Port::open();
    let client = GrpcClient::new(&port).await;
    let check = async |service: &str| {
        let request = HealthCheckRequest { service: service.to_owned() };
        client.call::<HealthCheckResponse>("grpc.health.v1.Health/Check", &request).await
    };
    assert_eq!(check("").await.unwrap().status(), ServingStatus::Serving);
    assert_eq!(check("other").await.unwrap_err().0, 5);
    let (_requests, mut states) =
        client.open("grpc.health.v1.Health/Watch", &HealthCheckRequest::default()).await;
    assert_eq!(states.next::<HealthCheckResponse>().await.unwrap().status(), ServingStatus::Serving);
    let _: Done = call(&client, "Maintenance/MoveLeader", &MoveLeaderRequest { target_id: 1 }).await.unwrap();
}

/// Programs open a stream for each kind of metadata. An apiserver has hundreds of watches.
#[tokio::test]
async fn one_connection_has_many_streams() {
    let port = Port::open();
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
}
