//! Users at the HTTP port of a real node.

use std::time::Duration;

use kv_client::api::{Access, AuthChange, KeyRange, Permission, ROOT};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::support::http::{connect_with, request_with};
use crate::support::http_users::change;
use crate::support::process::{Client, DEADLINE, address, free_ports, single};

const AUTHENTICATE: &str = "/v3/auth/authenticate";

fn json(answer: &str) -> Value {
    let (_, body) = answer.split_once("\r\n\r\n").unwrap();
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {body:?}"))
}

#[tokio::test]
async fn users_have_their_rights_also_after_a_restart() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let http = address(port).to_string();
    let mut node = single(port, folder.path()).args(["--http", &http]).spawn().unwrap();
    client.put(port, "app/1", "v").await;
    client.put(port, "b", "v").await;
    let name = |name: &str| name.to_owned();
    let keys = KeyRange::of_prefix("app/");
    for step in [
        AuthChange::AddUser { name: name(ROOT), password: Some(name("root's")) },
        AuthChange::GrantRole { user: name(ROOT), role: name(ROOT) },
        AuthChange::AddUser { name: name("alice"), password: Some(name("alice's")) },
        AuthChange::AddRole(name("app")),
        AuthChange::GrantPermission {
            role: name("app"),
            permission: Permission { keys, access: Access::ReadWrite },
        },
        AuthChange::GrantRole { user: name("alice"), role: name("app") },
        AuthChange::Enable,
    ] {
        change(&client, port, step).await;
    }
    let ask = async |method: &str, path: &str, token: &str, body: &str| {
        let header =
            if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
        request_with(&client, port, method, path, &header, body).await
    };
    let log_in = async |user: &str, password: &str| {
        let body = serde_json::json!({"name": user, "password": password}).to_string();
        ask("POST", AUTHENTICATE, "", &body).await
    };
    let (status, answer) = log_in("alice", "root's").await;
    let error = "etcdserver: authentication failed, invalid user ID or password";
    assert_eq!((status, &json(&answer)["error"]), (400, &error.into()));
    let token = json(&log_in("alice", "alice's").await.1)["token"].as_str().unwrap().to_owned();
    let root = json(&log_in(ROOT, "root's").await.1)["token"].as_str().unwrap().to_owned();

    client.stop("TERM", &mut node).await;
    let mut node = single(port, folder.path()).args(["--http", &http]).spawn().unwrap();
    // The node may still be starting.
    let (status, answer) = ask("PUT", "/kv/app/1", &token, "v").await;
    assert!(status == 200 || status == 503, "{status}{answer}");
    client.put(port, "app/1", "v").await;
    let range = r#"{"key":"YXBwLw==","range_end":"YXBwMA=="}"#;
    let all = r#"{"key":"AA==","range_end":"AA=="}"#;
    for (method, path, body, [none, alice, by_root]) in [
        ("GET", "/kv/app/1", "", [401, 200, 200]),
        ("GET", "/kv/b", "", [401, 403, 200]),
        ("PUT", "/kv/app/2", "x", [401, 200, 200]),
        ("PUT", "/kv/b", "x", [401, 403, 200]),
        ("DELETE", "/kv/b", "", [401, 403, 200]),
        ("GET", "/kv/?prefix=app/", "", [401, 200, 200]),
        ("GET", "/kv/", "", [401, 403, 200]),
        ("GET", "/keys?prefix=app/", "", [401, 200, 200]),
        ("GET", "/history?key=b", "", [401, 403, 200]),
        ("GET", "/cluster", "", [401, 200, 200]),
        ("POST", "/v3/kv/range", range, [400, 200, 200]),
        ("POST", "/v3/kv/range", all, [400, 403, 200]),
        ("POST", "/v3/kv/compaction", r#"{"revision":"1"}"#, [400, 403, 200]),
        ("POST", "/v3/maintenance/hash", "{}", [400, 403, 200]),
        ("POST", "/v3/maintenance/status", "{}", [400, 200, 200]),
        ("POST", "/v3/cluster/member/list", "{}", [400, 200, 200]),
        ("POST", "/v3/auth/user/list", "{}", [400, 403, 200]),
        ("POST", "/v3/auth/user/get", r#"{"name":"alice"}"#, [400, 200, 200]),
        ("GET", "/", "", [200, 200, 200]),
        ("GET", "/readyz", "", [200, 200, 200]),
        ("GET", "/readyz/serializable_read", "", [200, 200, 200]),
        ("GET", "/health?serializable=true", "", [200, 200, 200]),
    ] {
        let found = [
            ask(method, path, "", body).await.0,
            ask(method, path, &token, body).await.0,
            ask(method, path, &root, body).await.0,
        ];
        assert_eq!(found, [none, alice, by_root], "{method} {path} {body}");
    }
    let (status, answer) = ask("POST", "/v3/kv/range", &format!("{token}x"), range).await;
    assert_eq!((status, &json(&answer)["error"]), (401, &"etcdserver: invalid auth token".into()));

    // As `curl -u` sends them: alice:alice's, alice:root's, and nobody:alice's.
    let [right, wrong, nobody] = ["YWxpY2U6YWxpY2Uncw==", "YWxpY2U6cm9vdCdz", "bm9ib2R5OmFsaWNlJ3M="];
    let basic = async |method: &str, path: &str, encoded: &str, body: &str| {
        request_with(&client, port, method, path, &format!("authorization: Basic {encoded}\r\n"), body).await
    };
    for (method, path, encoded, body, expected) in [
        ("PUT", "/kv/app/2", right, "y", 200),
        ("PUT", "/kv/b", right, "y", 403),
        ("POST", "/v3/kv/range", right, range, 200),
        ("POST", "/v3/kv/range", wrong, range, 401),
        ("GET", "/kv/app/1", nobody, "", 401),
        ("GET", "/kv/app/1", "no base 64", "", 401),
    ] {
        assert_eq!(basic(method, path, encoded, body).await.0, expected, "{method} {path} {encoded}");
    }
    // A new guess, alice:x, makes even the right password wait.
    let begun = client.runtime.now();
    let (status, answer) = basic("GET", "/kv/app/1", "YWxpY2U6eA==", "").await;
    assert!(status == 401 && answer.contains("password is wrong") && !answer.contains("Basic"), "{answer}");
    assert_eq!(basic("GET", "/kv/app/1", right, "").await.0, 200);
    assert!(client.runtime.now() - begun >= Duration::from_millis(100));

    // An open watch ends with the right for it.
    let header = format!("authorization: Bearer {token}\r\n");
    let watch = connect_with(&client, port, "GET", "/watch/app/", &header, 0).await;
    let mut lines = BufReader::new(watch).lines();
    let first = lines.next_line().await.unwrap().unwrap();
    assert!(first.contains("200"), "{first}");
    let revoke = AuthChange::RevokeRole { user: name("alice"), role: name("app") };
    change(&client, port, revoke).await;
    client.line_with(&mut lines, "permission denied").await;

    // After a new password, a stream creates no watch. It ends with its user, and a put does not count for the next one.
    let grant = || AuthChange::GrantRole { user: name("alice"), role: name("app") };
    change(&client, port, grant()).await;
    let mut put = connect_with(&client, port, "PUT", "/kv/app/late", &header, 1).await;
    let create = br#"{"create_request":{"key":"YXBwLzE="}}"#;
    let stream = connect_with(&client, port, "POST", "/v3/watch", &header, 3 * create.len()).await;
    let (answers, mut requests) = stream.into_split();
    let mut answers = BufReader::new(answers).lines();
    requests.write_all(create).await.unwrap();
    client.line_with(&mut answers, r#""created":true"#).await;
    change(&client, port, AuthChange::ChangePassword { name: name("alice"), password: name("new") }).await;
    assert_eq!(basic("GET", "/kv/app/1", right, "").await.0, 401, "the old password is not remembered");
    requests.write_all(create).await.unwrap();
    client.line_with(&mut answers, "invalid auth token").await;
    client.put(port, "app/1", "w").await;
    client.line_with(&mut answers, r#""value":"dw==""#).await;
    change(&client, port, AuthChange::DeleteUser(name("alice"))).await;
    change(&client, port, AuthChange::AddUser { name: name("alice"), password: None }).await;
    change(&client, port, grant()).await;
    // The last chunk of the answer.
    let ended = async { while answers.next_line().await.unwrap().is_some_and(|line| line != "0") {} };
    client.runtime.timeout(DEADLINE, ended).await.expect("the stream ends");
    // The port may have ended the request already.
    let _ = put.write_all(b"x").await;
    let _ = put.read_to_end(&mut Vec::new()).await;
    assert_eq!(ask("GET", "/kv/app/late", &root, "").await.0, 404);

    change(&client, port, AuthChange::Disable).await;
    assert_eq!(ask("GET", "/kv/app/1", "", "").await.0, 200);
    assert_eq!(basic("GET", "/kv/app/1", wrong, "").await.0, 200, "it may be the password of a proxy");
    client.stop("TERM", &mut node).await;
}
