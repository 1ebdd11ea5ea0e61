//! Check and import of a snapshot file of etcd.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::{fmt, io};

use kv_client::api::KEY_SIZE_MAX;
use kv_etcd_file::{KeyValue, Lease, Reader};
use kv_server::offline::{self, EtcdUsers, Imported, revision_for_lease};
use kv_server::server::StartError;
use kv_server_machine::HUGE_VALUE_SIZE_MAX;
use raft_node::disk::Disk;
use raft_node::offline::{Founded, Founder};
use raft_node::startup::Source;
use ring::digest::{Context, SHA256};
use rpc_core::runtime::Runtime;
use tokio::sync::oneshot;

use super::findings::Findings;

/// Flag for a file of etcd without a checksum.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ChecksumArgs {
    /// Accept a file of etcd that has no checksum, such as a copy of `member/snap/db`. Damaged values then go unnoticed.
    /// A wrong checksum is still refused
    #[arg(long, conflicts_with = "until")]
    skip_hash_check: bool,
}

/// Snapshot of etcd that this store can hold.
#[derive(Debug)]
pub(crate) struct Snapshot {
    reader: Reader,
    /// Size of the file in bytes.
    pub(crate) size: u64,
    /// Revision of the state in the file.
    pub(crate) revision: u64,
    pub(crate) key_count: u64,
    /// Size of the keys and values in bytes.
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only a takeover needs it"))]
    pub(crate) content_size: u64,
    /// Hash of the keys, leases, users and roles. Files from different members differ in their other bytes.
    digest: u128,
    /// Number of keys of each lease, by its id.
    pub(crate) leases: BTreeSet<i64>,
    pub(crate) users: EtcdUsers,
    /// Sentences about what an import does not carry over.
    pub(crate) notes: Vec<String>,
    progress: Progress,
}

/// Numbers of the keys that were checked and imported so far. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    checked: AtomicU64,
    imported: AtomicU64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0.checked.load(Ordering::Relaxed), self.0.imported.load(Ordering::Relaxed)) {
            (0, _) => f.write_str("reading the database"),
            (checked, 0) => write!(f, "{checked} keys checked"),
            (checked, imported) => write!(f, "{imported} of {checked} keys imported"),
        }
    }
}

impl Snapshot {
    /// Reads a whole snapshot, and checks it against the limits of this store.
    ///
    /// # Errors
    /// `InvalidData` if it is damaged or lacks a required checksum, and `InvalidInput` with all reasons if it is sound but cannot be imported.
    pub(crate) fn open(file: File, checksum: ChecksumArgs) -> io::Result<Self> {
        let size = file.metadata()?.len();
        let reader = Reader::open(file)?;
        let lacks_checksum = !reader.has_checksum();
        if lacks_checksum && !checksum.skip_hash_check {
            return Err(io::Error::new(io::ErrorKind::InvalidData, CHECKSUM_REQUIRED));
        }

        let mut snapshot = Self { size, ..Self::of_folder(reader, Progress::default())? };
        if lacks_checksum {
            snapshot.notes.push(NO_CHECKSUM.to_owned());
        }
        if !snapshot.reader.has_auth_setting()? {
            snapshot.notes.push(NO_AUTH_SETTING.to_owned());
        }
        Ok(snapshot)
    }

    /// As [`Snapshot::open`], for the state in a data folder of etcd.
    pub(crate) fn of_folder(mut reader: Reader, progress: Progress) -> io::Result<Self> {
        let mut obstacles = Findings::default();
        let mut losses = Findings::default();
        let users = EtcdUsers::read(&mut reader, &mut |what, name| losses.add(what, name))?;

        // A sum, because the keys of one revision come in another order from the log than from the database.
        let mut digest = digest_of(&[&users.fingerprint()?]);
        let mut leases = BTreeSet::new();
        reader.leases(&mut |Lease { id, ttl }| {
            if ttl <= 0 || id == 0 {
                let what = "a lease has an id or a time to live that this store cannot keep";
                obstacles.add(what, format!("{id:x}").as_bytes());
            }
            digest = digest.wrapping_add(digest_of(&[&id.to_be_bytes()]));
            leases.insert(id);
            Ok(())
        })?;

        let mut key_count = 0;
        let mut content_size = 0;
        let last_change = reader.keys(&mut |key| {
            key_count += 1;
            content_size += (key.key.len() + key.value.len()) as u64;
            progress.0.checked.store(key_count, Ordering::Relaxed);
            let numbers =
                [key.key.len() as i64, key.create_revision, key.mod_revision, key.version, key.lease];
            digest = digest.wrapping_add(digest_of(&[
                numbers.map(i64::to_be_bytes).as_flattened(),
                &key.key,
                &key.value,
            ]));
            if key.key.is_empty() {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a key is damaged: it has no name"));
            }
            if key.key.len() > KEY_SIZE_MAX || key.value.len() > HUGE_VALUE_SIZE_MAX {
                obstacles.add("a key has more than 4 KiB, or its value more than 10 MiB", &key.key);
            }
            if key.lease != 0 && !leases.contains(&key.lease) {
                losses.add("a key never expires, because its lease is not in the file", &key.key);
            }
            Ok(())
        })?;
        let revision = last_change.max(reader.compacted()?);
        if revision > REVISION_MAX {
            obstacles.add("its revision is above 2^50", revision.to_string().as_bytes());
        }

        let obstacles = obstacles.lines();
        if !obstacles.is_empty() {
            let what = format!(
                "it is sound, but this store cannot restore it, because:\n  {}",
                obstacles.join("\n  ")
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
        let mut notes = losses.lines();
        notes.extend_from_slice(reader.assumptions());
        Ok(Self {
            reader,
            size: 0,
            revision,
            key_count,
            content_size,
            digest,
            leases,
            users,
            notes,
            progress,
        })
    }

    /// Returns the name of this state. The imported rows cannot give it, because each import draws a secret for tokens.
    pub(crate) fn source(&self) -> Source {
        Source { cluster: None, revision: self.revision, digest: self.digest }
    }

    /// Initializes `disk` for the first member of a new cluster with these keys, leases, users and roles.
    pub(crate) async fn import(
        self,
        runtime: &Runtime,
        disk: &Disk,
        founder: &Founder,
    ) -> Result<Founded, StartError> {
        let Self { mut reader, revision, leases, users, progress, .. } = self;
        let revision =
            leases.iter().map(|id| revision_for_lease(id.cast_unsigned())).fold(revision, u64::max);
        // The file is read on a thread of its own, a few records ahead.
        let (sender, records) = mpsc::sync_channel(RECORDS_AHEAD);
        let (end, ended) = oneshot::channel();
        runtime.spawn_thread("etcd snapshot", async move {
            let send = |record| sender.send(Ok(record)).map_err(|_| io::ErrorKind::BrokenPipe.into());
            let read = reader.leases(&mut |lease| send(lease_record(lease)));
            let mut send_key = |key| {
                progress.0.imported.fetch_add(1, Ordering::Relaxed);
                send(key_record(key, &leases))
            };
            let read = read.and_then(|()| reader.keys(&mut send_key));
            if let Err(error) = read {
                // There is no receiver if the import has failed.
                let _ = sender.send(Err(error));
            }
            let _ = end.send(());
        });
        let imported =
            offline::import_with_users(runtime, revision, users, records.into_iter(), disk, founder).await;
        // A panic of the thread ends the records early, which must not count as success.
        match ended.await {
            Ok(()) => imported,
            Err(_) => Err(StartError::Disk(io::Error::other("the thread that reads the snapshot panicked"))),
        }
    }
}

fn digest_of(parts: &[&[u8]]) -> u128 {
    let mut digest = Context::new(&SHA256);
    for part in parts {
        digest.update(part);
    }
    digest.finish().as_ref().iter().take(16).fold(0, |sum, byte| sum << 8 | u128::from(*byte))
}

fn lease_record(Lease { id, ttl }: Lease) -> Imported {
    Imported::Lease { id: id.cast_unsigned(), ttl_ms: ttl.unsigned_abs().saturating_mul(1_000) }
}

fn key_record(key: KeyValue, leases: &BTreeSet<i64>) -> Imported {
    let KeyValue { key, create_revision, mod_revision, version, value, lease } = key;
    Imported::Key {
        key: key.into(),
        value: value.into(),
        created: create_revision.unsigned_abs(),
        modified: mod_revision.unsigned_abs(),
        // The version 0 would be a removal.
        version: version.unsigned_abs().max(1),
        // Otherwise a later lease with this id would have a key that it does not know.
        lease: if leases.contains(&lease) { lease.cast_unsigned() } else { 0 },
    }
}

/// Number of records that are read ahead. Each may have 10 MiB.
const RECORDS_AHEAD: usize = 4;
/// Highest revision from which a cluster can continue. It makes the ids of leases of its revisions.
const REVISION_MAX: u64 = 1 << 50;
const CHECKSUM_REQUIRED: &str = "it has no checksum, so damage would go unnoticed. A file from `etcdctl snapshot save` \
                                 has one, unless it was cut short. To accept a copy of member/snap/db, add --skip-hash-check";
const NO_CHECKSUM: &str = "it has no checksum, like a copy of member/snap/db: only its structure was checked, \
                           and it may lack the last writes of its member";
const NO_AUTH_SETTING: &str = "an earlier version of this store saved it without users and roles, so the restored \
                               store is open to everyone";

#[cfg(test)]
mod tests {
    use kv_etcd_file::{Permission, Role, User, Writer};

    use super::*;

    fn open(fill: impl FnOnce(&mut Writer)) -> io::Result<Snapshot> {
        let mut writer = Writer::new(tempfile::tempfile().unwrap());
        fill(&mut writer);
        let mut file = tempfile::tempfile().unwrap();
        writer.finish(9, &mut file).unwrap();
        Snapshot::open(file, ChecksumArgs { skip_hash_check: false })
    }

    fn user(name: &[u8], password: &str, roles: &[&str]) -> User {
        let mut user = User::default();
        user.name = name.to_vec();
        user.password = password.into();
        user.roles = roles.iter().map(|role| role.as_bytes().to_vec()).collect();
        user
    }

    #[test]
    fn all_reasons_against_an_import_are_listed() {
        let refused = open(|writer| {
            for number in 0..7_u8 {
                let key = vec![b'a' + number; KEY_SIZE_MAX + 1];
                writer.key(&KeyValue { key, mod_revision: number.into(), ..KeyValue::default() }).unwrap();
            }
            writer.lease(Lease { id: 7, ttl: 0 });
        });
        let said = refused.unwrap_err().to_string();
        assert!(
            said.contains("or its value more than 10 MiB: aaaa") && said.contains(" and 2 others"),
            "{said}"
        );
        assert!(said.contains("a time to live that this store cannot keep: 7"), "{said}");
        assert!(said.starts_with("it is sound"), "{said}");
    }

    #[test]
    fn what_is_not_carried_over_is_named() {
        let snapshot = open(|writer| {
            let mut role = Role::default();
            role.name = "app".into();
            role.permissions = vec![Permission::default()];
            writer.role(&role);
            writer.user(&user(b"root", "", &["root"]));
            writer.user(&user(b"alice", "$1$md5", &["app", "gone"]));
            writer.user(&user(b"\xff", "", &["root"]));
            writer.auth(true, 1);
            writer
                .key(&KeyValue { key: "lock".into(), mod_revision: 2, lease: 7, ..KeyValue::default() })
                .unwrap();
        });
        let snapshot = snapshot.unwrap();
        assert_eq!((snapshot.revision, snapshot.users.is_on(), snapshot.users.user_count()), (9, true, 2));
        let expected = [
            "a key never expires, because its lease is not in the file: lock",
            "a role loses a permission for no keys, or for keys of more than 4 KiB: app",
            "a user is left out, because its name is not text of up to 128 bytes: \\xff",
            "a user loses a role that is left out or does not exist: alice",
            "a user needs a new password, because its hash is unknown or too costly: alice",
        ];
        assert_eq!(snapshot.notes, expected);
    }

    #[test]
    fn a_file_from_before_users_were_saved_is_not_restored_without_a_word() {
        assert_eq!(open(|_| {}).unwrap().notes, [NO_AUTH_SETTING]);
        assert!(open(|writer| writer.auth(false, 0)).unwrap().notes.is_empty());
    }

    #[test]
    fn a_store_that_needs_users_is_not_imported_without_root() {
        let refused = open(|writer| {
            writer.user(&user(b"root", "", &[]));
            writer.auth(true, 1);
        });
        assert!(refused.unwrap_err().to_string().contains("no user root with the role root"));
    }
}
