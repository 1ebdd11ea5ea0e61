//! The page at `/`, and the requests that it makes besides those of etcd's API.

use serde_json::{Value, json};

use super::Port;
use crate::limits::Limits;

#[tokio::test]
async fn the_page_allows_only_its_own_program() {
    let port = Port::with(Limits::default(), |config| config.token = Some("secret".to_owned()));
    let page = port.plain("GET", "/", "").await;
    assert_eq!((page.status.as_u16(), page.header("content-type")), (200, "text/html; charset=utf-8"));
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
}

#[tokio::test]
async fn keys_come_in_pages_with_the_beginning_of_their_values() {
    let port = Port::open();
    for key in ["a", "b/1", "b/2", "b/3", "c"] {
        port.store.put(key, &"x".repeat(300));
    }
    let page = port.plain("GET", "/keys?prefix=b/&limit=2&count", "").await.json();
    let keys = |page: &Value| {
        let keys = page["keys"].as_array().unwrap().iter();
        keys.map(|key| key["key"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!((keys(&page), &page["count"]), (vec!["b/1".to_owned(), "b/2".to_owned()], &json!(3)));
    assert_eq!((&page["keys"][0]["size"], &page["keys"][0]["value"]), (&json!(300), &json!("x".repeat(256))));
    assert_eq!(page["next"], json!({"key": "b/3"}));
    let last = port.plain("GET", "/keys?prefix=b/&from=b/3", "").await.json();
    assert_eq!((keys(&last), &last["next"]), (vec!["b/3".to_owned()], &Value::Null));
    let outside = port.plain("GET", "/keys?prefix=b/&from=a", "").await.json();
    assert_eq!(keys(&outside).len(), 3, "a page has only keys with the prefix");
    port.store.state().page = 2;
    let search = port.plain("GET", "/keys?contains=/&limit=2", "").await.json();
    assert_eq!(
        (keys(&search), &search["next"]),
        (vec!["b/1".to_owned(), "b/2".to_owned()], &json!({"key": "b/3"}))
    );
    assert_eq!(search["keys"][1]["size"], 300);
    let rest = port.plain("GET", "/keys?contains=/&limit=2&from=b/3", "").await.json();
    assert_eq!((keys(&rest), &rest["next"]), (vec!["b/3".to_owned()], &Value::Null));
    for (path, part) in [("/keys?limit=0", "from 1 to 500"), ("/keys?x=1", "`x`"), ("/history", "`key`")] {
        let answer = port.plain("GET", path, "").await;
        assert!(answer.status == 400 && answer.text().contains(part), "{path}: {}", answer.text());
    }
    assert_eq!(port.plain("DELETE", "/keys", "").await.status, 405);
}

#[tokio::test]
async fn keys_with_the_same_name_up_to_a_slash_are_a_folder() {
    let port = Port::open();
    for key in ["a", "app/1", "app/db/1", "app/db/2", "app/db/3", "app/web", "b/1", "b/2", "c"] {
        port.store.put(key, "x");
    }
    for page in [1, 2, 100] {
        port.store.state().page = page;
        let listed = async |query: &str| {
            let page = port.plain("GET", &format!("/keys?folders&{query}"), "").await.json();
            let names = |list: &str| {
                let all = page[list].as_array().unwrap().iter();
                all.map(|it| it["key"].as_str().unwrap().to_owned()).collect::<Vec<_>>().join(" ")
            };
            (names("folders"), names("keys"), page["next"]["key"].as_str().unwrap_or("-").to_owned())
        };
        let expected = |folders: &str, keys: &str, next: &str| (folders.into(), keys.into(), next.into());
        assert_eq!(listed("").await, expected("app/ b/", "a c", "-"), "pages of {page}");
        assert_eq!(listed("prefix=app/").await, expected("app/db/", "app/1 app/web", "-"));
        assert_eq!(listed("limit=2").await, expected("app/", "a", "b/1"));
        assert_eq!(listed("limit=2&from=b/1").await, expected("b/", "c", "-"));
        assert_eq!(listed("prefix=none/").await, expected("", "", "-"));
    }
}

#[tokio::test]
async fn the_history_of_a_key_begins_with_the_newest_version() {
    let port = Port::open();
    port.store.put("a", "1");
    port.store.put("b", "1");
    port.plain("DELETE", "/kv/a", "").await;
    let history = port.plain("GET", "/history?key=a", "").await.json();
    let time = |rev| 1_767_225_600_000_u64 + rev;
    let deleted = json!({"event": "delete", "key": "a", "rev": 3, "time_ms": time(3)});
    let put = json!({"event": "put", "key": "a", "value": "1", "size": 1, "rev": 1, "time_ms": time(1)});
    assert_eq!(history["versions"], json!([deleted, put]));
    let earlier = port.plain("GET", "/history?key=a&before=3", "").await.json();
    assert_eq!((&earlier["versions"], &earlier["more"]), (&json!([put]), &json!(false)));
    port.store.state().writer = Some("alice".to_owned());
    let history = port.plain("GET", "/history?key=a", "").await.json();
    assert_eq!(history["versions"][0]["by"], "alice");
}

#[tokio::test]
async fn leases_have_the_ids_that_stand_in_the_keys_of_locks() {
    let port = Port::open();
    port.plain("PUT", "/kv/a?ttl=30s", "1").await;
    let expected =
        json!({"lease": "65", "ttl_ms": 30_000, "left_ms": 29_500, "count": 1, "keys": [{"key": "a"}]});
    assert_eq!(port.plain("GET", "/leases", "").await.json()["leases"], json!([expected]));
    assert_eq!(port.plain("GET", "/leases?from=66", "").await.json()["leases"], json!([]));
    assert_eq!(port.plain("GET", "/leases?from=x", "").await.status, 400);
}

#[tokio::test]
async fn members_that_do_not_answer_are_listed() {
    let port = Port::open();
    let cluster = port.plain("GET", "/cluster", "").await.json();
    assert_eq!((&cluster["node"], &cluster["leader"]), (&json!(1), &json!(1)));
    let member = |index: usize| {
        let member = &cluster["members"][index];
        (member["answers"].clone(), member["role"].clone(), member["lag"].clone())
    };
    assert_eq!(member(0), (json!(true), json!("leader"), json!(0)));
    assert_eq!(member(1), (json!(false), Value::Null, Value::Null));
    assert_eq!(cluster["members"][1]["name"], json!("2"), "a silent member keeps its name");
    assert_eq!(cluster.get("backup"), Some(&Value::Null));
}

#[tokio::test]
async fn without_users_a_client_has_no_name_and_all_rights() {
    let all = json!([{"from": {"key": ""}, "to": null}]);
    let identity = Port::open().plain("GET", "/whoami", "").await.json();
    assert_eq!(identity, json!({"user": null, "read": all, "write": all}));
}
