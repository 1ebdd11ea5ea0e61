//! Reader of a snapshot file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use prost::Message;
use ring::digest::{Context, SHA256};

use crate::changes::Changes;
use crate::{
    AUTH, AUTH_ENABLED, AUTH_REVISION, COMPACTED, HASH_SIZE, KEY, KeyValue, LEASE, Lease, META, ROLES, Role,
    USERS, User, bolt,
};

/// Snapshot whose checksum is right, if it has one. It holds the names of all keys in memory while it reads them.
#[derive(Debug)]
pub struct Reader<F = File> {
    pub(crate) database: bolt::Reader<F>,
    has_checksum: bool,
    /// Laid over the keys and leases of a data folder.
    pub(crate) changes: Changes,
}

impl Reader {
    /// Opens a snapshot and compares its checksum, or opens a copy of etcd's database, which has none.
    ///
    /// # Errors
    /// `InvalidData` with a sentence if it is neither or is damaged; otherwise the error of the file.
    pub fn open(file: File) -> io::Result<Self> {
        Self::open_from(file)
    }
}

impl<F: Read + Seek> Reader<F> {
    /// As [`Reader::open`], for any input.
    ///
    /// # Errors
    /// As [`Reader::open`].
    pub fn open_from(mut file: F) -> io::Result<Self> {
        let size = file.seek(SeekFrom::End(0))?;
        let has_checksum = match size % SECTOR_SIZE {
            0 => false,
            HASH_SIZE => true,
            _ => return Err(invalid("it ends within a page, so it is damaged or incomplete")),
        };
        let database_size = size - size % SECTOR_SIZE;
        if has_checksum {
            compare_checksum(&mut file, database_size)?;
        }
        Ok(Self {
            database: bolt::Reader::open(file, database_size)?,
            has_checksum,
            changes: Changes::default(),
        })
    }

    /// Returns whether the file has a checksum. Without one, damage inside of a value goes unnoticed.
    pub fn has_checksum(&self) -> bool {
        self.has_checksum
    }

    /// Returns sentences about the entries of a folder's log whose effect had to be assumed.
    pub fn assumptions(&self) -> &[String] {
        &self.changes.assumptions
    }

    /// Returns whether users must log in.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read.
    pub fn has_auth(&mut self) -> io::Result<bool> {
        let mut is_on = false;
        let has_bucket = self.database.each(AUTH, &mut |key, value| {
            match (key, value) {
                (AUTH_ENABLED, [1]) => is_on = true,
                (AUTH_ENABLED, [0]) | (AUTH_REVISION, _) => {}
                // In a file without a checksum, a flipped bit must not open the store to everyone.
                _ => return Err(invalid("its setting of authentication is damaged")),
            }
            Ok(())
        })?;
        if !has_bucket && !self.has_checksum {
            return Err(invalid("its setting of authentication is missing"));
        }
        Ok(is_on)
    }

    /// Returns whether the file says anything about authentication. Those of etcd always do.
    ///
    /// # Errors
    /// As [`Reader::has_auth`].
    pub fn has_auth_setting(&mut self) -> io::Result<bool> {
        let mut has_item = false;
        self.database.each(AUTH, &mut |_, _| {
            has_item = true;
            Ok(())
        })?;
        Ok(has_item)
    }

    /// Returns the number that rises with each change of users and roles, or 0 if the file has none.
    ///
    /// # Errors
    /// As [`Reader::has_auth`].
    pub fn auth_revision(&mut self) -> io::Result<u64> {
        let mut revision = 0;
        self.database.each(AUTH, &mut |key, value| {
            if let (AUTH_REVISION, Ok(number)) = (key, value.try_into()) {
                revision = u64::from_be_bytes(number);
            }
            Ok(())
        })?;
        Ok(revision)
    }

    /// Calls `each` for all users, in the order of their names.
    ///
    /// # Errors
    /// As [`Reader::has_auth`], or the error of `each`.
    pub fn users(&mut self, each: &mut dyn FnMut(User) -> io::Result<()>) -> io::Result<()> {
        self.database.each(USERS, &mut |name, value| {
            let user: User = decode_small(value)?;
            if user.name != name {
                return Err(invalid("a user is damaged: it is stored under another name"));
            }
            each(user)
        })?;
        Ok(())
    }

    /// Calls `each` for all roles, in the order of their names.
    ///
    /// # Errors
    /// As [`Reader::has_auth`], or the error of `each`.
    pub fn roles(&mut self, each: &mut dyn FnMut(Role) -> io::Result<()>) -> io::Result<()> {
        self.database.each(ROLES, &mut |name, value| {
            let role: Role = decode_small(value)?;
            if role.name != name {
                return Err(invalid("a role is damaged: it is stored under another name"));
            }
            each(role)
        })?;
        Ok(())
    }

    /// Returns the last compacted revision, or 0. It may be above those of all keys.
    ///
    /// # Errors
    /// As [`Reader::has_auth`].
    pub fn compacted(&mut self) -> io::Result<u64> {
        let mut compacted = 0;
        self.database.each(META, &mut |key, value| {
            if COMPACTED.contains(&key) {
                compacted = compacted.max(revision_of(value)?);
            }
            Ok(())
        })?;
        Ok(compacted)
    }

    /// Calls `each` for all leases.
    ///
    /// # Errors
    /// As [`Reader::has_auth`], or the error of `each`.
    pub fn leases(&mut self, each: &mut dyn FnMut(Lease) -> io::Result<()>) -> io::Result<()> {
        self.database.each(LEASE, &mut |id, value| {
            let lease = Lease::decode(value).map_err(unreadable)?;
            if lease.id.to_be_bytes() != id {
                return Err(invalid("a lease is damaged: it is stored under another id"));
            }
            if self.changes.leases.contains_key(&lease.id) { Ok(()) } else { each(lease) }
        })?;
        self.changes.leases.values().flatten().copied().try_for_each(each)
    }

    /// Calls `each` for the newest version of each key that exists, in the order of their revisions. Returns the
    /// last revision.
    ///
    /// # Errors
    /// As [`Reader::has_auth`], or the error of `each`. `InvalidData` if there is no bucket of keys.
    pub fn keys(&mut self, each: &mut dyn FnMut(KeyValue) -> io::Result<()>) -> io::Result<u64> {
        let (mut newest, mut last) = (BTreeMap::new(), 0);
        let has_keys = self.database.each(KEY, &mut |change, value| {
            let revision = revision_of(change)?;
            last = last.max(revision);
            if is_bump(change, value) {
                return Ok(());
            }
            let KeyValue { key, mod_revision, .. } = KeyValue::decode(value).map_err(unreadable)?;
            match change.get(REVISION_SIZE..) {
                Some(b"") if u64::try_from(mod_revision) != Ok(revision) => {
                    return Err(invalid("a key is damaged: it is stored under another revision"));
                }
                Some(b"") => drop(newest.insert(key, change.to_vec())),
                Some(b"t") => drop(newest.remove(&key)),
                _ => return Err(invalid("a revision has an unknown form")),
            }
            Ok(())
        })?;
        if !has_keys {
            return Err(invalid("it has no keys of etcd 3"));
        }
        newest.retain(|key, _| !self.changes.keys.contains_key(key));
        let mut changes: Vec<_> = newest.into_values().collect();
        changes.sort_unstable();
        let mut changes = changes.into_iter().peekable();
        self.database.each(KEY, &mut |change, value| match changes.next_if(|next| next == change) {
            Some(_) => each(KeyValue::decode(value).map_err(unreadable)?),
            None => Ok(()),
        })?;
        let mut later: Vec<&KeyValue> = self.changes.keys.values().flatten().collect();
        later.sort_by_key(|key| key.mod_revision);
        later.into_iter().cloned().try_for_each(each)?;
        Ok(last.max(self.changes.revision))
    }
}

/// Compares the checksum that follows the first `size` bytes of `file`.
fn compare_checksum(file: &mut (impl Read + Seek), size: u64) -> io::Result<()> {
    file.rewind()?;
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 1 << 16];
    let mut left = size;
    while left > 0 {
        let length = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        file.read_exact(&mut buffer[..length])?;
        hash.update(&buffer[..length]);
        left -= length as u64;
    }
    let mut expected = [0; HASH_SIZE as usize];
    file.read_exact(&mut expected)?;
    if hash.finish().as_ref() != expected {
        return Err(invalid("its checksum is wrong, so it is damaged or incomplete"));
    }
    Ok(())
}

/// Returns the revision with which a key in the bucket `key` begins.
fn revision_of(change: &[u8]) -> io::Result<u64> {
    let revision = change.first_chunk().ok_or_else(|| invalid("a revision is too short"))?;
    Ok(u64::from_be_bytes(*revision))
}

/// Returns whether an item of the bucket `key` is the one with which `etcdutl snapshot restore --bump-revision` raises the
/// revision. It is the first change of its revision, has no key, and outlasts compactions.
fn is_bump(change: &[u8], value: &[u8]) -> bool {
    value.is_empty() && change.len() == REVISION_SIZE && change.ends_with(&[0; 8])
}

/// Decodes a message with lists, whose items can take thirty times as much memory as they have bytes.
fn decode_small<M: Message + Default>(value: &[u8]) -> io::Result<M> {
    if value.len() > SMALL_SIZE_MAX {
        let what = "it has a user or a role of more than 4 MiB, which is too large to be read";
        return Err(io::Error::new(io::ErrorKind::Unsupported, what));
    }
    M::decode(value).map_err(unreadable)
}

pub(crate) fn unreadable(error: prost::DecodeError) -> io::Error {
    invalid(&format!("an item cannot be read: {error}"))
}

pub(crate) fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// A database has whole sectors, so the rest shows whether a checksum follows it.
const SECTOR_SIZE: u64 = 512;
/// Size of a revision in bytes, without the mark of a removal.
const REVISION_SIZE: usize = 17;
/// Maximum size of a user or a role in bytes.
const SMALL_SIZE_MAX: usize = 4 << 20;
