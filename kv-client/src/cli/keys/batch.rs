//! `batch [FILE]`

mod order;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use clap::Args;
use futures_util::{StreamExt as _, stream};
use kv_client::api::{
    Condition, Consistency, Operation, OperationResult, Test, Transaction, WriteOp, check_key,
};
use kv_client::json::{ErrorObject, WriteObject};
use kv_client::{Outcome, Reason};
use serde::{Deserialize, Deserializer};

use self::order::{Order, Turn};
use super::cas;
use super::get::GetObject;
use crate::cli::common::context::Context;
use crate::cli::common::read;
use crate::cli::common::write::{self, WriteResult};
use crate::cli::io::input;
use crate::cli::io::json::{self, Object};
use crate::cli::io::output::{from_base64, json, print_line};
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::{Exit, Format};

/// Do many puts, gets and deletes at once
///
/// Reads one JSON object per line and prints one per line, in the same order. Each request has its own
/// outcome. Lines with the same key take effect in their order, all others at the same time.
///
/// With `"if_rev":N`, a put or delete takes effect only if the key was last written at revision N; 0 means that it
/// does not exist.
///
/// Nothing is sent if the input is empty, or if a line is incomplete or has a field that its operation does not use.
#[derive(Debug, Args)]
pub(crate) struct Batch {
    /// Lines like {"op":"put","key":"k","value":"v"}, {"op":"get","key":"k"}, {"op":"delete","key":"k"}; `-`
    /// reads stdin
    #[arg(default_value = "-")]
    file: PathBuf,
}

/// One line of the input.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    op: Op,
    key: Option<String>,
    key_b64: Option<String>,
    value: Option<String>,
    value_b64: Option<String>,
    #[serde(default, deserialize_with = "condition")]
    if_rev: Option<u64>,
}

/// Reads `if_rev`. Null is the `mod_rev` of a key that does not exist, so it is a condition too.
fn condition<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    Ok(Some(Option::<u64>::deserialize(deserializer)?.unwrap_or(0)))
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Op {
    Put,
    Get,
    Delete,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Request {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Get {
        key: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// Put, or without a value a delete, if the key was last written at this revision; 0 if it does not exist.
    Conditional {
        key: Bytes,
        value: Option<Bytes>,
        revision: u64,
    },
}

impl Batch {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        if context.token_file.is_some() {
            return Exit::Usage
                .because("a token file holds one token, but a batch has many: each line names its own");
        }
        let requests = match input::text(&self.file, BATCH_SIZE_MAX).map(|text| parse(&text)) {
            Ok(Ok(requests)) => requests,
            Ok(Err(mistake)) => return input::refused(&self.file, &mistake),
            Err(exit) => return exit,
        };

        let order = Order::default();
        // Called for one group after the other, in their order.
        let start = |group: Vec<Request>| {
            let turn = order.enter(group.iter().map(|request| (request.key(), request.is_write())));
            run_in_turn(group, turn, &order, context)
        };
        let mut ended = stream::iter(groups(requests)).map(start).buffered(IN_FLIGHT);
        let mut worst = Exit::Done;
        while let Some(answers) = ended.next().await {
            for Answer { exit, line, .. } in answers {
                if let Err(exit) = line.and_then(|line| print_line(&line)) {
                    return exit;
                }
                if worst == Exit::Done || exit == Exit::Unknown {
                    worst = exit;
                }
            }
        }
        worst
    }
}

fn parse(text: &str) -> anyhow::Result<Vec<Request>> {
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    let mut requests = Vec::new();
    for (number, line) in lines {
        let Object(line) = json::parse::<Object<Line>>(line).map_err(|mistake| {
            let is_other_format = requests.is_empty() && !line.contains(r#""op""#);
            anyhow!("{}{}", mistake.on_line(number), if is_other_format { IMPORT_ADVICE } else { "" })
        })?;
        requests.push(Request::try_from(line).with_context(|| format!("line {number}"))?);
    }
    ensure!(!requests.is_empty(), "the input is empty");
    Ok(requests)
}

impl TryFrom<Line> for Request {
    type Error = anyhow::Error;

    fn try_from(line: Line) -> anyhow::Result<Self> {
        let key = bytes("key", line.key, line.key_b64)?.context("`key` or `key_b64` is missing")?;
        ensure!(!key.is_empty(), "the key is empty");
        let value = bytes("value", line.value, line.value_b64)?;
        match (line.op, value, line.if_rev) {
            (Op::Put, None, _) => Err(anyhow!("`value` or `value_b64` is missing")),
            (Op::Put, Some(value), None) => Ok(Self::Put { key, value }),
            (Op::Delete | Op::Get, Some(_), _) => Err(anyhow!("only a put has a value")),
            (Op::Put | Op::Delete, value, Some(revision)) => Ok(Self::Conditional { key, value, revision }),
            (Op::Delete, None, None) => Ok(Self::Delete { key }),
            (Op::Get, None, None) => Ok(Self::Get { key }),
            (Op::Get, None, Some(_)) => {
                Err(anyhow!("`if_rev` is a condition of a put or delete, not of a get"))
            }
        }
    }
}

/// Returns the bytes of a field, given as text or as base 64.
fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> anyhow::Result<Option<Bytes>> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(anyhow!("give `{name}` or `{name}_b64`, not both")),
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(base64)) => {
            // The decoder's error has a byte of the value.
            let bytes = from_base64(&base64).map_err(|_| anyhow!("`{name}_b64` is not base 64"))?;
            Ok(Some(bytes.into()))
        }
    }
}

/// Answer to a request.
struct Answer {
    exit: Exit,
    /// Line to print, or the exit if nothing can be printed.
    line: Result<String, Exit>,
    /// The request has taken effect, or would be refused at any time. Otherwise, later requests for the same
    /// key must not be sent: this one could still take effect after them.
    is_settled: bool,
}

/// Divides the requests into groups. In a large batch, small puts that follow each other are committed
/// together, which takes less than half of the time. In a small one, each write keeps a token of its own.
fn groups(requests: Vec<Request>) -> Vec<Vec<Request>> {
    let is_large = requests.len() > GROUPED_ABOVE;
    let mut groups: Vec<Vec<Request>> = Vec::new();
    // Keys of the last group, or nothing if it can take no other put.
    let mut keys = BTreeSet::new();
    for request in requests {
        let key = request.small_put().filter(|_| is_large).map(|(key, _)| key.clone());
        let joins = key
            .as_ref()
            .is_some_and(|key| !keys.is_empty() && keys.len() < GROUP_PUTS_MAX && !keys.contains(key));
        if !joins {
            keys.clear();
        }
        keys.extend(key);
        match groups.last_mut().filter(|_| joins) {
            Some(group) => group.push(request),
            None => groups.push(vec![request]),
        }
    }
    groups
}

/// Runs the requests of a group after all earlier ones for the same keys. Returns an answer for each.
async fn run_in_turn(group: Vec<Request>, mut turn: Turn, order: &Order, context: &Context) -> Vec<Answer> {
    turn.begin().await;
    let keys: Vec<_> = group.iter().map(|request| request.key().clone()).collect();
    let held = |request: &Request| order.is_unsettled(request.key()).then(|| request.not_sent());
    let held: Vec<_> = group.iter().map(held).collect();
    let sent = group.into_iter().zip(&held).filter_map(|(request, held)| held.is_none().then_some(request));
    let mut answers = run_group(sent.collect(), context).await.into_iter();
    let answers = keys.into_iter().zip(held).filter_map(|(key, held)| {
        let answer = held.or_else(|| answers.next())?;
        if !answer.is_settled {
            order.set_unsettled(key);
        }
        Some(answer)
    });
    answers.collect()
}

/// Runs the requests of a group. Returns an answer for each.
async fn run_group(group: Vec<Request>, context: &Context) -> Vec<Answer> {
    if group.len() > 1 {
        let puts = group.iter().filter_map(Request::small_put);
        let transaction = puts.fold(Transaction::default(), |transaction, (key, value)| {
            transaction.then(Operation::put(key.clone(), value.clone()))
        });
        match write::execute(|| Ok(transaction), TraceFlag::default(), context).await {
            // The refusal may concern only one of the keys, so each put is sent alone.
            Ok((WriteResult { outcome: Outcome::NotCommitted(Reason::Refused(refusal)), .. }, _))
                if refusal.is_final() => {}
            Ok((ended, _)) => {
                return (0..group.len())
                    .map(|index| Answer::new(&outcome_of(&ended, index), context))
                    .collect();
            }
            Err(exit) => return vec![Answer::unprinted(exit)],
        }
    }
    stream::iter(group).then(|request| request.run(context)).collect().await
}

/// Returns the outcome of one put of a group.
fn outcome_of(ended: &WriteResult, index: usize) -> Outcome {
    match (&ended.outcome, &ended.performed) {
        (Outcome::Committed { revision, .. }, Some(performed)) => {
            let result = performed.branch.results.get(index);
            let existed = matches!(result, Some(OperationResult::Put { existed: true }));
            Outcome::Committed { revision: *revision, existed }
        }
        (outcome, _) => outcome.clone(),
    }
}

impl Answer {
    /// Returns the answer to a write.
    fn new(outcome: &Outcome, context: &Context) -> Self {
        let is_settled = match outcome {
            Outcome::Committed { .. } => true,
            Outcome::NotCommitted(Reason::Refused(refusal)) => refusal.is_final(),
            Outcome::NotCommitted(_) => true,
            Outcome::Unknown(_) => false,
        };
        Self { exit: write::exit_of(outcome), line: json(&write::object(outcome, context)), is_settled }
    }

    /// Returns the answer that ends the batch.
    fn unprinted(exit: Exit) -> Self {
        Self { exit, line: Err(exit), is_settled: false }
    }
}

impl Request {
    fn key(&self) -> &Bytes {
        match self {
            Self::Put { key, .. }
            | Self::Get { key }
            | Self::Delete { key }
            | Self::Conditional { key, .. } => key,
        }
    }

    fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. })
    }

    /// Returns the answer to a request that was not sent because of an earlier one for the same key.
    fn not_sent(&self) -> Answer {
        let (reason, message) =
            ("earlier_line", "not sent: an earlier line with this key has no definite outcome");
        let line = match self {
            Self::Get { .. } => json(&ErrorObject::new(reason, message.to_owned())),
            _ => json(&WriteObject::not_sent(reason, message.to_owned())),
        };
        Answer { exit: Exit::NotApplied, line, is_settled: false }
    }

    /// Returns the key and the value of a put that can be committed with others.
    fn small_put(&self) -> Option<(&Bytes, &Bytes)> {
        match self {
            Self::Put { key, value } => {
                let is_small = key.len() + value.len() <= GROUPED_SIZE_MAX;
                (is_small && check_key(key).is_ok()).then_some((key, value))
            }
            _ => None,
        }
    }

    /// Runs the request alone.
    async fn run(self, context: &Context) -> Answer {
        let op: write::Request = match self {
            Self::Put { key, value } => WriteOp::Put { key, value }.into(),
            Self::Delete { key } => WriteOp::Delete { key }.into(),
            Self::Conditional { key, value: Some(value), revision } => {
                WriteOp::Cas { key, expect: cas::written_at(revision), value }.into()
            }
            Self::Conditional { key, value: None, revision } => {
                let unchanged = Condition::equal(key.clone(), Test::Modified(revision));
                Transaction::default().when(unchanged).then(Operation::delete(key)).into()
            }
            Self::Get { key } => return get(&key, context).await,
        };
        match write::execute(|| Ok(op), TraceFlag::default(), context).await {
            Ok((WriteResult { outcome, .. }, _)) => Answer::new(&outcome, context),
            Err(exit) => Answer::unprinted(exit),
        }
    }
}

async fn get(key: &Bytes, context: &Context) -> Answer {
    match read::key(&context.client, key, None, Consistency::Linearizable).await {
        Ok(page) => {
            let line = json(&GetObject::new(key, &page, page.items.first(), None));
            Answer { exit: Exit::Done, line, is_settled: true }
        }
        Err(refusal) => {
            let line = json(&ErrorObject::new(refusal.code(), context.explain_in(Format::Json, &refusal)));
            Answer { exit: Exit::of_refusal(&refusal), line, is_settled: refusal.is_final() }
        }
    }
}

/// End of the error for a file in another format.
const IMPORT_ADVICE: &str =
    "; to load keys from a file, such as the output of `list`, use `kv-client import`";
/// Maximum size of the input in bytes.
const BATCH_SIZE_MAX: u64 = 64 << 20;
/// Maximum number of requests in flight.
const IN_FLIGHT: usize = 128;
/// Number of requests above which puts are committed together.
const GROUPED_ABOVE: usize = 1_000;
/// Maximum number of puts that are committed together.
const GROUP_PUTS_MAX: usize = 100;
/// Maximum size in bytes of a key with its value that is committed with others.
const GROUPED_SIZE_MAX: usize = 2 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_text_or_base64_and_may_be_blank() {
        let text = "\r\n{\"op\":\"put\",\"key_b64\":\"/w==\",\"value_b64\":\"AAr/\"}\r\n\n{\"op\":\"delete\",\"key\":\"k\"}";
        let put = Request::Put { key: b"\xff".as_slice().into(), value: b"\0\n\xff".as_slice().into() };
        assert_eq!(parse(text).unwrap(), [put, Request::Delete { key: "k".into() }]);
    }

    #[test]
    fn input_that_ends_before_the_end_of_a_line_is_refused() {
        let line = r#"{"op":"delete","key":"k","if_rev":15}"#;
        for size in 0..line.len() {
            assert!(parse(&line[..size]).is_err(), "{size}");
        }
    }

    #[test]
    fn only_small_puts_of_different_keys_in_a_large_batch_are_committed_together() {
        let put =
            |key: &str, size: usize| Request::Put { key: key.to_owned().into(), value: vec![7; size].into() };
        let sizes = |requests| groups(requests).iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(sizes(vec![put("a", 1), put("b", 1)]), [1, 1]);
        let mut requests = vec![
            put("a", 1),
            put("b", 1),
            put("a", 1),
            Request::Get { key: "c".into() },
            put("d", 1),
            put("e", GROUPED_SIZE_MAX),
            put("", 1),
        ];
        requests.extend((0..GROUPED_ABOVE).map(|number| put(&format!("key{number}"), 1)));
        assert_eq!(sizes(requests), [&[2, 1, 1, 1, 1, 1][..], &[GROUP_PUTS_MAX; 10]].concat());
    }

    #[test]
    fn a_file_in_another_format_is_sent_to_import() {
        let is_advised = |text| parse(text).unwrap_err().to_string().ends_with(IMPORT_ADVICE);
        assert!(is_advised("A=1") && is_advised(r#"{"key":"k","value":"v"}"#));
        assert!(!is_advised(r#"{"op":"burn"}"#));
    }

    #[test]
    fn a_wrong_line_is_named_with_its_key() {
        let table = [
            (r#"{"op":"put","key":"k","value":5}"#, "line 2, column 31: `value`: expected a string"),
            (r#"{"op":"put","key":"k","value":"v","mod_rev":5}"#, "unknown field `mod_rev`"),
            (r#"{"op":"put","key":"k","value":"v","lease":"1f"}"#, "unknown field `lease`"),
            (r#"{"op":"put","key":"k","value":"v","key":"l"}"#, "duplicate field `key`"),
            (r#"{"op":"delete","key":"k","value":"v"}"#, "line 2: only a put has a value"),
            (r#"{"op":"delete","key":""}"#, "line 2: the key is empty"),
            (r#"{"op":"burn","key":"k"}"#, "`op`: expected one of `put`"),
            (r#"{"op":"put","key":"k"}"#, "line 2: `value` or `value_b64` is missing"),
            (r#"{"op":"get","key":"k","if_rev":5}"#, "line 2: `if_rev` is a condition of a put or delete"),
            (r#"{"op":"delete","key":"k","if_rev":"5"}"#, "`if_rev`: expected u64"),
            (r#"{"op":"get"}"#, "line 2: `key` or `key_b64` is missing"),
            (r#"{"op":"get","key":"k","key_b64":"aw=="}"#, "line 2: give `key` or `key_b64`, not both"),
            (r#"{"op":"get","key_b64":"k"}"#, "line 2: `key_b64` is not base 64"),
            (r#"["put","k"]"#, "line 2, column 1: expected an object"),
        ];
        for (line, expected) in table {
            let said = parse(&format!("{{\"op\":\"get\",\"key\":\"k\"}}\n{line}")).unwrap_err();
            let said = format!("{said:#}");
            assert!(said.contains(expected), "{line}: {said}");
        }
    }
}
