//! The encoding of the protocol is fixed: a change of these bytes requires a new [`PROTOCOL`].

use bytes::Bytes;
use rpc_core::rpc::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;

fn hex(value: &impl Serialize) -> String {
    codec::encode(value).unwrap().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn survives<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: T) {
    assert_eq!(codec::decode::<T>(&codec::encode(&value).unwrap()), Ok(value));
}

fn write(op: WriteOp) -> WriteRequest {
    WriteRequest { cluster: u128::MAX, session: 7, sequence: 3, floor: 2, op }
}

#[test]
fn the_bytes_of_a_write_are_fixed() {
    let put = write(WriteOp::Put { key: "k".into(), value: "v".into() });
    assert_eq!(
        hex(&put),
        "a56163c250ffffffffffffffffffffffffffffffff617307617103616602616fa16170a2616b416b61764176"
    );
    let txn = WriteOp::Txn(Txn::default().when("a", Expect::Revision(7)).put("b", "v").delete("c"));
    assert_eq!(hex(&txn), "a16174a2616981824161a16172076163828241624176824163f6");
    let range = RangeRequest {
        keys: KeyRange::of_prefix("a"),
        limit: 9,
        values: true,
        consistency: Consistency::Linearizable,
    };
    assert_eq!(hex(&range), "a4616ba26166416161744162616e096176f56163616c");
    let watch = WatchRequest { keys: KeyRange::default(), after: 9, wait_ms: 750 };
    assert_eq!(hex(&watch), "a3616ba26166406174f661720961771902ee");
    assert_eq!(hex(&WriteReply::Committed { revision: 9, existed: true }), "a16163a26172096178f5");
    assert_eq!(hex(&KvError::NotLeader { leader: None }), "a1616ca1616cf6");
    assert_eq!(hex(&KvError::Unknown), "6175");
}

#[test]
fn every_shape_survives_the_wire() {
    let (key, value) = (Bytes::from_static(b"\xff\x00"), Bytes::from(vec![7; 5_000]));
    survives(write(WriteOp::Delete { key: key.clone() }));
    for expect in [Expect::Absent, Expect::Revision(u64::MAX), Expect::Value(value.clone())] {
        survives(write(WriteOp::Cas { key: key.clone(), expect, value: value.clone() }));
    }
    survives(Resolved::Settled(WriteReply::ConditionFailed {
        revision: 1,
        mod_revision: None,
        number: Some(1),
    }));
    survives(Resolved::Settled(WriteReply::RolledBack { revision: 1 }));
    survives(Resolved::Unknowable(Unknowable::ForeignCluster));
    for age in [Age::Linearizable, Age::AtMostMs(5), Age::Unbounded] {
        let value = Some(Versioned { value: value.clone(), mod_revision: 4 });
        survives(GetReply {
            value,
            revision: 5,
            age,
            leader: Some(Hint { id: 1, address: "a:1".to_owned() }),
        });
    }
    let entries = vec![
        Entry { key: key.clone(), value: Some(value), mod_revision: 4 },
        Entry { key, value: None, mod_revision: 5 },
    ];
    let next = Some(Bytes::from_static(b"n"));
    survives(RangeReply { entries, next, revision: 5, age: Age::Unbounded, leader: None });
    let changes = vec![KeyChange { key: Bytes::from_static(b"n"), value: None, revision: 6 }];
    survives(WatchReply { changes, revision: 7 });
    survives(KvError::Compacted { after: 5 });
    survives(KvError::TooLarge { what: Limited::Value, size: 2, max: 1 });
    survives(KvError::ForeignCluster { cluster: 5 });
    survives(ChangeError::Refused(KvError::NoQuorum));
    survives(MemberChange::Lead { id: None });
}

/// Bytes encoded as an array of numbers would be nearly twice as long.
#[test]
fn byte_strings_travel_as_byte_strings() {
    let value = Bytes::from(vec![200; 10_000]);
    let put = write(WriteOp::Put { key: "k".into(), value: value.clone() });
    assert!(codec::encode(&put).unwrap().len() < 10_100);
    let cas = write(WriteOp::Cas { key: "k".into(), expect: Expect::Value(value.clone()), value });
    assert!(codec::encode(&cas).unwrap().len() < 20_100);
}

#[test]
fn only_unknown_is_not_definite() {
    assert!(!KvError::Unknown.is_definite());
    for error in [KvError::NoQuorum, KvError::Deadline, KvError::SessionExpired, KvError::Draining] {
        assert!(error.is_definite());
    }
}

#[test]
fn a_transaction_has_limits() {
    let keys = |count| (0..count).fold(Txn::default(), |txn, _| txn.delete("k"));
    assert_eq!(WriteOp::Txn(keys(TXN_KEYS_MAX)).check(), Ok(()));
    let too_many = KvError::TooManyKeys { count: 129, max: 128 };
    assert_eq!(WriteOp::Txn(keys(TXN_KEYS_MAX).when("k", Expect::Absent)).check(), Err(too_many));
    assert_eq!(WriteOp::Txn(Txn::default().delete("")).check(), Err(KvError::EmptyKey));
    let half = vec![0; TXN_SIZE_MAX / 2 - 1];
    let full = Txn::default().put("k", half.clone()).when("k", Expect::Value(half.into()));
    assert_eq!(WriteOp::Txn(full.clone()).check(), Ok(()));
    assert!(matches!(
        WriteOp::Txn(full.delete("k")).check(),
        Err(KvError::TooLarge { what: Limited::Request, size: 2_097_153, max: 2_097_152 })
    ));
}

#[test]
fn a_prefix_is_a_range_up_to_the_next_prefix() {
    let table: [(&[u8], Option<&[u8]>); 5] = [
        (b"", None),
        (b"a/", Some(b"a0")),
        (b"a\xff", Some(b"b")),
        (b"a\xff\x01\xff\xff", Some(b"a\xff\x02")),
        (b"\xff\xff", None),
    ];
    for (prefix, to) in table {
        let range = KeyRange { from: Bytes::from_static(prefix), to: to.map(Bytes::from_static) };
        assert_eq!(KeyRange::of_prefix(prefix), range, "{prefix:?}");
        assert_eq!(range.check(), Ok(()));
    }
    assert_eq!(KeyRange::of_key(vec![1; KEY_SIZE_MAX]).check(), Ok(()), "its end has one byte more");
    let range = KeyRange { from: Bytes::new(), to: Some(vec![1; KEY_SIZE_MAX + 2].into()) };
    assert!(matches!(range.check(), Err(KvError::TooLarge { what: Limited::Key, size: 4_097, max: 4_096 })));
}

#[test]
fn keys_and_values_have_limits() {
    assert_eq!(check_key(b""), Err(KvError::EmptyKey));
    assert_eq!(check_key(&[0; KEY_SIZE_MAX]), Ok(()));
    assert!(matches!(
        check_key(&[0; KEY_SIZE_MAX + 1]),
        Err(KvError::TooLarge { what: Limited::Key, size: 4_097, max: 4_096 })
    ));
    assert_eq!(check_value(&vec![0; VALUE_SIZE_MAX]), Ok(()));
    assert!(matches!(
        check_value(&vec![0; VALUE_SIZE_MAX + 1]),
        Err(KvError::TooLarge { what: Limited::Value, size: 2_097_153, max: 2_097_152 })
    ));
}

/// Nodes of different versions write and read this text.
#[test]
fn the_reason_for_a_missing_lease_is_fixed() {
    let refused = |reason: &str| KvError::Denied { reason: reason.to_owned() };
    assert_eq!(no_lease(0x1f), "there is no lease 1f: it has ended, or was never granted");
    assert_eq!(refused(&no_lease(u64::MAX)).missing_lease(), Some(u64::MAX));
    assert_eq!(refused("the transaction changes a key twice").missing_lease(), None);
    assert_eq!(KvError::NoQuorum.missing_lease(), None);
}
