//! Data folder of a stopped member of etcd 3.4 to 3.7. Nothing here writes to it.
//!
//! etcd answers a write once its write-ahead log (`log`) has it, and commits its database a little later. So the state of
//! a member is its database, and the entries after the index that the database names. `replay` applies these as etcd would
//! at its next start, with `request` for their form and `rights` for their permissions. `members` finds the cluster.
//!
//! All entries are applied, also those that are not known to be committed: another member may have answered them. If one
//! was not, its client has had no answer, and must expect either outcome.

mod key_set;
mod log;
mod member;
mod members;
mod replay;
mod request;
mod rights;
mod snap;
#[cfg(test)]
mod tests;

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use self::log::Log;
pub use self::member::Member;
use self::members::Roster;
pub use self::replay::CorruptAlarm;
use crate::reader::invalid;
use crate::{KEY, META, Reader};

/// Folder whose log has all that its database lacks.
#[derive(Debug)]
pub struct Folder {
    reader: Reader,
    log: Log,
    roster: Roster,
    /// Id of etcd's cluster.
    pub cluster: u64,
    /// Id of the folder's member.
    pub member: u64,
    /// Members, as far as this one knows.
    pub members: Vec<Member>,
    /// Term of the last entry.
    pub term: u64,
    /// Index of the last entry.
    pub index: u64,
    /// `etcdutl snapshot restore` has made the folder, and it has not served since.
    pub is_restored: bool,
}

impl Folder {
    /// Opens the `database` and reads the log in the folder `wal`. etcd cannot start on them until the result is dropped.
    ///
    /// # Errors
    /// `ResourceBusy` if etcd runs, `InvalidData` with a sentence if they are damaged or do not fit together, and
    /// otherwise the error of a file.
    pub fn open(database: &Path, wal: &Path) -> io::Result<Self> {
        let file = File::open(database)?;
        // A file system without locks cannot tell.
        if let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, "etcd still runs on it"));
        }
        let named = |error: io::Error| io::Error::new(error.kind(), format!("snap/db: {error}"));
        let mut reader = Reader::open(file).map_err(named)?;
        let applied = meta_number(&mut reader, b"consistent_index")?.unwrap_or(0);
        let applied_term = meta_number(&mut reader, b"term")?.unwrap_or(0);
        let log = Log::read(wal, applied)?;
        let roster = Roster::find(&mut reader, &log, &database.with_file_name("."), applied)?;
        Ok(Self {
            cluster: log.cluster,
            member: log.member,
            members: roster.members.values().cloned().collect(),
            roster,
            // etcd may apply an entry before its own log has it on disk.
            term: if applied > log.last.index { log.last.term.max(applied_term) } else { log.last.term },
            index: log.last.index.max(applied),
            is_restored: log.is_restored(),
            reader,
            log,
        })
    }

    /// Returns the ids of the members that etcd has removed.
    pub fn removed(&self) -> Vec<u64> {
        self.roster.removed.iter().copied().collect()
    }

    /// Returns those that may be voters beyond [`Folder::members`], given the members that the flags have `listed`.
    pub fn unconfirmed<'a>(&'a self, listed: &'a [Member]) -> Vec<&'a Member> {
        self.roster.unconfirmed(listed)
    }

    /// Returns the number of entries that the database lacks.
    pub fn lacking_count(&self) -> usize {
        self.log.tail.len()
    }

    /// Returns the state after the last entry.
    ///
    /// # Errors
    /// `InvalidData` if the database is damaged, and `Unsupported` if the effect of an entry is not certain.
    pub fn into_state(self) -> io::Result<Reader> {
        let Self { mut reader, log, .. } = self;
        reader.changes = replay::replay(&mut reader, &log.tail)?;
        Ok(reader)
    }
}

/// Returns a text that changes whenever etcd opens a database.
///
/// # Errors
/// As [`Reader::open`].
pub fn version(database: &Path) -> io::Result<String> {
    let [transaction, root, size] = Reader::open(File::open(database)?)?.database.version();
    Ok(format!("{transaction}-{root}-{size}"))
}

/// Returns a text that is the same for files with the same keys and the same end of the log, however they are laid out. It reads
/// all of them.
///
/// # Errors
/// As [`Folder::open`].
pub fn contents(database: &Path, wal: &Path) -> io::Result<String> {
    let Folder { mut reader, cluster, member, term, index, .. } = Folder::open(database, wal)?;
    let mut digest = 0;
    reader.database.each(KEY, &mut |key, value| {
        digest = crc32c::crc32c_append(crc32c::crc32c_append(digest, key), value);
        Ok(())
    })?;
    Ok(format!("{cluster:x}-{member:x}-{term}-{index}-{digest:08x}"))
}

/// Returns whether the log in the folder `wal` is as `etcdutl snapshot restore` leaves it.
pub fn is_restored(wal: &Path) -> bool {
    Log::read(wal, u64::MAX).is_ok_and(|log| log.is_restored())
}

fn meta_number(reader: &mut Reader, name: &[u8]) -> io::Result<Option<u64>> {
    let mut number = None;
    reader.database.each(META, &mut |key, value| {
        if key == name {
            number = Some(u64::from_be_bytes(value.try_into().map_err(|_| invalid("its index is damaged"))?));
        }
        Ok(())
    })?;
    Ok(number)
}
