//! Snapshots in the format of etcd with users and roles, with real processes and folders.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use kv_client::api::{Access, AuthChange, KeyRange, Permission, ROOT};
use kv_etcd_file::{Reader, Role, User, UserOptions, Writer};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::fed;
use crate::support::http::{request, request_with};
use crate::support::http_users::change;
use crate::support::process::{Client, DEADLINE, address, free_ports, offline, single};

/// Hash of the password `U*U` by bcrypt, with the cost 5.
const BCRYPT: &str = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";

/// Starts a node with an HTTP port, and waits until it serves.
async fn start(client: &Client, port: u16, data: &Path) -> Child {
    let node = single(port, data).args(["--http", &address(port).to_string()]).spawn().unwrap();
    client.put(port, "started", "v").await;
    node
}

/// Returns the header with the token of a user, or `None` if the login is refused.
async fn log_in(client: &Client, port: u16, name: &str, password: &str) -> Option<String> {
    let body = json!({"name": name, "password": password}).to_string();
    let (_, answer) = request(client, port, "POST", "/v3/auth/authenticate", &body).await;
    let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    Some(format!("authorization: Bearer {}\r\n", answer["token"].as_str()?))
}

async fn save(client: &Client, port: u16, header: &str) -> Vec<u8> {
    let (status, parts) = request_with(client, port, "POST", "/v3/maintenance/snapshot", header, "{}").await;
    assert_eq!(status, 200, "{parts}");
    let mut file = Vec::new();
    for line in parts.lines().filter(|line| line.starts_with("{\"result\"")) {
        let part: Value = serde_json::from_str(line).unwrap();
        file.extend(STANDARD.decode(part["result"]["blob"].as_str().unwrap()).unwrap());
    }
    file
}

/// Runs a command that must succeed, and returns its JSON.
async fn reported(client: &Client, mut command: Command) -> Value {
    let output = client.runtime.timeout(DEADLINE, command.args(["--output", "json"]).output()).await;
    let output = output.unwrap().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn restoring(port: u16, file: &Path, data: &Path) -> Command {
    let mut command = offline("restore", file);
    command.args(single(port, data).as_std().get_args().skip(1));
    command
}

async fn restore(client: &Client, port: u16, file: &Path, data: &Path) -> Value {
    reported(client, restoring(port, file, data)).await
}

fn users_in(file: &[u8]) -> Vec<User> {
    let mut users = Vec::new();
    let mut add = |user| {
        users.push(user);
        Ok(())
    };
    Reader::open_from(std::io::Cursor::new(file)).unwrap().users(&mut add).unwrap();
    users
}

#[tokio::test]
async fn users_and_their_rights_come_back_from_a_packed_snapshot() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut source = start(&client, port, &folder.path().join("source")).await;
    client.put(port, "app/1", "v").await;
    let permission = Permission { keys: KeyRange::of_prefix("app/"), access: Access::Read };
    for step in [
        AuthChange::AddUser { name: ROOT.into(), password: Some("root's".into()) },
        AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() },
        AuthChange::AddUser { name: "alice".into(), password: Some("alice's".into()) },
        AuthChange::SetKey { name: "alice".into(), key: vec![9; 32].into() },
        AuthChange::AddUser { name: "bob".into(), password: None },
        AuthChange::AddRole("app".into()),
        AuthChange::GrantPermission { role: "app".into(), permission },
        AuthChange::GrantRole { user: "alice".into(), role: "app".into() },
        AuthChange::Enable,
    ] {
        change(&client, port, step).await;
    }
    let old_root = log_in(&client, port, ROOT, "root's").await.unwrap();
    let saved = save(&client, port, &old_root).await;
    client.stop("TERM", &mut source).await;
    let file = folder.path().join("snapshot.gz");
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(&saved).unwrap();
    fs::write(&file, packed.finish().unwrap()).unwrap();

    let note = "it has 2 passwords that `kv-server restore` keeps, but that etcd cannot check";
    let expected = json!({"keys": 2, "leases": 0, "users": 3, "roles": 1, "auth": true, "notes": [note]});
    assert_eq!(reported(&client, offline("verify", &file)).await["etcd"], expected);
    let data = folder.path().join("new");
    let notes = restore(&client, port, &file, &data).await["notes"].to_string();
    assert!(notes.contains("only the HTTP port serves clients"), "{notes}");

    let _node = start(&client, port, &data).await;
    let alice = log_in(&client, port, "alice", "alice's").await.unwrap();
    for (method, path, header, status) in [
        ("GET", "/kv/app/1", "", 401),
        ("GET", "/kv/app/1", &old_root, 401),
        ("GET", "/kv/app/1", &alice, 200),
        ("PUT", "/kv/app/1", &alice, 403),
        ("GET", "/kv/started", &alice, 403),
    ] {
        let (found, answer) = request_with(&client, port, method, path, header, "").await;
        assert_eq!(found, status, "{method} {path}: {answer}");
    }
    let root = log_in(&client, port, ROOT, "root's").await.unwrap();
    assert_eq!(users_in(&save(&client, port, &root).await), users_in(&saved));
    assert_eq!(users_in(&saved)[0].public_key, [9; 32]);
}

#[tokio::test]
async fn users_of_etcd_log_in_after_its_database_was_copied() {
    let user = |name: &str, role: &str, no_password| {
        let mut options = UserOptions::default();
        options.no_password = no_password;
        let mut user = User::default();
        user.name = name.into();
        user.password = BCRYPT.into();
        user.roles = vec![role.into()];
        user.options = Some(options);
        user
    };
    let mut role = Role::default();
    role.name = "app".into();
    // etcd adds up the permissions for one range.
    for kind in [kv_etcd_file::Permission::WRITE, kv_etcd_file::Permission::READ] {
        let mut permission = kv_etcd_file::Permission::default();
        permission.kind = kind;
        permission.key = "k".into();
        role.permissions.push(permission);
    }
    let mut writer = Writer::new(tempfile::tempfile().unwrap());
    writer.role(&role);
    for user in [user(ROOT, ROOT, false), user("alice", "app", false), user("bob", ROOT, true)] {
        writer.user(&user);
    }
    writer.auth(true, 7);
    let mut snapshot = Vec::new();
    writer.finish(1, &mut snapshot).unwrap();

    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let (file, data) = (folder.path().join("db"), folder.path().join("new"));
    fs::write(&file, &snapshot[..snapshot.len() - 32]).unwrap();
    let mut command = restoring(port, &file, &data);
    command.arg("--skip-hash-check");
    let notes = reported(&client, command).await["notes"].to_string();
    assert!(notes.contains("it has no checksum"), "{notes}");
    let _node = start(&client, port, &data).await;

    // Until a user has logged in, etcd can use its hash again.
    let root = log_in(&client, port, ROOT, "U*U").await.unwrap();
    assert_eq!(users_in(&save(&client, port, &root).await)[0], user("alice", "app", false));
    let alice = log_in(&client, port, "alice", "U*U").await.unwrap();
    for (method, path, status) in [("PUT", "/kv/k", 200), ("GET", "/kv/k", 200), ("PUT", "/kv/k2", 403)] {
        assert_eq!(request_with(&client, port, method, path, &alice, "").await.0, status, "{method} {path}");
    }
    // Her login has replaced the hash, and ended no token.
    assert!(users_in(&save(&client, port, &root).await)[0].password.starts_with(b"$argon2id$"));
    assert!(log_in(&client, port, "alice", "U*U").await.is_some());
    assert_eq!(log_in(&client, port, "bob", "U*U").await, None);
    assert_eq!(log_in(&client, port, "alice", "wrong").await, None);
}

#[tokio::test]
async fn a_file_without_a_checksum_needs_a_flag_and_a_wrong_checksum_is_always_refused() {
    let mut writer = Writer::new(tempfile::tempfile().unwrap());
    writer.auth(false, 1);
    let mut snapshot = Vec::new();
    writer.finish(1, &mut snapshot).unwrap();
    let database = snapshot[..snapshot.len() - 32].to_vec();
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(&database).unwrap();
    let packed = packed.finish().unwrap();

    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let (file, data, stdin) = (folder.path().join("db"), folder.path().join("new"), Path::new("-"));
    for content in [&database, &packed] {
        fs::write(&file, content).unwrap();
        for from in [file.as_path(), stdin] {
            for command in [offline("verify", from), restoring(port, from, &data)] {
                let (code, said) = fed(&client, command, content).await;
                assert!(code == Some(1) && said.contains("add --skip-hash-check"), "{code:?}: {said}");
            }
        }
    }
    assert_eq!(fs::read_dir(&data).unwrap().count(), 1, "only the guard is there");

    *snapshot.last_mut().unwrap() ^= 1;
    for (content, expected, part) in [(&packed, 0, "it has no checksum"), (&snapshot, 1, "checksum is wrong")]
    {
        let mut command = offline("verify", stdin);
        command.arg("--skip-hash-check");
        let (code, said) = fed(&client, command, content).await;
        assert!(code == Some(expected) && said.contains(part), "{code:?}: {said}");
    }
}
