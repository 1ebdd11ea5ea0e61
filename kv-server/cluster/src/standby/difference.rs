//! Comparison of a page of the source's keys with this cluster's.

use std::io;

use bytes::Bytes;
use kv_server_machine::keys::PLAIN_SIZE_FULL;
use kv_server_machine::record::replay::version_of;
use kv_server_machine::record::{KeyVersion, Record};
use kv_server_machine::standby::KeyTotals;
use kv_server_machine::{HUGE_VALUE_SIZE_MAX, KEY_SIZE_MAX, keys};
use raft_node::machine::VersionsRead;

use crate::standby::source::{KeyPage, PAGE_KEYS_MAX};

/// Key that differs.
pub(super) enum Difference {
    /// Only the source has it.
    Missing(KeyVersion),
    /// The source has this version, and this cluster has another one.
    Changed(KeyVersion),
    /// Only this cluster has it.
    Extra(Bytes),
}

impl Difference {
    /// Returns its key, and the record that makes this cluster equal to the source.
    pub(super) fn into_record(self) -> (Bytes, Record) {
        match self {
            Self::Missing(key) | Self::Changed(key) => (key.key.clone(), Record::Key(key)),
            Self::Extra(key) => (key.clone(), Record::Deleted(key)),
        }
    }
}

/// Result for the keys before `next`.
pub(super) struct Compared {
    pub(super) differences: Vec<Difference>,
    /// Keys of the source among them.
    pub(super) passed: KeyTotals,
    /// `None` after the last key.
    pub(super) next: Option<Bytes>,
}

/// Compares the page that begins at `from` with the keys at `revision`. It ends early if this cluster has many more.
pub(super) fn compare(
    rows: &dyn VersionsRead,
    revision: u64,
    from: &[u8],
    page: &KeyPage,
) -> io::Result<Compared> {
    let (own, own_next) =
        keys::range(rows, from, page.next.as_deref(), revision, 2 * PAGE_KEYS_MAX, PLAIN_SIZE_FULL)?;
    let next = own_next.or_else(|| page.next.clone());
    let mut own = own.into_iter().peekable();
    let mut differences = Vec::new();
    let mut passed = KeyTotals::default();
    for theirs in page.keys.iter().take_while(|it| next.as_ref().is_none_or(|next| it.key < *next)).cloned() {
        passed.add(&theirs.key);
        while let Some(extra) = own.next_if(|own| own.key < theirs.key) {
            differences.push(Difference::Extra(extra.key));
        }
        match own.next_if(|own| own.key == theirs.key) {
            None => differences.push(Difference::Missing(theirs)),
            Some(own) if own.version == version_of(&theirs) && own.value(rows)? == theirs.value => {}
            Some(_) => differences.push(Difference::Changed(theirs)),
        }
    }
    differences.extend(own.map(|extra| Difference::Extra(extra.key)));
    Ok(Compared { differences, passed, next })
}

/// Returns why this store cannot hold a key, if it cannot.
pub(super) fn misfit(key: &KeyVersion) -> Option<String> {
    if !(1..=KEY_SIZE_MAX).contains(&key.key.len()) {
        return Some(format!("a key has {} bytes, and the limit is {KEY_SIZE_MAX}", key.key.len()));
    }
    let size = key.value.len();
    (size > HUGE_VALUE_SIZE_MAX)
        .then(|| format!("a value has {size} bytes, and the limit is {HUGE_VALUE_SIZE_MAX}"))
}
