//! Transaction in a log entry: a command of format 6, since format level 7.
//!
//! ```text
//! command  = 6 | txn
//! txn      = count | compare ... | count | op ... | count | op ...        success, then failure
//! compare  = keys | relation u8 | target | checked                        relation: 0 =, 1 !=, 2 <, 3 >
//! target   = 0 version | 1 created | 2 modified | 3 bytes | 4 lease       numbers in two's complement
//! checked  = 0 | 1 revision | 2 revision failing-key
//! op       = 0 keys revision                                              range; revision 0 is the present one
//!          | 1 flags key [lease] [value]                                  put; flags: 1 previous, 2 lease, 4 value
//!          | 2 previous u8 | keys                                         delete
//!          | 3 txn
//! keys     = 0 key | 1 from | 2 from to                                   one key, no end, or both bounds
//! ```
//! Numbers have seven bits per byte, the lowest first. Byte strings follow their length. The limit, order and filters
//! of a range affect only its answer, and are not stored. Decoded keys and values share the memory of the entry, so
//! the journal finds a value there and does not write it again.

use bytes::{Buf, Bytes};
use kv_client_protocol::api::{KeyRange, Relation};

use crate::txn::{Checked, Compare, Delete, Op, PARTS_MAX, Put, Range, Target, Txn, is_one_key};

/// First byte of the command. Those from 3 to 5 begin its sender.
const FORMAT: u8 = 6;
/// Maximum depth of nested transactions.
const DEPTH_MAX: usize = 64;

const PREVIOUS: u8 = 1;
const HAS_LEASE: u8 = 2;
const HAS_VALUE: u8 = 4;

/// Returns the command for a transaction, after the bytes `head`.
pub fn encode(head: &[u8], txn: &Txn) -> Bytes {
    let mut encoder = Encoder(Vec::with_capacity(head.len() + txn.size() + 256));
    encoder.0.extend_from_slice(head);
    encoder.byte(FORMAT);
    encoder.txn(txn);
    encoder.0.into()
}

/// Returns the transaction in a command, or `None` if the command is malformed or has too many parts.
pub(crate) fn decode(command: &Bytes) -> Option<Txn> {
    if command.first() != Some(&FORMAT) {
        return None;
    }
    let mut decoder = Decoder { rest: command.slice(1..), parts_left: PARTS_MAX };
    let txn = decoder.txn(0)?;
    decoder.rest.is_empty().then_some(txn)
}

struct Encoder(Vec<u8>);

impl Encoder {
    fn txn(&mut self, txn: &Txn) {
        self.list(&txn.compare, Self::compare);
        self.list(&txn.success, Self::op);
        self.list(&txn.failure, Self::op);
    }

    fn list<T>(&mut self, items: &[T], encode: fn(&mut Self, &T)) {
        self.number(items.len() as u64);
        for item in items {
            encode(self, item);
        }
    }

    fn compare(&mut self, compare: &Compare) {
        self.keys(&compare.keys);
        self.byte(match compare.relation {
            Relation::Equal => 0,
            Relation::NotEqual => 1,
            Relation::Less => 2,
            Relation::Greater => 3,
        });
        match &compare.target {
            Target::Version(number) => self.byte(0).number(number.cast_unsigned()),
            Target::Created(number) => self.byte(1).number(number.cast_unsigned()),
            Target::Modified(number) => self.byte(2).number(number.cast_unsigned()),
            Target::Value(value) => self.byte(3).bytes(value),
            Target::Lease(number) => self.byte(4).number(number.cast_unsigned()),
        };
        match &compare.checked {
            None => self.byte(0),
            Some(Checked { revision, failing: None }) => self.byte(1).number(*revision),
            Some(Checked { revision, failing: Some(key) }) => self.byte(2).number(*revision).bytes(key),
        };
    }

    fn op(&mut self, op: &Op) {
        match op {
            Op::Range(range) => {
                self.byte(0).keys(&range.keys).number(range.revision.unwrap_or(0));
            }
            Op::Put(put) => self.byte(1).put(put),
            Op::Delete(delete) => {
                self.byte(2).byte(delete.previous.into()).keys(&delete.keys);
            }
            Op::Txn(nested) => self.byte(3).txn(nested),
        }
    }

    fn put(&mut self, put: &Put) {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        self.byte(
            flag(put.previous, PREVIOUS)
                | flag(put.lease.is_some(), HAS_LEASE)
                | flag(put.value.is_some(), HAS_VALUE),
        );
        self.bytes(&put.key);
        if let Some(lease) = put.lease {
            self.number(lease);
        }
        if let Some(value) = &put.value {
            self.bytes(value);
        }
    }

    fn keys(&mut self, keys: &KeyRange) -> &mut Self {
        match &keys.to {
            _ if is_one_key(keys) => self.byte(0).bytes(&keys.from),
            None => self.byte(1).bytes(&keys.from),
            Some(to) => self.byte(2).bytes(&keys.from).bytes(to),
        }
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    fn number(&mut self, mut number: u64) -> &mut Self {
        while number >= 0x80 {
            self.byte(number as u8 | 0x80);
            number >>= 7;
        }
        self.byte(number as u8)
    }

    fn byte(&mut self, byte: u8) -> &mut Self {
        self.0.push(byte);
        self
    }
}

struct Decoder {
    rest: Bytes,
    /// Number of comparisons and operations that may still follow.
    parts_left: usize,
}

impl Decoder {
    fn txn(&mut self, depth: usize) -> Option<Txn> {
        if depth > DEPTH_MAX {
            return None;
        }
        let compare = self.list(Self::compare)?;
        let success = self.list(|decoder| decoder.op(depth))?;
        let failure = self.list(|decoder| decoder.op(depth))?;
        Some(Txn { compare, success, failure })
    }

    fn list<T>(&mut self, decode: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = usize::try_from(self.number()?).ok()?;
        self.parts_left = self.parts_left.checked_sub(count)?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(decode(self)?);
        }
        Some(items)
    }

    fn compare(&mut self) -> Option<Compare> {
        let keys = self.keys()?;
        let relation = match self.byte()? {
            0 => Relation::Equal,
            1 => Relation::NotEqual,
            2 => Relation::Less,
            3 => Relation::Greater,
            _ => return None,
        };
        let target = match self.byte()? {
            0 => Target::Version(self.number()?.cast_signed()),
            1 => Target::Created(self.number()?.cast_signed()),
            2 => Target::Modified(self.number()?.cast_signed()),
            3 => Target::Value(self.bytes()?),
            4 => Target::Lease(self.number()?.cast_signed()),
            _ => return None,
        };
        let checked = match self.byte()? {
            0 => None,
            1 => Some(Checked { revision: self.number()?, failing: None }),
            2 => Some(Checked { revision: self.number()?, failing: Some(self.bytes()?) }),
            _ => return None,
        };
        Some(Compare { keys, relation, target, checked })
    }

    fn op(&mut self, depth: usize) -> Option<Op> {
        Some(match self.byte()? {
            0 => {
                let range = Range::of(self.keys()?);
                let revision = Some(self.number()?).filter(|revision| *revision != 0);
                Op::Range(Range { revision, ..range })
            }
            1 => Op::Put(self.put()?),
            2 => Op::Delete(Delete { previous: self.byte()? != 0, keys: self.keys()? }),
            3 => Op::Txn(self.txn(depth + 1)?),
            _ => return None,
        })
    }

    fn put(&mut self) -> Option<Put> {
        let flags = self.byte().filter(|flags| flags & !(PREVIOUS | HAS_LEASE | HAS_VALUE) == 0)?;
        let key = self.bytes()?;
        let lease = if flags & HAS_LEASE == 0 { None } else { Some(self.number()?) };
        let value = if flags & HAS_VALUE == 0 { None } else { Some(self.bytes()?) };
        Some(Put { key, value, lease, previous: flags & PREVIOUS != 0 })
    }

    fn keys(&mut self) -> Option<KeyRange> {
        match self.byte()? {
            0 => Some(KeyRange::of_key(self.bytes()?)),
            1 => Some(KeyRange { from: self.bytes()?, to: None }),
            2 => Some(KeyRange { from: self.bytes()?, to: Some(self.bytes()?) }),
            _ => None,
        }
    }

    fn bytes(&mut self) -> Option<Bytes> {
        let size = usize::try_from(self.number()?).ok().filter(|size| *size <= self.rest.len())?;
        Some(self.rest.split_to(size))
    }

    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.try_get_u8().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_all_kinds() -> Txn {
        let compare = |keys, relation, target, checked| Compare { keys, relation, target, checked };
        let checked = |failing| Some(Checked { revision: 300, failing });
        let from = KeyRange { from: "a".into(), to: None };
        let nested = Txn {
            compare: vec![
                compare(KeyRange::of_key("a"), Relation::Less, Target::Version(1), None),
                compare(KeyRange::of_key("a"), Relation::Greater, Target::Created(2), None),
                compare(KeyRange::of_key("a"), Relation::Equal, Target::Lease(-1), None),
            ],
            success: vec![Op::Put(Put { key: "k".into(), ..Put::default() })],
            failure: vec![Op::Range(Range { revision: Some(9), ..Range::of(from.clone()) })],
        };
        let put = Put { key: "k".into(), value: Some("value".into()), lease: Some(5), previous: true };
        Txn {
            compare: vec![
                compare(from, Relation::Equal, Target::Modified(7), checked(None)),
                compare(
                    KeyRange::of_prefix("a"),
                    Relation::NotEqual,
                    Target::Value("v".into()),
                    checked(Some("ab".into())),
                ),
            ],
            success: vec![Op::Put(put), Op::Delete(Delete { keys: KeyRange::of_key("d"), previous: true })],
            failure: vec![Op::Txn(nested)],
        }
    }

    #[test]
    fn the_format_is_pinned() {
        let expected = [
            &b"\x06\x02"[..],
            b"\x01\x01a\x00\x02\x07\x01\xac\x02",
            b"\x02\x01a\x01b\x01\x03\x01v\x02\xac\x02\x02ab",
            b"\x02\x01\x07\x01k\x05\x05value\x02\x01\x00\x01d",
            b"\x01\x03\x03\x00\x01a\x02\x00\x01\x00\x00\x01a\x03\x01\x02\x00",
            b"\x00\x01a\x00\x04\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00",
            b"\x01\x01\x00\x01k\x01\x00\x01\x01a\x09",
        ];
        let command = encode(&[], &of_all_kinds());
        assert_eq!(command, expected.concat());
        assert_eq!(decode(&command), Some(of_all_kinds()));
    }

    #[test]
    fn a_value_shares_the_memory_of_its_command() {
        let command = encode(&[], &of_all_kinds());
        let Op::Put(put) = decode(&command).unwrap().success.remove(0) else { panic!("not a put") };
        assert!(command.as_ptr_range().contains(&put.value.unwrap().as_ptr()));
    }

    #[test]
    fn malformed_and_excessive_commands_are_not_decoded() {
        let command = encode(&[], &of_all_kinds());
        for size in 0..command.len() {
            assert_eq!(decode(&command.slice(..size)), None, "{size} bytes");
        }
        assert_eq!(decode(&[&command[..], b"\0"].concat().into()), None);
        let deep = (0..=DEPTH_MAX).fold(Txn::default(), |inner, _| Txn::of(Op::Txn(inner)));
        let long = Txn { success: vec![Op::Txn(Txn::default()); PARTS_MAX + 1], ..Txn::default() };
        for txn in [deep, long] {
            assert!(decode(&encode(&[], &txn)).is_none());
        }
    }
}
