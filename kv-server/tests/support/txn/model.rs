//! etcd's transactions on a map in memory, and random ones for it.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_client::api::{Item, KeyRange, Relation, Wanted};
use kv_server_machine::txn::{Compare, Delete, Op, Order, Put, Range, SortBy, Target, Txn};
use kv_server_node::types::Error;
use kv_server_node::types::txn::TxnError;
use rpc_core::random::SeededRandom;

/// Result of an operation with all its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Whole {
    Range { revision: u64, keys: Vec<Item>, count: u64, more: bool },
    Put { revision: u64, previous: Vec<Item> },
    Delete { revision: u64, count: u64, previous: Vec<Item> },
    Txn { held: bool, results: Vec<Self> },
}

pub(crate) type Keys = BTreeMap<Bytes, Item>;

/// Store with all its states.
pub(crate) struct Model {
    states: BTreeMap<u64, Keys>,
    /// The only lease that exists.
    lease: u64,
}

impl Model {
    pub(crate) fn new(revision: u64, lease: u64) -> Self {
        Self { states: BTreeMap::from([(revision, Keys::new())]), lease }
    }

    pub(crate) fn revision(&self) -> u64 {
        *self.states.last_key_value().unwrap().0
    }

    pub(crate) fn perform(&mut self, txn: &Txn) -> Result<Whole, TxnError> {
        let mut revision = self.revision();
        let mut keys = self.states[&revision].clone();
        let result = self.branch(txn, &mut keys, &mut revision)?;
        self.states.insert(revision, keys);
        Ok(result)
    }

    pub(crate) fn branch(&self, txn: &Txn, keys: &mut Keys, revision: &mut u64) -> Result<Whole, TxnError> {
        let before = &self.states[&self.revision()];
        let held = txn.compare.iter().all(|compare| holds(compare, before));
        let results =
            txn.branch(held).iter().map(|op| self.op(op, keys, revision)).collect::<Result<_, _>>()?;
        Ok(Whole::Txn { held, results })
    }

    pub(crate) fn op(&self, op: &Op, keys: &mut Keys, revision: &mut u64) -> Result<Whole, TxnError> {
        let next = self.revision() + 1;
        Ok(match op {
            Op::Range(range) => match range.revision {
                None => read(range, keys, *revision),
                Some(at) => read(range, self.states.get(&at).ok_or(TxnError::FutureRevision)?, *revision),
            },
            Op::Put(put) => {
                if let Some(lease) = put.lease.filter(|lease| ![0, self.lease].contains(lease)) {
                    return Err(Error::LeaseNotFound(lease).into());
                }
                let kept = || self.states[&self.revision()].get(&put.key).ok_or(TxnError::KeyNotFound);
                let replaced = keys.get(&put.key);
                let item = Item {
                    key: put.key.clone(),
                    value: if put.value.is_some() { put.value.clone() } else { kept()?.value.clone() },
                    created: replaced.map_or(next, |item| item.created),
                    modified: next,
                    version: replaced.map_or(1, |item| item.version + 1),
                    lease: if put.lease.is_some() { put.lease.filter(|it| *it != 0) } else { kept()?.lease },
                };
                *revision = next;
                let previous = keys.insert(put.key.clone(), item).filter(|_| put.previous);
                Whole::Put { revision: next, previous: previous.into_iter().collect() }
            }
            Op::Delete(delete) => {
                let removed = within(&delete.keys, keys);
                keys.retain(|key, _| !delete.keys.contains(key));
                if !removed.is_empty() {
                    *revision = next;
                }
                let count = removed.len() as u64;
                let previous = if delete.previous { removed } else { Vec::new() };
                Whole::Delete { revision: *revision, count, previous }
            }
            Op::Txn(nested) => self.branch(nested, keys, revision)?,
        })
    }
}

fn within(range: &KeyRange, keys: &Keys) -> Vec<Item> {
    keys.values().filter(|item| range.contains(&item.key)).cloned().collect()
}

fn holds(compare: &Compare, keys: &Keys) -> bool {
    let mut items = within(&compare.keys, keys);
    if items.is_empty() {
        items.push(Item { key: Bytes::new(), value: None, created: 0, modified: 0, version: 0, lease: None });
    }
    items.iter().all(|item| {
        let order = match (&compare.target, &item.value) {
            (Target::Version(number), _) => item.version.cast_signed().cmp(number),
            (Target::Created(number), _) => item.created.cast_signed().cmp(number),
            (Target::Modified(number), _) => item.modified.cast_signed().cmp(number),
            (Target::Lease(number), _) => item.lease.unwrap_or(0).cast_signed().cmp(number),
            (Target::Value(expected), Some(value)) => value.cmp(expected),
            (Target::Value(_), None) => return false,
        };
        match compare.relation {
            Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Less => order.is_lt(),
            Relation::Greater => order.is_gt(),
        }
    })
}

fn read(range: &Range, keys: &Keys, revision: u64) -> Whole {
    let mut items = within(&range.keys, keys);
    let count = items.len() as u64;
    items.truncate(range.order.map_or(usize::MAX, |order| order.among as usize));
    items.retain(|item| {
        range.wanted != Wanted::Count
            && range.modified.contains(&item.modified.cast_signed())
            && range.created.contains(&item.created.cast_signed())
    });
    if let Some(Order { by, descending, .. }) = range.order {
        items.sort_by(|a, b| {
            let (a, b) = if descending { (b, a) } else { (a, b) };
            match by {
                SortBy::Key => a.key.cmp(&b.key),
                SortBy::Version => a.version.cmp(&b.version),
                SortBy::Created => a.created.cmp(&b.created),
                SortBy::Modified => a.modified.cmp(&b.modified),
                SortBy::Value => a.value.cmp(&b.value),
            }
        });
    }
    let more = items.len() as u64 > range.limit;
    items.truncate(range.limit as usize);
    for item in &mut items {
        item.value.take_if(|_| range.wanted == Wanted::Keys);
    }
    Whole::Range { revision, keys: items, count, more }
}

/// Source of transactions on a few keys.
pub(crate) struct Generator {
    pub(crate) random: SeededRandom,
    /// Revisions that the store has had, and the next one.
    pub(crate) revisions: std::ops::RangeInclusive<u64>,
    pub(crate) lease: u64,
    /// Keys that the present transaction puts.
    pub(crate) put: Vec<Bytes>,
}

impl Generator {
    pub(crate) fn txn(&mut self, depth: u32) -> Txn {
        let compare = (0..self.below(3)).map(|_| self.compare()).collect();
        let success = (0..self.below(7)).map(|_| self.op(depth)).collect();
        let failure = (0..self.below(5)).map(|_| self.op(depth)).collect();
        Txn { compare, success, failure }
    }

    pub(crate) fn op(&mut self, depth: u32) -> Op {
        let key = self.key();
        match self.below(12) {
            0..=4 if !self.put.contains(&key) => {
                self.put.push(key.clone());
                let value = self.value();
                let value = (self.below(12) > 0).then_some(value);
                let lease = match self.below(40) {
                    0 => Some(7),
                    1..4 => None,
                    4..12 => Some(self.lease),
                    _ => Some(0),
                };
                Op::Put(Put { key, value, lease, previous: self.below(2) == 0 })
            }
            5 => Op::Delete(Delete { keys: self.keys(), previous: self.below(2) == 0 }),
            6 if depth < 3 => Op::Txn(self.txn(depth + 1)),
            _ => Op::Range(self.range()),
        }
    }

    pub(crate) fn range(&mut self) -> Range {
        let by = self.pick([SortBy::Key, SortBy::Version, SortBy::Created, SortBy::Modified, SortBy::Value]);
        let order = Order { by, descending: self.below(2) == 0, among: self.pick([u64::MAX, u64::MAX, 4]) };
        let revision = self.revision();
        let all = 0..=i64::MAX;
        Range {
            keys: self.keys(),
            revision: (self.below(5) == 0).then(|| self.revision().cast_unsigned()),
            wanted: self.pick([Wanted::Values, Wanted::Values, Wanted::Keys, Wanted::Count]),
            limit: self.pick([u64::MAX, u64::MAX, 1, 5]),
            order: self.pick([None, Some(order)]),
            modified: self.pick([all.clone(), all.clone(), revision..=i64::MAX]),
            created: self.pick([all.clone(), all, 0..=revision]),
            serializable: false,
        }
    }

    pub(crate) fn compare(&mut self) -> Compare {
        let targets = [
            Target::Version(self.below(3).cast_signed()),
            Target::Created(self.revision()),
            Target::Modified(self.revision()),
            Target::Modified(-1),
            Target::Value(self.value()),
            Target::Lease(self.lease.cast_signed()),
        ];
        let relation = self.pick([Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]);
        Compare { keys: self.keys(), relation, target: self.pick(targets), checked: None }
    }

    pub(crate) fn keys(&mut self) -> KeyRange {
        let (from, to) = (self.key(), self.key());
        match self.below(4) {
            0 => KeyRange::of_key(from),
            1 => KeyRange { from, to: None },
            _ => KeyRange { from: from.clone().min(to.clone()), to: Some(from.max(to)) },
        }
    }

    pub(crate) fn key(&mut self) -> Bytes {
        vec![b'a' + self.below(20) as u8].into()
    }

    /// Returns a value. A few of the large ones fill a page, or the window of a sort.
    pub(crate) fn value(&mut self) -> Bytes {
        vec![self.below(4) as u8; self.pick([0, 1, 1, 200, 90_000])].into()
    }

    /// Returns one of the last revisions, or the next one.
    pub(crate) fn revision(&mut self) -> i64 {
        (self.revisions.end().saturating_sub(self.below(12))).max(*self.revisions.start()).cast_signed()
    }

    pub(crate) fn pick<T: Clone, const N: usize>(&mut self, options: [T; N]) -> T {
        options[self.below(N as u64) as usize].clone()
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }
}
