//! Plain requests.

use std::sync::Arc;

use kv_client::api::{KeyRange, KvError};
use kv_client::{CommitOutcome, Token};
use serde_json::json;

use super::memory::{CLUSTER, Memory};
use super::{Lines, Port};
use crate::deprecated::store::Store;
use crate::limits::Limits;

#[tokio::test]
async fn values_are_raw_bytes_with_a_revision() {
    let port = Port::open();
    let written = port.plain("PUT", "/kv/a%2Fb/c", "<b>1</b>").await;
    assert_eq!((written.status.as_u16(), written.header("kv-outcome")), (200, "committed"));
    assert_eq!(
        written.json(),
        json!({"outcome": "committed", "rev": 1, "reason": null, "token": null, "existed": false})
    );
    let read = port.plain("GET", "/kv/a/b/c", "").await;
    assert_eq!((read.text(), read.header("etag"), read.header("kv-version")), ("<b>1</b>", "\"1\"", "1"));
    assert_eq!(read.header("content-type"), "application/octet-stream");
    assert_eq!(read.header("x-content-type-options"), "nosniff");
    assert!(httpdate::parse_http_date(read.header("date")).is_ok(), "{}", read.header("date"));
    let known = port.client().await.send("GET", "/kv/a/b/c", &[("if-none-match", "\"1\"")], "").await;
    assert_eq!((known.status.as_u16(), known.text()), (304, ""));
    for (headers, status) in [
        ([("if-none-match", "\"7\", W/\"1\"")], 304),
        ([("if-none-match", "*")], 304),
        ([("if-none-match", "\"other\", \"2\"")], 200),
        ([("if-match", "\"2\", \"1\"")], 200),
        ([("if-match", "*")], 200),
        ([("if-match", "W/\"1\"")], 412),
        ([("if-match", "\"2\"")], 412),
    ] {
        let answer = port.client().await.send("GET", "/kv/a/b/c", &headers, "").await;
        assert_eq!((answer.status.as_u16(), answer.header("etag")), (status, "\"1\""), "{headers:?}");
    }
    let removed = port.plain("DELETE", "/kv/a/b/c", "").await;
    assert_eq!((removed.status.as_u16(), &removed.json()["existed"]), (200, &json!(true)));
    assert_eq!(port.plain("GET", "/kv/a/b/c", "").await.status, 404);
    assert_eq!(port.plain("GET", "/kv/a/b/c?rev=1", "").await.text(), "<b>1</b>");
}

#[tokio::test]
async fn what_the_own_node_does_not_answer_is_read_elsewhere() {
    let own = Memory::new();
    own.put("a", "own");
    let port = Port::with(Limits::default(), |config| {
        config.local_read = Some(Arc::new(move |request| {
            let own = own.clone();
            Some(Box::pin(async move {
                if request.keys == KeyRange::of_key("b") {
                    return Err(KvError::NotLeader { leader: None });
                }
                own.read(request).await.map_err(|_| KvError::NoQuorum)
            }))
        }));
    });
    for (key, expected) in [("a", "own"), ("b", "other")] {
        port.store.put(key, "other");
        assert_eq!(port.plain("GET", &format!("/kv/{key}"), "").await.text(), expected);
    }
}

#[tokio::test]
async fn conditions_protect_from_lost_updates() {
    let port = Port::open();
    let mut client = port.client().await;
    for (headers, status) in [
        ([("if-match", "*")], 412),
        ([("if-none-match", "*")], 200),
        ([("if-none-match", "*")], 412),
        ([("if-match", "\"1\"")], 200),
        ([("if-match", "\"1\"")], 412),
    ] {
        let answer = client.send("PUT", "/kv/a", &headers, "x").await;
        assert_eq!(answer.status.as_u16(), status, "{headers:?}: {}", answer.text());
        let outcome = if status == 200 { "committed" } else { "not_committed" };
        assert_eq!(answer.header("kv-outcome"), outcome);
    }
}

#[tokio::test]
async fn a_key_with_a_time_to_live_has_a_lease() {
    let port = Port::open();
    let written = port.plain("PUT", "/kv/a?ttl=30s", "x").await;
    assert_eq!(written.json()["lease"], "65", "as kv-client prints it");
    assert_eq!(port.store.state().keyspace.leases[&101].ttl_ms, 30_000);
    assert_eq!(port.store.state().bound, 1, "the lease goes with the key");
    assert_eq!(port.plain("GET", "/kv/a", "").await.header("kv-lease"), "65");
    let listed = port.plain("GET", "/kv/", "").await;
    assert!(listed.text().contains(r#""lease":"65""#), "{}", listed.text());
}

#[tokio::test]
async fn keys_are_listed_line_by_line() {
    let port = Port::open();
    for key in ["a/1", "a/2", "a/3", "b"] {
        port.store.put(key, "v");
    }
    port.store.state().page = 2;
    let list = port.plain("GET", "/kv/?prefix=a/", "").await;
    let keys: Vec<_> = list.text().lines().map(|line| line.split('"').nth(3).unwrap().to_owned()).collect();
    assert_eq!(keys, ["a/1", "a/2", "a/3"], "{}", list.text());
    assert_eq!(
        (list.header("kv-revision"), port.plain("GET", "/kv/", "").await.text().lines().count()),
        ("4", 4)
    );
}

#[tokio::test]
async fn changes_are_server_sent_events() {
    let port = Port::open();
    port.store.put("a", "1");
    let response = port
        .client()
        .await
        .begin("GET", "/watch/a", &[("last-event-id", "0")], bytes::Bytes::new().into())
        .await;
    let headers = response.headers();
    assert_eq!(headers["content-type"], "text/event-stream");
    assert_eq!(headers["x-accel-buffering"], "no");
    assert_eq!(headers["cache-control"], "no-store, no-transform");
    let mut events = Lines::new(response.into_body());
    let id = |rev: u64, cluster: u128| format!("{rev}-{cluster:032x}");
    let event = |rev: u64| {
        let id = id(rev, CLUSTER);
        format!("id: {id}\ndata: {{\"event\":\"put\",\"key\":\"a\",\"value\":\"{rev}\",\"rev\":{rev}}}\n\n")
    };
    assert_eq!(events.part().await.unwrap(), event(1));
    port.store.put("b", "1");
    port.store.put("a", "3");
    assert_eq!(events.part().await.unwrap(), event(3));

    // A client continues after the last event, which an earlier version called by its revision alone.
    for last in [id(1, CLUSTER), "1".to_owned()] {
        let headers = [("last-event-id", last.as_str())];
        let response =
            port.client().await.begin("GET", "/watch/a", &headers, bytes::Bytes::new().into()).await;
        assert_eq!(Lines::new(response.into_body()).part().await.unwrap(), event(3), "{last}");
    }
    port.store.state().keyspace.oldest = 2;
    for (after, status, reason) in [
        ("1".to_owned(), 410, "compacted"),
        ("4".to_owned(), 410, "foreign_cluster"),
        (id(3, CLUSTER + 1), 410, "foreign_cluster"),
        ("3-".to_owned(), 400, "bad_request"),
    ] {
        let answer = port.plain("GET", &format!("/watch/a?after={after}"), "").await;
        assert_eq!((answer.status.as_u16(), &answer.json()["error"]), (status, &json!(reason)), "{after}");
    }
}

#[tokio::test]
async fn an_unknown_write_is_settled_by_its_token() {
    let port = Port::open();
    let token = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 };
    port.store.state().outcome = Some(CommitOutcome::Unknown(token));
    let unknown = port.plain("PUT", "/kv/a", "x").await;
    assert_eq!((unknown.status.as_u16(), unknown.header("kv-outcome")), (504, "unknown"));
    assert_eq!(unknown.header("kv-token"), token.to_string());
    let settled = port.plain("POST", &format!("/resolve/{token}"), "").await;
    assert_eq!((settled.status.as_u16(), &settled.json()["reason"]), (409, &json!("rolled_back")));
    assert_eq!(port.plain("POST", "/resolve/kv1-x", "").await.status, 400);
}

#[tokio::test]
async fn bad_requests_get_one_sentence_and_have_no_effect() {
    let port = Port::open();
    let long = format!("/kv/{}", "a".repeat(5_000));
    for (method, path, status, part) in [
        ("PUT", "/kv/", 400, "the key is empty"),
        ("PUT", "/kv/a?tll=5s", 400, "`tll` is not a parameter"),
        ("PUT", "/kv/a?ttl=5x", 400, "`ttl=5x`"),
        ("PUT", "/kv/a?ttl=1ms", 403, "a lease lives for"),
        ("PUT", &long, 413, "the key of 5000 bytes"),
        ("GET", "/kv/a?rev=x", 400, "`rev=x`"),
        ("GET", "/kv/a?rev=9", 400, "revision 9 does not exist yet"),
        ("GET", "/kv", 404, "does not serve /kv"),
        ("GET", "/watch/a?rev=1", 400, "`rev` is not a parameter"),
    ] {
        let answer = port.plain(method, path, "x").await;
        let status_found = answer.status.as_u16();
        assert!(
            status_found == status && answer.text().contains(part),
            "{path}: {status_found} {}",
            answer.text()
        );
    }
    assert!(port.store.state().keyspace.present.is_empty());
}

#[tokio::test]
async fn a_method_that_a_path_does_not_have_is_refused_with_those_that_it_has() {
    let port = Port::open();
    for (method, path, allowed) in [
        ("POST", "/kv/a", "GET, HEAD, PUT, DELETE"),
        ("PUT", "/watch/a", "GET, HEAD"),
        ("GET", "/resolve/x", "POST"),
        ("DELETE", "/keys", "GET, HEAD"),
        ("PUT", "/", "GET, HEAD"),
        ("POST", "/version", "GET, HEAD"),
        ("GET", "/v3/kv/range", "POST"),
        ("PUT", "/v3beta/watch", "POST"),
    ] {
        let answer = port.plain(method, path, "").await;
        assert_eq!((answer.status.as_u16(), answer.header("allow")), (405, allowed), "{method} {path}");
        let asked = port.plain("OPTIONS", path, "").await;
        assert_eq!((asked.status.as_u16(), asked.header("allow")), (200, allowed), "{path}");
    }
    assert_eq!(port.plain("POST", "/livez", "").await.status, 405);
    port.store.state().ready = false;
    assert_eq!(port.plain("OPTIONS", "/readyz", "").await.status, 503, "the default method of HAProxy");
    for (method, path) in
        [("GET", "/v3/kv/rang"), ("POST", "/v3/auth/user/x"), ("POST", "/kv"), ("PUT", "/x")]
    {
        assert_eq!(port.plain(method, path, "{}").await.status, 404, "{method} {path}");
    }
}

#[tokio::test]
async fn health_is_told_to_load_balancers() {
    let port = Port::open();
    for (path, expected) in
        [("/livez", "ok\n"), ("/readyz", "ok\n"), ("/health", r#"{"health":"true","reason":""}"#)]
    {
        assert_eq!(port.plain("GET", path, "").await.text(), expected);
    }
    port.store.state().ready = false;
    for (path, status) in [("/livez", 200), ("/readyz", 503), ("/health", 503)] {
        assert_eq!(port.plain("GET", path, "").await.status, status, "{path}");
    }
}
