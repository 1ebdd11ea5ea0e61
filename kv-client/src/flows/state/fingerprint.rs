//! Fingerprint of the input of a flow, by which another input for the same id is noticed.

use rpc_core::rpc::codec::{self, Value};

/// Returns the fingerprint of an encoded input: its length and its checksum. The order of the fields does not
/// count, because programs in other languages write them in another one.
pub(crate) fn fingerprint(input: &[u8]) -> Option<u64> {
    let input = codec::encode(&sorted(codec::decode(input).ok()?)).ok()?;
    Some((input.len() as u64) << 32 | u64::from(crc32c::crc32c(&input)))
}

fn sorted(value: Value) -> Value {
    match value {
        Value::Array(items) => Value::Array(items.into_iter().map(sorted).collect()),
        Value::Map(mut entries) => {
            entries.sort_by_cached_key(|(key, _)| codec::encode(key).unwrap_or_default());
            Value::Map(entries.into_iter().map(|(key, value)| (key, sorted(value))).collect())
        }
        value => value,
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;

    use super::*;

    #[derive(Serialize)]
    struct Order {
        shop: &'static str,
        count: u32,
    }

    #[derive(Serialize)]
    struct SameOrder {
        count: u32,
        shop: &'static str,
    }

    #[test]
    fn the_order_of_fields_does_not_count_but_their_values_do() {
        let of = |input: &[u8]| fingerprint(input).unwrap();
        let order = of(&codec::encode(&[Order { shop: "a", count: 1 }]).unwrap());
        assert_eq!(of(&codec::encode(&[SameOrder { shop: "a", count: 1 }]).unwrap()), order);
        assert_ne!(of(&codec::encode(&[SameOrder { shop: "a", count: 2 }]).unwrap()), order);
    }
}
