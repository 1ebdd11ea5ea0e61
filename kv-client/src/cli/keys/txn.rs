//! `txn [FILE]`

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{anyhow, bail};
use clap::Args;
use kv_client::api::{self, Expect, Increments, WriteOp};

use super::branches::{Condition, TxnFile};
use super::cas::written_at;
use super::{branches, results};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, Request};
use crate::cli::io::input;
use crate::cli::io::json::{self, Object, Pairs};
use crate::cli::io::output::note;
use crate::cli::io::trace_id::TraceFlag;

/// Change several keys if all conditions hold: all of them at one revision, or none
///
/// With `then` and `else`, it performs one of two lists of operations, which can also read keys. docs/reference/json.md
/// describes all conditions and operations.
///
/// `<` and `>` compare a value as text, byte by byte, so "7" is greater than "49". To limit a number, give its increment
/// bounds: {"increment":{"balance":{"by":-50,"min":0}}}
#[derive(Debug, Args)]
pub(crate) struct Txn {
    /// File with JSON like {"if":[{"key":"a","value":"1"}],"put":{"a":"2"},"delete":["b"],"increment":{"n":1}}; `-` reads it from
    /// stdin, as in: echo '{"put":{"a":"1"}}' | kv-client txn
    #[arg(default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    trace: TraceFlag,
}

impl Txn {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let read = || {
            let text = input::text(&self.file, TEXT_SIZE_MAX)?;
            parse(&text).map_err(|what| input::refused(&self.file, &what))
        };
        match write::execute(read, self.trace, context).await {
            Ok((ended, trace)) => results::tell(&ended, trace, context),
            Err(exit) => exit,
        }
    }
}

/// Parses the content. Without anything that only newer versions have, it becomes an operation of all
/// versions.
fn parse(text: &str) -> anyhow::Result<Request> {
    let text = if text.trim().is_empty() { "{}" } else { text };
    let Object(content) = json::parse::<Object<TxnFile>>(text).map_err(|mistake| anyhow!("{mistake}"))?;
    if let Some(warning) = content.r#if.iter().find_map(|Object(condition)| condition.warning()) {
        note(warning);
    }
    if !content.increment.0.is_empty() {
        let increments = content.increment.0.iter().map(|(key, addend)| addend.to_increment(key)).collect();
        return Ok(Request::Increment(branches::transaction(content)?, Increments(increments)));
    }
    if content.has_branches() {
        return branches::transaction(content).map(Request::Transaction);
    }
    let TxnFile { r#if: conditions, put: Pairs(put), delete, .. } = content;
    if conditions.is_empty() && put.is_empty() && delete.is_empty() {
        bail!("the transaction is empty: it needs `if`, `put`, `delete`, `increment` or `then`");
    }
    let mut txn = api::Txn::default();
    for Object(Condition { key, value, rev, absent, .. }) in conditions {
        let expect = match (value, rev, absent) {
            (Some(value), None, false) => Expect::Value(value.into()),
            (None, Some(revision), false) => written_at(revision),
            (None, None, true) => Expect::Absent,
            _ => bail!("the condition on `{key}` needs one of value, rev and \"absent\":true"),
        };
        txn = txn.when(key, expect);
    }
    let mut deleted = BTreeSet::new();
    for key in &delete {
        if put.contains_key(key) {
            bail!("the key `{key}` is in both `put` and `delete`");
        }
        if !deleted.insert(key) {
            bail!("the key `{key}` is given twice in `delete`");
        }
    }
    txn = put.into_iter().fold(txn, |txn, (key, value)| txn.put(key, value));
    let txn = delete.into_iter().fold(txn, |txn, key| txn.delete(key));
    Ok(Request::Op(WriteOp::Txn(txn)))
}

/// Maximum size of the input in bytes. JSON may need six bytes for one.
const TEXT_SIZE_MAX: u64 = 8 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_read_from_json() {
        let text = r#"{"if":[{"key":"a","value":"1"},{"key":"b","rev":7},{"key":"c","absent":true}],
            "put":{"a":"2"},"delete":["b"]}"#;
        let txn = api::Txn::default()
            .when("a", Expect::Value("1".into()))
            .when("b", Expect::Revision(7))
            .when("c", Expect::Absent)
            .put("a", "2")
            .delete("b");
        assert_eq!(parse(text).unwrap(), Request::Op(WriteOp::Txn(txn)));
        // As with `then` and `else`, all numbers of a key that does not exist are 0.
        let absent = api::Txn::default().when("a", Expect::Absent);
        assert_eq!(parse(r#"{"if":[{"key":"a","rev":0}]}"#).unwrap(), Request::Op(WriteOp::Txn(absent)));
    }

    #[test]
    fn a_transaction_that_makes_no_sense_is_refused() {
        let table = [
            ("", "the transaction is empty: it needs `if`, `put`, `delete`, `increment` or `then`"),
            ("{}", "the transaction is empty"),
            (r#"{"put":{}}"#, "the transaction is empty"),
            ("[]", "expected an object"),
            (r#"[[],{"a":"1"}]"#, "expected an object"),
            (r#"{"them":[]}"#, "line 1, column 7: `them`: unknown field `them`"),
            (r#"{"if":[{"key":"a"}]}"#, "the condition on `a` needs one of"),
            (r#"{"if":[["a","1",null,false]],"put":{"a":"1"}}"#, "expected an object"),
            (r#"{"if":[{"key":"a","rev":1,"absent":true}]}"#, "the condition on `a` needs one of"),
            (r#"{"put":{"a":"1"},"delete":["a"]}"#, "`a` is in both"),
            (r#"{"put":{"a":"1","a":"2"}}"#, "`a` is given twice"),
            (r#"{"put":{"a":"1"},"put":{"b":"2"}}"#, "duplicate field `put`"),
            (r#"{"increment":{"a":{"by":1,"mni":0}}}"#, "unknown field `mni`"),
            (r#"{"increment":{"a":{"min":0}}}"#, "missing field `by`"),
            (r#"{"increment":{"a":9223372036854775808}}"#, "expected a signed 64-bit integer"),
            (r#"{"delete":["a","b","a"]}"#, "`a` is given twice"),
        ];
        for (text, what) in table {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.contains(what), "{text}: {error}");
        }
    }
}
