//! etcd's API, with the requests that its clients send.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kv_server_node::types::RequestContext;
use serde_json::{Value, json};

use super::half_page;
use crate::support::wire::{Port, SECOND, on_leader_of_three, on_port, on_port_with};

/// The example in etcd's documentation.
#[test]
fn keys_are_put_read_and_deleted() {
    on_port(async |port: Port| {
        let status = port.cluster.status(1).await.unwrap();
        let cluster = (status.cluster.unwrap() as u64).to_string();
        let term = status.term.to_string();
        let header = |revision: &str| {
            json!({
                "cluster_id": cluster, "member_id": "1", "revision": revision, "raft_term": term,
            })
        };
        let kv = json!({
            "key": "Zm9v", "create_revision": "11", "mod_revision": "11", "version": "1", "value": "YmFy",
        });
        for (path, body, expected) in [
            ("/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#, json!({"header": header("11")})),
            (
                "/v3/kv/range",
                r#"{"key": "Zm9v"}"#,
                json!({"header": header("11"), "kvs": [kv], "count": "1"}),
            ),
            (
                "/v3beta/kv/range",
                r#"{"key": "Zm9v", "range_end": "Zm9w", "limit": 1}"#,
                json!({"header": header("11"), "kvs": [kv], "count": "1"}),
            ),
            (
                "/v3alpha/kv/put",
                r#"{"key": "Zm9v", "prev_kv": true}"#,
                json!({"header": header("12"), "prev_kv": kv}),
            ),
            (
                "/v3/kv/range",
                r#"{"key": "Zm9v", "revision": "11"}"#,
                json!({"header": header("12"), "kvs": [kv], "count": "1"}),
            ),
            ("/v3/kv/deleterange", r#"{"key": "Zm9v"}"#, json!({"header": header("13"), "deleted": "1"})),
            ("/v3/kv/deleterange", r#"{"key": "Zm9v"}"#, json!({"header": header("13")})),
            ("/v3/kv/range", r#"{"key": "Zm9v", "unknown": [1]}"#, json!({"header": header("13")})),
            ("/v3/kv/compaction/", r#"{"revision": 12}"#, json!({"header": header("13")})),
        ] {
            assert_eq!(port.etcd(path, body).await, (200, expected), "{path} {body}");
        }
    });
}

#[test]
fn refused_requests_have_the_codes_and_texts_of_etcd() {
    on_port(async |port: Port| {
        port.put("foo", "1").await;
        port.put("foo", "2").await;
        port.compact(12).await;
        for (path, body, status, code, message) in [
            ("/v3/kv/put", "{}", 400, 3, "etcdserver: key is not provided"),
            ("/v3/kv/range", "", 400, 3, "etcdserver: key is not provided"),
            (
                "/v3/kv/range",
                r#"{"key":"Zm9v","revision":11}"#,
                400,
                11,
                "etcdserver: mvcc: required revision has been compacted",
            ),
            (
                "/v3/kv/range",
                r#"{"key":"Zm9v","revision":99}"#,
                400,
                11,
                "etcdserver: mvcc: required revision is a future revision",
            ),
            (
                "/v3/kv/txn",
                r#"{"success":[{"request_put":{"key":"Zm9v"}},
                    {"request_range":{"key":"Zm9v","revision":99}}]}"#,
                400,
                11,
                "etcdserver: mvcc: required revision is a future revision",
            ),
            (
                "/v3/kv/compaction",
                r#"{"revision":"99"}"#,
                400,
                11,
                "etcdserver: mvcc: required revision is a future revision",
            ),
            ("/v3/kv/put", r#"{"key":"Zm9v","lease":"5"}"#, 404, 5, "etcdserver: requested lease not found"),
            ("/v3/lease/revoke", r#"{"ID":"5"}"#, 404, 5, "etcdserver: requested lease not found"),
            ("/v3/kv/put", r#"{"key":"YQ==","ignore_lease":true}"#, 400, 3, "etcdserver: key not found"),
            ("/v3/kv/put", r#"{"key":"YQ==","ignore_value":true}"#, 400, 3, "etcdserver: key not found"),
            (
                "/v3/kv/put",
                r#"{"key":"Zm9v","value":"Mw==","ignore_value":true}"#,
                400,
                3,
                "etcdserver: value is provided",
            ),
            ("/v3/election/resign", "{}", 500, 2, "\"leader\" field must be provided"),
            ("/v3/auth/authenticate", "{}", 400, 9, "etcdserver: authentication is not enabled"),
        ] {
            let (found, error) = port.etcd(path, body).await;
            assert_eq!(
                (found, error),
                (status, json!({"error": message, "code": code, "message": message})),
                "{path}"
            );
        }
        for (path, body, status, part) in [
            ("/v3/kv/put", "[]", 400, "not a JSON object"),
            ("/v3/kv/put", r#"{"key":5}"#, 400, "expected bytes in base 64"),
            ("/v3/lease/grant", r#"{"TTL":"99999999999"}"#, 400, "too large lease TTL"),
            ("/v3/auth/user/add", "{}", 400, "user name is empty"),
            ("/v3/auth/enable", "{}", 400, "root user does not exist"),
            ("/v3/kv/none", "{}", 404, "does not serve /v3/kv/none"),
        ] {
            let (found, error) = port.etcd(path, body).await;
            assert!(
                found == status && error["message"].as_str().unwrap().contains(part),
                "{path}: {found} {error}"
            );
        }
        assert_eq!(port.value("foo").await.unwrap(), "2", "no refused request had an effect");
    });
}

/// A member of Patroni keeps its lease, and takes or keeps the key of the leader.
#[test]
fn a_leader_key_is_taken_once_and_goes_with_its_lease() {
    on_port(async |port: Port| {
        let (_, granted) = port.etcd("/v3/lease/grant", r#"{"TTL": 30, "ID": 101}"#).await;
        assert_eq!((&granted["ID"], &granted["TTL"]), (&json!("101"), &json!("30")));
        let take = r#"{"compare":[{"target":"CREATE","create_revision":"0","key":"Zm9v"}],
                       "success":[{"request_put":{"key":"Zm9v","value":"bWU=","lease":"101"}}]}"#;
        let (_, taken) = port.etcd("/v3/kv/txn", take).await;
        assert_eq!(taken["succeeded"], true);
        assert_eq!(taken["responses"], json!([{"response_put": {"header": {"revision": "11"}}}]));
        let (_, lost) = port.etcd("/v3/kv/txn", take).await;
        assert_eq!(lost.get("succeeded"), None);
        let keep = r#"{"compare":[{"target":"VALUE","value":"bWU=","key":"Zm9v"},
                                  {"target":"LEASE","lease":9,"key":"Zm9v"}],
                       "success":[{"request_put":{"key":"Zm9v","value":"bWU=","lease":"101"}}],
                       "failure":[{"request_txn":{
                           "compare":[{"target":"CREATE","create_revision":11,"key":"Zm9v"}],
                           "success":[{"request_delete_range":{"key":"Zm9v"}}]}}]}"#;
        let (_, kept) = port.etcd("/v3/kv/txn", keep).await;
        assert_eq!(kept["responses"][0]["response_txn"]["succeeded"], true);
        assert_eq!(port.value("foo").await, None);

        port.etcd("/v3/kv/txn", take).await;
        let (_, lease) = port.etcd("/v3/kv/lease/timetolive", r#"{"ID": 101, "keys": true}"#).await;
        assert_eq!((&lease["TTL"], &lease["grantedTTL"]), (&json!("30"), &json!("30")));
        assert_eq!(lease["keys"], json!(["Zm9v"]));
        assert_eq!(port.etcd("/v3/lease/leases", "").await.1["leases"], json!([{"ID": "101"}]));
        let (_, renewed) = port.etcd("/v3/lease/keepalive", r#"{"ID": "101"}"#).await;
        assert_eq!(renewed["result"]["TTL"], "30");
        assert_eq!(port.etcd("/v3/kv/lease/revoke", r#"{"ID": 101}"#).await.0, 200);
        assert_eq!(port.value("foo").await, None);
        let (_, ended) = port.etcd("/v3/lease/keepalive", r#"{"ID": "101"}"#).await;
        assert_eq!((&ended["result"]["ID"], ended["result"].get("TTL")), (&json!("101"), None));
        assert_eq!(port.etcd("/v3/lease/timetolive", r#"{"ID": 101}"#).await.1["TTL"], "-1");
    });
}

#[test]
fn a_client_may_choose_the_id_of_its_lease() {
    on_port(async |port: Port| {
        let (_, assigned) = port.etcd("/v3/lease/grant", r#"{"TTL": 30}"#).await;
        assert_eq!(assigned["TTL"], "30");
        assert_eq!(port.etcd("/v3/lease/leases", "").await.1["leases"], json!([{"ID": assigned["ID"]}]));

        let grant = r#"{"TTL": 30, "ID": "7"}"#;
        let (_, granted) = port.etcd("/v3/lease/grant", grant).await;
        assert_eq!((&granted["ID"], &granted["TTL"]), (&json!("7"), &json!("30")));
        let message = "etcdserver: lease already exists";
        let taken = json!({"error": message, "code": 9, "message": message});
        assert_eq!(port.etcd("/v3/lease/grant", grant).await, (400, taken));
        assert_eq!(port.etcd("/v3/lease/revoke", r#"{"ID": 7}"#).await.0, 200);
        assert_eq!(port.etcd("/v3/lease/grant", grant).await.0, 200);

        let (status, negative) = port.etcd("/v3/lease/grant", r#"{"TTL":5,"ID":"-7"}"#).await;
        assert_eq!((status, &negative["ID"]), (200, &json!("-7")));
    });
}

#[test]
fn a_comparison_with_a_range_must_hold_for_all_its_keys() {
    on_port(async |port: Port| {
        for key in ["a1", "a2", "b"] {
            port.put(key, key).await;
        }
        let [of_a, of_c] = [r#""key":"YQ==","range_end":"Yg==""#, r#""key":"Yw==","range_end":"AA==""#];
        for (keys, test, holds) in [
            (of_a, r#""target":"MOD","result":"LESS","mod_revision":13"#, true),
            (of_a, r#""target":"MOD","result":"LESS","mod_revision":12"#, false),
            (of_a, r#""target":"VALUE","result":"NOT_EQUAL","value":"YTI=""#, false),
            (of_c, r#""target":"CREATE","create_revision":0"#, true),
            (of_c, r#""target":"VALUE","result":"NOT_EQUAL","value":"YTI=""#, false),
        ] {
            let compare = format!(
                r#"{{"compare":[{{{keys},{test}}},{{"key":"Yg==","target":"VERSION","version":1}}]}}"#
            );
            let (status, answer) = port.etcd("/v3/kv/txn", &compare).await;
            assert_eq!((status, answer.get("succeeded").is_some()), (200, holds), "{compare}");
        }
    });
}

/// Each operation sees those before it, and none after it.
#[test]
fn a_range_between_two_changes_sees_only_the_first() {
    on_port(async |port: Port| {
        for key in ["a", "b", "c", "d"] {
            port.put(key, "old").await;
        }
        let range = |options| format!(r#"{{"request_range":{{"key":"YQ==","range_end":"AA=="{options}}}}}"#);
        let skipped = r#"{"request_txn":{"compare":[{"key":"YQ=="}],
            "success":[{"request_delete_range":{"key":"ZA=="}}]}}"#;
        let delete = r#"{"request_delete_range":{"key":"Yw==","range_end":"AA==","prev_kv":true}}"#;
        let operations = [
            r#"{"request_put":{"key":"YQ==","value":"bmV3"}}"#,
            r#"{"request_delete_range":{"key":"Yw=="}}"#,
            skipped,
            &range(""),
            &range(r#","count_only":true"#),
            &range(r#","limit":1,"sort_order":"DESCEND","keys_only":true"#),
            delete,
            r#"{"request_put":{"key":"Yg==","value":"bmV3"}}"#,
        ];
        let (status, answer) =
            port.etcd("/v3/kv/txn", &format!(r#"{{"success":[{}]}}"#, operations.join(","))).await;
        assert_eq!(status, 200, "{answer}");
        let found = |number: usize| &answer["responses"][number]["response_range"];
        let values: Vec<_> =
            found(3)["kvs"].as_array().unwrap().iter().map(|kv| (&kv["key"], &kv["value"])).collect();
        let [new, old] = [json!("bmV3"), json!("b2xk")];
        assert_eq!(values, [(&json!("YQ=="), &new), (&json!("Yg=="), &old), (&json!("ZA=="), &old)]);
        assert_eq!((&found(4)["count"], found(4).get("kvs")), (&json!("3"), None));
        let last = &found(5)["kvs"];
        assert_eq!((&last[0]["key"], last.as_array().unwrap().len()), (&json!("ZA=="), 1));
        assert_eq!((&found(5)["more"], &found(5)["count"]), (&json!(true), &json!("3")));
        let deleted = &answer["responses"][6]["response_delete_range"];
        assert_eq!((&deleted["deleted"], &deleted["prev_kvs"][0]["key"]), (&json!("1"), &json!("ZA==")));
        assert_eq!(deleted["prev_kvs"].as_array().unwrap().len(), 1);
    });
}

#[test]
fn a_comparison_may_have_a_negative_number() {
    on_port(async |port: Port| {
        port.put("foo", "1").await;
        for (result, holds) in [("EQUAL", false), ("NOT_EQUAL", true), ("GREATER", true), ("LESS", false)] {
            let compare =
                format!(r#"{{"key":"Zm9v","target":"MOD","mod_revision":"-1","result":"{result}"}}"#);
            let (_, answer) = port.etcd("/v3/kv/txn", &format!(r#"{{"compare":[{compare}]}}"#)).await;
            assert_eq!(answer.get("succeeded").is_some(), holds, "{result}: {answer}");
        }
    });
}

/// Clients compare the text, and people read the limit.
#[test]
fn a_limit_has_the_text_of_etcd_and_a_reason() {
    on_port(async |port: Port| {
        let large = format!(r#"{{"key":"{}"}}"#, "YWFh".repeat(2_000));
        let many =
            format!(r#"{{"success":[{}]}}"#, vec![r#"{"request_range":{"key":"YQ=="}}"#; 129].join(","));
        for (path, body, text, reason) in [
            ("/v3/kv/put", large, "request is too large", "4096"),
            ("/v3/kv/txn", many, "too many operations in txn request", "128"),
        ] {
            let (status, error) = port.etcd(path, &body).await;
            assert_eq!((status, &error["error"]), (400, &json!(format!("etcdserver: {text}"))));
            assert!(error["details"][0]["detail"].as_str().unwrap().contains(reason), "{error}");
        }
    });
}

/// The requests of a kube-apiserver for a new object, and for a change of it.
#[test]
fn an_object_of_kubernetes_is_replaced_at_its_revision() {
    on_port(async |port: Port| {
        let update = |revision: i64, value: &str| {
            json!({
                "compare": [{"target": "MOD", "key": "Zm9v", "mod_revision": revision}],
                "success": [{"request_put": {"key": "Zm9v", "value": value}}],
                "failure": [{"request_range": {"key": "Zm9v"}}],
            })
            .to_string()
        };
        let (status, created) = port.etcd("/v3/kv/txn", &update(0, "MQ==")).await;
        assert_eq!((status, &created["succeeded"]), (200, &json!(true)), "{created}");
        let revision = created["header"]["revision"].as_str().unwrap().parse().unwrap();
        assert_eq!(
            created["responses"],
            json!([{"response_put": {"header": {"revision": revision_text(revision)}}}])
        );
        port.put("other", "1").await;

        let (_, refused) = port.etcd("/v3/kv/txn", &update(revision - 1, "Mg==")).await;
        assert_eq!(refused.get("succeeded"), None);
        assert_eq!(refused["header"]["revision"], revision_text(revision + 1));
        let range = &refused["responses"][0]["response_range"];
        assert_eq!((&range["count"], &range["kvs"][0]["value"]), (&json!("1"), &json!("MQ==")), "{refused}");
        assert_eq!(range["kvs"][0]["mod_revision"], revision_text(revision));

        let (_, changed) = port.etcd("/v3/kv/txn", &update(revision, "Mg==")).await;
        assert_eq!((&changed["succeeded"], port.value("foo").await), (&json!(true), Some("2".into())));
    });
}

fn revision_text(revision: i64) -> Value {
    Value::String(revision.to_string())
}

#[test]
fn puts_in_a_transaction_keep_what_they_ignore() {
    on_port(async |port: Port| {
        port.put("foo", "1").await;
        port.etcd("/v3/lease/grant", r#"{"TTL": 30, "ID": 101}"#).await;
        let keep_value = r#"{"success":[{"request_put":
            {"key":"Zm9v","lease":"101","ignore_value":true,"prev_kv":true}}]}"#;
        let (status, kept) = port.etcd("/v3/kv/txn", keep_value).await;
        assert_eq!(
            (status, &kept["responses"][0]["response_put"]["prev_kv"]["value"]),
            (200, &json!("MQ=="))
        );
        let keep_lease = r#"{"success":[{"request_put":{"key":"Zm9v","value":"Mg==","ignore_lease":true}}]}"#;
        assert_eq!(port.etcd("/v3/kv/txn", keep_lease).await.0, 200);
        let (_, found) = port.etcd("/v3/kv/range", r#"{"key":"Zm9v"}"#).await;
        assert_eq!((&found["kvs"][0]["value"], &found["kvs"][0]["lease"]), (&json!("Mg=="), &json!("101")));

        // A missing key fails the whole transaction, but only if its branch is performed.
        for option in ["ignore_lease", "ignore_value"] {
            let operations = format!(
                r#"[{{"request_put":{{"key":"Yg=="}}}},{{"request_put":{{"key":"YQ==","{option}":true}}}}]"#
            );
            let (status, error) = port.etcd("/v3/kv/txn", &format!(r#"{{"success":{operations}}}"#)).await;
            assert_eq!((status, &error["error"]), (400, &json!("etcdserver: key not found")), "{option}");
            assert_eq!(port.value("b").await, None);
            assert_eq!(port.etcd("/v3/kv/txn", &format!(r#"{{"failure":{operations}}}"#)).await.0, 200);
        }
    });
}

#[test]
fn only_the_lease_changes_if_the_value_is_ignored() {
    on_port(async |port: Port| {
        port.put("foo", "1").await;
        port.etcd("/v3/lease/grant", r#"{"TTL": 30, "ID": 101}"#).await;
        let (status, _) =
            port.etcd("/v3/kv/put", r#"{"key":"Zm9v","lease":"101","ignore_value":true}"#).await;
        assert_eq!((status, port.value("foo").await.unwrap()), (200, "1".into()));
        port.etcd("/v3/kv/put", r#"{"key":"Zm9v","value":"Mg==","ignore_lease":true}"#).await;
        let (_, found) = port.etcd("/v3/kv/range", r#"{"key":"Zm9v"}"#).await;
        assert_eq!((&found["kvs"][0]["value"], &found["kvs"][0]["lease"]), (&json!("Mg=="), &json!("101")));
    });
}

#[test]
fn a_range_of_many_pages_is_one_answer_at_one_revision() {
    on_port(async |port: Port| {
        for index in 0..7 {
            port.put(&format!("k{index}"), &half_page("v")).await;
        }
        for (options, keys, more) in
            [("", 7, None), (r#","limit":3"#, 3, Some(true)), (r#","sort_order":"DESCEND""#, 7, None)]
        {
            let (status, found) =
                port.etcd("/v3/kv/range", &format!(r#"{{"key":"aw==","range_end":"AA=="{options}}}"#)).await;
            assert_eq!((status, found["kvs"].as_array().unwrap().len()), (200, keys), "{options}");
            assert_eq!(
                (&found["count"], found.get("more")),
                (&json!("7"), more.map(|more| json!(more)).as_ref())
            );
            assert_eq!(found["header"]["revision"], "17");
        }
    });
}

#[test]
fn tools_find_the_version_the_status_and_the_members() {
    on_leader_of_three(async |port: Port| {
        let version = port.plain("GET", "/version", "").await.json();
        assert!(version["etcdserver"].as_str().unwrap().starts_with("3.6."), "{version}");
        let term = port.cluster.status(1).await.unwrap().term;
        let (_, status) = port.etcd("/v3/maintenance/status", "{}").await;
        assert_eq!(
            (&status["leader"], &status["raftTerm"], &status["dbSize"], status.get("errors")),
            (&json!("1"), &json!(term.to_string()), &json!("4096"), None)
        );
        let (_, list) = port.etcd("/v3/cluster/member/list", "{}").await;
        assert_eq!(list["members"][0]["clientURLs"], json!([format!("http://{}", port.address())]));
        assert_eq!(
            (&list["members"][1]["ID"], &list["members"][1]["isLearner"]),
            (&json!("2"), &Value::Null)
        );
        port.put("foo", "1").await;
        let hash = port.node.hash(RequestContext::internal(), None).await.unwrap().unwrap().hash;
        for (path, expected) in [("alarm", None), ("defragment", None), ("hash", Some(u64::from(hash)))] {
            let (status, answer) = port.etcd(&format!("/v3/maintenance/{path}"), "{}").await;
            assert_eq!(
                (status, answer.get("hash").and_then(Value::as_u64)),
                (200, expected),
                "{path}: {answer}"
            );
        }
    });
}

/// Patroni looks for the other nodes when one dies.
#[test]
fn the_members_are_listed_with_the_urls_that_they_tell() {
    on_leader_of_three(async |port: Port| {
        for is_alive in [true, false] {
            if !is_alive {
                port.cluster.crash(2);
                port.runtime.sleep(3 * SECOND).await;
            }
            let (_, list) = port.etcd("/v3/cluster/member/list", "{}").await;
            let urls = list["members"].as_array().unwrap().iter().map(|member| &member["clientURLs"][0]);
            let own = json!(format!("http://{}", port.address()));
            assert_eq!(
                urls.collect::<Vec<_>>(),
                [&own, &json!("http://node2:2379"), &json!("http://node3:2379")],
                "{is_alive}"
            );
        }
    });
}

#[test]
fn with_a_token_tools_log_in_with_it_as_password() {
    on_port_with(
        |config| config.token = Some("secret".to_owned()),
        async |port: Port| {
            let (status, error) = port.etcd("/v3/kv/range", r#"{"key":"Zm9v"}"#).await;
            assert_eq!((status, &error["error"]), (401, &json!("etcdserver: invalid auth token")));
            let (status, _) = port.etcd("/v3/cluster/member/list", "{}").await;
            assert_eq!(status, 200, "Patroni looks for the members first");
            let (_, wrong) = port.etcd("/v3/auth/authenticate", r#"{"name":"root","password":"x"}"#).await;
            assert_eq!(wrong["error"], "etcdserver: authentication failed, invalid user ID or password");
            let (_, login) =
                port.etcd("/v3/auth/authenticate", r#"{"name":"root","password":"secret"}"#).await;
            let authorization = [("authorization", login["token"].as_str().unwrap())];
            let status = port.client().await.send("POST", "/v3/auth/status", &authorization, "").await;
            assert_eq!(status.json()["enabled"], true);
            let answer =
                port.client().await.send("POST", "/v3/kv/range", &authorization, r#"{"key":"Zm9v"}"#).await;
            assert_eq!(answer.status, 200);
            for (path, status) in [("/version", 200), ("/health", 200), ("/metrics", 401), ("/kv/foo", 401)] {
                assert_eq!(port.plain("GET", path, "").await.status, status, "{path}");
            }
        },
    );
}

/// One answer of the store has room for two keys here.
#[test]
fn a_transaction_returns_all_that_it_has_read() {
    on_port(async |port: Port| {
        for key in ["a", "b", "c", "d", "e"] {
            port.put(key, &half_page(key)).await;
        }
        let operations = [
            r#"{"request_range":{"key":"YQ==","range_end":"ZA=="}}"#,
            r#"{"request_range":{"key":"ZA=="}}"#,
            r#"{"request_put":{"key":"ZQ==","prev_kv":true}}"#,
            r#"{"request_delete_range":{"key":"YQ==","range_end":"ZA==","prev_kv":true}}"#,
        ];
        let (_, answer) =
            port.etcd("/v3/kv/txn", &format!(r#"{{"success":[{}]}}"#, operations.join(","))).await;
        let responses = &answer["responses"];
        let keys = |found: &Value| found.as_array().map_or(0, Vec::len);
        assert_eq!(keys(&responses[0]["response_range"]["kvs"]), 3);
        assert_eq!(responses[1]["response_range"]["kvs"][0]["value"], STANDARD.encode(half_page("d")));
        assert_eq!(responses[2]["response_put"]["prev_kv"]["value"], STANDARD.encode(half_page("e")));
        assert_eq!(keys(&responses[3]["response_delete_range"]["prev_kvs"]), 3);
    });
}

/// As in etcd, only the branch that is performed is judged.
#[test]
fn leases_and_revisions_of_the_other_branch_do_not_matter() {
    on_port(async |port: Port| {
        for value in ["1", "2", "3"] {
            port.put("foo", value).await;
        }
        port.compact(12).await;
        let put = |lease| format!(r#"{{"request_put":{{"key":"Zm9v","lease":"{lease}"}}}}"#);
        let range = |revision| format!(r#"{{"request_range":{{"key":"Zm9v","revision":"{revision}"}}}}"#);
        let nested = format!(r#"{{"request_txn":{{"success":[{}]}}}}"#, range(11));
        for (operation, error) in [
            (put(7), "etcdserver: requested lease not found"),
            (put(-1), "etcdserver: requested lease not found"),
            (range(11), "etcdserver: mvcc: required revision has been compacted"),
            (range(99), "etcdserver: mvcc: required revision is a future revision"),
            (nested, "etcdserver: mvcc: required revision has been compacted"),
        ] {
            let delete = r#"{"request_delete_range":{"key":"YmFy"}}"#;
            let (status, answer) = port
                .etcd("/v3/kv/txn", &format!(r#"{{"success":[{delete}],"failure":[{operation}]}}"#))
                .await;
            assert_eq!((status, &answer["succeeded"]), (200, &json!(true)), "{operation}: {answer}");
            let put = r#"{"request_put":{"key":"YmFy"}}"#;
            let (_, answer) = port.etcd("/v3/kv/txn", &format!(r#"{{"success":[{put},{operation}]}}"#)).await;
            assert_eq!(answer["error"], error, "{operation}");
            assert_eq!(port.value("bar").await, None, "{operation}");
            // The reason is the missing key, and not what the other branch has.
            let missing = r#"{"request_put":{"key":"YmFy","ignore_lease":true}}"#;
            let (_, answer) = port
                .etcd("/v3/kv/txn", &format!(r#"{{"success":[{missing}],"failure":[{operation}]}}"#))
                .await;
            assert_eq!(answer["error"], "etcdserver: key not found", "{operation}");
        }
    });
}
