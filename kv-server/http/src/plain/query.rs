//! Parameters and conditions in plain requests. This module has no I/O.

use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{HeaderName, IF_MATCH, IF_NONE_MATCH};
use kv_client::api::{Condition, Relation, Test};
use kv_client::period;
use percent_encoding::percent_decode_str;

/// Parameters after the `?` of a request.
#[derive(Debug)]
pub(super) struct Parameters(Vec<(Bytes, Bytes)>);

/// Returns the bytes that a part of a path stands for.
pub(super) fn decode(text: &str) -> Bytes {
    Bytes::from(percent_decode_str(text).collect::<Vec<_>>())
}

/// Returns the bytes that a part of a query stands for. Forms and the libraries of most languages write a
/// space as `+` there, but not in a path.
fn decode_parameter(text: &str) -> Bytes {
    decode(&text.replace('+', " "))
}

impl Parameters {
    pub(super) fn new(query: Option<&str>) -> Self {
        let pairs = query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode_parameter(name), decode_parameter(value))
        };
        Self(pairs.map(pair).collect())
    }

    /// Removes a parameter and returns its value.
    pub(super) fn take(&mut self, name: &str) -> Option<Bytes> {
        let index = self.0.iter().position(|(given, _)| *given == name)?;
        Some(self.0.remove(index).1)
    }

    /// Removes a parameter if its value is `word`. Returns whether it did.
    pub(super) fn take_word(&mut self, name: &str, word: &str) -> bool {
        let index = self.0.iter().position(|(given, value)| *given == name && *value == word);
        index.map(|index| self.0.remove(index)).is_some()
    }

    /// As [`Parameters::take`], for a revision.
    pub(super) fn take_revision(&mut self, name: &str) -> Result<Option<u64>, String> {
        let Some(value) = self.take(name) else { return Ok(None) };
        let text = String::from_utf8_lossy(&value);
        text.parse().map(Some).map_err(|_| format!("`{name}={text}`: a revision is a whole number"))
    }

    /// As [`Parameters::take`], for a signed integer.
    pub(super) fn take_integer(&mut self, name: &str) -> Result<Option<i64>, String> {
        let Some(value) = self.take(name) else { return Ok(None) };
        let text = String::from_utf8_lossy(&value);
        // In a query, the sign of `+1` arrives as a space.
        let number = text.trim_start().parse();
        number.map(Some).map_err(|_| format!("`{name}={text}`: give a 64-bit integer, such as 1 or -5"))
    }

    /// As [`Parameters::take`], for a time such as `30s`.
    pub(super) fn take_time(&mut self, name: &str) -> Result<Option<Duration>, String> {
        let Some(value) = self.take(name) else { return Ok(None) };
        let text = String::from_utf8_lossy(&value);
        match period::duration(&text) {
            Some(time) if time <= Duration::from_millis(u64::MAX) => Ok(Some(time)),
            Some(_) => Err(format!("`{name}={text}`: this time is too long")),
            None => Err(format!("`{name}={text}`: a time is {}", period::FORM)),
        }
    }

    /// Checks that every parameter was taken. A request with a typing error must not be served without it.
    pub(super) fn finish(self) -> Result<(), String> {
        match self.0.first() {
            None => Ok(()),
            Some((name, _)) => Err(format!(
                "`{}` is not a parameter of this request, or is given twice",
                String::from_utf8_lossy(name)
            )),
        }
    }
}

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
    fn parameters_are_decoded_and_all_used() {
        let mut parameters = Parameters::new(Some("prefix=a%2Fb+%2B%ff&rev=7&stale&ttl=90s"));
        assert_eq!(parameters.take("prefix").unwrap(), &b"a/b +\xff"[..]);
        assert_eq!(decode("a+b%20c"), "a+b c", "a path has no such rule");
        assert_eq!(parameters.take_revision("rev"), Ok(Some(7)));
        assert_eq!(parameters.take_revision("after"), Ok(None));
        assert_eq!(parameters.take("stale").unwrap(), "");
        assert!(Parameters::new(Some("ttl=1s")).finish().unwrap_err().contains("`ttl`"));
        assert_eq!(parameters.take_time("ttl"), Ok(Some(Duration::from_secs(90))));
        assert_eq!(parameters.finish(), Ok(()));
        for query in ["rev=", "rev=-1", "rev=a"] {
            assert!(Parameters::new(Some(query)).take_revision("rev").is_err(), "{query}");
        }
        for query in ["ttl=90", "ttl=1.5m", "ttl=1m30s", "ttl=90000ms"] {
            assert_eq!(Parameters::new(Some(query)).take_time("ttl"), Ok(Some(Duration::from_secs(90))));
        }
        for query in ["ttl", "ttl=", "ttl=s", "ttl=1w", "ttl=99999999999999999999d"] {
            assert!(Parameters::new(Some(query)).take_time("ttl").is_err(), "{query}");
        }
    }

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
