//! Import of a snapshot file of etcd.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::mpsc;

use kv_client::api::{CHANGED_KEYS_MAX, KEY_SIZE_MAX, TTL_MS_MAX, TTL_MS_MIN, VALUE_SIZE_MAX};
use kv_etcd_file::{KeyValue, Lease, Reader};
use kv_server::offline::{self, Imported, revision_for_lease};
use kv_server::server::StartError;
use raft_node::disk::Disk;
use raft_node::offline::{Founded, Founder};
use rpc_core::runtime::Runtime;
use tokio::sync::oneshot;

use crate::exit::Exit;

/// Snapshot of etcd that this store can hold.
#[derive(Debug)]
pub(super) struct Snapshot {
    reader: Reader,
    /// Revision above which the new cluster begins.
    revision: u64,
}

impl Snapshot {
    /// Reads a whole snapshot, and checks it against the limits of this store. `name` is for errors.
    pub(super) fn open(file: File, name: &Path) -> Result<Self, Exit> {
        Self::check(file).map_err(|error| Exit::File { file: name.to_owned(), error })
    }

    fn check(file: File) -> io::Result<Self> {
        let mut reader = Reader::open(file)?;
        let (mut problems, mut keys_of_leases) = (Problems::default(), BTreeMap::<i64, usize>::new());
        if reader.has_auth()? {
            let what = "it has authentication on, and users and roles are not taken over: run `etcdctl auth disable` before the snapshot";
            problems.add(what, String::new);
        }
        let mut least_revision = 0;
        reader.leases(&mut |Lease { id, ttl }| {
            let ttl_ms = u64::try_from(ttl).unwrap_or_default().saturating_mul(1_000);
            if !(TTL_MS_MIN..=TTL_MS_MAX).contains(&ttl_ms) || id <= 0 {
                problems.add("a lease has an id or a time to live that this store cannot keep", || {
                    format!("{id:x}")
                });
            }
            least_revision = least_revision.max(revision_for_lease(id.unsigned_abs()));
            keys_of_leases.insert(id, 0);
            Ok(())
        })?;
        let revision = reader.keys(&mut |key| {
            if key.key.len() > KEY_SIZE_MAX || key.value.len() > VALUE_SIZE_MAX {
                let name = || key.key.escape_ascii().to_string();
                problems.add("a key has more than 4 KiB, or its value more than 2 MiB", name);
            }
            if key.lease != 0 {
                *keys_of_leases.entry(key.lease).or_default() += 1;
            }
            Ok(())
        })?;
        for (lease, _) in keys_of_leases.into_iter().filter(|(_, count)| *count > CHANGED_KEYS_MAX) {
            problems.add("a lease has more than 4,096 keys", || format!("{lease:x}"));
        }
        problems.result()?;
        Ok(Self { reader, revision: revision.max(least_revision) })
    }

    /// Makes `disk` that of the first member of a new cluster with these keys and leases.
    pub(super) async fn import(
        self,
        runtime: &Runtime,
        disk: &Disk,
        founder: &Founder,
    ) -> Result<Founded, StartError> {
        let Self { mut reader, revision } = self;
        // The file is read on a thread of its own, a few records ahead.
        let (sender, records) = mpsc::sync_channel(RECORDS_AHEAD);
        let (end, ended) = oneshot::channel();
        runtime.spawn_thread("etcd snapshot", async move {
            let send = |record| sender.send(Ok(record)).map_err(|_| io::ErrorKind::BrokenPipe.into());
            let read = reader.leases(&mut |lease| send(lease_record(lease)));
            let read = read.and_then(|()| reader.keys(&mut |key| send(key_record(key))));
            if let Err(error) = read {
                // There is no receiver if the import has failed.
                let _ = sender.send(Err(error));
            }
            let _ = end.send(());
        });
        let imported = offline::import(runtime, revision, records.into_iter(), disk, founder).await;
        // A panic of the thread ends the records early, which must not count as success.
        match ended.await {
            Ok(()) => imported,
            Err(_) => Err(StartError::Disk(io::Error::other("the thread that reads the snapshot panicked"))),
        }
    }
}

fn lease_record(Lease { id, ttl }: Lease) -> Imported {
    Imported::Lease { id: id.unsigned_abs(), ttl_ms: ttl.unsigned_abs() * 1_000 }
}

fn key_record(key: KeyValue) -> Imported {
    let KeyValue { key, create_revision, mod_revision, version, value, lease } = key;
    Imported::Key {
        key: key.into(),
        value: value.into(),
        created: create_revision.unsigned_abs(),
        modified: mod_revision.unsigned_abs(),
        version: version.unsigned_abs(),
        lease: lease.unsigned_abs(),
    }
}

/// Reasons why a snapshot cannot be imported, with the number of items and the names of the first ones.
#[derive(Debug, Default)]
struct Problems(BTreeMap<&'static str, (usize, Vec<String>)>);

impl Problems {
    fn add(&mut self, what: &'static str, name: impl FnOnce() -> String) {
        let (count, names) = self.0.entry(what).or_default();
        *count += 1;
        if names.len() < NAMES_MAX {
            names.push(name());
        }
    }

    fn result(self) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let lines = self.0.into_iter().map(|(what, (count, names))| match names.join(", ") {
            names if names.is_empty() => format!("\n  {what}"),
            names if count > NAMES_MAX => format!("\n  {what}: {names} and {} others", count - NAMES_MAX),
            names => format!("\n  {what}: {names}"),
        });
        let what = format!("nothing was written, because:{}", lines.collect::<String>());
        Err(io::Error::new(io::ErrorKind::InvalidInput, what))
    }
}

/// Number of records that are read ahead. Each may have 2 MiB.
const RECORDS_AHEAD: usize = 4;
/// Number of names in an error.
const NAMES_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;

    use kv_etcd_file::Writer;

    use super::*;

    #[test]
    fn all_reasons_against_an_import_are_listed() {
        let folder = tempfile::tempdir().unwrap();
        let (spool, path) = (tempfile::tempfile().unwrap(), folder.path().join("snapshot"));
        let mut writer = Writer::new(spool);
        for number in 0..7_u8 {
            let (key, value) = (vec![b'a' + number; KEY_SIZE_MAX + 1], vec![number]);
            let key = KeyValue { key, value, mod_revision: number.into(), ..KeyValue::default() };
            writer.key(&key).unwrap();
        }
        writer.lease(Lease { id: 7, ttl: 0 });
        writer.finish(9, &mut File::create(&path).unwrap()).unwrap();
        let said = Snapshot::open(File::open(&path).unwrap(), &path).unwrap_err().to_string();
        assert!(
            said.contains("or its value more than 2 MiB: aaaa") && said.contains(" and 2 others"),
            "{said}"
        );
        assert!(said.contains("a time to live that this store cannot keep: 7"), "{said}");
        OpenOptions::new().write(true).open(&path).unwrap().set_len(5_000).unwrap();
        let said = Snapshot::open(File::open(&path).unwrap(), &path).unwrap_err().to_string();
        assert!(said.contains("has no checksum at its end"), "{said}");
    }
}
