//! JSON lines: one object for each key, as `export` and `list --output json` print them.

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use serde::Serialize;

use super::content::{Content, Pair, quoted};
use super::json_parser::Parser;
use super::record::Record;
use crate::cli::io::lease_id::LeaseId;
use crate::cli::keys::get::PairObject;

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    pair: PairObject<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
}

/// Reads objects. They may also span several lines or be in an array, as `jq` prints them.
pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    let mut parser = Parser::new(text);
    while let Some(first) = parser.peek() {
        if first == b'[' {
            parser.elements(|parser| content.add(read_pair(parser)?))?;
        } else {
            content.add(read_pair(&mut parser)?)?;
        }
    }
    Ok(())
}

fn read_pair(parser: &mut Parser<'_>) -> anyhow::Result<Pair> {
    let record = Record::read(parser, FIELDS)?;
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
    let key = one_of(&record, "key", key, record.base64("key_b64")?)?;
    let value = record.field("value").map(|node| node.value()).transpose()?;
    let value = one_of(&record, "value", value, record.base64("value_b64")?)?;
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

/// Returns the lines of some pairs. The lines of several calls can be joined.
pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = Vec::new();
    for Pair { key, value, lease, .. } in pairs {
        let line = Line { pair: PairObject::new(key, Some(value)), lease: lease.map(LeaseId) };
        serde_json::to_writer(&mut text, &line)?;
        text.push(b'\n');
    }
    Ok(text)
}

/// Fields of a line. Those from `found` on describe the read that printed it, and are ignored.
pub(super) const FIELDS: &[&str] = &[
    "key",
    "key_b64",
    "value",
    "value_b64",
    "lease",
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
