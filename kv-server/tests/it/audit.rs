//! Audit file of a real node.

use std::fs;

use kv_client::api::{Access, AuthChange, KeyRange, Permission, ROOT};
use serde_json::{Value, json};

use crate::support::http::{request, request_with};
use crate::support::http_users::change;
use crate::support::process::{Client, address, free_ports, single};

#[tokio::test]
async fn an_audit_file_has_changes_and_denied_requests_with_their_clients() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let (http, file) = (address(port).to_string(), folder.path().join("audit.jsonl"));
    let audit_file = file.display().to_string();
    let data = folder.path().join("data");
    let mut node = single(port, &data).args(["--http", &http, "--audit-file", &audit_file]).spawn().unwrap();
    client.put(port, "a", "secret").await;
    assert_eq!(request(&client, port, "GET", "/kv/a", "").await.0, 200);
    let name = |name: &str| name.to_owned();
    let permission = Permission { keys: KeyRange::of_prefix("a"), access: Access::ReadWrite };
    for step in [
        AuthChange::AddUser { name: name(ROOT), password: None },
        AuthChange::GrantRole { user: name(ROOT), role: name(ROOT) },
        AuthChange::AddUser { name: name("alice"), password: Some(name("pa55")) },
        AuthChange::AddRole(name("r")),
        AuthChange::GrantPermission { role: name("r"), permission },
        AuthChange::GrantRole { user: name("alice"), role: name("r") },
        AuthChange::Enable,
    ] {
        change(&client, port, step).await;
    }
    let log_in = async |password: &str| {
        let body = json!({ "name": "alice", "password": password }).to_string();
        request(&client, port, "POST", "/v3/auth/authenticate", &body).await
    };
    assert_eq!(log_in("guess").await.0, 400);
    let (_, answer) = log_in("pa55").await;
    let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    let header = format!("authorization: Bearer {}\r\n", answer["token"].as_str().unwrap());
    for (method, path, header, status) in [
        ("PUT", "/kv/a1", &*header, 200),
        ("DELETE", "/kv/b", &header, 403),
        ("GET", "/kv/b", &header, 403),
        ("GET", "/kv/b", &header, 403),
        ("GET", "/kv/b", &header, 403),
        ("GET", "/kv/b", &header, 403),
        ("GET", "/kv/a", "", 401),
    ] {
        let body = if method == "PUT" { "v" } else { "" };
        assert_eq!(
            request_with(&client, port, method, path, header, body).await.0,
            status,
            "{method} {path}"
        );
    }
    client.stop("TERM", &mut node).await;

    let text = fs::read_to_string(&file).unwrap();
    assert!(!text.contains("secret") && !text.contains("pa55"), "{text}");
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let (folded, lines): (Vec<_>, Vec<_>) = lines.partition(|line| line["count"].is_u64());
    // A period may end between two denials. Then the second one is not folded.
    let reads = lines.iter().filter(|line| line["request"] == "read").count() as u64;
    let repeated: u64 = folded.iter().map(|line| line["count"].as_u64().unwrap()).sum();
    assert!(reads + repeated == 4 && repeated > 0, "{text}");
    let own = json!(address(client.local_port()).to_string());
    assert!(lines.iter().all(|line| line["time"].is_string() && line["address"].is_string()), "{text}");
    assert!(lines[..8].iter().all(|line| line["address"] == own), "{text}");
    let changed = |line: &Value| (line["event"].clone(), line["by"].clone(), line["changes"].clone());
    let put = |key: &str| json!([{ "event": "put", "key": key }]);
    assert_eq!(changed(&lines[0]), (json!("change"), Value::Null, put("a")));
    assert!(lines[0]["rev"].is_u64(), "{text}");
    assert_eq!(lines[3]["change"], json!({ "event": "user add", "user": "alice" }));
    assert_eq!(lines[7]["change"], json!({ "event": "auth enable" }));
    let mut rest: Vec<_> =
        lines[8..].iter().map(|line| (&line["event"], &line["by"], &line["request"])).collect();
    rest.dedup();
    let (denied, alice) = (json!("denied"), json!("alice"));
    assert_eq!(
        rest,
        [
            (&denied, &alice, &json!("authenticate")),
            (&json!("change"), &alice, &json!("write")),
            (&denied, &alice, &json!("commit")),
            (&denied, &alice, &json!("read")),
            (&denied, &Value::Null, &json!("GET /kv/a")),
        ]
    );
    assert!(lines[8..].iter().all(|line| line["address"] != own), "{text}");
}
