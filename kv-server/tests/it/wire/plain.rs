//! Plain requests.

use serde_json::json;

use super::half_page;
use crate::support::cluster::ALL;
use crate::support::wire::http_client::Lines;
use crate::support::wire::{Port, on_leader_of_three, on_port};

#[test]
fn values_are_raw_bytes_with_a_revision() {
    on_port(async |port: Port| {
        let written = port.plain("PUT", "/kv/a%2Fb/c", "<b>1</b>").await;
        assert_eq!((written.status.as_u16(), written.header("kv-outcome")), (200, "committed"));
        assert_eq!(
            written.json(),
            json!({"outcome": "committed", "rev": 11, "reason": null, "token": null, "existed": false})
        );
        let read = port.plain("GET", "/kv/a/b/c", "").await;
        assert_eq!(
            (read.text(), read.header("etag"), read.header("kv-version")),
            ("<b>1</b>", "\"11\"", "1")
        );
        assert_eq!(read.header("content-type"), "application/octet-stream");
        assert_eq!(read.header("x-content-type-options"), "nosniff");
        assert!(httpdate::parse_http_date(read.header("date")).is_ok(), "{}", read.header("date"));
        let known = port.client().await.send("GET", "/kv/a/b/c", &[("if-none-match", "\"11\"")], "").await;
        assert_eq!((known.status.as_u16(), known.text()), (304, ""));
        for (headers, status) in [
            ([("if-none-match", "\"7\", W/\"11\"")], 304),
            ([("if-none-match", "*")], 304),
            ([("if-none-match", "\"other\", \"2\"")], 200),
            ([("if-match", "\"2\", \"11\"")], 200),
            ([("if-match", "*")], 200),
            ([("if-match", "W/\"11\"")], 412),
            ([("if-match", "\"2\"")], 412),
        ] {
            let answer = port.client().await.send("GET", "/kv/a/b/c", &headers, "").await;
            assert_eq!((answer.status.as_u16(), answer.header("etag")), (status, "\"11\""), "{headers:?}");
        }
        let removed = port.plain("DELETE", "/kv/a/b/c", "").await;
        assert_eq!((removed.status.as_u16(), &removed.json()["existed"]), (200, &json!(true)));
        assert_eq!(port.plain("GET", "/kv/a/b/c", "").await.status, 404);
        assert_eq!(port.plain("GET", "/kv/a/b/c?rev=11", "").await.text(), "<b>1</b>");
    });
}

#[test]
fn conditions_protect_from_lost_updates() {
    on_port(async |port: Port| {
        let mut client = port.client().await;
        for (headers, status) in [
            ([("if-match", "*")], 412),
            ([("if-none-match", "*")], 200),
            ([("if-none-match", "*")], 412),
            ([("if-match", "\"11\"")], 200),
            ([("if-match", "\"11\"")], 412),
        ] {
            let answer = client.send("PUT", "/kv/a", &headers, "x").await;
            assert_eq!(answer.status.as_u16(), status, "{headers:?}: {}", answer.text());
            let outcome = if status == 200 { "committed" } else { "not_committed" };
            assert_eq!(answer.header("kv-outcome"), outcome);
        }
    });
}

#[test]
fn a_key_with_a_time_to_live_has_a_lease() {
    on_port(async |port: Port| {
        let written = port.plain("PUT", "/kv/a?ttl=30s", "x").await;
        let lease = format!("{:x}", port.items("a").await[0].lease.unwrap());
        assert_eq!(written.json()["lease"], lease, "as kv-client prints it");
        assert_eq!(port.plain("GET", "/leases", "").await.json()["leases"][0]["ttl_ms"], 30_000);
        assert_eq!(port.plain("GET", "/kv/a", "").await.header("kv-lease"), lease);
        assert_eq!(port.plain("GET", "/kv/", "").await.json()["lease"], lease);

        port.plain("DELETE", "/kv/a", "").await;
        let left = port.plain("GET", "/leases", "").await.json();
        assert_eq!(left["leases"], json!([]), "the lease goes with the key");
    });
}

#[test]
fn a_conditional_put_keeps_the_lease_unless_it_names_a_ttl() {
    on_port(async |port: Port| {
        port.plain("PUT", "/kv/a?ttl=1h", "x").await;
        let lease = port.items("a").await[0].lease;
        for (path, condition, kept) in [
            ("/kv/a", ("if-match", "\"11\""), lease),
            ("/kv/a", ("if-match", "*"), lease),
            ("/kv/a", ("if-none-match", "\"11\""), lease),
            ("/kv/a?ttl=none", ("if-match", "*"), None),
        ] {
            assert_eq!(port.client().await.send("PUT", path, &[condition], "y").await.status, 200);
            assert_eq!(port.items("a").await[0].lease, kept, "{path} {condition:?}");
        }
    });
}

#[test]
fn keys_are_listed_line_by_line() {
    on_port(async |port: Port| {
        for key in ["a/1", "a/2", "a/3", "b"] {
            port.put(key, &half_page("v")).await;
        }
        let list = port.plain("GET", "/kv/?prefix=a/", "").await;
        let keys: Vec<_> =
            list.text().lines().map(|line| line.split('"').nth(3).unwrap().to_owned()).collect();
        assert_eq!(keys, ["a/1", "a/2", "a/3"]);
        assert_eq!(
            (list.header("kv-revision"), port.plain("GET", "/kv/", "").await.text().lines().count()),
            ("14", 4)
        );
    });
}

#[test]
fn changes_are_server_sent_events() {
    on_port(async |port: Port| {
        port.put("a", "11").await;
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
        let cluster = port.cluster.status(1).await.unwrap().cluster.unwrap();
        let id = |rev: u64, cluster: u128| format!("{rev}-{cluster:032x}");
        let event = |rev: u64| {
            let id = id(rev, cluster);
            format!(
                "id: {id}\ndata: {{\"event\":\"put\",\"key\":\"a\",\"value\":\"{rev}\",\"rev\":{rev}}}\n\n"
            )
        };
        assert_eq!(events.part().await.unwrap(), event(11));
        port.put("b", "1").await;
        port.put("a", "13").await;
        assert_eq!(events.part().await.unwrap(), event(13));

        // A client continues after the last event, which it may also name by its revision alone.
        for last in [id(11, cluster), "11".to_owned()] {
            let headers = [("last-event-id", last.as_str())];
            let response =
                port.client().await.begin("GET", "/watch/a", &headers, bytes::Bytes::new().into()).await;
            assert_eq!(Lines::new(response.into_body()).part().await.unwrap(), event(13), "{last}");
        }
        port.forget(11, 0).await;
        for (after, status, reason) in [
            ("11".to_owned(), 410, "compacted"),
            ("14".to_owned(), 410, "foreign_cluster"),
            (id(13, cluster + 1), 410, "foreign_cluster"),
            ("13-".to_owned(), 400, "bad_request"),
        ] {
            let answer = port.plain("GET", &format!("/watch/a?after={after}"), "").await;
            assert_eq!(
                (answer.status.as_u16(), &answer.json()["error"]),
                (status, &json!(reason)),
                "{after}"
            );
        }
    });
}

#[test]
fn an_unknown_write_is_settled_by_its_token() {
    on_leader_of_three(async |port: Port| {
        port.cluster.isolate(1);
        let unknown = port.plain("PUT", "/kv/a", "x").await;
        assert_eq!((unknown.status.as_u16(), unknown.header("kv-outcome")), (424, "unknown"));
        let token = unknown.header("kv-token");

        port.cluster.world.heal_links();
        port.cluster.leader(&ALL).await;
        let settled = port.plain("POST", &format!("/resolve/{token}"), "").await;
        assert_eq!((settled.status.as_u16(), &settled.json()["reason"]), (409, &json!("rolled_back")));
        assert_eq!(port.value("a").await, None);
        assert_eq!(port.plain("POST", "/resolve/kv1-x", "").await.status, 400);
    });
}

#[test]
fn bad_requests_get_one_sentence_and_have_no_effect() {
    on_port(async |port: Port| {
        let long = format!("/kv/{}", "a".repeat(5_000));
        for (method, path, status, part) in [
            ("PUT", "/kv/", 400, "the key is empty"),
            ("PUT", "/kv/a?tll=5s", 400, "`tll` is not a parameter"),
            ("PUT", "/kv/a?ttl=5x", 400, "`ttl`: a time is"),
            ("PUT", "/kv/a?ttl=1ms", 403, "a lease lives for"),
            ("PUT", &long, 413, "the key of 5000 bytes"),
            ("GET", "/kv/a?rev=x", 400, "`rev`: a revision is"),
            ("GET", "/kv/a?rev=99", 400, "revision 99 does not exist yet"),
            ("GET", "/kv", 404, "does not serve /kv"),
            ("GET", "/kv/a?stale=", 400, "`stale`: give true or false"),
            ("GET", "/kv/a?stale&stale=false", 400, "given twice"),
            ("PUT", "/kv/a?ttl=1h&ttl=none", 400, "given twice"),
            ("GET", "/keys?contains=a&folders", 400, "cannot be combined"),
            ("POST", "/resolve/kv1-x?dry_run", 400, "`dry_run` is not a parameter"),
            ("GET", "/watch/a?rev=1", 400, "`rev` is not a parameter"),
        ] {
            let answer = port.plain(method, path, if method == "PUT" { "x" } else { "" }).await;
            let status_found = answer.status.as_u16();
            assert!(
                status_found == status && answer.text().contains(part),
                "{path}: {status_found} {}",
                answer.text()
            );
        }
        assert!(port.items("").await.is_empty());
    });
}

#[test]
fn a_flag_can_be_false() {
    on_port(async |port: Port| {
        port.put("a/b", "1").await;
        let page = port.plain("GET", "/keys?count=false&folders=0", "").await.json();
        assert_eq!((page.get("count"), page.get("folders")), (None, None));

        for (query, is_stale) in
            [("stale", true), ("stale=True", true), ("stale=false", false), ("stale=0", false)]
        {
            let read = port.plain("GET", &format!("/kv/a/b?{query}"), "").await;
            assert_eq!((read.text(), !read.header("kv-age-ms").is_empty()), ("1", is_stale), "{query}");
        }
    });
}

#[test]
fn a_header_or_a_body_that_cannot_be_honored_is_refused() {
    on_port(async |port: Port| {
        port.put("a", "1").await;
        let date = "Sat, 01 Jan 2000 00:00:00 GMT";
        for (method, path, header, status) in [
            ("PUT", "/kv/a", ("if-unmodified-since", date), 400),
            ("DELETE", "/kv/a", ("if-modified-since", date), 400),
            ("PUT", "/kv/a", ("content-range", "bytes 0-0/9"), 400),
            ("DELETE", "/kv/a", ("range", "bytes=0-0"), 400),
            ("PUT", "/kv/a", ("content-encoding", "gzip"), 415),
            ("POST", "/kv/a?increment=1", ("x-http-method-override", "DELETE"), 400),
            ("POST", "/kv/a?increment=1", ("idempotency-key", "7"), 400),
            ("PUT", "/kv/a", ("kv-lease", "1f"), 400),
            ("PUT", "/flows/a?kind=b/1", ("if-none-match", "*"), 400),
            ("GET", "/kv/", ("if-match", "\"2\""), 400),
            ("GET", "/livez", ("if-match", "\"2\""), 400),
            // Caches add these.
            ("GET", "/kv/a", ("if-modified-since", date), 200),
            ("GET", "/keys", ("if-none-match", "\"proxy\""), 200),
            ("GET", "/", ("range", "bytes=0-"), 200),
        ] {
            let answer = port.client().await.send(method, path, &[header], "").await;
            assert_eq!(answer.status, status, "{method} {path} {header:?}: {}", answer.text());
        }
        for (method, path) in [("POST", "/kv/a?increment=1"), ("DELETE", "/kv/a"), ("GET", "/kv/a")] {
            assert_eq!(port.plain(method, path, "max=1").await.json()["error"], "bad_body", "{method}");
        }
        assert_eq!(port.plain("GET", "/kv/a", "{}").await.header("etag"), "\"11\"", "nothing was written");
    });
}

#[test]
fn a_part_of_a_value_can_be_read() {
    on_port(async |port: Port| {
        port.put("a", "abcdef").await;
        for (range, tag, status, part) in [
            ("bytes=1-2", "\"11\"", 206, Some(("bc", "bytes 1-2/6"))),
            ("bytes=4-", "\"11\"", 206, Some(("ef", "bytes 4-5/6"))),
            ("bytes=4-99", "\"11\"", 206, Some(("ef", "bytes 4-5/6"))),
            ("bytes=-1", "\"11\"", 206, Some(("f", "bytes 5-5/6"))),
            ("bytes=1-2", "\"10\"", 200, None),
            ("bytes=6-", "\"11\"", 416, None),
            ("bytes=0-1,3-4", "\"11\"", 416, None),
        ] {
            let answer =
                port.client().await.send("GET", "/kv/a", &[("range", range), ("if-range", tag)], "").await;
            assert_eq!(answer.status, status, "{range} {tag}");
            if let Some(part) = part {
                assert_eq!((answer.text(), answer.header("content-range")), part);
            }
        }
    });
}

#[test]
fn a_method_that_a_path_does_not_have_is_refused_with_those_that_it_has() {
    on_leader_of_three(async |port: Port| {
        for (method, path, allowed) in [
            ("PATCH", "/kv/a", "GET, HEAD, PUT, POST, DELETE"),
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
        port.lose_leader().await;
        assert_eq!(port.plain("OPTIONS", "/readyz", "").await.status, 503, "the default method of HAProxy");
        for (method, path) in
            [("GET", "/v3/kv/rang"), ("POST", "/v3/auth/user/x"), ("POST", "/kv"), ("PUT", "/x")]
        {
            assert_eq!(port.plain(method, path, "{}").await.status, 404, "{method} {path}");
        }
    });
}

#[test]
fn bodies_that_are_too_large_are_refused() {
    on_port(async |port: Port| {
        let large = "x".repeat(4 * 1024 * 1024 + 1);
        let answer = port.plain("PUT", "/kv/a", &large).await;
        assert_eq!(
            (answer.status.as_u16(), answer.json()["message"].as_str()),
            (413, Some("the body is larger than 4194304 bytes"))
        );
        for (path, size, status) in [
            ("/kv/a", 2 * 1024 * 1024, 200),
            ("/kv/a", 2 * 1024 * 1024 + 1, 413),
            // In a transaction, the key counts as well.
            ("/kv/a?ttl=1h", 2 * 1024 * 1024 - 1, 200),
            ("/kv/a?ttl=1h", 2 * 1024 * 1024, 413),
        ] {
            assert_eq!(
                port.plain("PUT", path, &"x".repeat(size)).await.status,
                status,
                "{path}: {size} bytes"
            );
        }
    });
}

#[test]
fn a_post_increments_a_number() {
    on_port(async |port: Port| {
        assert_eq!(port.plain("POST", "/kv/n", "value").await.status, 405);
        for (by, value) in [("5", 5), ("+1", 6), ("-8", -2)] {
            let answer = port.plain("POST", &format!("/kv/n?increment={by}"), "").await;
            assert_eq!((answer.header("kv-outcome"), &answer.json()["value"]), ("committed", &json!(value)));
        }
        assert_eq!(port.plain("POST", "/kv/n?increment=1.5", "").await.status, 400);
        let absent = [("if-none-match", "*")];
        assert_eq!(port.client().await.send("POST", "/kv/n?increment=1", &absent, "").await.status, 412);
        assert_eq!(port.plain("GET", "/kv/n", "").await.text(), "-2");

        let limit = "/kv/limit?increment=1&min=-1&max=1&ttl=1m";
        let lease = port.plain("POST", limit, "").await.json()["lease"].clone();
        assert_eq!(lease, port.plain("GET", "/kv/limit", "").await.header("kv-lease"));
        let limited = port.plain("POST", limit, "").await;
        assert_eq!(limited.status, 412);
        assert_eq!(limited.json()["message"], "adding 1 would leave `limit` outside the bounds -1 to 1");
        for bounds in ["min=x", "min=2&max=1"] {
            assert_eq!(port.plain("POST", &format!("/kv/n?increment=1&{bounds}"), "").await.status, 400);
        }

        port.plain("PUT", "/kv/n", "text").await;
        let refused = port.plain("POST", "/kv/n?increment=1", "").await;
        assert_eq!((refused.status.as_u16(), refused.header("kv-outcome")), (400, "not_committed"));
        assert_eq!(refused.json()["reason"], "rejected");
    });
}
