//! States of the keys at consecutive revisions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kv_http::testing::message::KeyValue;

/// Changes of one revision, by key. `None` stands for a removal.
pub type Changes = BTreeMap<Bytes, Option<KeyValue>>;

/// State at one revision, and all changes up to a later one.
#[derive(Clone, Debug)]
pub struct Timeline {
    first: i64,
    last: i64,
    /// Changes by revision. Revisions that changed other keys are missing.
    changes: BTreeMap<i64, Changes>,
    /// The same by key and revision, with the state at `first`.
    versions: BTreeMap<Bytes, BTreeMap<i64, Option<KeyValue>>>,
}

impl Timeline {
    /// Creates a timeline that begins with `keys` at `revision`.
    pub fn new(revision: i64, keys: impl IntoIterator<Item = KeyValue>) -> Self {
        let version = |kv: KeyValue| (kv.key.clone(), BTreeMap::from([(revision, Some(kv))]));
        let versions = keys.into_iter().map(version).collect();
        Self { first: revision, last: revision, changes: BTreeMap::new(), versions }
    }

    /// Adds the change of a key.
    pub fn change(&mut self, revision: i64, key: Bytes, state: Option<KeyValue>) {
        self.versions.entry(key.clone()).or_default().insert(revision, state.clone());
        self.changes.entry(revision).or_default().insert(key, state);
        self.reach(revision);
    }

    /// Notes that all changes up to `revision` were added.
    pub fn reach(&mut self, revision: i64) {
        self.last = self.last.max(revision);
    }

    /// Returns the first revision whose state is known.
    pub fn first(&self) -> i64 {
        self.first
    }

    /// Returns the last revision whose state is known.
    pub fn last(&self) -> i64 {
        self.last
    }

    /// Returns the revisions in a range that changed keys, with their changes.
    pub(super) fn changes(&self, revisions: RangeInclusive<i64>) -> impl Iterator<Item = (i64, &Changes)> {
        let changes = self.changes.range(revisions.start()..).map(|(revision, changes)| (*revision, changes));
        changes.take_while(move |(revision, _)| revisions.contains(revision))
    }

    /// Returns the changes of one revision.
    pub(super) fn changes_at(&self, revision: i64) -> Changes {
        self.changes.get(&revision).cloned().unwrap_or_default()
    }

    /// Returns a key as it was at `revision`.
    pub(super) fn get(&self, revision: i64, key: &[u8]) -> Option<&KeyValue> {
        self.versions.get(key)?.range(..=revision).next_back()?.1.as_ref()
    }

    /// Returns the keys in a range as they were at `revision`, ascending.
    pub(super) fn range(&self, revision: i64, key: &Bytes, range_end: &[u8]) -> Vec<&KeyValue> {
        let names = self.versions.range(key.clone()..).map(|(name, _)| name);
        let names = names.take_while(|name| is_in_range(name, key, range_end));
        names.filter_map(|name| self.get(revision, name)).collect()
    }

    /// Returns the keys that a lease had at `revision`.
    pub(super) fn keys_of(&self, revision: i64, lease: i64) -> impl Iterator<Item = &Bytes> {
        let is_attached = move |key: &&Bytes| self.get(revision, key).is_some_and(|kv| kv.lease == lease);
        self.versions.keys().filter(is_attached)
    }
}

/// Returns whether `name` is in the range from `key` to `range_end`. Without an end, the range has only `key`.
pub fn is_in_range(name: &[u8], key: &[u8], range_end: &[u8]) -> bool {
    if range_end.is_empty() { name == key } else { key <= name && name < range_end }
}
