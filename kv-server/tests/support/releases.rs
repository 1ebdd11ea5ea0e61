//! The fixtures in `tests/releases`, and the comparison of a store with their expected contents.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kv_client::api::{
    AuthError, Caller, Consistency, Credentials, Item, KeyRange, LeasesRequest, Resolved, VersionsRequest,
    Wanted, WriteReply,
};
use kv_client::{Client, Token};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use crate::support::users::reason;

/// Unpacks a fixture. Returns its directory, and the contents of its `expected.json`.
pub(crate) fn unpack<T: DeserializeOwned>(name: &str) -> (TempDir, T) {
    let folder = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/releases/{name}.tar.gz"));
    // A journal has 32 MiB, too much to inflate in an unoptimized build.
    let output = Command::new("tar").arg("-xzof").arg(archive).current_dir(&folder).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let expected = serde_json::from_slice(&fs::read(folder.path().join("expected.json")).unwrap()).unwrap();
    (folder, expected)
}

pub(crate) fn read_token(file: &Path) -> Token {
    fs::read_to_string(file).unwrap().trim().parse().unwrap()
}

/// Checks that a token belongs to a put of a new key at `revision`.
pub(crate) async fn check_committed(client: &Client, token: &Token, revision: u64) {
    let committed = WriteReply::Committed { revision, existed: false };
    assert_eq!(client.resolve(token).await.unwrap(), Resolved::Settled(committed));
}

pub(crate) async fn all_keys(client: &Client) -> Vec<Item> {
    client.read_all(KeyRange::of_prefix(""), Wanted::Values).await.unwrap().0
}

/// State of the store, as the release's own client has printed it.
#[derive(Deserialize)]
pub(crate) struct Contents {
    keys: Vec<Record>,
    /// Versions of the key `history`, newest first.
    history: Option<Vec<Record>>,
    leases: Vec<Lease>,
    has_users: bool,
}

/// Line of `kv-client list`, `history` or `watch`.
#[derive(Deserialize)]
pub(crate) struct Record {
    key: Option<String>,
    key_b64: Option<String>,
    value: Option<String>,
    value_b64: Option<String>,
    rev: u64,
    mod_rev: Option<u64>,
    create_rev: Option<u64>,
    version: Option<u64>,
    lease: Option<String>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Lease {
    lease: String,
    ttl_ms: u64,
    count: u64,
}

impl Contents {
    /// Drops the versions that were replaced up to `revision`. A compaction hides them, although old servers still showed them.
    pub(crate) fn compact_history(&mut self, revision: u64) {
        if let Some(history) = &mut self.history {
            let later_count = history.partition_point(|record| record.rev > revision);
            history.truncate(later_count + 1);
        }
    }

    pub(crate) fn check_keys(&self, items: &[Item]) {
        for (item, record) in items.iter().zip(&self.keys) {
            record.check(item);
        }
        assert_eq!(items.len(), self.keys.len(), "number of keys");
    }

    pub(crate) async fn check_leases(&self, client: &Client) {
        let request =
            LeasesRequest { from: 0, limit: 100, keys: false, consistency: Consistency::Linearizable };
        let leases = client.leases(request).await.unwrap().leases;
        let leases =
            leases.iter().map(|it| Lease { lease: lease_id(it.lease), ttl_ms: it.ttl_ms, count: it.count });
        assert_eq!(leases.collect::<Vec<_>>(), self.leases);
    }

    pub(crate) async fn check_users(&self, client: &Client) {
        if !self.has_users {
            return;
        }
        let credentials = Credentials { name: "alice".to_owned(), password: "an old password".to_owned() };
        client.authenticate(credentials).await.unwrap();

        let alice = client.acting_for(Caller::User("alice".to_owned()));
        assert!(alice.get("saved/empty").await.unwrap().value.is_some());
        assert_eq!(reason(&alice.get("history").await.unwrap_err()), Some(AuthError::PermissionDenied));
    }

    pub(crate) async fn check_history(&self, client: &Client) {
        let Some(history) = &self.history else { return };
        let request = VersionsRequest { key: "history".into(), before: None, limit: 100 };
        let versions = client.versions(request).await.unwrap().versions;
        assert_eq!(versions.len(), history.len(), "{versions:?}");
        for (version, record) in versions.iter().zip(history) {
            record.check_change(b"history", version.revision, version.item.as_ref());
        }
    }
}

impl Record {
    /// Compares this line with a change of `key`, which has left `item` or removed the key.
    pub(crate) fn check_change(&self, key: &[u8], revision: u64, item: Option<&Item>) {
        let expected_key = decode(&self.key, &self.key_b64);
        assert_eq!(
            (key.escape_ascii().to_string(), revision),
            (expected_key.escape_ascii().to_string(), self.rev)
        );
        match item {
            Some(item) => self.check(item),
            None => {
                assert!(self.value.is_none() && self.value_b64.is_none(), "a removal at revision {revision}")
            }
        }
    }

    fn check(&self, item: &Item) {
        let key = &item.key;
        assert_eq!(*key, decode(&self.key, &self.key_b64));
        // `assert_eq` would print up to 1 MiB.
        assert!(
            item.value == Some(decode(&self.value, &self.value_b64).into()),
            "the value of {key:?} differs"
        );
        assert_eq!(item.modified, self.mod_rev.unwrap_or(self.rev), "{key:?}");
        assert_eq!(item.lease.map(lease_id), self.lease, "{key:?}");
        // The first release reports neither.
        if let Some(expected) = self.create_rev.zip(self.version) {
            assert_eq!((item.created, item.version), expected, "{key:?}");
        }
    }
}

fn decode(text: &Option<String>, base64: &Option<String>) -> Vec<u8> {
    match text {
        Some(text) => text.clone().into_bytes(),
        None => STANDARD.decode(base64.as_ref().unwrap()).unwrap(),
    }
}

fn lease_id(lease: u64) -> String {
    format!("{lease:x}")
}
