//! Golden bytes of every command, answer, row in CBOR, and digest of a request.
//!
//! Released logs, session tables and tokens have the bytes in `formats.txt`, so no line of it ever changes. A new format
//! adds a sample at the end of its list, and a line at the end of its section.
//!
//! The formats without CBOR are pinned beside their code.

use std::fmt::Debug;

use bytes::Bytes;
use kv_client_protocol::api::{
    self, Access, Attach, AuthChange, AuthError, Condition, FollowPhase, Increment, Increments, KeyRange,
    Operation, Permission, Relation, SourceConfig, SourceKind, Standby, Switched, Test, Transaction,
    TxnOptions, WriteOp,
};
use raft_types::Tip;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::alarms::{Alarms, Change, Kind};
use crate::auth::{AuthCommand, Password, Role, Settings, User};
use crate::digest::Digest;
use crate::lease::SourceLease;
use crate::native_txn::{Commit, Rejection, TransactionAnswer, TransactionCommand};
use crate::standby::{
    Command, Fence, KeyTotals, NewCopy, Objection, OldSite, Order, Outcome, Part, Relations, Sealed,
    StagingArea, StandbyState, Step,
};
use crate::stored::Stored;
use crate::token_ends::{Extension, TokenId};
use crate::{CommandAnswer, Expect, FORMAT, FORMAT_TRANSACTION, KeyCommand, decode_as, encode_as};

/// Compares encodings with the lines of a section of `formats.txt`.
fn assert_section(section: &str, encoded: &[Bytes]) {
    let heading = format!("[{section}]");
    let lines = include_str!("formats.txt").lines().skip_while(|line| *line != heading).skip(1);
    let golden: Vec<&str> = lines.take_while(|line| !line.is_empty()).collect();

    let hex = |bytes: &Bytes| format!("{bytes:x}");
    assert_eq!(encoded.iter().map(hex).collect::<Vec<_>>(), golden, "{heading}");
}

/// Checks that the samples have their golden bytes, and that these decode to the samples.
fn assert_format<T: Serialize + DeserializeOwned + Debug>(section: &str, format: u8, samples: &[T]) {
    let encoded: Vec<Bytes> = samples.iter().map(|sample| encode_as(format, sample, 0).unwrap()).collect();
    assert_section(section, &encoded);

    for (sample, bytes) in samples.iter().zip(encoded) {
        let decoded: T = decode_as(format, &bytes).unwrap_or_else(|| panic!("{sample:?}"));
        assert_eq!(format!("{decoded:?}"), format!("{sample:?}"));
        assert_eq!(encode_as(format, &decoded, 0).unwrap(), bytes);
    }
}

fn range() -> KeyRange {
    KeyRange { from: "a".into(), to: Some("b".into()) }
}

fn transaction() -> Transaction {
    let condition = |relation, test| Condition { key: "k".into(), relation, test };
    let put = |lease| Operation::Put { key: "k".into(), value: "v".into(), lease };
    Transaction {
        when: vec![
            condition(Relation::Equal, Test::Value("v".into())),
            condition(Relation::NotEqual, Test::Created(1)),
            condition(Relation::Less, Test::Modified(2)),
            condition(Relation::Greater, Test::Version(3)),
            condition(Relation::Equal, Test::Lease(4)),
        ],
        then: vec![put(Attach::None), put(Attach::Keep), put(Attach::To(5)), put(Attach::New)],
        otherwise: Some(vec![
            Operation::Get { keys: range(), limit: 6 },
            Operation::Delete { keys: KeyRange::default() },
            Operation::Revoke { lease: 7 },
            Operation::Nested(Transaction::default()),
        ]),
        grant_ms: Some(8_000),
    }
}

fn options() -> TxnOptions {
    TxnOptions { ranges: vec![("r".into(), range())], lease: Some(9) }
}

fn plain_increments() -> Increments {
    Increments(vec![Increment::new("n", -1)])
}

fn bounded_increments() -> Increments {
    let expiring = Increment::new("m", 2).ttl(std::time::Duration::from_secs(3));
    Increments(vec![Increment::new("n", 1).min(-4).max(5), expiring])
}

fn permissions() -> Vec<Permission> {
    [Access::Read, Access::Write, Access::ReadWrite].map(|access| Permission { keys: range(), access }).into()
}

fn password() -> Password {
    Password::argon2("salt".into(), "hash".into(), 1_024, 2)
}

fn sources() -> [SourceConfig; 2] {
    let etcd = SourceConfig {
        kind: SourceKind::Etcd,
        endpoints: vec!["a:1".to_owned()],
        authorities: Some("ca".into()),
        certificate: Some("cert".into()),
        private_key: Some("key".into()),
        user: Some("user".to_owned()),
        password: Some("word".to_owned()),
        key_file: Some("file".to_owned()),
    };
    [etcd, SourceConfig::new(SourceKind::Cluster, vec!["b:2".to_owned()])]
}

fn sealed() -> Sealed {
    Sealed { key_id: u128::MAX, bytes: "sealed".into() }
}

fn parts() -> [Part; 2] {
    [Part::Records("records".into()), Part::Deletes { first: "a".into(), last: "b".into(), lease: Some(1) }]
}

const TIP: Tip = Tip { index: 1, digest: 2 };

#[test]
fn puts_deletes_and_compare_and_sets() {
    let cas = |expect| KeyCommand::Cas { key: "k".into(), expect, value: "v".into() };
    let commands = [
        KeyCommand::Put { key: "k".into(), value: "v".into() },
        KeyCommand::Delete { key: "k".into() },
        cas(Expect::Absent),
        cas(Expect::Revision(7)),
        cas(Expect::Value("w".into())),
        KeyCommand::Txn {
            conditions: vec![("k".into(), Expect::Absent)],
            changes: vec![("k".into(), Some("v".into())), ("l".into(), None)],
        },
    ];
    assert_format("key commands", FORMAT, &commands);

    let answers = [
        CommandAnswer::Written { existed: true },
        CommandAnswer::Deleted { existed: false },
        CommandAnswer::ConditionFailed { mod_revision: Some(3), number: None },
        CommandAnswer::ConditionFailed { mod_revision: None, number: Some(2) },
        CommandAnswer::Refused,
    ];
    assert_format("key answers", FORMAT, &answers);
}

#[test]
fn transactions_leases_and_alarms() {
    let commands = [
        TransactionCommand::Transaction(transaction()),
        TransactionCommand::With(Transaction::default(), options()),
        TransactionCommand::Increment(Transaction::default(), None, plain_increments()),
        TransactionCommand::Increment(Transaction::default(), Some(options()), bounded_increments()),
        TransactionCommand::Renew(vec![7, 256]),
        TransactionCommand::Compact(256),
        TransactionCommand::Alarms(Change::Raise(1, Kind::NoSpace)),
        TransactionCommand::Alarms(Change::Disarm(2, Kind::Corrupt)),
        TransactionCommand::Alarms(Change::Fit),
    ];
    assert_format("transaction commands", FORMAT_TRANSACTION, &commands);
}

#[test]
fn changes_of_users_and_roles() {
    let user = || "user".to_owned();
    let role = || "role".to_owned();
    let imported = Password::bcrypt(format!("$2a$10${}", ".".repeat(53)).as_bytes()).unwrap();
    let tokens = vec![TokenId { user: user(), first_end_s: 3 }];
    let commands = [
        AuthCommand::Enable("secret".into()),
        AuthCommand::Disable,
        AuthCommand::AddUser(user(), Some(password())),
        AuthCommand::DeleteUser(user()),
        AuthCommand::ChangePassword(user(), imported),
        AuthCommand::GrantRole(user(), role()),
        AuthCommand::SetKey(user(), "key".into()),
        AuthCommand::RevokeRole(user(), role()),
        AuthCommand::AddRole(role()),
        AuthCommand::DeleteRole(role()),
        AuthCommand::GrantPermission(role(), permissions().remove(0)),
        AuthCommand::RevokePermission(role(), range()),
        AuthCommand::Rehash { name: user(), since: 1, password: password() },
        AuthCommand::NewPassword(user(), password()),
        AuthCommand::ExtendTokens(Extension { now_s: 1, end_s: 2, tokens }),
    ];
    assert_format("auth commands", FORMAT_TRANSACTION, &commands.map(TransactionCommand::Auth));
}

#[test]
fn commands_of_a_standby() {
    let [etcd, cluster] = sources();
    let start = |config, secrets| Order::Start {
        config: Box::new(config),
        source: 1,
        revision: 2,
        own_revision: 3,
        members: vec!["m:1".to_owned()],
        replace: true,
        secrets,
    };
    let orders = [
        start(etcd, None),
        start(cluster, Some(sealed())),
        Order::Switch,
        Order::Abort,
        Order::Finish,
        Order::Force(4),
        Order::Unfence,
        Order::ForceAndFence { skipped: 5, successor: 6 },
    ];
    assert_section("orders", &orders.map(|order| round_trip(Command::Order { seen: 7, order })));

    let [records, deletes] = parts();
    let passed = KeyTotals { count: 2, size: 3 };
    let steps = [
        Step::Claim { source_entry: 1 },
        Step::Apply { after: 1, records: "records".into(), tip: None },
        Step::Apply { after: 1, records: "records".into(), tip: Some(TIP) },
        Step::Stage { number: 1, part: records },
        Step::Stage { number: 1, part: deletes },
        Step::ApplyStaged { after: 1, revision: 2, count: 3 },
        Step::BeginCopy { revision: 1 },
        Step::Copy { number: 1, records: "records".into(), next: Some("k".into()), passed },
        Step::Leases { present: vec![SourceLease { id: 1, ttl_ms: 2, outlives_keys: true }], gone: vec![3] },
        Step::Access { changes: vec![("r".into(), Some("v".into())), ("s".into(), None)], version: Some(1) },
        Step::UncheckedAccess,
        Step::Members(vec!["m:1".to_owned()]),
        Step::Ready { revision: 1, source_entry: 2 },
        Step::Unready,
        Step::Unfenced,
        Step::Halt { reason: "why".to_owned(), is_diverged: true },
        Step::SourceTip(TIP),
        Step::TryFence,
        Step::OldSiteSettled,
    ];
    assert_section("steps", &steps.map(|step| round_trip(Command::Step { epoch: 7, step })));

    assert_section("fence", &[round_trip(Command::Fence { standby: 1, epoch: 2, is_raised: true })]);
}

fn round_trip(command: Command) -> Bytes {
    let bytes = command.encode().unwrap();
    assert_eq!(Command::decode(&bytes), Some(command));
    bytes
}

#[test]
fn answers_in_the_session_table() {
    let answers = [
        TransactionAnswer::Performed { seen: 3, lease: Some(9), existed: true, path: "\x01\x00".into() },
        TransactionAnswer::ConditionFailed { modified: None, number: 1 },
        TransactionAnswer::Renewed("\x05".into()),
        TransactionAnswer::Compacted,
        TransactionAnswer::AuthChanged(None),
        TransactionAnswer::AuthChanged(Some(AuthError::UserExists)),
        TransactionAnswer::Followed(Outcome::Done),
        TransactionAnswer::Followed(Outcome::Outdated),
        TransactionAnswer::Followed(Outcome::Diverged(1)),
        TransactionAnswer::AlarmsChanged(true),
    ];
    assert_format("transaction answers", FORMAT_TRANSACTION, &answers);

    let rejections = [
        Rejection::Limit,
        Rejection::TooManyKeys,
        Rejection::Twice,
        Rejection::NoLease(7),
        Rejection::PlainKeys,
        Rejection::LeaseExists(7),
        Rejection::KeyNotFound,
        Rejection::Compacted,
        Rejection::FutureRevision,
        Rejection::KeepsTooMuch,
        Rejection::TooManyRanges,
        Rejection::Outpaced,
        Rejection::Standby(Standby::Follows),
        Rejection::Standby(Standby::Fenced),
        Rejection::Alarm(Kind::NoSpace),
        Rejection::NotANumber,
        Rejection::Overflow,
    ];
    assert_format("rejections", FORMAT_TRANSACTION, &rejections.map(TransactionAnswer::Refused));

    let denials = [
        AuthError::RootUserMissing,
        AuthError::RootRoleMissing,
        AuthError::UserExists,
        AuthError::UserEmpty,
        AuthError::UserNotFound,
        AuthError::RoleExists,
        AuthError::RoleNotFound,
        AuthError::RoleEmpty,
        AuthError::Failed,
        AuthError::PermissionDenied,
        AuthError::RoleNotGranted,
        AuthError::PermissionNotGranted,
        AuthError::NotEnabled,
        AuthError::InvalidToken,
        AuthError::InvalidManagement,
        AuthError::Limit,
    ];
    let denials = denials.map(|error| TransactionAnswer::Refused(Rejection::Denied(error)));
    assert_format("denials", FORMAT_TRANSACTION, &denials);

    let objections = [
        Objection::HasData,
        Objection::IsAhead,
        Objection::IsBusy,
        Objection::IsSwitching,
        Objection::NotFollowing,
        Objection::NoCopy,
        Objection::IsHalted,
        Objection::NotReady,
        Objection::IsStandby,
        Objection::WasLifted,
    ];
    let objections = objections.map(|objection| TransactionAnswer::Followed(Outcome::Refused(objection)));
    assert_format("objections", FORMAT_TRANSACTION, &objections);
}

#[test]
fn rows_of_users_and_alarms() {
    let settings = Settings { revision: 1, secret: "secret".into(), users: 2, roles: 3 };
    assert_format("auth settings", FORMAT, &[settings]);

    let plain = User { password: None, since: 1, roles: Vec::new(), key: Bytes::new(), first_since: None };
    let roles = vec!["role".to_owned()];
    let full = User { password: Some(password()), since: 2, roles, key: "key".into(), first_since: Some(1) };
    assert_format("users", FORMAT, &[plain, full]);

    assert_format("roles", FORMAT, &[Role { permissions: permissions() }]);
    assert_format("alarms", FORMAT, &[Alarms { raised: [(1, Kind::Corrupt)].into(), has_fitted: true }]);
}

#[test]
fn rows_of_a_standby() {
    let following = |phase, fence| {
        let standby = StandbyState {
            source: 1,
            phase,
            has_copy: true,
            least_revision: 2,
            needs_copy: false,
            is_diverged: true,
            fence,
            members: vec!["m:1".to_owned()],
            access_version: Some(3),
            source_entry: 4,
            source_tip: Some(TIP),
            is_given_up: true,
            has_tried_fence: true,
        };
        Relations { standby: Some(standby), ..Relations::default() }
    };
    let switched = Relations {
        order_count: 1,
        epoch: 2,
        standby: None,
        switched: Some(Switched { cluster: 3, revision: 4, was_forced: true }),
        fenced_for: Some(5),
        fence_epochs: vec![(6, 7)],
        staging: StagingArea::default(),
        copy_count: 8,
        has_unchecked_access: true,
        lifted_for: Some(9),
        old_site: Some(OldSite { cluster: 10, successor: 11 }),
        replaced_at: Some(12),
    };
    let mut copying = Relations::default();
    copying.staging.copy = Some(NewCopy {
        revision: 1,
        next: Some("k".into()),
        passed: KeyTotals { count: 2, size: 3 },
        is_mixed: true,
        cleared: 4,
    });
    let relations = [
        following(FollowPhase::Following, Fence::Never),
        following(FollowPhase::Switching, Fence::MaybeRaised),
        following(FollowPhase::Ready, Fence::MaybeRaised),
        following(FollowPhase::Halted("why".to_owned()), Fence::Lifted),
        switched,
        copying,
    ];
    assert_format("relations", FORMAT, &relations);

    let sources = sources();
    let rows = sources.each_ref().map(|source| encode_as(FORMAT, &Stored(source), 0).unwrap());
    assert_section("sources", &rows);
    assert_eq!(rows.map(|row| decode_as::<Stored<SourceConfig>>(FORMAT, &row).unwrap().0), sources);

    assert_format("secrets", FORMAT, &[sealed()]);
    assert_format("staged parts", FORMAT, &parts());
}

fn digest(request: &impl Serialize) -> Bytes {
    Digest::of(request).unwrap().before(&[]).into()
}

/// A client that repeats a write after an update must get the digest of its first attempt.
#[test]
fn digests_of_requests() {
    let cas = |expect| WriteOp::Cas { key: "k".into(), expect, value: "v".into() };
    let writes = [
        WriteOp::Put { key: "k".into(), value: "v".into() },
        WriteOp::Delete { key: "k".into() },
        cas(api::Expect::Absent),
        cas(api::Expect::Revision(7)),
        cas(api::Expect::Value("w".into())),
        WriteOp::Txn(api::Txn {
            conditions: vec![("k".into(), api::Expect::Absent)],
            changes: vec![("k".into(), Some("v".into())), ("l".into(), None)],
        }),
    ];
    assert_section("digests of writes", &writes.map(|write| digest(&write)));

    let transactions = [
        Commit::from(transaction()),
        Commit {
            transaction: transaction(),
            options: Some(options()),
            is_bound: true,
            increments: plain_increments(),
        },
        Commit { is_bound: true, increments: bounded_increments(), ..Commit::default() },
    ];
    assert_section("digests of transactions", &transactions.map(|commit| digest(&commit.digested())));

    assert_section("digest of a compaction", &[digest(&TransactionCommand::Compact(256))]);

    let user = || "user".to_owned();
    let role = || "role".to_owned();
    let changes = [
        AuthChange::Enable,
        AuthChange::Disable,
        AuthChange::AddUser { name: user(), password: Some(String::new()) },
        AuthChange::DeleteUser(user()),
        AuthChange::ChangePassword { name: user(), password: String::new() },
        AuthChange::SetKey { name: user(), key: "key".into() },
        AuthChange::GrantRole { user: user(), role: role() },
        AuthChange::RevokeRole { user: user(), role: role() },
        AuthChange::AddRole(role()),
        AuthChange::DeleteRole(role()),
        AuthChange::GrantPermission { role: role(), permission: permissions().remove(0) },
        AuthChange::RevokePermission { role: role(), keys: range() },
    ];
    assert_section("digests of auth changes", &changes.map(|change| digest(&change)));
}
