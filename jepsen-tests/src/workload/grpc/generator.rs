//! Draws ranges, puts, deletes and transactions that etcd accepts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_http::testing::message::compare::{CompareResult, CompareTarget};
use kv_http::testing::message::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
};
use rpc_core::random::SeededRandom;

/// Source of the requests of one client.
pub(super) struct Generator {
    random: SeededRandom,
    /// Number of the client and of its values so far. Together, they make each value unique.
    client: u64,
    values: u64,
    /// Keys in use, ascending.
    keys: Vec<Bytes>,
    /// Last state that the client saw of each. Comparisons with it often hold.
    seen: BTreeMap<Bytes, KeyValue>,
}

/// Indexes of the keys that a branch has not written yet. etcd refuses a transaction that may write a key twice.
type Unwritten = BTreeSet<usize>;

impl Generator {
    pub(super) fn new(random: SeededRandom, client: u64) -> Self {
        Self { random, client, values: 0, keys: Vec::new(), seen: BTreeMap::new() }
    }

    /// Draws a request about `keys`. `past` is the revision for a read of the history.
    pub(super) fn request(&mut self, keys: Vec<Bytes>, past: i64) -> RequestOp {
        self.seen.retain(|key, _| keys.contains(key));
        let mut unwritten: Unwritten = (0..keys.len()).collect();
        self.keys = keys;
        match self.random.below(100) {
            0..18 => range(self.range()),
            18..22 => range(RangeRequest { serializable: true, ..self.range() }),
            22..29 => range(RangeRequest { revision: past, ..self.range() }),
            29..42 => self.read_only_txn(false),
            42..45 => self.read_only_txn(true),
            45..62 => self.put(&mut unwritten),
            62..68 => self.delete(&mut unwritten),
            _ => self.txn(&mut unwritten, 1),
        }
    }

    /// Remembers the keys in an answer.
    pub(super) fn see(&mut self, response: &ResponseOp) {
        for kv in response.response_range.iter().flat_map(|range| &range.kvs) {
            self.seen.insert(kv.key.clone(), kv.clone());
        }
        for inner in response.response_txn.iter().flat_map(|txn| &txn.responses) {
            self.see(inner);
        }
    }

    fn range(&mut self) -> RangeRequest {
        let (key, range_end) = self.some_keys();
        let mut range = RangeRequest { key, range_end, ..RangeRequest::default() };
        match self.random.below(10) {
            0 => range.limit = self.random.between(1, 3).cast_signed(),
            1 => range.keys_only = true,
            2 => range.count_only = true,
            _ => {}
        }
        range
    }

    /// Draws a put of one of the `unwritten` keys, or a range if there is none.
    fn put(&mut self, unwritten: &mut Unwritten) -> RequestOp {
        let Some(index) = self.take(unwritten) else { return range(self.range()) };
        let ignore_value = self.one_in(8);
        put(PutRequest {
            key: self.keys[index].clone(),
            value: if ignore_value { Bytes::new() } else { self.value() },
            lease: 0,
            prev_kv: self.one_in(2),
            ignore_value,
            ignore_lease: self.one_in(20),
        })
    }

    /// Draws a delete of adjacent `unwritten` keys, or a range if there is none.
    fn delete(&mut self, unwritten: &mut Unwritten) -> RequestOp {
        let Some(first) = self.take(unwritten) else { return range(self.range()) };
        let mut last = first;
        while !self.one_in(3) && unwritten.remove(&(last + 1)) {
            last += 1;
        }
        let (key, range_end) = self.span(first, last);
        let delete = DeleteRangeRequest { key, range_end, prev_kv: self.one_in(2) };
        RequestOp { request_delete_range: Some(delete), ..RequestOp::default() }
    }

    fn read_only_txn(&mut self, serializable: bool) -> RequestOp {
        let compare = self.comparisons();
        let mut reads = || (0..2).map(|_| range(RangeRequest { serializable, ..self.range() })).collect();
        txn(TxnRequest { compare, success: reads(), failure: reads() })
    }

    fn txn(&mut self, unwritten: &mut Unwritten, level: u32) -> RequestOp {
        let compare = self.comparisons();
        let mut otherwise = unwritten.clone();
        let count = self.random.between(1, 4);
        let success = (0..count).map(|_| self.op(unwritten, level)).collect();
        let count = self.random.below(3);
        let failure = (0..count).map(|_| self.op(&mut otherwise, level)).collect();
        unwritten.retain(|index| otherwise.contains(index));
        txn(TxnRequest { compare, success, failure })
    }

    fn op(&mut self, unwritten: &mut Unwritten, level: u32) -> RequestOp {
        match self.random.below(10) {
            0..4 => self.put(unwritten),
            4 => self.delete(unwritten),
            5..7 if level < LEVELS_MAX => self.txn(unwritten, level + 1),
            _ => range(self.range()),
        }
    }

    fn comparisons(&mut self) -> Vec<Compare> {
        let count = [0, 1, 1, 1, 2][self.random.below(5) as usize];
        (0..count).map(|_| self.comparison()).collect()
    }

    fn comparison(&mut self) -> Compare {
        let (key, mut range_end) = self.some_keys();
        if !self.one_in(3) {
            range_end.clear();
        }
        let seen = self.seen.get(&key).cloned().unwrap_or_default();
        let mut compare = Compare { key, range_end, ..Compare::default() };
        compare.set_result(RELATIONS[self.random.below(RELATIONS.len() as u64) as usize]);
        compare.set_target(TARGETS[self.random.below(TARGETS.len() as u64) as usize]);
        match compare.target() {
            CompareTarget::Version => compare.version = seen.version,
            CompareTarget::Create => compare.create_revision = seen.create_revision,
            CompareTarget::Mod => compare.mod_revision = seen.mod_revision,
            CompareTarget::Value => compare.value = seen.value,
            CompareTarget::Lease => compare.lease = seen.lease,
        }
        compare
    }

    /// Draws one key, or a range of several.
    fn some_keys(&mut self) -> (Bytes, Bytes) {
        let count = self.keys.len() as u64;
        let first = self.random.below(count);
        let last = first + self.random.below(count - first);
        if self.one_in(3) {
            self.span(0, self.keys.len() - 1)
        } else {
            self.span(first as usize, last as usize)
        }
    }

    /// Returns key and end of the range from one key to another, inclusive.
    fn span(&self, first: usize, last: usize) -> (Bytes, Bytes) {
        let range_end =
            if first == last { Bytes::new() } else { [&self.keys[last][..], &[0]].concat().into() };
        (self.keys[first].clone(), range_end)
    }

    /// Removes a random one of the `unwritten` keys.
    fn take(&mut self, unwritten: &mut Unwritten) -> Option<usize> {
        let index = *self.random.pick(&Vec::from_iter(unwritten.iter().copied()))?;
        unwritten.take(&index)
    }

    fn value(&mut self) -> Bytes {
        self.values += 1;
        let mut value = format!("{}.{}", self.client, self.values).into_bytes();
        if self.one_in(16) {
            value.resize(value.len() + self.random.below(PADDING_MAX) as usize, b'-');
        }
        value.into()
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }
}

pub(super) fn range(request: RangeRequest) -> RequestOp {
    RequestOp { request_range: Some(request), ..RequestOp::default() }
}

pub(super) fn put(request: PutRequest) -> RequestOp {
    RequestOp { request_put: Some(request), ..RequestOp::default() }
}

pub(super) fn txn(request: TxnRequest) -> RequestOp {
    RequestOp { request_txn: Some(request), ..RequestOp::default() }
}

const RELATIONS: [CompareResult; 5] = [
    CompareResult::Equal,
    CompareResult::Equal,
    CompareResult::NotEqual,
    CompareResult::Greater,
    CompareResult::Less,
];
const TARGETS: [CompareTarget; 5] = [
    CompareTarget::Version,
    CompareTarget::Create,
    CompareTarget::Mod,
    CompareTarget::Value,
    CompareTarget::Lease,
];
/// Maximum depth of transactions.
const LEVELS_MAX: u32 = 3;
/// Maximum padding of a value, in bytes. Large values fill the buffers for a watcher that does not read.
const PADDING_MAX: u64 = 20_000;
