//! The commands `user`, `role` and `auth`.

use std::sync::{Arc, Mutex};

use kv_client::UserKey;
use kv_client::api::{
    Access, AuthAnswer, AuthChange, AuthChangeRequest, AuthChanged, AuthError, AuthQuestion, AuthToken,
    Credentials, KeyRange, KvAuth, KvError, Permission, kv_auth_services,
};
use rpc_core::driver::key_file;
use rpc_core::rpc::Ctx;
use rpc_core::security::{Security, SharedKey};
use serde_json::json;

use crate::support::command::{Real, ended};
use crate::support::played;

/// Node with the user `alice` and the role `r`. It keeps the changes that it gets.
#[derive(Default)]
struct Users(Mutex<Vec<AuthChange>>);

impl KvAuth for Users {
    async fn auth(&self, _: Ctx, question: AuthQuestion) -> Result<AuthAnswer, KvError> {
        let names =
            |names: &[&str]| Ok(AuthAnswer::Names(names.iter().map(|&name| name.to_owned()).collect()));
        match question {
            AuthQuestion::Status => Ok(AuthAnswer::Status { enabled: true, revision: 7 }),
            AuthQuestion::Users => names(&["alice", "root"]),
            AuthQuestion::Roles => names(&["r"]),
            AuthQuestion::User(name) if name == "alice" => names(&["r"]),
            AuthQuestion::User(_) => Err(AuthError::UserNotFound.into()),
            AuthQuestion::Role(_) => {
                let all = [
                    KeyRange { from: vec![0].into(), to: None },
                    KeyRange::of_key("a"),
                    KeyRange::of_prefix("b/"),
                    KeyRange { from: "c".into(), to: Some("f".into()) },
                    KeyRange { from: "x".into(), to: None },
                ];
                let permissions = all.map(|keys| Permission { keys, access: Access::ReadWrite });
                Ok(AuthAnswer::Permissions(permissions.into()))
            }
        }
    }

    async fn auth_change(&self, _: Ctx, request: AuthChangeRequest) -> Result<AuthChanged, KvError> {
        if request.change == AuthChange::AddRole("r".to_owned()) {
            return Ok(AuthChanged::Refused(AuthError::RoleExists));
        }
        self.0.lock().unwrap().push(request.change);
        Ok(AuthChanged::Done { revision: 9 })
    }

    async fn authenticate(&self, _: Ctx, _: Credentials) -> Result<AuthToken, KvError> {
        Err(AuthError::Failed.into())
    }
}

#[tokio::test]
async fn users_and_roles_are_changed_as_typed() {
    let users = Arc::new(Users::default());
    let served = Arc::clone(&users);
    let real = Real::start_serving(Security::insecure(), |table| {
        played::services(table, 1).merge(kv_auth_services(served))
    });
    let name = |name: &str| name.to_owned();
    let add =
        |password: Option<&str>| AuthChange::AddUser { name: name("bob"), password: password.map(name) };
    let grant = |keys, access| AuthChange::GrantPermission {
        role: name("r"),
        permission: Permission { keys, access },
    };
    let range = |to: Option<&'static str>| KeyRange { from: "k".into(), to: to.map(Into::into) };
    let table: [(&[&str], AuthChange); 15] = [
        (&["user", "add", "bob"], add(Some("secret"))),
        (&["user", "add", "bob", "--password-file", "-"], add(Some("secret"))),
        (&["user", "add", "bob", "--no-password"], add(None)),
        (
            &["user", "passwd", "bob"],
            AuthChange::ChangePassword { name: name("bob"), password: name("secret") },
        ),
        (&["user", "delete", "bob"], AuthChange::DeleteUser(name("bob"))),
        (&["user", "grant-role", "bob", "r"], AuthChange::GrantRole { user: name("bob"), role: name("r") }),
        (&["user", "revoke-role", "bob", "r"], AuthChange::RevokeRole { user: name("bob"), role: name("r") }),
        (&["role", "add", "new"], AuthChange::AddRole(name("new"))),
        (&["role", "delete", "r"], AuthChange::DeleteRole(name("r"))),
        (&["role", "grant-permission", "r", "read", "k"], grant(KeyRange::of_key("k"), Access::Read)),
        (
            &["role", "grant-permission", "r", "readwrite", "k", "--prefix"],
            grant(KeyRange::of_prefix("k"), Access::ReadWrite),
        ),
        (&["role", "grant-permission", "r", "read", "--all"], grant(KeyRange::default(), Access::Read)),
        (&["role", "grant-permission", "r", "write", "k", "n"], grant(range(Some("n")), Access::Write)),
        (
            &["role", "revoke-permission", "r", "k", "--from-key"],
            AuthChange::RevokePermission { role: name("r"), keys: range(None) },
        ),
        (&["auth", "enable"], AuthChange::Enable),
    ];
    for (arguments, change) in table {
        let done = real.run_with(arguments, "secret\n").await;
        assert_eq!(
            (done.code, users.0.lock().unwrap().pop()),
            (Some(0), Some(change)),
            "{arguments:?}: {done:?}"
        );
    }
    real.run(&["role", "add", "r"]).await.says(4, "role name already exists");
    real.run_with(&["user", "add", ""], "secret").await.says(7, "user name is empty");
    real.run_with(&["user", "add", "bob"], "x".repeat(1_025)).await.says(7, "1 to 1024 bytes, not 1025");
    let done = real.run(&["auth", "disable", "--output", "json"]).await.json();
    assert_eq!((&done["outcome"], &done["rev"]), (&json!("committed"), &json!(9)));
}

#[tokio::test]
async fn users_and_roles_are_printed() {
    let real = Real::start_serving(Security::insecure(), |table| {
        played::services(table, 1).merge(kv_auth_services(Arc::new(Users::default())))
    });
    let table: [(&[&str], &str); 5] = [
        (&["user", "list"], "alice\nroot\n"),
        (&["user", "get", "alice"], "r\n"),
        (&["role", "list"], "r\n"),
        (
            &["role", "get", "r"],
            "readwrite\tprefix\t\nreadwrite\tkey\ta\nreadwrite\tprefix\tb/\nreadwrite\trange\tc\tf\nreadwrite\tfrom\tx\n",
        ),
        (&["auth", "status"], "authentication is on\n"),
    ];
    for (arguments, printed) in table {
        let ended = real.run(arguments).await;
        assert_eq!((ended.code, ended.text()), (Some(0), printed), "{arguments:?}: {ended:?}");
    }
    real.run(&["user", "get", "bob"]).await.says(3, "user name not found");
    let json = async |arguments: &[&str]| real.run(&[arguments, &["--output", "json"]].concat()).await.json();
    assert_eq!(json(&["auth", "status"]).await, json!({"enabled": true, "auth_rev": 7}));
    assert_eq!(json(&["user", "list"]).await, json!(["alice", "root"]));
    let permissions = json(&["role", "get", "r"]).await;
    let expected = json!({"access": "readwrite", "from": {"key": "c"}, "to": {"key": "f"}});
    assert_eq!(permissions[3], expected);
}

#[tokio::test]
async fn a_new_key_is_written_and_registered() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (cluster, alice) = (path("cluster.key"), path("alice.key"));
    let key = SharedKey::new([7; 32]);
    key_file::write(cluster.as_ref(), &key).unwrap();
    let users = Arc::new(Users::default());
    let served = Arc::clone(&users);
    let security = Security::shared_key(key).accept_clients(|_| true);
    let real =
        Real::start_serving(security, |table| played::services(table, 1).merge(kv_auth_services(served)));
    let mut add = real.command(&["user", "add", "alice", "--key-file", &cluster]);
    let added = ended(add.current_dir(folder.path()).output().await.unwrap());
    assert_eq!(
        (added.code, added.text()),
        (Some(0), "user alice is added\nthe key of alice is in alice.key\n")
    );
    let own: UserKey = std::fs::read_to_string(&alice).unwrap().parse().unwrap();
    let name = || "alice".to_owned();
    let expected = [
        AuthChange::AddUser { name: name(), password: None },
        AuthChange::SetKey { name: name(), key: own.public().0.to_vec().into() },
    ];
    assert_eq!(*users.0.lock().unwrap(), expected);

    // With the new key, the node can be asked, and no further keys can be made.
    let listed = real.run(&["user", "list", "--key-file", &alice]).await;
    assert_eq!((listed.code, listed.text()), (Some(0), "alice\nroot\n"), "{listed:?}");
    let new_key = ["user", "new-key", "bob"];
    let bob = path("bob.key");
    for options in [&["--key-file", &alice][..], &[]] {
        let refused = real.run(&[&new_key[..], &[&bob], options].concat()).await;
        refused.says(2, "a key for a user needs the cluster's key");
    }
    let refused = real.run(&[&new_key[..], &[&alice, "--key-file", &cluster]].concat()).await;
    refused.says(2, "is there already and is not overwritten");
    let elsewhere = real.run(&["user", "add", "../eve", "--key-file", &cluster]).await;
    elsewhere.says(2, "\"../eve\" cannot be the name of a key file: choose one with --new-key FILE");
    assert_eq!(users.0.lock().unwrap().len(), 2);
    assert!(!std::path::Path::new(&bob).exists());

    let named = real.run(&["user", "add", "../eve", "--new-key", &bob, "--key-file", &cluster]).await;
    assert_eq!(named.code, Some(0), "{named:?}");
    assert!(std::path::Path::new(&bob).exists());
}

#[tokio::test]
async fn wait_reads_no_key_and_repeats_no_denial() {
    let real = Real::start();
    assert_eq!(real.run(&["wait"]).await.code, Some(0));
    real.table.set(1, played::Manner::Refuse(AuthError::PermissionDenied.into()));
    real.run(&["wait"]).await.says(7, "permission denied");
    assert_eq!((real.table.calls(1, "leases"), real.table.calls(1, "get")), (2, 0));
}
