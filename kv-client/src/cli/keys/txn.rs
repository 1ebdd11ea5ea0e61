//! `txn [FILE]`

use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use clap::Args;
use kv_client::api::Increments;

use super::branches::TxnFile;
use super::{branches, results};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, Request};
use crate::cli::io::input;
use crate::cli::io::json::{self, Object};
use crate::cli::io::trace_id::TraceFlag;

/// Change several keys if all conditions hold: all of them at one revision, or none
///
/// With `then` and `else`, it performs one of two lists of operations, which can also read keys. docs/reference/json.md
/// describes all conditions and operations.
///
/// To limit a number, give its increment bounds: {"increment":{"balance":{"by":-50,"min":0}}}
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

fn parse(text: &str) -> anyhow::Result<Request> {
    ensure!(!text.trim().is_empty(), "the input is empty");
    let Object(content) = json::parse::<Object<TxnFile>>(text).map_err(|mistake| anyhow!("{mistake}"))?;
    let increments =
        Increments(content.increment.0.iter().map(|(key, addend)| addend.to_increment(key)).collect());
    let transaction = branches::transaction(content)?;
    Ok(if increments.is_empty() { transaction.into() } else { Request::Increment(transaction, increments) })
}

/// Maximum size of the input in bytes. It has room for two of the largest values, and JSON may need six bytes for one.
const TEXT_SIZE_MAX: u64 = 32 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn put_and_delete_are_short_for_then() {
        let short = r#"{"if":[{"key":"a","value":"1"}],"put":{"a":"2"},"delete":["b"]}"#;
        let long = r#"{"if":[{"key":"a","value":"1"}],"then":[{"put":"a","value":"2"},{"delete":"b"}]}"#;
        assert_eq!(parse(short).unwrap(), parse(long).unwrap());
    }

    #[test]
    fn a_transaction_that_makes_no_sense_is_refused() {
        let table = [
            ("\n", "the input is empty"),
            (r#"{"put":{"a":"1"}"#, "EOF while parsing"),
            ("{}", "the transaction is empty"),
            (r#"{"put":{}}"#, "the transaction is empty"),
            ("[]", "expected an object"),
            (r#"[[],{"a":"1"}]"#, "expected an object"),
            (r#"{"them":[]}"#, "line 1, column 7: `them`: unknown field `them`"),
            (r#"{"if":[{"key":"a"}]}"#, "the condition on `a` needs one of"),
            (r#"{"if":[["a","1",null,false]],"put":{"a":"1"}}"#, "expected an object"),
            (r#"{"if":[{"key":"a","rev":1,"absent":true}]}"#, "the condition on `a` needs one of"),
            (r#"{"put":{"a":"1"},"delete":["a"]}"#, "`a` is changed twice"),
            (r#"{"put":{"a":"1","a":"2"}}"#, "`a` is given twice"),
            (r#"{"put":{"a":"1"},"put":{"b":"2"}}"#, "duplicate field `put`"),
            (r#"{"increment":{"a":{"by":1,"mni":0}}}"#, "unknown field `mni`"),
            (r#"{"increment":{"a":{"min":0}}}"#, "missing field `by`"),
            (r#"{"increment":{"a":9223372036854775808}}"#, "expected a signed 64-bit integer"),
            (r#"{"delete":["a","b","a"]}"#, "`a` is changed twice"),
        ];
        for (text, what) in table {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.contains(what), "{text}: {error}");
        }
    }
}
