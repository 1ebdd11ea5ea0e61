//! Rules of the queue for a lock or an election, without I/O. The client and the HTTP port both follow them.
//!
//! Keys are those of etcd's clients: `NAME/<id of the candidate's lease in lowercase hexadecimal>`.

use bytes::Bytes;

use crate::api::{Attach, Condition, Item, KeyRange, Operation, Test, Transaction};

/// Names of one queue of candidates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidates {
    prefix: Bytes,
}

/// Identity of a candidate. A key that was removed and put again belongs to another candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidacy {
    /// Key of the candidate.
    pub key: Bytes,
    /// Create revision of the key, which is the fencing token.
    pub created: u64,
}

/// Position of a candidate in its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    /// It has the lock, or leads.
    First,
    /// It waits until this key is removed.
    After(Bytes),
    /// Its key was removed.
    Gone,
}

impl Candidates {
    /// Returns the names of the queue `name`.
    pub fn of(name: &[u8]) -> Self {
        Self { prefix: [name, b"/"].concat().into() }
    }

    /// Returns the range that has the keys of all candidates.
    pub fn keys(&self) -> KeyRange {
        KeyRange::of_prefix(self.prefix.clone())
    }

    /// Returns the key of the candidate with this lease.
    pub fn key(&self, lease: u64) -> Bytes {
        [self.prefix.as_ref(), format!("{lease:x}").as_bytes()].concat().into()
    }

    /// Returns the transaction that adds the candidate with this lease, unless its key exists.
    pub fn entry(&self, lease: u64, value: Bytes) -> Transaction {
        let put = Operation::put_with(self.key(lease), value, Attach::To(lease));
        Transaction::default().when(Condition::absent(self.key(lease))).then(put)
    }

    /// Removes the items that are not candidates, and sorts the others: the first one has the lowest create
    /// revision.
    pub fn in_order(&self, mut items: Vec<Item>) -> Vec<Item> {
        items.retain(|item| self.contains(item));
        items.sort_unstable_by(|a, b| (a.created, &a.key).cmp(&(b.created, &b.key)));
        items
    }

    /// Returns whether a key counts as a candidate.
    pub fn contains(&self, item: &Item) -> bool {
        item.key.strip_prefix(self.prefix.as_ref()).is_some_and(is_lease_id)
    }
}

impl Candidacy {
    /// Returns the condition that the key still exists since it was put.
    pub fn guard(&self) -> Condition {
        Condition::equal(self.key.clone(), Test::Created(self.created))
    }

    /// Returns the transaction that replaces the value, if the candidate is still in the queue.
    pub fn update(&self, value: Bytes, lease: Attach) -> Transaction {
        Transaction::default().when(self.guard()).then(Operation::put_with(self.key.clone(), value, lease))
    }

    /// Returns the transaction that removes the candidate, if it is still in the queue. Its lease continues.
    pub fn exit(&self) -> Transaction {
        Transaction::default().when(self.guard()).then(Operation::delete(self.key.clone()))
    }

    /// Returns the position among `candidates`, which are in order.
    pub fn position(&self, candidates: &[Item]) -> Position {
        match candidates.iter().position(|item| item.key == self.key && item.created == self.created) {
            Some(0) => Position::First,
            Some(own) => Position::After(candidates[own - 1].key.clone()),
            None => Position::Gone,
        }
    }
}

/// Returns whether a key belongs to a lock or an election: its name ends with the id of its own lease.
///
/// Only the candidate may change such a key. Without it, the next candidate leads while this one still works.
pub fn is_lock_key(key: &[u8], lease: Option<u64>) -> bool {
    lease.is_some_and(|lease| key.ends_with(format!("/{lease:x}").as_bytes()))
}

fn is_lease_id(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &'static str, created: u64) -> Item {
        Item { key: key.into(), value: None, created, modified: 99, version: 1, lease: None }
    }

    #[test]
    fn the_lowest_create_revision_is_first_and_other_keys_do_not_count() {
        let items = vec![
            item("jobs/1f", 9),
            item("jobs/2a", 7),
            item("jobs/3", 7),
            item("jobs/", 1),
            item("jobs/1F", 1),
            item("jobs/nightly", 1),
            item("jobs/nightly/1f", 1),
        ];
        let items = Candidates::of(b"jobs").in_order(items);
        assert_eq!(items, [item("jobs/2a", 7), item("jobs/3", 7), item("jobs/1f", 9)]);
        let position = |key: &'static str, created| Candidacy { key: key.into(), created }.position(&items);
        assert_eq!(position("jobs/2a", 7), Position::First);
        assert_eq!(position("jobs/1f", 9), Position::After("jobs/3".into()));
        assert_eq!(position("jobs/1f", 10), Position::Gone, "another one with the same key");
    }
}
