//! The JSON that `txn` reads, and transactions with two branches.

use std::collections::BTreeSet;

use anyhow::{anyhow, bail};
use kv_client::api::{self, Attach, KeyRange, PAGE_KEYS_MAX, Relation, Test, Transaction};
use serde::Deserialize;

use super::addend::Addend;
use crate::cli::io::json::{Object, Pairs};
use crate::cli::io::lease_id::LeaseId;

/// Content of the file. Each part is optional, but at least one must be present.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TxnFile {
    r#if: Vec<Object<Condition>>,
    put: Pairs,
    delete: Vec<String>,
    pub(crate) increment: Pairs<Addend>,
    then: Option<Vec<Object<OperationObject>>>,
    r#else: Option<Vec<Object<OperationObject>>>,
}

/// Condition on a key: exactly one property, and the relation to its expected value.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    key: String,
    value: Option<String>,
    rev: Option<u64>,
    absent: Option<bool>,
    create_rev: Option<u64>,
    version: Option<u64>,
    lease: Option<LeaseId>,
    is: Option<Is>,
}

/// Relation between the present property of a key and the expected one.
#[derive(Clone, Copy, Debug, Deserialize)]
enum Is {
    #[serde(rename = "=")]
    Equal,
    #[serde(rename = "!=")]
    NotEqual,
    #[serde(rename = "<")]
    Less,
    #[serde(rename = ">")]
    Greater,
}

/// Operation: exactly one of the five, where `put` also has a value.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct OperationObject {
    get: Option<String>,
    get_prefix: Option<String>,
    put: Option<String>,
    delete: Option<String>,
    delete_prefix: Option<String>,
    value: Option<String>,
    lease: Option<LeaseId>,
}

/// Returns the transaction without its increments. `put` and `delete` are short for operations in `then`.
pub(crate) fn transaction(content: TxnFile) -> anyhow::Result<Transaction> {
    let TxnFile { r#if: conditions, put: Pairs(put), delete, increment, then, r#else: otherwise } = content;
    let then = match then {
        Some(_) if !put.is_empty() || !delete.is_empty() => {
            bail!("give `then`, or `put` and `delete`, not both");
        }
        Some(then) => operations("`then`", then)?,
        None => {
            let put = put.into_iter().map(|(key, value)| OperationObject::of_put(key, value));
            let delete = delete.into_iter().map(OperationObject::of_delete);
            operations("`put` and `delete`", put.chain(delete).map(Object).collect())?
        }
    };
    let otherwise = otherwise.map(|otherwise| operations("`else`", otherwise)).transpose()?;
    if conditions.is_empty() && otherwise.is_some() && !increment.0.values().any(Addend::has_bounds) {
        bail!("`else` needs a condition in `if`");
    }
    if conditions.is_empty() && then.is_empty() && increment.0.is_empty() {
        bail!("the transaction is empty: it needs `if`, `put`, `delete`, `increment` or `then`");
    }
    let when = conditions.into_iter().map(|Object(condition)| condition.try_into());
    Ok(Transaction { when: when.collect::<Result<_, _>>()?, then, otherwise, grant_ms: None })
}

/// Converts the operations of a branch. Each key may be changed once.
fn operations(branch: &str, operations: Vec<Object<OperationObject>>) -> anyhow::Result<Vec<api::Operation>> {
    let mut changed = BTreeSet::new();
    let operation = |(number, Object(operation)): (u32, Object<OperationObject>)| {
        if let Some(key) = operation.put.as_ref().or(operation.delete.as_ref())
            && !changed.insert(key.clone())
        {
            bail!("the key `{key}` is changed twice in {branch}");
        }
        operation.try_into().map_err(|what| anyhow!("operation {number} of {branch} {what}"))
    };
    (1..).zip(operations).map(operation).collect()
}

impl OperationObject {
    fn of_put(key: String, value: String) -> Self {
        Self { put: Some(key), value: Some(value), ..Self::default() }
    }

    fn of_delete(key: String) -> Self {
        Self { delete: Some(key), ..Self::default() }
    }
}

impl TryFrom<OperationObject> for api::Operation {
    type Error = &'static str;

    fn try_from(operation: OperationObject) -> Result<Self, &'static str> {
        let OperationObject { get, get_prefix, put, delete, delete_prefix, value, lease } = operation;
        if [&get, &put, &delete].into_iter().flatten().any(String::is_empty) {
            return Err("has an empty key");
        }
        // An unset variable must not select every key.
        if delete_prefix.as_ref().is_some_and(String::is_empty) {
            return Err("has an empty prefix; `kv-client delete --all` removes every key");
        }

        let has_value = value.is_some() || lease.is_some();
        match (get, get_prefix, put, delete, delete_prefix) {
            (None, None, Some(key), None, None) => {
                let value = value.ok_or("puts a key without a value")?;
                let attach = lease.map_or(Attach::Auto, Attach::from);
                Ok(Self::put_with(key, value, attach))
            }
            _ if has_value => Err("has a value or a lease, which only `put` can have"),
            (Some(key), None, None, None, None) => Ok(Self::get(key)),
            (None, Some(prefix), None, None, None) => {
                Ok(Self::Get { keys: KeyRange::of_prefix(prefix), limit: PAGE_KEYS_MAX })
            }
            (None, None, None, Some(key), None) => Ok(Self::delete(key)),
            (None, None, None, None, Some(prefix)) => Ok(Self::Delete { keys: KeyRange::of_prefix(prefix) }),
            _ => Err("needs one of get, get_prefix, put, delete and delete_prefix"),
        }
    }
}

impl TryFrom<Condition> for api::Condition {
    type Error = anyhow::Error;

    fn try_from(condition: Condition) -> anyhow::Result<Self> {
        let Condition { key, value, rev, absent, create_rev, version, lease, is } = condition;
        if absent.is_some_and(|absent| !absent || is.is_some()) {
            bail!(
                "the condition on `{key}` can have `absent` only as true, and without `is`; \
                 \"version\":0,\"is\":\">\" requires that the key exists"
            );
        }
        if matches!(is, Some(Is::Less | Is::Greater)) && value.as_deref().is_some_and(is_number_or_blank) {
            bail!(
                "the condition on `{key}` would compare a number as text; to limit a counter, give its increment a \
                 `min` or `max`"
            );
        }

        let tests = [
            value.map(|value| Test::Value(value.into())),
            rev.map(Test::Modified),
            create_rev.map(Test::Created),
            version.map(Test::Version),
            lease.map(|LeaseId(lease)| Test::Lease(lease)),
            absent.map(|_| Test::Created(0)),
        ];
        let mut tests = tests.into_iter().flatten();
        match (tests.next(), tests.next()) {
            (Some(test), None) => {
                Ok(Self { key: key.into(), relation: is.map_or(Relation::Equal, Relation::from), test })
            }
            _ => Err(anyhow!(
                "the condition on `{key}` needs one of value, rev, create_rev, version, lease and \
                 \"absent\":true"
            )),
        }
    }
}

/// Returns whether a text is a number, or what an unset variable leaves of one.
fn is_number_or_blank(text: &str) -> bool {
    let text = text.trim();
    text.is_empty() || text.parse().is_ok_and(f64::is_finite)
}

impl From<Is> for Relation {
    fn from(is: Is) -> Self {
        match is {
            Is::Equal => Self::Equal,
            Is::NotEqual => Self::NotEqual,
            Is::Less => Self::Less,
            Is::Greater => Self::Greater,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::io::json;

    fn parse(text: &str) -> Result<Transaction, String> {
        json::parse::<Object<TxnFile>>(text)
            .map_err(|mistake| mistake.to_string())
            .and_then(|content| transaction(content.0).map_err(|error| error.to_string()))
    }

    #[test]
    fn a_transaction_has_conditions_and_two_branches() {
        let text = r#"{
            "if": [
                {"key":"a","rev":7,"is":">"},
                {"key":"b","create_rev":0},
                {"key":"c","version":3,"is":"<"},
                {"key":"d","lease":"1f","is":"!="},
                {"key":"e","value":"2026-01-31","is":"<"},
                {"key":"f","absent":true}
            ],
            "then": [{"get":"k"}, {"get_prefix":"p/"}, {"put":"k","value":"v","lease":"1f"}],
            "else": [{"delete":"k"}, {"delete_prefix":"p/"}]
        }"#;
        let condition =
            |key: &'static str, relation, test| api::Condition { key: key.into(), relation, test };
        let keys = KeyRange::of_prefix("p/");
        let expected = Transaction {
            when: vec![
                condition("a", Relation::Greater, Test::Modified(7)),
                condition("b", Relation::Equal, Test::Created(0)),
                condition("c", Relation::Less, Test::Version(3)),
                condition("d", Relation::NotEqual, Test::Lease(0x1f)),
                condition("e", Relation::Less, Test::Value("2026-01-31".into())),
                api::Condition::absent("f"),
            ],
            then: vec![
                api::Operation::get("k"),
                api::Operation::Get { keys: keys.clone(), limit: PAGE_KEYS_MAX },
                api::Operation::put_with("k", "v", Attach::To(0x1f)),
            ],
            otherwise: Some(vec![api::Operation::delete("k"), api::Operation::Delete { keys }]),
            grant_ms: None,
        };
        assert_eq!(parse(text).unwrap(), expected);
        let short = parse(r#"{"if":[{"key":"a","version":1}],"put":{"a":"2"},"delete":["b"]}"#).unwrap();
        assert_eq!(short.then, [api::Operation::put("a", "2"), api::Operation::delete("b")]);
    }

    #[test]
    fn a_transaction_that_makes_no_sense_is_refused() {
        let condition = |text| format!(r#"{{"if":[{text}],"then":[]}}"#);
        let then = |text| format!(r#"{{"then":[{text}]}}"#);
        let table = [
            (then(""), "the transaction is empty"),
            (r#"{"then":[{"get":"a"}],"put":{"a":"1"}}"#.to_owned(), "not both"),
            (r#"{"then":[{"get":"a"}],"else":[]}"#.to_owned(), "`else` needs a condition"),
            (condition(r#"{"key":"a"}"#), "the condition on `a` needs one of value, rev, create_rev"),
            (condition(r#"{"key":"a","rev":1,"version":1}"#), "the condition on `a` needs one of"),
            (condition(r#"{"key":"a","absent":true,"is":"!=","rev":1}"#), "`absent` only as true"),
            (condition(r#"{"key":"a","absent":false,"rev":1}"#), "`absent` only as true"),
            (condition(r#"{"key":"a","value":"49","is":">"}"#), "would compare a number as text"),
            (condition(r#"{"key":"a","value":"-0.5\n","is":"<"}"#), "would compare a number as text"),
            (condition(r#"{"key":"a","value":"","is":">"}"#), "would compare a number as text"),
            (then(r#"{"delete_prefix":""}"#), "operation 1 of `then` has an empty prefix"),
            (then(r#"{"delete":""}"#), "operation 1 of `then` has an empty key"),
            (condition(r#"{"key":"a","rev":1,"is":"=="}"#), "`if[0].is`: expected one of `=`"),
            (condition(r#"{"key":"a","lease":7}"#), "`if[0].lease`: expected a string"),
            (then(r#"{"get":"a"},{}"#), "operation 2 of `then` needs one of get, get_prefix, put"),
            (then(r#"{"get":"a","put":"a"}"#), "operation 1 of `then` needs one of"),
            (then(r#"{"put":"a"}"#), "operation 1 of `then` puts a key without a value"),
            (then(r#"{"delete":"a","value":"1"}"#), "which only `put` can have"),
            (then(r#"{"put":"a","value":"1"},{"delete":"a"}"#), "`a` is changed twice in `then`"),
            (then(r#"{"burn":"a"}"#), "`then[0].burn`: unknown field `burn`"),
        ];
        for (text, what) in table {
            let error = parse(&text).expect_err(&text);
            assert!(error.contains(what), "{text}: {error}");
        }
    }
}
