//! Range requests: which pages to read, and what the answer is. This module has no I/O.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kv_client::api::{
    At, Consistency, Item, KeyRange, PAGE_COUNT_MAX, PAGE_KEYS_MAX, ReadReply, ReadRequest, Wanted,
};

use crate::etcd::message::range_request::{SortOrder, SortTarget};
use crate::etcd::message::{RangeRequest, RangeResponse, ResponseHeader};
use crate::etcd::wire::convert::{int, key_range, known, or_zero};
use crate::etcd::wire::fault::Fault;
use crate::memory::limits::COLLECTED_SIZE_MAX;

/// Parsed range request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Query {
    pub(crate) keys: KeyRange,
    /// Maximum number of keys; `u64::MAX` if there is none.
    pub(crate) limit: u64,
    /// Revision whose state is read; `None` for the present one.
    pub(crate) revision: Option<u64>,
    order: SortOrder,
    target: SortTarget,
    consistency: Consistency,
    keys_only: bool,
    count_only: bool,
    modified: RangeInclusive<u64>,
    created: RangeInclusive<u64>,
    /// Ranges in which the keys must be (`true`) or not be (`false`).
    within: Option<(Vec<KeyRange>, bool)>,
}

impl TryFrom<RangeRequest> for Query {
    type Error = Fault;

    fn try_from(request: RangeRequest) -> Result<Self, Fault> {
        let between = |min, max| or_zero(min)..=if max > 0 { or_zero(max) } else { u64::MAX };
        // The store returns keys in ascending order. Another field is sorted even without an order.
        let target = known(request.sort_target)?;
        let order = match (target, known(request.sort_order)?) {
            (SortTarget::Key, SortOrder::Ascend) => SortOrder::None,
            (SortTarget::Key, order) => order,
            (_, SortOrder::None) => SortOrder::Ascend,
            (_, order) => order,
        };
        Ok(Self {
            keys: key_range(request.key, request.range_end)?,
            limit: if request.limit > 0 { or_zero(request.limit) } else { u64::MAX },
            revision: Some(or_zero(request.revision)).filter(|revision| *revision > 0),
            order,
            target,
            consistency: if request.serializable { Consistency::Stale } else { Consistency::Linearizable },
            keys_only: request.keys_only,
            count_only: request.count_only,
            modified: between(request.min_mod_revision, request.max_mod_revision),
            created: between(request.min_create_revision, request.max_create_revision),
            within: None,
        })
    }
}

impl Query {
    /// Creates a request for all keys in a range.
    pub(crate) fn all(keys: KeyRange) -> Self {
        Self {
            keys,
            limit: u64::MAX,
            revision: None,
            order: SortOrder::None,
            target: SortTarget::Key,
            consistency: Consistency::Linearizable,
            keys_only: false,
            count_only: false,
            modified: 0..=u64::MAX,
            created: 0..=u64::MAX,
            within: None,
        }
    }

    /// Returns a request for those keys that are in one of the ranges, or for the others.
    pub(crate) fn within(&self, ranges: &[KeyRange], is_within: bool) -> Self {
        Self { within: Some((ranges.to_vec(), is_within)), ..self.clone() }
    }

    /// Returns whether the answer has the keys in the order in which they are read.
    pub(crate) fn is_plain(&self) -> bool {
        self.order == SortOrder::None
            && self.modified == (0..=u64::MAX)
            && self.created == (0..=u64::MAX)
            && self.within.is_none()
    }

    fn compare(&self, a: &Item, b: &Item) -> Ordering {
        let order = match self.target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.created.cmp(&b.created),
            SortTarget::Mod => a.modified.cmp(&b.modified),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        let order = if self.order == SortOrder::Descend { order.reverse() } else { order };
        order.then_with(|| a.key.cmp(&b.key))
    }
}

/// Progress of a range request. All pages belong to one revision.
///
/// Send what [`Scan::next`] returns, and pass each answer to [`Scan::take`], until there is no next request.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    query: Query,
    /// Revision of all pages, once it is known.
    at: Option<At>,
    /// First key that was not read yet; `None` at the end.
    next: Option<Bytes>,
    items: Vec<Item>,
    /// Number of keys in the range that were read or counted.
    count: u64,
    /// Number of those that pass the filters, without those that were only counted.
    matched: u64,
}

impl Scan {
    /// Begins a request.
    pub(crate) fn new(query: Query) -> Self {
        let at = query.revision.map(|revision| At { cluster: None, revision });
        let next = Some(query.keys.from.clone());
        Self { query, at, next, items: Vec::new(), count: 0, matched: 0 }
    }

    /// Begins a request for the state at a revision.
    pub(crate) fn at(query: Query, revision: u64) -> Self {
        Self::new(Query { revision: Some(revision), ..query })
    }

    /// Returns the next page to read; `None` if the answer is complete.
    pub(crate) fn next(&self) -> Option<ReadRequest> {
        let from = self.next.clone()?;
        let missing =
            if self.query.is_plain() { self.query.limit.saturating_sub(self.matched) } else { u64::MAX };
        let (counts, is_filtered) = (self.query.count_only, self.query.within.is_some());
        let what = if counts && !is_filtered || missing == 0 {
            Wanted::Count
        } else if counts || self.query.keys_only && self.query.target != SortTarget::Value {
            Wanted::Keys
        } else {
            Wanted::Values
        };
        let limit = match what {
            Wanted::Count => PAGE_COUNT_MAX,
            Wanted::Keys | Wanted::Values => missing.min(PAGE_KEYS_MAX.into()) as u32,
        };
        let keys = KeyRange { from, to: self.query.keys.to.clone() };
        Some(ReadRequest { keys, at: self.at, limit, what, consistency: self.query.consistency })
    }

    /// Adds the answer to the last request.
    ///
    /// # Errors
    /// Fails if too much would have to be collected.
    pub(crate) fn take(&mut self, reply: ReadReply) -> Result<(), Fault> {
        self.at = Some(At { cluster: Some(reply.cluster), revision: reply.revision });
        self.next = reply.next;
        self.add(reply.items, reply.count)
    }

    /// Adds the first page, as a transaction has read it.
    ///
    /// # Errors
    /// As [`Scan::take`].
    pub(crate) fn take_first(&mut self, items: Vec<Item>, more: bool) -> Result<(), Fault> {
        self.next = match items.last() {
            _ if !more => None,
            Some(last) => Some([last.key.as_ref(), &[0]].concat().into()),
            // The results before this one have taken all the room of the answer.
            None => self.next.take(),
        };
        let count = items.len() as u64;
        self.add(items, count)
    }

    fn add(&mut self, mut items: Vec<Item>, mut count: u64) -> Result<(), Fault> {
        if let Some((ranges, is_within)) = &self.query.within {
            items.retain(|item| ranges.iter().any(|range| range.contains(&item.key)) == *is_within);
            count = items.len() as u64;
        }
        self.count += count;
        if self.query.count_only {
            return Ok(());
        }
        let query = &self.query;
        let passes =
            |item: &Item| query.modified.contains(&item.modified) && query.created.contains(&item.created);
        let before = self.items.len();
        self.items.extend(items.into_iter().filter(passes));
        self.matched += (self.items.len() - before) as u64;
        if !query.is_plain() {
            self.sort();
        }
        if self.size() > COLLECTED_SIZE_MAX {
            return Err(Fault::invalid(format!(
                "etcdserver: the answer is larger than {COLLECTED_SIZE_MAX} bytes; set a limit"
            )));
        }
        Ok(())
    }

    /// Adds the keys of a request for other keys of the same range. Both are complete.
    pub(crate) fn join(&mut self, other: Self) {
        self.count += other.count;
        self.matched += other.matched;
        self.items.extend(other.items);
        self.sort();
    }

    /// Sorts the keys, and drops those that are not in the answer.
    fn sort(&mut self) {
        self.items.sort_by(|a, b| self.query.compare(a, b));
        self.items.truncate(usize::try_from(self.query.limit).unwrap_or(usize::MAX));
    }

    /// Returns the size of the collected keys and values in bytes.
    pub(crate) fn size(&self) -> usize {
        let size = |item: &Item| item.key.len() + item.value.as_ref().map_or(0, Bytes::len);
        self.items.iter().map(size).sum()
    }

    /// Returns whether the collected keys can be sent before the others are read.
    pub(crate) fn is_plain(&self) -> bool {
        self.query.is_plain()
    }

    pub(crate) fn requested_revision(&self) -> Option<u64> {
        self.query.revision
    }

    /// Returns the revision that was read; 0 before the first answer.
    pub(crate) fn revision(&self) -> u64 {
        self.at.map_or(0, |at| at.revision)
    }

    /// Removes the keys that were collected so far.
    pub(crate) fn drain(&mut self) -> Vec<Item> {
        let mut items = std::mem::take(&mut self.items);
        if self.query.keys_only {
            items.iter_mut().for_each(|item| item.value = None);
        }
        items
    }

    /// Returns the answer, with the keys that were not drained.
    pub(crate) fn response(mut self, header: Option<ResponseHeader>) -> RangeResponse {
        let in_range = if self.query.is_plain() { self.count } else { self.matched };
        RangeResponse {
            header,
            kvs: self.drain().into_iter().map(Into::into).collect(),
            more: !self.query.count_only && in_range > self.query.limit,
            count: int(self.count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &str, created: u64, modified: u64) -> Item {
        let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), Some(Bytes::from_static(b"v")));
        Item { key, value, created, modified, version: 1, lease: None }
    }

    fn reply(items: Vec<Item>, next: Option<&'static str>) -> ReadReply {
        let count = items.len() as u64;
        let (next, age) = (next.map(Into::into), kv_client::api::Age::Linearizable);
        ReadReply { items, count, next, revision: 9, cluster: 5, age, leader: None }
    }

    fn scan(json: &str) -> Scan {
        let request: RangeRequest = serde_json::from_str(json).unwrap();
        Scan::new(request.try_into().unwrap())
    }

    fn keys(response: &RangeResponse) -> Vec<&[u8]> {
        response.kvs.iter().map(|kv| kv.key.as_ref()).collect()
    }

    #[test]
    fn pages_belong_to_one_revision() {
        let mut scan = scan(r#"{"key":"YQ==","range_end":"Yg=="}"#);
        let first = scan.next().unwrap();
        assert_eq!((first.at, first.limit, first.what), (None, PAGE_KEYS_MAX, Wanted::Values));
        scan.take(reply(vec![item("a1", 1, 1)], Some("a2"))).unwrap();
        let second = scan.next().unwrap();
        assert_eq!(second.keys, KeyRange { from: "a2".into(), to: Some("b".into()) });
        assert_eq!(second.at, Some(At { cluster: Some(5), revision: 9 }));
        scan.take(reply(vec![item("a2", 2, 2)], None)).unwrap();
        assert_eq!(scan.next(), None);
        let response = scan.response(None);
        assert_eq!((keys(&response), response.more, response.count), (vec![&b"a1"[..], b"a2"], false, 2));
    }

    #[test]
    fn a_limited_answer_counts_the_rest() {
        let mut scan = scan(r#"{"key":"YQ==","range_end":"AA==","limit":"1"}"#);
        assert_eq!(scan.next().unwrap().limit, 1);
        scan.take(reply(vec![item("a", 1, 1)], Some("b"))).unwrap();
        let remaining = scan.next().unwrap();
        assert_eq!((remaining.what, remaining.keys.from.as_ref()), (Wanted::Count, &b"b"[..]));
        scan.take(ReadReply { count: 41, ..reply(Vec::new(), None) }).unwrap();
        let response = scan.response(None);
        assert_eq!((response.kvs.len(), response.more, response.count), (1, true, 42));
    }

    #[test]
    fn filters_and_orders_see_all_keys() {
        let items = || vec![item("a", 1, 8), item("b", 5, 5), item("c", 3, 6), item("d", 4, 4)];
        for (options, expected, more) in [
            (r#""sort_order":"DESCEND""#, "dcba", false),
            (r#""sort_order":"DESCEND","limit":3"#, "dcb", true),
            (r#""sort_target":"CREATE""#, "acdb", false),
            (r#""sort_target":2,"sort_order":2,"limit":1"#, "b", true),
            (r#""sort_target":"CREATE","sort_order":"DESCEND","limit":1,"max_create_revision":4"#, "d", true),
            (r#""min_mod_revision":5,"max_mod_revision":6"#, "bc", false),
            (r#""min_create_revision":"3","limit":2"#, "bc", true),
            (r#""min_create_revision":"3","limit":3"#, "bcd", false),
        ] {
            let mut scan = scan(&format!(r#"{{"key":"YQ==","range_end":"AA==",{options}}}"#));
            let [first, second] = [items()[..2].to_vec(), items()[2..].to_vec()];
            scan.take(reply(first, Some("c"))).unwrap();
            scan.take(reply(second, None)).unwrap();
            let response = scan.response(None);
            let expected: Vec<_> = expected.as_bytes().chunks(1).collect();
            assert_eq!((keys(&response), response.more), (expected, more), "{options}");
            assert_eq!(response.count, 4, "{options}: the count ignores filters and limits");
        }
    }

    #[test]
    fn keys_only_and_count_only_leave_out_values() {
        let mut scan_keys = scan(r#"{"key":"YQ==","keysOnly":true}"#);
        assert_eq!(scan_keys.next().unwrap().what, Wanted::Keys);
        scan_keys.take(reply(vec![item("a", 1, 1)], None)).unwrap();
        assert_eq!(scan_keys.response(None).kvs[0].value, Bytes::new());
        let mut count = scan(r#"{"key":"YQ==","count_only":true,"limit":1}"#);
        assert_eq!(count.next().unwrap().what, Wanted::Count);
        count.take(ReadReply { count: 7, ..reply(Vec::new(), None) }).unwrap();
        let response = count.response(None);
        assert_eq!((response.kvs.len(), response.more, response.count), (0, false, 7));
    }

    #[test]
    fn an_answer_that_must_be_collected_has_a_limited_size() {
        let large = Item { value: Some(vec![0; COLLECTED_SIZE_MAX].into()), ..item("a", 1, 1) };
        let error = scan(r#"{"key":"YQ=="}"#).take(reply(vec![large], None)).unwrap_err();
        assert!(error.message.contains("larger than 8388608 bytes"), "{}", error.message);
    }
}
