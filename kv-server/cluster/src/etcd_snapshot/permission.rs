//! Permissions in etcd's form, where an empty end or the byte 0 as the end has a special meaning.

use bytes::Bytes;
use kv_client_protocol::api::{Access, KeyRange, Permission};
use kv_etcd_file::Permission as EtcdPermission;

/// Returns a permission in etcd's form, or `None` if its range has no keys.
pub(super) fn encode(Permission { keys, access }: &Permission) -> Option<EtcdPermission> {
    // etcd sorts the empty key after all others. No key is empty, so the byte 0 is the first one.
    let from = (&keys.from[..]).max(&[0]);
    let mut encoded = EtcdPermission::default();
    encoded.key = from.to_vec();
    encoded.range_end = match &keys.to {
        None => vec![0],
        Some(to) if to[..] <= *from => return None,
        Some(to) if to.strip_suffix(&[0]) == Some(from) => Vec::new(),
        Some(to) => to.to_vec(),
    };
    encoded.kind = match access {
        Access::Read => EtcdPermission::READ,
        Access::Write => EtcdPermission::WRITE,
        Access::ReadWrite => EtcdPermission::READ_WRITE,
    };
    Some(encoded)
}

/// Returns a permission of etcd, or `None` if it allows nothing there or its keys are too long for this store.
pub(super) fn decode(permission: EtcdPermission) -> Option<Permission> {
    let access = match permission.kind {
        EtcdPermission::READ => Access::Read,
        EtcdPermission::WRITE => Access::Write,
        EtcdPermission::READ_WRITE => Access::ReadWrite,
        _ => return None,
    };
    let from = Bytes::from(permission.key);
    let keys = match &permission.range_end[..] {
        _ if from.is_empty() => return None,
        [] => KeyRange::of_key(from),
        [0] => KeyRange { from, to: None },
        end if *end <= from[..] => return None,
        end => KeyRange { from, to: Some(Bytes::copy_from_slice(end)) },
    };
    keys.check().ok()?;
    Some(Permission { keys, access })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(from: &'static str, to: Option<&'static str>) -> Permission {
        Permission { keys: KeyRange { from: from.into(), to: to.map(Bytes::from) }, access: Access::Write }
    }

    #[test]
    fn a_range_has_the_same_keys_in_both_forms() {
        for (from, to, end) in [("a", Some("b"), "b"), ("a", Some("a\0"), ""), ("\0", None, "\0")] {
            let encoded = encode(&own(from, to)).unwrap();
            assert_eq!((&encoded.key[..], &encoded.range_end[..]), (from.as_bytes(), end.as_bytes()));
            assert_eq!(decode(encoded), Some(own(from, to)));
        }
        assert_eq!(encode(&own("", None)), encode(&own("\0", None)));
    }

    #[test]
    fn a_range_without_keys_does_not_get_any() {
        for (from, to) in [("a", ""), ("a", "\0"), ("", "\0"), ("b", "a")] {
            assert_eq!(encode(&own(from, Some(to))), None, "{from:?} to {to:?}");
        }
        for (key, end, kind) in [("", "\0", 0), ("", "z", 0), ("b", "a", 0), ("a", "b", 3)] {
            let mut permission = EtcdPermission::default();
            permission.key = key.into();
            permission.range_end = end.into();
            permission.kind = kind;
            assert_eq!(decode(permission), None, "{key:?} to {end:?}");
        }
    }
}
