//! Digest of the changes that take no revision: those of users, roles and leases.

use std::hash::Hasher;
use std::io;
use std::ops::ControlFlow;

use raft_node::machine::VersionsRead;
use siphasher::sip::SipHasher13;

use crate::lease::{self, Lease};
use crate::record::Record;
use crate::{CLASS_AUTH, CLASS_LEASE, CLASS_USER_KEY};

/// Hashes the records that a backup has of these rows. They have no ends of leases or tokens, so renewals change nothing,
/// and a state that was restored from a backup has the digest of its source. Nodes of different versions compare the result.
pub(crate) fn digest(rows: &dyn VersionsRead) -> io::Result<u64> {
    let mut hasher = SipHasher13::new();
    let mut add = |record: Record| {
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        hasher.write(&encoded);
        Ok(ControlFlow::Continue(()))
    };
    rows.scan(&[CLASS_LEASE], Some(&[CLASS_LEASE + 1]), &mut |key, row| {
        add(Lease::decode(row)?.record(lease::number(&key, 1)?))
    })?;
    rows.scan(&[CLASS_AUTH], Some(&[CLASS_USER_KEY + 1]), &mut |row, value| {
        add(Record::Access { row, value: Some(value) })
    })?;
    Ok(hasher.finish())
}
