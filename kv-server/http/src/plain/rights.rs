//! Rights of a client for keys, and reads that skip the keys that it may not read.

use kv_client::api::{
    Access, At, AuthAnswer, AuthError, AuthQuestion, Caller, KeyRange, Permission, ROOT, ReadReply,
    ReadRequest,
};
use kv_server_node::types::Error;

use crate::request::gateway::Gateway;

/// Keys that a client may read and write. Each list is ascending, and its ranges neither overlap nor touch.
pub(super) struct Rights {
    pub(super) read: Vec<KeyRange>,
    pub(super) write: Vec<KeyRange>,
}

impl Rights {
    /// Returns the rights for all keys.
    pub(super) fn all() -> Self {
        Self { read: vec![KeyRange::default()], write: vec![KeyRange::default()] }
    }

    /// Returns the rights that the roles of the request's client add up to.
    pub(super) async fn of_client(gateway: &Gateway) -> Result<Self, Error> {
        let Caller::User(name) = &gateway.login.caller else { return Ok(Self::all()) };
        if !gateway.node.limits(&gateway.login.caller) {
            return Ok(Self::all());
        }
        let roles = match gateway.auth(AuthQuestion::User(name.clone())).await {
            Ok(AuthAnswer::Names(roles)) => roles,
            Ok(_) => Vec::new(),
            Err(error) => return Err(error),
        };
        if roles.iter().any(|role| role == ROOT) {
            return Ok(Self::all());
        }
        let mut permissions = Vec::new();
        for role in roles {
            match gateway.auth(AuthQuestion::Role(role)).await {
                Ok(AuthAnswer::Permissions(granted)) => permissions.extend(granted),
                // The role may have been deleted since the first answer.
                Err(error) if error.auth() != Some(AuthError::RoleNotFound) => return Err(error),
                _ => {}
            }
        }
        Ok(Self::of_permissions(&permissions))
    }

    fn of_permissions(permissions: &[Permission]) -> Self {
        let except = |access: Access| {
            let granted = permissions.iter().filter(|permission| permission.access != access);
            merge(granted.map(|permission| permission.keys.clone()).collect())
        };
        Self { read: except(Access::Write), write: except(Access::Read) }
    }

    /// Returns whether the client may read every key.
    pub(super) fn reads_all(&self) -> bool {
        self.read == [KeyRange::default()]
    }

    /// Returns whether the client may read a key.
    pub(super) fn may_read(&self, key: &[u8]) -> bool {
        self.read.iter().any(|range| range.contains(key))
    }

    /// Reads a page from the readable parts of the request's range, all at one revision. The node still checks
    /// each read. A request for values may return a full page of them for each part.
    pub(super) async fn read(&self, gateway: &Gateway, request: ReadRequest) -> Result<ReadReply, Error> {
        let parts: Vec<_> = self.read.iter().filter_map(|range| overlap(range, &request.keys)).collect();
        let mut parts = parts.into_iter();
        let Some(keys) = parts.next() else {
            let present = gateway.present().await?;
            return Ok(ReadReply { items: Vec::new(), count: 0, next: None, ..present });
        };
        let mut page = gateway.read(ReadRequest { keys, ..request.clone() }).await?;
        let at = Some(At { cluster: Some(page.cluster), revision: page.revision });
        for keys in parts {
            if page.next.is_some() {
                break;
            }
            let limit = request.limit.saturating_sub(u32::try_from(page.count).unwrap_or(u32::MAX));
            if limit == 0 {
                page.next = Some(keys.from);
                break;
            }
            let part = gateway.read(ReadRequest { keys, at, limit, ..request.clone() }).await?;
            page.items.extend(part.items);
            page.count += part.count;
            page.next = part.next;
        }
        Ok(page)
    }
}

/// Sorts ranges, and joins those that overlap or touch.
fn merge(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_unstable_by(|one, other| one.from.cmp(&other.from));
    let mut merged: Vec<KeyRange> = Vec::new();
    for mut range in ranges {
        // A permission for all keys starts at the least key, because etcd's API cannot name an empty one.
        if range.from[..] == [0] {
            range.from.clear();
        }
        match merged.last_mut() {
            Some(last) if last.to.as_ref().is_none_or(|end| range.from <= *end) => {
                // A range without an end makes the joined one endless.
                last.to = last.to.take().zip(range.to).map(|(one, other)| one.max(other));
            }
            _ => merged.push(range),
        }
    }
    merged
}

/// Returns the keys that are in both ranges, or `None` if there are none.
fn overlap(one: &KeyRange, other: &KeyRange) -> Option<KeyRange> {
    let from = one.from.clone().max(other.from.clone());
    let to = one.to.iter().chain(&other.to).min().cloned();
    to.as_ref().is_none_or(|to| from < *to).then_some(KeyRange { from, to })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: &'static str, to: Option<&'static str>) -> KeyRange {
        KeyRange { from: from.into(), to: to.map(Into::into) }
    }

    #[test]
    fn permissions_add_up() {
        let granted = |keys, access| Permission { keys, access };
        let rights = Rights::of_permissions(&[
            granted(range("x", None), Access::Read),
            granted(range("b", Some("c")), Access::Read),
            granted(range("a", Some("b")), Access::ReadWrite),
            granted(range("a/1", Some("a/2")), Access::Read),
            granted(range("m", Some("n")), Access::Write),
            granted(range("y", Some("z")), Access::Read),
        ]);
        assert_eq!(rights.read, [range("a", Some("c")), range("x", None)]);
        assert_eq!(rights.write, [range("a", Some("b")), range("m", Some("n"))]);
        assert!(rights.may_read(b"zz") && !rights.may_read(b"m") && !rights.reads_all());
        assert!(Rights::of_permissions(&[granted(range("\0", None), Access::Read)]).reads_all());
        assert!(!Rights::of_permissions(&[]).reads_all());
    }

    #[test]
    fn ranges_that_only_touch_do_not_overlap() {
        assert_eq!(overlap(&range("a", Some("b")), &range("b", None)), None);
        assert_eq!(overlap(&range("a", Some("c")), &range("b", None)), Some(range("b", Some("c"))));
        assert_eq!(overlap(&range("", None), &range("b", None)), Some(range("b", None)));
    }
}
