//! etcd's gRPC API, and that it is the same as the one in JSON.

use bytes::Bytes;
use kv_http::testing::message::health_check_response::ServingStatus;
use kv_http::testing::message::{
    AuthenticateRequest, AuthenticateResponse, CampaignResponse, CompactionRequest, Compare,
    DeleteRangeRequest, DeleteRangeResponse, Done, Empty, HashRequest, HashResponse, HealthCheckRequest,
    HealthCheckResponse, LeaderKey, LeaderResponse, LeadershipRequest, LeaseGrantRequest, LeaseRequest,
    LeaseResponse, LeasesResponse, LockRequest, LockResponse, Member, MemberAddRequest, MemberAddResponse,
    MemberListResponse, MemberRequest, MoveLeaderRequest, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RangeStreamResponse, RequestOp, StatusResponse, TxnRequest, TxnResponse, UnlockRequest,
    WatchCancelRequest, WatchCreateRequest, WatchRequest,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::support::cluster::{ALL, address};
use crate::support::wire::grpc::{WATCH, call, create, keys, next, put, watch_of};
use crate::support::wire::grpc_client::{Failure, GrpcClient, Received, frame};
use crate::support::wire::http_client::body_of;
use crate::support::wire::{JOINER, Port, SECOND, on_leader_of_three, on_port, on_port_with};

const KV: &str = "etcdserverpb.KV";

fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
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

#[test]
fn both_forms_have_the_same_answers() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let both = (&port, &client);
        for key in ["a", "b", "c"] {
            port.put(key, "old").await;
        }
        let json = (
            "/v3/kv/range",
            json!({"key": "YQ==", "range_end": "AA==", "limit": 2, "sort_order": "DESCEND"}),
        );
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
        let is_old = Compare { target: 3, key: "a".into(), value: "old".into(), ..<_>::default() };
        let request = TxnRequest { compare: vec![is_old], success: vec![operation], failure: Vec::new() };
        let done: TxnResponse = compare(both, ("/v3/kv/txn", json), ("etcdserverpb.KV/Txn", &request)).await;
        assert!(done.succeeded && done.responses[0].response_range.is_some(), "{done:?}");

        let none = || json!({});
        let _: LeasesResponse =
            compare(both, ("/v3/lease/leases", none()), ("etcdserverpb.Lease/LeaseLeases", &Empty {})).await;
        let _: MemberListResponse = compare(
            both,
            ("/v3/cluster/member/list", none()),
            ("etcdserverpb.Cluster/MemberList", &Empty {}),
        )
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
    });
}

#[test]
fn keys_are_changed() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let first: PutResponse = call(&client, "KV/Put", &put("foo", "1")).await.unwrap();
        let second = PutRequest { prev_kv: true, ..put("foo", "2") };
        let second: PutResponse = call(&client, "KV/Put", &second).await.unwrap();
        assert_eq!(second.prev_kv.unwrap().value, "1");
        let earlier = RangeRequest { revision: first.header.unwrap().revision, ..range("foo", "") };
        let earlier: RangeResponse = call(&client, "KV/Range", &earlier).await.unwrap();
        assert_eq!((earlier.kvs[0].value.as_ref(), earlier.header.unwrap().revision), (&b"1"[..], 12));
        let streamed: RangeStreamResponse = call(&client, "KV/RangeStream", &range("foo", "")).await.unwrap();
        assert_eq!(streamed.range_response.unwrap().kvs[0].value, "2");
        let delete = DeleteRangeRequest { key: "foo".into(), ..<_>::default() };
        let deleted: DeleteRangeResponse = call(&client, "KV/DeleteRange", &delete).await.unwrap();
        assert_eq!((deleted.deleted, port.value("foo").await), (1, None));
        let _: Done = call(&client, "KV/Compact", &CompactionRequest { revision: 12 }).await.unwrap();
    });
}

#[test]
fn revisions_before_a_compaction_are_refused() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        for value in ["1", "2", "3"] {
            port.put("a", value).await;
        }
        let at = |revision| RangeRequest { revision, ..range("a", "") };
        let compaction = CompactionRequest { revision: 12 };
        let _: RangeResponse = call(&client, "KV/Range", &at(11)).await.unwrap();
        let _: Done = call(&client, "KV/Compact", &compaction).await.unwrap();
        let compacted = || (11, "etcdserver: mvcc: required revision has been compacted".to_owned());
        assert_eq!(call::<Done>(&client, "KV/Compact", &compaction).await, Err(compacted()));
        assert_eq!(call::<RangeResponse>(&client, "KV/Range", &at(11)).await, Err(compacted()));
        let operation = |revision| RequestOp { request_range: Some(at(revision)), ..RequestOp::default() };
        let txn = |revision| TxnRequest { success: vec![operation(revision)], ..TxnRequest::default() };
        assert_eq!(call::<TxnResponse>(&client, "KV/Txn", &txn(11)).await, Err(compacted()));
        let found: RangeResponse = call(&client, "KV/Range", &at(12)).await.unwrap();
        assert_eq!(found.kvs[0].value, "2", "the revision of the compaction stays");
        let _: TxnResponse = call(&client, "KV/Txn", &txn(12)).await.unwrap();

        let watch = |start_revision| create(WatchCreateRequest { start_revision, ..watch_of("a") });
        let (requests, mut answers) = client.open(WATCH, &watch(11)).await;
        assert!(next(&mut answers).await.created);
        let canceled = next(&mut answers).await;
        assert_eq!((canceled.canceled, canceled.compact_revision), (true, 12));
        requests.send(&watch(12));
        assert!(next(&mut answers).await.created);
        let mut revisions = Vec::new();
        while revisions.len() < 2 {
            let events = next(&mut answers).await.events;
            revisions.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
        }
        assert_eq!(revisions, [12, 13]);
    });
}

#[test]
fn an_answer_may_be_larger_than_the_memory_for_it() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let value = "x".repeat(1_000_000);
        for index in 0..12 {
            port.put(&format!("k{index:02}"), &value).await;
        }
        for (limit, keys) in [(0, 12), (11, 11), (3, 3)] {
            let request = RangeRequest { limit, ..range("k", "l") };
            let found: RangeResponse = call(&client, "KV/Range", &request).await.unwrap();
            assert_eq!((found.kvs.len(), found.count, found.more), (keys, 12, keys < 12));
            assert!(found.kvs.iter().all(|kv| kv.value.len() == value.len()));
            assert!(found.kvs.is_sorted_by_key(|kv| &kv.key));
            assert_eq!(found.header.unwrap().revision, 22);
        }
    });
}

#[test]
fn refused_requests_have_the_codes_and_texts_of_etcd() {
    on_port(async |port: Port| {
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
                refused(&client, "KV/Range", &RangeRequest { revision: 99, ..range("a", "") }).await,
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
                refused(&client, "Cluster/MemberUpdate", &Empty {}).await,
                3,
                "etcdserver: given member URLs are invalid",
            ),
            (refused(&client, "Auth/UserAdd", &Empty {}).await, 3, "etcdserver: user name is empty"),
            (refused(&client, "Auth/AuthEnable", &Empty {}).await, 9, "etcdserver: root user does not exist"),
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
    });
}

#[test]
fn members_are_added_promoted_and_removed() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let add = |url: &str| MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner: true };
        let learners =
            |members: &[Member]| members.iter().map(|it| (it.id, it.is_learner)).collect::<Vec<_>>();

        let _joiner = port.cluster.other_site(&[JOINER]).await;
        let url = format!("http://{}", address(JOINER));
        let added: MemberAddResponse = call(&client, "Cluster/MemberAdd", &add(&url)).await.unwrap();
        let Member { id, peer_urls, .. } = added.member.unwrap();
        assert_eq!(peer_urls, [url]);
        assert_eq!(learners(&added.members), [(1, false), (id, true)]);

        let member = MemberRequest { id };
        let promote = || call::<MemberListResponse>(&client, "Cluster/MemberPromote", &member);
        let voting = port.cluster.eventually("a promotion", async || promote().await.ok()).await;
        assert_eq!(learners(&voting.members), [(1, false), (id, false)]);
        let no_learner = (9, "etcdserver: can only promote a learner member".to_owned());
        assert_eq!(promote().await.err(), Some(no_learner));

        let (_, left) = port.etcd("/v3/cluster/member/remove", &format!(r#"{{"ID": "{id}"}}"#)).await;
        assert_eq!(left["members"].as_array().map(Vec::len), Some(1), "{left}");
        for method in ["Cluster/MemberRemove", "Cluster/MemberPromote"] {
            assert_eq!(
                refused(&client, method, &member).await,
                (5, "etcdserver: member not found".to_owned())
            );
        }

        let invalid = refused(&client, "Cluster/MemberAdd", &add("http://")).await;
        assert_eq!(invalid, (3, "etcdserver: given member URLs are invalid".to_owned()));
        let absent =
            call::<MemberAddResponse>(&client, "Cluster/MemberAdd", &add("http://127.0.0.1:7307")).await;
        assert_eq!(absent.err(), None, "a member may be added before its node runs");
    });
}

#[test]
fn frames_that_cannot_be_read_are_refused() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let whole = frame(&put("a", "1"));
        let compressed = Bytes::from([&[1], &whole[1..]].concat());
        let twice = Bytes::from([&whole[..], &whole[..]].concat());
        let (short, wild) =
            (whole.slice(..whole.len() - 1), Bytes::from_static(&[0, 0, 0, 0, 2, 0xff, 0xff]));
        for (body, code) in [(compressed, 12), (twice, 3), (short, 3), (Bytes::new(), 3), (wild, 3)] {
            let response = client.send(&format!("{KV}/Put"), body.clone().into()).await;
            let encoding = response.headers().get("grpc-accept-encoding").cloned();
            assert_eq!(encoding.is_some(), code == 12);
            assert_eq!(Received::new(response).end().await.unwrap_err().0, code, "{body:?}");
        }
        assert_eq!(port.value("a").await, None);
        // In a stream, the size is refused before the message arrives.
        let large = Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff]);
        let refused = Received::new(client.send("etcdserverpb.Watch/Watch", large.into()).await).end().await;
        let (code, text) = refused.unwrap_err();
        assert!(code == 3 && text.contains("4294967295 bytes"), "{code} {text}");
    });
}

#[test]
fn clients_send_the_token_in_their_metadata() {
    on_port_with(
        |config| config.token = Some("secret".to_owned()),
        async |port: Port| {
            let client = GrpcClient::new(&port).await;
            let wrong = client.with("token", "wrong");
            for (client, code, text) in [
                (&client, 3, "etcdserver: user name is empty"),
                (&wrong, 16, "etcdserver: invalid auth token"),
            ] {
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
        },
    );
}

#[test]
fn any_name_of_the_port_is_served() {
    on_port(async |port: Port| {
        let mut client = GrpcClient::new(&port).await;
        client.authority = "store.infra:2379".to_owned();
        call::<PutResponse>(&client, "KV/Put", &put("a", "1")).await.unwrap();
    });
}

#[test]
fn leases_are_granted_extended_and_revoked() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let grant = LeaseGrantRequest { ttl: 30, id: 7 };
        let granted: LeaseResponse = call(&client, "Lease/LeaseGrant", &grant).await.unwrap();
        assert_eq!((granted.id, granted.ttl), (7, 30));
        let taken = call::<LeaseResponse>(&client, "Lease/LeaseGrant", &grant).await.unwrap_err();
        assert_eq!(taken, (9, "etcdserver: lease already exists".to_owned()));
        let _: PutResponse =
            call(&client, "KV/Put", &PutRequest { lease: 7, ..put("a", "1") }).await.unwrap();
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
        assert_eq!(port.value("a").await, None);
    });
}

#[test]
fn one_stream_has_several_watches() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let (requests, mut answers) = client.open(WATCH, &create(watch_of("a"))).await;
        assert!(next(&mut answers).await.created);
        requests.send(&create(watch_of("b")));
        let second = next(&mut answers).await;
        assert_eq!((second.created, second.watch_id), (true, 1));
        port.put("b", "1").await;
        let event = next(&mut answers).await;
        assert_eq!((event.watch_id, keys(&event)), (1, vec![&b"b"[..]]));
        let cancel_request = Some(WatchCancelRequest { watch_id: 1 });
        requests.send(&WatchRequest { cancel_request, ..<_>::default() });
        assert!(next(&mut answers).await.canceled);
        port.stop.send(()).unwrap();
        assert_eq!(answers.end().await, Err((14, "etcdserver: server stopped".to_owned())));
    });
}

/// Such watches share their turn, but only as far as they want the same changes.
#[test]
fn many_watches_of_one_key_each_get_their_own_events() {
    on_port(async |port: Port| {
        const WITH_PREVIOUS: i64 = 7;
        const OF_OTHER_KEY: i64 = 20;
        const STARTING_LATER: i64 = 30;
        let client = GrpcClient::new(&port).await;
        let (requests, mut answers) = client.open(WATCH, &create(watch_of("a"))).await;
        let before = next(&mut answers).await.header.unwrap().revision;
        for id in 1..60 {
            let mut watch = watch_of(if id == OF_OTHER_KEY { "b" } else { "a" });
            watch.prev_kv = id == WITH_PREVIOUS;
            watch.start_revision = if id == STARTING_LATER { before + 2 } else { 0 };
            requests.send(&create(watch));
            assert_eq!(next(&mut answers).await.watch_id, id);
        }
        for (key, value) in [("a", "1"), ("a", "2"), ("b", "3")] {
            port.put(key, value).await;
        }

        requests.send(&WatchRequest { progress_request: Some(Empty {}), ..<_>::default() });
        let mut seen = vec![String::new(); 60];
        while let answer = next(&mut answers).await
            && answer.watch_id != -1
        {
            for event in answer.events {
                let values =
                    [event.prev_kv, event.kv].into_iter().flatten().map(|kv| char::from(kv.value[0]));
                seen[answer.watch_id as usize].extend(values);
            }
        }
        for (id, values) in (0..).zip(seen) {
            let expected = match id {
                WITH_PREVIOUS => "112",
                OF_OTHER_KEY => "3",
                STARTING_LATER => "2",
                _ => "12",
            };
            assert_eq!(values, expected, "watch {id}");
        }
    });
}

#[test]
fn a_burst_of_changes_is_coalesced_only_for_keys_with_many_watches() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let (requests, mut crowd) = client.open(WATCH, &create(watch_of("popular"))).await;
        for _ in 1..100 {
            requests.send(&create(watch_of("popular")));
        }
        for _ in 0..100 {
            assert!(next(&mut crowd).await.created);
        }
        let (_requests, mut alone) = client.open(WATCH, &create(watch_of("quiet"))).await;
        assert!(next(&mut alone).await.created);

        let write = async || {
            let both = ["popular", "quiet"]
                .map(|key| RequestOp { request_put: Some(put(key, "1")), ..RequestOp::default() });
            let txn = TxnRequest { success: both.into(), ..TxnRequest::default() };
            let _: TxnResponse = call(&client, "KV/Txn", &txn).await.unwrap();
        };

        // Only the two that are applied together begin a pause, and it gathers all that follow.
        for _ in 0..3 {
            write().await;
        }
        tokio::join!(biased; write(), write());
        for _ in 0..3 {
            write().await;
        }

        for event_count in [1, 1, 1, 2, 1, 1, 1] {
            assert_eq!(next(&mut alone).await.events.len(), event_count);
        }
        let mut event_counts = vec![Vec::new(); 100];
        for _ in 0..500 {
            let answer = next(&mut crowd).await;
            event_counts[answer.watch_id as usize].push(answer.events.len());
        }
        assert_eq!(event_counts, [[1, 1, 1, 2, 3]; 100]);
    });
}

/// An apiserver answers a list from its cache once a watch has reached the revision of the last write.
#[test]
fn progress_is_told_at_once_and_after_all_events() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let (requests, mut answers) = client.open(WATCH, &create(watch_of("quiet"))).await;
        next(&mut answers).await;
        requests.send(&create(watch_of("busy")));
        next(&mut answers).await;
        for revision in 11..=30 {
            port.put(if revision % 2 == 0 { "busy" } else { "other" }, "1").await;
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
    });
}

#[test]
fn large_changes_come_in_fragments_if_the_client_asks_for_it() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        for key in ["a", "b", "c", "d", "e"] {
            port.put(key, &"x".repeat(900_000)).await;
        }
        assert_eq!(port.etcd("/v3/kv/deleterange", r#"{"key":"YQ==","range_end":"AA=="}"#).await.0, 200);
        for (fragment, expected) in
            [(false, vec![(5, false)]), (true, vec![(2, true), (2, true), (1, false)])]
        {
            let watch = WatchCreateRequest {
                range_end: "\0".into(),
                start_revision: 16,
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
    });
}

#[test]
fn clients_may_refuse_to_wait_for_a_leader() {
    on_leader_of_three(async |port: Port| {
        let patient = GrpcClient::new(&port).await;
        let impatient = patient.with("hasleader", "true");
        let without_message = impatient.send(WATCH, body_of(futures_util::stream::pending()));
        let (without_message, (_requests, answers)) = tokio::join!(biased; without_message, async {
            let (requests, mut answers) = impatient.open(WATCH, &create(watch_of("a"))).await;
            next(&mut answers).await;
            port.cluster.isolate(1);
            (requests, answers)
        });
        let no_leader = (14, "etcdserver: no leader".to_owned());
        assert_eq!(Received::new(without_message).end().await, Err(no_leader.clone()));
        assert_eq!(answers.end().await, Err(no_leader.clone()));
        assert_eq!(call::<RangeResponse>(&impatient, "KV/Range", &range("a", "")).await, Err(no_leader));

        let request = range("a", "");
        let mut waiting = std::pin::pin!(call::<RangeResponse>(&patient, "KV/Range", &request));
        assert!(port.runtime.timeout(SECOND * 3 / 2, waiting.as_mut()).await.is_err());
        port.cluster.world.heal_links();
        waiting.await.unwrap();
        let _: RangeResponse = call(&impatient, "KV/Range", &range("a", "")).await.unwrap();
    });
}

#[test]
fn locks_and_elections_are_served() {
    on_port(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        let name = || LockRequest { name: "job".into(), ..LockRequest::default() };
        let held: LockResponse = client.call("v3lockpb.Lock/Lock", &name()).await.unwrap();
        assert_eq!(held.key, format!("job/{:x}", port.items("job/").await[0].lease.unwrap()));
        let _: Done = client.call("v3lockpb.Lock/Unlock", &UnlockRequest { key: held.key }).await.unwrap();
        let election = |method| format!("v3electionpb.Election/{method}");
        let none = client.call::<LeaderResponse>(&election("Leader"), &name()).await;
        assert_eq!(none, Err((2, "election: no leader".to_owned())));
        let campaign = LockRequest { value: "me".into(), ..name() };
        let won: CampaignResponse = client.call(&election("Campaign"), &campaign).await.unwrap();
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
    });
}

#[test]
fn operators_see_the_health_and_move_the_leader() {
    on_leader_of_three(async |port: Port| {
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
        let _: Done =
            call(&client, "Maintenance/MoveLeader", &MoveLeaderRequest { target_id: 2 }).await.unwrap();
        assert_eq!(port.cluster.leader(&ALL).await, 2);
    });
}

#[test]
fn the_lead_is_not_moved_to_a_dead_member() {
    on_leader_of_three(async |port: Port| {
        let client = GrpcClient::new(&port).await;
        port.cluster.crash(3);
        let refusal = refused(&client, "Maintenance/MoveLeader", &MoveLeaderRequest { target_id: 3 }).await;
        assert_eq!(refusal, (9, format!("etcdserver: no node answers at {}", address(3))));
    });
}
