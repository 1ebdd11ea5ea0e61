//! Users, roles, and the rights of the client for which a command was proposed.

use kv_client_protocol::api::{
    Access, Attach, AuthError, Caller, Condition, KeyRange, Login, Operation, Permission, ROOT, Test,
    Transaction,
};

use super::versioned::Versioned;
use super::*;
use crate::auth::{AuthCommand, Password};
use crate::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use crate::rights::{Needs, check};
use crate::token_ends;
use crate::token_ends::{Extension, TokenId};

/// State at the level of users.
fn rows() -> Versioned {
    let mut rows = Versioned::new();
    rows.moment.level = LEVEL_USERS;
    rows
}

fn user(name: &str) -> Login {
    Caller::User(name.to_owned()).into()
}

fn range(from: &str, to: &str) -> KeyRange {
    KeyRange { from: bytes(from), to: Some(bytes(to)).filter(|to| !to.is_empty()) }
}

fn permit(role: &str, keys: KeyRange, access: Access) -> AuthCommand {
    AuthCommand::GrantPermission(role.to_owned(), Permission { keys, access })
}

impl Versioned {
    fn auth(&mut self, command: AuthCommand) -> Result<(), AuthError> {
        match TransactionAnswer::decode(&self.apply(&TransactionCommand::Auth(command))).unwrap() {
            TransactionAnswer::AuthChanged(None) => Ok(()),
            TransactionAnswer::AuthChanged(Some(error)) => Err(error),
            answer => panic!("{answer:?}"),
        }
    }

    /// Applies a command of a client, and returns the reason if it was refused for that.
    fn sent(&mut self, command: Bytes) -> Option<AuthError> {
        let detail = self.entry(|moment, rows| KvMachine.apply_versioned(moment, rows, &command));
        match TransactionAnswer::decode(&detail) {
            Some(TransactionAnswer::Refused(Rejection::Denied(error))) => Some(error),
            _ => None,
        }
    }

    /// Adds `root`, and the user `name` with a role of the same name and these permissions. Turns authentication on.
    fn with_user(name: &str, permissions: &[(KeyRange, Access)]) -> Self {
        let mut rows = rows();
        let name = || name.to_owned();
        for command in [
            AuthCommand::AddUser(ROOT.to_owned(), None),
            AuthCommand::GrantRole(ROOT.to_owned(), ROOT.to_owned()),
            AuthCommand::AddUser(name(), None),
            AuthCommand::AddRole(name()),
            AuthCommand::GrantRole(name(), name()),
        ] {
            rows.auth(command).unwrap();
        }
        for (keys, access) in permissions {
            rows.auth(permit(&name(), keys.clone(), *access)).unwrap();
        }
        rows.auth(AuthCommand::Enable(bytes("secret"))).unwrap();
        rows
    }
}

#[test]
fn changes_have_the_rules_of_etcd() {
    let mut rows = rows();
    let (root, name) = (|| ROOT.to_owned(), |name: &str| name.to_owned());
    let password = Password::argon2(bytes("s"), bytes("h"), 8, 1);
    let (read, write) = (Access::Read, Access::Write);
    for (command, expected) in [
        (AuthCommand::Disable, Ok(())),
        (AuthCommand::Enable(bytes("1")), Err(AuthError::RootUserMissing)),
        (AuthCommand::AddUser(root(), Some(password.clone())), Ok(())),
        (AuthCommand::AddUser(root(), None), Err(AuthError::UserExists)),
        (AuthCommand::Enable(bytes("1")), Err(AuthError::RootRoleMissing)),
        (AuthCommand::GrantRole(root(), root()), Ok(())),
        (AuthCommand::GrantRole(root(), root()), Ok(())),
        (AuthCommand::GrantRole(root(), name("r")), Err(AuthError::RoleNotFound)),
        (AuthCommand::GrantRole(name("a"), root()), Err(AuthError::UserNotFound)),
        (AuthCommand::Enable(bytes("2")), Ok(())),
        (AuthCommand::DeleteUser(root()), Err(AuthError::InvalidManagement)),
        (AuthCommand::RevokeRole(root(), root()), Err(AuthError::InvalidManagement)),
        (AuthCommand::DeleteRole(root()), Err(AuthError::InvalidManagement)),
        (AuthCommand::AddRole(name("r")), Ok(())),
        (AuthCommand::AddRole(name("r")), Err(AuthError::RoleExists)),
        (permit("r", range("b", "c"), read), Ok(())),
        (permit("r", range("a", "c"), read), Ok(())),
        (permit("r", range("b", "c"), write), Ok(())),
        (permit("x", range("b", "c"), write), Err(AuthError::RoleNotFound)),
        (AuthCommand::RevokePermission(name("r"), range("a", "b")), Err(AuthError::PermissionNotGranted)),
        (AuthCommand::AddUser(name("a"), None), Ok(())),
        (AuthCommand::GrantRole(name("a"), name("r")), Ok(())),
        (AuthCommand::RevokeRole(name("a"), name("x")), Err(AuthError::RoleNotGranted)),
        (AuthCommand::ChangePassword(name("x"), password.clone()), Err(AuthError::UserNotFound)),
        (AuthCommand::DeleteUser(name("x")), Err(AuthError::UserNotFound)),
    ] {
        assert_eq!(rows.auth(command.clone()), expected, "{command:?}");
    }
    let permissions = auth::role(&rows, "r").unwrap().unwrap().permissions;
    let of = |keys, access| Permission { keys, access };
    assert_eq!(permissions, [of(range("a", "c"), read), of(range("b", "c"), write)]);
    let settings = auth::settings(&rows).unwrap();
    assert_eq!((settings.secret, auth::is_on(&rows)), (bytes("2"), true));

    let since = auth::user(&rows, "a").unwrap().unwrap().since;
    rows.auth(AuthCommand::ChangePassword(name("a"), password)).unwrap();
    rows.auth(AuthCommand::DeleteRole(name("r"))).unwrap();
    let changed = auth::user(&rows, "a").unwrap().unwrap();
    assert!(changed.since > since, "earlier tokens are not valid");
    assert_eq!(changed.roles, Vec::<String>::new());
    assert_eq!(
        (auth::users(&rows).unwrap(), auth::roles(&rows).unwrap().len()),
        (vec![name("a"), root()], 0)
    );
    rows.auth(AuthCommand::Disable).unwrap();
    assert!(!auth::is_on(&rows) && auth::settings(&rows).unwrap().secret.is_empty());
    assert!(keys::are_adopted(&rows), "the other bits of the mark stay");
}

#[test]
fn ranges_are_covered_by_all_permissions_together() {
    let permissions = [
        (range("a", "c"), Access::Read),
        (range("c", "e"), Access::ReadWrite),
        (range("b", "d"), Access::Write),
        (KeyRange::of_key("k"), Access::Read),
        (range("x", ""), Access::Read),
    ];
    let rows = Versioned::with_user("alice", &permissions);
    for (keys, is_covered) in [
        (KeyRange::of_key("a"), true),
        (range("a", "e"), true),
        (range("b", "d\0"), true),
        (range("a", "e\0"), false),
        (range("", "b"), false),
        (KeyRange::of_key("k"), true),
        (KeyRange::of_prefix("k"), false),
        (KeyRange::of_key("k1"), false),
        (range("y", ""), true),
        (range("a", ""), false),
        (KeyRange::default(), false),
    ] {
        let checked = check(&rows, &user("alice"), &Needs::read(keys.clone())).unwrap();
        assert_eq!(checked.is_ok(), is_covered, "{keys:?}: {checked:?}");
    }
}

/// A row of the table: a command, and the rights of which each alone is not enough.
#[test]
fn every_kind_of_command_is_checked_when_it_is_applied() {
    let (a, b) = (|| bytes("a"), || bytes("b"));
    let put = |lease| Operation::put_with(a(), "x", lease);
    let then = |operation| TransactionCommand::Transaction(Transaction::default().then(operation));
    let (read, write, both) = (Access::Read, Access::Write, Access::ReadWrite);
    let plain = |command: KeyCommand| command.encode_for(&user("alice")).unwrap();
    let full = |command: TransactionCommand| command.encode_for(&user("alice")).unwrap();
    let nested = Transaction::default().when(Condition::absent(a())).or_else(Operation::delete(b()));
    for (name, command, enough) in [
        ("put", plain(KeyCommand::Put { key: a(), value: b() }), Some([write, read])),
        ("delete", plain(KeyCommand::Delete { key: a() }), Some([write, read])),
        ("cas", plain(KeyCommand::Cas { key: a(), expect: Expect::Absent, value: b() }), Some([both, write])),
        (
            "txn",
            plain(KeyCommand::Txn { conditions: vec![(a(), Expect::Absent)], changes: vec![(a(), None)] }),
            Some([both, read]),
        ),
        ("get", full(then(Operation::get(a()))), Some([read, write])),
        ("put in a transaction", full(then(put(Attach::None))), Some([write, read])),
        ("delete in a transaction", full(then(Operation::delete(a()))), Some([write, read])),
        ("nested", full(then(Operation::Nested(nested))), Some([both, write])),
        (
            "condition",
            full(TransactionCommand::Transaction(
                Transaction::default().when(Condition::equal(a(), Test::Created(0))),
            )),
            Some([read, write]),
        ),
        ("compaction", full(TransactionCommand::Compact(1)), None),
        ("users", full(TransactionCommand::Auth(AuthCommand::Disable)), None),
    ] {
        let everything = |access| Versioned::with_user("alice", &[(KeyRange::default(), access)]);
        if let Some([enough, other]) = enough {
            assert_eq!(everything(enough).sent(command.clone()), None, "{name}");
            assert_eq!(everything(other).sent(command.clone()), Some(AuthError::PermissionDenied), "{name}");
            // The right for one key is not enough if another one is changed too.
            let only_b = &[(KeyRange::of_key("b"), both)];
            let denied = Some(AuthError::PermissionDenied);
            assert_eq!(Versioned::with_user("alice", only_b).sent(command.clone()), denied, "{name}");
        } else {
            assert_eq!(everything(both).sent(command.clone()), Some(AuthError::PermissionDenied), "{name}");
        }
        let mut stranger = Versioned::with_user("bob", &[(KeyRange::default(), both)]);
        assert_eq!(stranger.sent(command.clone()), Some(AuthError::PermissionDenied), "{name}");
        stranger.auth(AuthCommand::AddUser("alice".to_owned(), None)).unwrap();
        stranger.auth(AuthCommand::GrantRole("alice".to_owned(), ROOT.to_owned())).unwrap();
        assert_eq!(stranger.sent(command.clone()), None, "{name} by a user with the role root");
        let mut off = rows();
        assert_eq!(off.sent(command), None, "{name} while authentication is off");
    }
}

#[test]
fn a_lease_belongs_to_those_who_may_change_its_keys() {
    let permissions = [(range("a", "b"), Access::Write)];
    let mut rows = Versioned::with_user("alice", &permissions);
    let grant = |keys: &[&str]| {
        let put = |transaction: Transaction, key: &&str| {
            transaction.then(Operation::put_with(bytes(key), "x", Attach::New))
        };
        let granted = Transaction { grant_ms: Some(5_000), ..Transaction::default() };
        keys.iter().fold(granted, put)
    };
    let lease_of = |answer| match answer {
        TransactionAnswer::Performed { lease: Some(lease), .. } => lease,
        answer => panic!("{answer:?}"),
    };
    let own = lease_of(rows.commit(grant(&["a1"])));
    let shared = lease_of(rows.commit(grant(&["a2", "b"])));
    let mut sent = |operation| {
        let transaction = Transaction::default().then(operation);
        rows.sent(TransactionCommand::Transaction(transaction).encode_for(&user("alice")).unwrap())
    };
    let put = |lease| Operation::put_with("a3", "x", Attach::To(lease));
    assert_eq!((sent(put(own)), sent(put(shared))), (None, Some(AuthError::PermissionDenied)));
    let revoke = |lease| Operation::Revoke { lease };
    assert_eq!((sent(revoke(shared)), sent(revoke(own))), (Some(AuthError::PermissionDenied), None));
    // The HTTP port puts keys with leases that cannot exist to refuse a transaction.
    assert_eq!(sent(Operation::put_with("b", "x", Attach::To(u64::MAX))), None);
    assert!(keys::current(&mut rows, b"b").unwrap().is_some_and(|version| version.tag == shared));
}

#[test]
fn clients_without_a_user_are_refused_from_the_change_on() {
    let put =
        || KeyCommand::Put { key: bytes("a"), value: bytes("x") }.encode_for(&Caller::Anyone.into()).unwrap();
    let mut rows = Versioned::with_user("alice", &[]);
    assert_eq!(rows.sent(put()), Some(AuthError::UserEmpty));
    rows.auth(AuthCommand::Disable).unwrap();
    assert_eq!(rows.sent(put()), None);
    assert!(keys::current(&mut rows, b"a").unwrap().is_some());
    // A program before this level does not know the form.
    rows.moment.level = LEVEL_LARGE;
    let detail = rows.entry(|moment, rows| KvMachine.apply_versioned(moment, rows, &put()));
    assert_eq!(CommandAnswer::decode(&detail), Some(CommandAnswer::Refused));
}

#[test]
fn a_version_has_its_writer_while_names_are_checked() {
    let put = |sender| KeyCommand::Put { key: bytes("a"), value: bytes("x") }.encode_for(&sender).unwrap();
    let mut rows = Versioned::with_user("alice", &[(KeyRange::default(), Access::Write)]);
    for (sender, writer) in [(user("alice"), "alice"), (Caller::Root.into(), ROOT)] {
        assert_eq!((rows.sent(put(sender)), &rows.writer[..]), (None, writer.as_bytes()));
    }
    rows.auth(AuthCommand::Disable).unwrap();
    for sender in [user("alice"), Caller::Root.into(), Caller::Anyone.into()] {
        assert_eq!((rows.sent(put(sender)), rows.writer.is_empty()), (None, true));
    }
}

#[test]
fn a_key_belongs_to_one_user() {
    let mut rows = rows();
    let add = |name: &str| AuthCommand::AddUser(name.to_owned(), None);
    let set = |name: &str, key: &str| AuthCommand::SetKey(name.to_owned(), bytes(key));
    rows.auth(add("alice")).unwrap();
    // A program before this level does not know the command.
    let detail = rows.apply(&TransactionCommand::Auth(set("alice", "1")));
    assert_eq!(CommandAnswer::decode(&detail), Some(CommandAnswer::Refused));
    rows.moment.level = LEVEL_KEYS;
    rows.auth(add("bob")).unwrap();
    let owners = |rows: &Versioned| ["1", "2"].map(|key| auth::user_with_key(rows, key.as_bytes()).unwrap());
    let (alice, bob) = (Some("alice".to_owned()), Some("bob".to_owned()));
    for (command, answer, expected) in [
        (set("carol", "1"), Err(AuthError::UserNotFound), [None, None]),
        (set("alice", "1"), Ok(()), [alice.clone(), None]),
        (set("bob", "1"), Err(AuthError::UserExists), [alice.clone(), None]),
        (set("alice", "2"), Ok(()), [None, alice.clone()]),
        (set("alice", "2"), Ok(()), [None, alice]),
        (set("bob", "1"), Ok(()), [bob.clone(), Some("alice".to_owned())]),
        (AuthCommand::DeleteUser("alice".to_owned()), Ok(()), [bob, None]),
    ] {
        assert_eq!((rows.auth(command.clone()), owners(&rows)), (answer, expected), "{command:?}");
    }
}

#[test]
fn a_hash_of_etcd_is_replaced_once_and_only_for_the_same_password() {
    let text = |cost: &str| format!("$2a${cost}$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW");
    let accepted =
        ["03", "04", "14", "15", "xx"].map(|cost| Password::bcrypt(text(cost).as_bytes()).is_some());
    assert_eq!(accepted, [false, true, true, false, false]);
    let imported = Password::bcrypt(text("05").as_bytes()).unwrap();
    let own = |hash: &str| Password::argon2(bytes("s"), bytes(hash), 8, 1);
    let rehash = |since, hash| AuthCommand::Rehash { name: "alice".to_owned(), since, password: own(hash) };

    let mut rows = rows();
    rows.moment.level = LEVEL_KEYS;
    let detail = rows.apply(&TransactionCommand::Auth(rehash(1, "early")));
    assert_eq!(CommandAnswer::decode(&detail), Some(CommandAnswer::Refused));
    rows.moment.level = LEVEL_LOGINS;
    rows.auth(AuthCommand::AddUser("alice".to_owned(), Some(imported.clone()))).unwrap();
    for (command, expected) in [
        (rehash(0, "outdated"), imported),
        (rehash(1, "first"), own("first")),
        (rehash(1, "second"), own("first")),
    ] {
        rows.auth(command).unwrap();
        let alice = auth::user(&rows, "alice").unwrap().unwrap();
        assert_eq!((alice.password, alice.since), (Some(expected), 1));
    }
}

#[test]
fn a_login_outlives_a_password_but_not_its_user() {
    let mut rows = Versioned::with_user("alice", &[(KeyRange::default(), Access::Write)]);
    let name = || "alice".to_owned();
    let put = |rows: &Versioned| {
        let login = Login { since: Some(auth::user(rows, "alice").unwrap().unwrap().since), ..user("alice") };
        KeyCommand::Put { key: bytes("a"), value: bytes("x") }.encode_for(&login).unwrap()
    };
    let first = put(&rows);
    // A program before this level does not know the form.
    rows.moment.level = LEVEL_KEYS;
    let detail = rows.entry(|moment, rows| KvMachine.apply_versioned(moment, rows, &first));
    assert_eq!(CommandAnswer::decode(&detail), Some(CommandAnswer::Refused));

    rows.moment.level = LEVEL_LOGINS;
    let mut earlier = vec![first];
    for _ in 0..2 {
        rows.auth(AuthCommand::NewPassword(name(), Password::argon2(bytes("s"), bytes("h"), 8, 1))).unwrap();
        earlier.push(put(&rows));
    }
    for command in &earlier {
        assert_eq!(rows.sent(command.clone()), None);
    }
    for command in [
        AuthCommand::DeleteUser(name()),
        AuthCommand::AddUser(name(), None),
        AuthCommand::GrantRole(name(), name()),
    ] {
        rows.auth(command).unwrap();
    }
    for command in earlier {
        assert_eq!(rows.sent(command), Some(AuthError::PermissionDenied));
    }
    assert_eq!(rows.sent(put(&rows)), None);
}

#[test]
fn an_extended_token_is_forgotten_after_its_last_end() {
    let mut rows = rows();
    rows.moment.level = LEVEL_LOGINS;
    let token = |user: &str| TokenId { user: user.to_owned(), first_end_s: 100 };
    for (now_s, end_s, user, expected) in [
        (50, 150, "a", [150, 100]),
        (60, 160, "b", [150, 160]),
        (140, 240, "a", [240, 160]),
        // This node's clock is behind.
        (130, 230, "a", [240, 160]),
        (200, 300, "c", [240, 100]),
        (241, 341, "c", [100, 100]),
    ] {
        rows.auth(AuthCommand::ExtendTokens(Extension { now_s, end_s, tokens: vec![token(user)] })).unwrap();
        assert_eq!(
            ["a", "b"].map(|user| token_ends::end_s(&rows, &token(user)).unwrap()),
            expected,
            "at {now_s}"
        );
    }
    assert_eq!(auth::settings(&rows).unwrap().revision, 0, "no user has changed");
}

#[test]
fn users_and_roles_have_limits() {
    let mut rows = rows();
    rows.auth(AuthCommand::AddRole("r".to_owned())).unwrap();
    let mut permissions = 0;
    while rows.auth(permit("r", KeyRange::of_key(format!("{permissions:05}")), Access::Read)).is_ok() {
        permissions += 1;
    }
    assert_eq!(permissions, 1_000);
    rows.auth(AuthCommand::AddRole("large".to_owned())).unwrap();
    let long = |number: u8| KeyRange::of_key(vec![number; KEY_SIZE_MAX]);
    let refused = (0..=255).find(|number| rows.auth(permit("large", long(*number), Access::Read)).is_err());
    assert_eq!(refused, Some(127), "all keys of a role have at most 1 MiB");
}
