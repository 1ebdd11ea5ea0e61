//! `If-Match` and `If-None-Match` on a key. This module has no I/O.

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{HeaderName, IF_MATCH, IF_NONE_MATCH};
use kv_client::api::{Condition, Relation, Test};

/// Returns the conditions of a write: `If-Match` and `If-None-Match` with the revision of the last write to
/// the key, or `*` for any.
pub(super) fn conditions(headers: &HeaderMap, key: &Bytes) -> Result<Vec<Condition>, String> {
    let mut conditions = Vec::new();
    for (name, relation) in [(IF_MATCH, Relation::Equal), (IF_NONE_MATCH, Relation::NotEqual)] {
        let Some(tag) = tag(headers, &name)? else { continue };
        let condition = match (tag, relation) {
            (Tag::Revision(revision), relation) => {
                Condition { key: key.clone(), relation, test: Test::Modified(revision) }
            }
            (Tag::Any, Relation::Equal) => {
                Condition { key: key.clone(), relation: Relation::Greater, test: Test::Version(0) }
            }
            (Tag::Any, _) => Condition::absent(key.clone()),
        };
        conditions.push(condition);
    }
    Ok(conditions)
}

/// Returns whether a conditional header of a read names the value that was written at `revision`: by its tag
/// in a list, or by `*`. Returns `None` without the header. Tags that this port never gave name nothing.
///
/// `If-None-Match` also accepts weak tags: proxies make them when they compress an answer (RFC 9110, section
/// 13.1).
pub(super) fn is_named(headers: &HeaderMap, name: &HeaderName, revision: u64) -> Option<bool> {
    let is_same = |tag: &str| {
        let tag = tag.trim();
        let tag = if name == IF_NONE_MATCH { tag.trim_prefix("W/") } else { tag };
        tag == "*" || unquoted(tag).parse::<u64>() == Ok(revision)
    };
    let lists = headers.get_all(name).iter().filter_map(|list| list.to_str().ok());
    headers.contains_key(name).then(|| lists.flat_map(|list| list.split(',')).any(is_same))
}

/// Returns a tag without its quotes, which may be missing.
fn unquoted(tag: &str) -> &str {
    tag.strip_circumfix('"', '"').unwrap_or(tag)
}

/// Condition in a header of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tag {
    Any,
    Revision(u64),
}

/// Reads the condition of a write. It is exactly one, so that none is taken for another.
fn tag(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tag>, String> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let text = value.to_str().unwrap_or_default().trim();
    match (values.next(), text, unquoted(text).parse()) {
        (None, "*", _) => Ok(Some(Tag::Any)),
        (None, _, Ok(revision)) => Ok(Some(Tag::Revision(revision))),
        _ => Err(format!("the header {name} needs one revision in quotes, as ETag has it, or *")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditional_headers_become_conditions() {
        let key = Bytes::from("k");
        let of = |name, value: &'static str| {
            let headers = HeaderMap::from_iter([(name, value.parse().unwrap())]);
            conditions(&headers, &Bytes::from("k"))
        };
        let condition = |relation, test| Ok(vec![Condition { key: key.clone(), relation, test }]);
        assert_eq!(of(IF_MATCH, "\"5\""), condition(Relation::Equal, Test::Modified(5)));
        assert_eq!(of(IF_MATCH, "5"), condition(Relation::Equal, Test::Modified(5)));
        assert_eq!(of(IF_MATCH, "*"), condition(Relation::Greater, Test::Version(0)));
        assert_eq!(of(IF_NONE_MATCH, "*"), condition(Relation::Equal, Test::Created(0)));
        assert_eq!(of(IF_NONE_MATCH, "\"5\""), condition(Relation::NotEqual, Test::Modified(5)));
        for bad in ["", "W/\"5\"", "\"5\", \"6\"", "x"] {
            assert!(of(IF_MATCH, bad).unwrap_err().contains("if-match"), "{bad}");
        }
    }
}
