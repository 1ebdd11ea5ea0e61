//! Writer of a snapshot file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use prost::Message;
use ring::digest::{Context, SHA256};

use crate::bolt::{Bucket, Layout};
use crate::{
    AUTH, AUTH_ENABLED, AUTH_REVISION, COMPACTED, KEY, KeyValue, LEASE, Lease, META, ROLES, Role, USERS,
    User, revision_key,
};

/// Snapshot that is being written. Keys may come in any order: they wait in a file until all are known, and take
/// 24 bytes of memory each.
#[derive(Debug)]
pub struct Writer {
    spool: BufWriter<File>,
    /// Size of the spool in bytes.
    size: u64,
    /// Revision of each key, with the place and the size of its message in the spool.
    keys: Vec<(u64, u64, u32)>,
    leases: Vec<Lease>,
    /// Items of the other buckets, by the name of the bucket.
    items: BTreeMap<&'static [u8], Items>,
}

/// Keys and values of a bucket.
type Items = BTreeMap<Vec<u8>, Vec<u8>>;

impl Writer {
    /// Creates a writer that keeps the keys in the empty file `spool` for now.
    pub fn new(spool: File) -> Self {
        Self {
            spool: BufWriter::with_capacity(BUFFER_SIZE, spool),
            size: 0,
            keys: Vec::new(),
            leases: Vec::new(),
            items: BTreeMap::new(),
        }
    }

    /// Adds a key.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn key(&mut self, key: &KeyValue) -> io::Result<()> {
        let message = key.encode_to_vec();
        let size = u32::try_from(message.len()).map_err(io::Error::other)?;
        self.spool.write_all(&message)?;
        self.keys.push((key.mod_revision.unsigned_abs(), self.size, size));
        self.size += u64::from(size);
        Ok(())
    }

    /// Adds a lease.
    pub fn lease(&mut self, lease: Lease) {
        self.leases.push(lease);
    }

    /// Adds a user.
    pub fn user(&mut self, user: &User) {
        self.put(USERS, &user.name, user.encode_to_vec());
    }

    /// Adds a role.
    pub fn role(&mut self, role: &Role) {
        self.put(ROLES, &role.name, role.encode_to_vec());
    }

    /// Sets whether users must log in, and the number of changes that users and roles have had.
    pub fn auth(&mut self, is_on: bool, revision: u64) {
        self.put(AUTH, AUTH_ENABLED, vec![u8::from(is_on)]);
        // etcd takes 0 for a request without a user.
        self.put(AUTH, AUTH_REVISION, revision.max(1).to_be_bytes().to_vec());
    }

    fn put(&mut self, bucket: &'static [u8], key: &[u8], value: Vec<u8>) {
        self.items.entry(bucket).or_default().insert(key.to_vec(), value);
    }

    /// Writes the snapshot to `out`, with its checksum. Earlier revisions than `revision`, the present one, count as
    /// compacted.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn finish(mut self, revision: u64, out: &mut dyn Write) -> io::Result<()> {
        let compacted = revision_key(revision, 0);
        for key in COMPACTED {
            self.put(META, key, compacted.clone());
        }
        let Self { spool, mut keys, mut leases, items, .. } = self;
        let mut spool = spool.into_inner().map_err(io::IntoInnerError::into_error)?;
        spool.rewind()?;
        // Most keys have come in the order of their revisions, so most seeks stay within the buffer.
        let mut spool = BufReader::with_capacity(BUFFER_SIZE, spool);
        let mut position = 0;
        keys.sort_unstable();
        leases.sort_unstable_by_key(|lease| lease.id.to_be_bytes());
        let items_of = |name: &'static [u8]| items.get(name).into_iter().flatten();
        let sizes = |name: &'static [u8]| match name {
            KEY => keys.iter().map(|(_, _, size)| (compacted.len() as u32, *size)).collect(),
            LEASE => leases.iter().map(|lease| (8, lease.encoded_len() as u32)).collect(),
            _ => items_of(name).map(|(key, value)| (key.len() as u32, value.len() as u32)).collect(),
        };
        let buckets = BUCKETS.into_iter().map(|name| Bucket { name: name.to_vec(), sizes: sizes(name) });
        let layout = Layout::new(buckets.collect());

        let (mut last, mut number) = (0, 0);
        let keys = keys.iter().map(|(revision, place, size)| {
            number = if *revision == last { number + 1 } else { 0 };
            last = *revision;
            let mut message = vec![0; *size as usize];
            spool.seek_relative(place.cast_signed() - position)?;
            spool.read_exact(&mut message)?;
            position = place.cast_signed() + i64::from(*size);
            Ok((revision_key(*revision, number), message))
        });
        let leases = leases.iter().map(|lease| Ok((lease.id.to_be_bytes().to_vec(), lease.encode_to_vec())));
        let owned = |(key, value): (&Vec<u8>, &Vec<u8>)| Ok((key.clone(), value.clone()));
        let auth = [AUTH, ROLES, USERS].into_iter().flat_map(items_of).map(owned);
        // In the order of the buckets.
        let mut items = auth.chain(keys).chain(leases).chain(items_of(META).map(owned));
        let mut hashed = Hashed { out, hash: Context::new(&SHA256) };
        let mut next = || items.next().unwrap_or_else(|| Err(io::Error::other("an item is missing")));
        layout.write(&mut hashed, &mut next)?;
        let Hashed { out, hash } = hashed;
        out.write_all(hash.finish().as_ref())
    }
}

/// Output with the checksum of everything that was written.
struct Hashed<'a> {
    out: &'a mut dyn Write,
    hash: Context,
}

impl Write for Hashed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let size = self.out.write(bytes)?;
        self.hash.update(&bytes[..size]);
        Ok(size)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Number of bytes that are written to the spool, or read from it, at once.
const BUFFER_SIZE: usize = 32 * 1024;
/// Buckets that etcd expects, in the order of their names.
const BUCKETS: [&[u8]; 10] =
    [b"alarm", AUTH, ROLES, USERS, b"cluster", KEY, LEASE, b"members", b"members_removed", META];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reader;

    fn key(name: &str, revision: i64, value: &str) -> KeyValue {
        let (key, value) = (name.as_bytes().to_vec(), value.as_bytes().to_vec());
        KeyValue { key, create_revision: 2, mod_revision: revision, version: 3, value, lease: 7 }
    }

    #[test]
    fn what_is_written_is_read_in_the_order_of_revisions() {
        let mut writer = Writer::new(tempfile::tempfile().unwrap());
        let keys = [key("c", 9, "3"), key("a", 5, "1"), key("b", 5, &"2".repeat(100_000))];
        keys.iter().for_each(|key| writer.key(key).unwrap());
        writer.lease(Lease { id: 7, ttl: 60 });
        let mut file = tempfile::tempfile().unwrap();
        writer.finish(12, &mut file).unwrap();

        let (mut found, mut leases) = (Vec::new(), Vec::new());
        let mut reader = Reader::open(file.try_clone().unwrap()).unwrap();
        let mut add = |key| {
            found.push(key);
            Ok(())
        };
        assert_eq!(reader.keys(&mut add).unwrap(), 9);
        let mut add = |lease| {
            leases.push(lease);
            Ok(())
        };
        reader.leases(&mut add).unwrap();
        assert_eq!(
            (found, leases),
            ([1, 2, 0].map(|at| keys[at].clone()).to_vec(), vec![Lease { id: 7, ttl: 60 }])
        );
        assert!(!reader.has_auth().unwrap());

        file.seek(io::SeekFrom::Start(5_000)).unwrap();
        file.write_all(b"damaged").unwrap();
        assert!(Reader::open(file).unwrap_err().to_string().contains("checksum is wrong"));
    }
}
