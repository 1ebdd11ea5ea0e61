//! Values of the store in the types of etcd's messages. Their numbers are signed, those of the store are not.

use bytes::Bytes;
use kv_client::api::{Item, KeyRange};

use super::fault::Fault;
use crate::etcd::message::KeyValue;

/// Returns a number for an answer. Saturates; the revisions of the store stay below 2^63.
pub(crate) fn int(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Returns the number of a request; 0 if it is negative.
pub(crate) fn or_zero(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

/// Returns the value of an enumeration in a request.
///
/// # Errors
/// Fails if the enumeration does not have it. Only protocol buffers can contain such a value.
pub(crate) fn known<T: TryFrom<i32>>(value: i32) -> Result<T, Fault> {
    T::try_from(value)
        .map_err(|_| Fault::invalid(format!("etcdserver: the request has an unknown option {value}")))
}

/// Returns the keys from `from` to `end` (exclusive). Without an end, it is only `from`. The end `\0` means
/// all later keys.
pub(crate) fn key_range(from: Bytes, end: Bytes) -> Result<KeyRange, Fault> {
    if from.is_empty() {
        return Err(Fault::key_missing());
    }
    let keys = match end.as_ref() {
        [] => KeyRange::of_key(from),
        [0] => KeyRange { from, to: None },
        // A range that ends before it begins is empty.
        _ => KeyRange { to: Some(end.max(from.clone())), from },
    };
    keys.check()?;
    Ok(keys)
}

impl From<Item> for KeyValue {
    fn from(item: Item) -> Self {
        Self {
            key: item.key,
            create_revision: int(item.created),
            mod_revision: int(item.modified),
            version: int(item.version),
            value: item.value.unwrap_or_default(),
            lease: item.lease.unwrap_or_default().cast_signed(),
        }
    }
}

impl KeyValue {
    /// Returns the key as the event of its removal shows it.
    pub(crate) fn removed(key: Bytes, revision: u64) -> Self {
        Self { key, mod_revision: int(revision), ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_and_range_end_select_what_etcd_documents() {
        let range = |key: &'static [u8], end: &'static [u8]| {
            key_range(Bytes::from_static(key), Bytes::from_static(end))
        };
        assert_eq!(range(b"a", b"").unwrap(), KeyRange::of_key("a"));
        assert_eq!(range(b"a", b"b").unwrap(), KeyRange::of_prefix("a"));
        assert_eq!(range(b"a", b"\0").unwrap(), KeyRange { from: "a".into(), to: None });
        assert_eq!(range(b"b", b"a").unwrap(), KeyRange { from: "b".into(), to: Some("b".into()) });
        assert_eq!(range(b"", b"\0").unwrap_err(), Fault::key_missing());
    }
}
