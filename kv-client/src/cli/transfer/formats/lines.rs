//! JSON lines: one object for each key, as `export` and `list --output json` print them.

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use serde::Serialize;

use super::content::{Content, Pair, quoted};
use super::json_parser::Parser;
use super::record::Record;
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::marks::{self, Mark, OpenExports};
use crate::cli::keys::get::PairObject;

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    pair: PairObject<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kv_export: Option<&'static str>,
}

/// Reads objects. They may also span several lines or be in an array, as `jq` prints them.
pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    let mut parser = Parser::new(text);
    let mut open = OpenExports::default();
    let mut read_record = |parser: &mut Parser<'_>| {
        let record = Record::read(parser, FIELDS)?;
        if let Some(word) = record.text(marks::FIELD)? {
            open.add(Mark::parse(word).with_context(|| format!("line {}", record.line))?);
        }
        content.add(pair(&record)?)
    };
    while let Some(first) = parser.peek() {
        if first == b'[' {
            parser.elements(&mut read_record)?;
        } else {
            read_record(&mut parser)?;
        }
    }
    open.check(&format!("the field `{0}`, as `jq -c 'del(.{0})'` does", marks::FIELD))
}

fn pair(record: &Record<'_>) -> anyhow::Result<Pair> {
    let line = record.line;
    if let Some(op) = record.text("op")?.filter(|op| *op != "put") {
        bail!("line {line}: `import` only puts keys; `kv-client batch` does the operation {}", quoted(op));
    }
    // `list` prints `rev` together with `found`. Written by hand, a revision is meant as a condition.
    if record.field("found").is_none() {
        for name in ["rev", "mod_rev"] {
            ensure!(
                record.field(name).is_none(),
                "line {line}: `{name}` looks like a condition, and `import` has none; remove it, or use \
                 `kv-client txn`"
            );
        }
    }
    let key = record.text("key")?.map(|key| Bytes::copy_from_slice(key.as_bytes()));
    let key = one_of(record, "key", key, record.base64("key_b64")?)?;
    let value = record.field("value").map(|node| node.value()).transpose()?;
    let value = one_of(record, "value", value, record.base64("value_b64")?)?;
    let lease = record.text("lease")?.map(str::parse::<LeaseId>).transpose();
    let lease = lease.with_context(|| format!("line {line}"))?;
    Ok(Pair { key, value, lease: lease.map(|LeaseId(id)| id).filter(|id| *id != 0), line })
}

fn one_of(
    record: &Record<'_>,
    name: &str,
    text: Option<Bytes>,
    binary: Option<Bytes>,
) -> anyhow::Result<Bytes> {
    ensure!(
        text.is_none() || binary.is_none(),
        "line {}: give `{name}` or `{name}_b64`, not both",
        record.line
    );
    text.or(binary).with_context(|| record.missing(name))
}

/// Writer of an export, page by page. It marks the first and the last of several lines.
#[derive(Debug, Default)]
pub(crate) struct LineWriter {
    /// Latest pair. It waits until it is known whether another one follows.
    held: Option<Pair>,
    has_started: bool,
}

impl LineWriter {
    /// Takes the next pairs, and returns the lines that are ready.
    pub(crate) fn push(&mut self, pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
        let mut text = Vec::new();
        for pair in pairs {
            if let Some(previous) = self.held.replace(pair.clone()) {
                write_line(&previous, (!self.has_started).then_some(Mark::Start), &mut text)?;
                self.has_started = true;
            }
        }
        Ok(text)
    }

    /// Returns the last line.
    pub(crate) fn finish(self) -> anyhow::Result<Vec<u8>> {
        let mut text = Vec::new();
        if let Some(last) = &self.held {
            write_line(last, self.has_started.then_some(Mark::End), &mut text)?;
        }
        Ok(text)
    }
}

pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut writer = LineWriter::default();
    Ok([writer.push(pairs)?, writer.finish()?].concat())
}

fn write_line(pair: &Pair, mark: Option<Mark>, text: &mut Vec<u8>) -> anyhow::Result<()> {
    let line = Line {
        pair: PairObject::new(&pair.key, Some(&pair.value)),
        lease: pair.lease.map(LeaseId),
        kv_export: mark.map(Mark::word),
    };
    serde_json::to_writer(&mut *text, &line)?;
    text.push(b'\n');
    Ok(())
}

/// Fields of a line. Those from `found` on describe the read that printed it, and are ignored.
pub(super) const FIELDS: &[&str] = &[
    "key",
    "key_b64",
    "value",
    "value_b64",
    "lease",
    marks::FIELD,
    "op",
    "found",
    "rev",
    "mod_rev",
    "create_rev",
    "version",
    "consistency",
    "age_ms",
    "trace",
];
