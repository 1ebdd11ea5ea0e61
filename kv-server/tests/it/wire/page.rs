//! The page at `/`, and the requests that it makes besides those of etcd's API.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kv_client::api::{AuthChange, Caller, PAGE_KEYS_MAX};
use kv_server_node::types::RequestContext;
use serde_json::{Value, json};

use crate::support::cluster::put;
use crate::support::users::enable;
use crate::support::wire::{Port, SECOND, on_leader_of_three, on_port, on_port_with};

/// Adds `count` empty keys with a prefix.
async fn fill(port: &Port, prefix: &str, count: u32) {
    let put = |number| json!({"request_put": {"key": STANDARD.encode(format!("{prefix}{number}"))}});
    let puts: Vec<Value> = (0..count).map(put).collect();
    for batch in puts.chunks(128) {
        assert_eq!(port.etcd("/v3/kv/txn", &json!({"success": batch}).to_string()).await.0, 200);
    }
}

#[test]
fn the_page_allows_only_its_own_program() {
    on_port_with(
        |config| config.token = Some("secret".to_owned()),
        async |port: Port| {
            let page = port.plain("GET", "/", "").await;
            assert_eq!(
                (page.status.as_u16(), page.header("content-type")),
                (200, "text/html; charset=utf-8")
            );
            let policy = page.header("content-security-policy");
            assert!(policy.starts_with("default-src 'none'; connect-src 'self';"), "{policy}");
            let (_, nonce) = policy.split_once("script-src 'nonce-").unwrap();
            let nonce = &nonce[..32];
            assert!(page.text().contains(&format!("<script type=\"module\" nonce=\"{nonce}\">")));
            for part in ["{nonce}", "{style}", "{program}", "innerHTML", "http://node", "https://"] {
                assert!(!page.text().contains(part), "{part}");
            }
            assert_ne!(port.plain("GET", "/", "").await.header("content-security-policy"), policy);
            assert_eq!(port.plain("POST", "/", "").await.status, 405);
            assert_eq!(port.plain("GET", "/cluster", "").await.status, 401, "the data needs the token");
        },
    );
}

#[test]
fn keys_come_in_pages_with_the_beginning_of_their_values() {
    on_port(async |port: Port| {
        for key in ["a", "b/1", "b/2", "b/3", "c"] {
            port.put(key, &"x".repeat(300)).await;
        }
        let page = port.plain("GET", "/keys?prefix=b/&limit=2&count", "").await.json();
        let keys = |page: &Value| {
            let keys = page["keys"].as_array().unwrap().iter();
            keys.map(|key| key["key"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!((keys(&page), &page["count"]), (vec!["b/1".to_owned(), "b/2".to_owned()], &json!(3)));
        assert_eq!(
            (&page["keys"][0]["size"], &page["keys"][0]["value"]),
            (&json!(300), &json!("x".repeat(256)))
        );
        assert_eq!(page["next"], json!({"key": "b/3"}));
        let last = port.plain("GET", "/keys?prefix=b/&from=b/3", "").await.json();
        assert_eq!((keys(&last), &last["next"]), (vec!["b/3".to_owned()], &Value::Null));
        let outside = port.plain("GET", "/keys?prefix=b/&from=a", "").await.json();
        assert_eq!(keys(&outside).len(), 3, "a page has only keys with the prefix");

        // The first page of the search ends after `b/1`.
        fill(&port, "a", PAGE_KEYS_MAX - 2).await;
        let search = port.plain("GET", "/keys?contains=/&limit=2", "").await.json();
        assert_eq!(
            (keys(&search), &search["next"]),
            (vec!["b/1".to_owned(), "b/2".to_owned()], &json!({"key": "b/3"}))
        );
        assert_eq!(search["keys"][1]["size"], 300);
        let rest = port.plain("GET", "/keys?contains=/&limit=2&from=b/3", "").await.json();
        assert_eq!((keys(&rest), &rest["next"]), (vec!["b/3".to_owned()], &Value::Null));
        for (path, part) in [("/keys?limit=0", "from 1 to 500"), ("/keys?x=1", "`x`"), ("/history", "`key`")]
        {
            let answer = port.plain("GET", path, "").await;
            assert!(answer.status == 400 && answer.text().contains(part), "{path}: {}", answer.text());
        }
        assert_eq!(port.plain("DELETE", "/keys", "").await.status, 405);
    });
}

#[test]
fn keys_with_the_same_name_up_to_a_slash_are_a_folder() {
    on_port(async |port: Port| {
        for key in ["a", "app/1", "app/db/1", "app/db/2", "app/db/3", "app/web", "b/1", "b/2", "c"] {
            port.put(key, "x").await;
        }
        // A page has 100 keys. It ends behind all keys, with the last one of `app/db/`, and within that folder.
        for added in [0, 95, 150] {
            fill(&port, "app/db/x", added).await;
            let listed = async |query: &str| {
                let page = port.plain("GET", &format!("/keys?folders&{query}"), "").await.json();
                let names = |list: &str| {
                    let all = page[list].as_array().unwrap().iter();
                    all.map(|it| it["key"].as_str().unwrap().to_owned()).collect::<Vec<_>>().join(" ")
                };
                (names("folders"), names("keys"), page["next"]["key"].as_str().unwrap_or("-").to_owned())
            };
            let expected = |folders: &str, keys: &str, next: &str| (folders.into(), keys.into(), next.into());
            assert_eq!(listed("").await, expected("app/ b/", "a c", "-"), "{added} more keys");
            assert_eq!(listed("prefix=app/").await, expected("app/db/", "app/1 app/web", "-"));
            assert_eq!(listed("limit=2").await, expected("app/", "a", "b/1"));
            assert_eq!(listed("limit=2&from=b/1").await, expected("b/", "c", "-"));
            assert_eq!(listed("prefix=none/").await, expected("", "", "-"));
        }
    });
}

#[test]
fn the_history_of_a_key_begins_with_the_newest_version() {
    on_port(async |port: Port| {
        let begun = port.cluster.runtime(1).wall_ms();
        port.put("a", "1").await;
        port.put("b", "1").await;
        port.runtime.sleep(SECOND).await;
        port.plain("DELETE", "/kv/a", "").await;
        let history = port.plain("GET", "/history?key=a", "").await.json();
        let time = |index: usize| history["versions"][index]["time_ms"].as_u64().unwrap();
        assert!(time(1).abs_diff(begun) < 20 && time(0).abs_diff(begun + 1_000) < 20, "{begun}: {history}");
        let deleted = json!({"event": "delete", "key": "a", "rev": 13, "time_ms": time(0)});
        let written =
            json!({"event": "put", "key": "a", "value": "1", "size": 1, "rev": 11, "time_ms": time(1)});
        assert_eq!(history["versions"], json!([deleted, written]));
        let earlier = port.plain("GET", "/history?key=a&before=13", "").await.json();
        assert_eq!((&earlier["versions"], &earlier["more"]), (&json!([written]), &json!(false)));

        enable(&port.cluster.library()).await;
        let root = RequestContext::new(Caller::User("root".to_owned()));
        port.node.write(root.clone(), put("a", "2")).await.unwrap();
        port.node.change_auth(root, AuthChange::Disable).await.unwrap();
        let history = port.plain("GET", "/history?key=a", "").await.json();
        assert_eq!(history["versions"][0]["by"], "root");
    });
}

#[test]
fn leases_have_the_ids_that_stand_in_the_keys_of_locks() {
    on_port(async |port: Port| {
        port.plain("PUT", "/kv/a?ttl=30s", "1").await;
        let id = port.items("a").await[0].lease.unwrap();
        port.runtime.sleep(SECOND / 2).await;
        // The clock of the cluster advances with its log.
        port.put("b", "1").await;
        let leases = port.plain("GET", "/leases", "").await.json()["leases"].take();
        let left = leases[0]["left_ms"].as_u64().unwrap();
        assert!(left.abs_diff(29_500) < 20, "{left}");
        let lease = format!("{id:x}");
        let expected =
            json!({"lease": lease, "ttl_ms": 30_000, "left_ms": left, "count": 1, "keys": [{"key": "a"}]});
        assert_eq!(leases, json!([expected]));
        let later = port.plain("GET", &format!("/leases?from={:x}", id + 1), "").await;
        assert_eq!(later.json()["leases"], json!([]));
        assert_eq!(port.plain("GET", "/leases?from=x", "").await.status, 400);
    });
}

#[test]
fn members_that_do_not_answer_are_listed() {
    on_leader_of_three(async |port: Port| {
        port.runtime.sleep(SECOND).await;
        port.cluster.crash(2);
        port.put("missed", "1").await;
        let cluster = port.plain("GET", "/cluster", "").await.json();
        assert_eq!((&cluster["node"], &cluster["leader"]), (&json!(1), &json!(1)));
        let member = |index: usize| {
            let member = &cluster["members"][index];
            (member["answers"].clone(), member["role"].clone(), member["lag"].clone())
        };
        assert_eq!(member(0), (json!(true), json!("leader"), json!(0)));
        assert_eq!(member(1), (json!(false), Value::Null, json!(1)));
        assert_eq!(cluster["members"][1]["name"], json!("2"), "a silent member keeps its name");
        assert_eq!(cluster.get("backup"), Some(&Value::Null));
    });
}

#[test]
fn without_users_a_client_has_no_name_and_all_rights() {
    on_port(async |port: Port| {
        let all = json!([{"from": {"key": ""}, "to": null}]);
        let identity = port.plain("GET", "/whoami", "").await.json();
        assert_eq!(identity, json!({"user": null, "read": all, "write": all}));
    });
}
