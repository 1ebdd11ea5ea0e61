//! Output of `etcdctl get -w json`: a header, and an array `kvs` with keys and values in base 64.

use std::io::Write as _;

use anyhow::{Context as _, bail, ensure};
use serde::Serialize;

use super::content::{Content, Pair, quoted};
use super::json_parser::Parser;
use super::record::Record;
use crate::cli::io::output::base64;

#[derive(Serialize)]
struct Entry {
    key: String,
    value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<i64>,
}

/// Reads the output of one or several commands.
pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    let mut parser = Parser::new(text);
    while parser.peek().is_some() {
        read_response(&mut parser, content)?;
    }
    Ok(())
}

/// Reads the output of one command, which must have all keys of its range, with their values.
fn read_response(parser: &mut Parser<'_>, content: &mut Content) -> anyhow::Result<()> {
    let mut key_count: u64 = 0;
    let mut range_count = 0;
    let mut has_more = false;
    let mut has_values = false;
    parser.members(|parser, name| match name.as_ref() {
        "kvs" => parser.elements(|parser| {
            let record = Record::read(parser, FIELDS)?;
            key_count += 1;
            has_values |= record.field("value").is_some();
            content.add(pair(&record)?)
        }),
        "more" => {
            has_more = parser.node()?.value()? == "true";
            Ok(())
        }
        "count" => {
            let node = parser.node()?;
            let count = String::from_utf8_lossy(&node.value()?).parse().ok();
            range_count =
                count.with_context(|| format!("line {}: `count` must be a whole number", node.line))?;
            Ok(())
        }
        "header" => parser.skip(),
        name => bail!("line {}: `etcdctl get` prints no field {}", parser.line(), quoted(name)),
    })?;

    ensure!(!has_more, "it has only the first keys, as `more` says: run etcdctl without --limit");
    ensure!(
        key_count >= range_count,
        "it has only {key_count} of the {range_count} keys that `count` names: run etcdctl without --limit and \
         --count-only, or remove `count` if you left keys out on purpose"
    );
    // etcd omits an empty value, so this cannot be told from a range whose values are all empty.
    ensure!(
        has_values || key_count == 0,
        "no key has a value, as after `etcdctl get --keys-only`; if all values are empty, add them with \
         `jq '.kvs[].value = \"\"'`"
    );
    Ok(())
}

fn pair(record: &Record<'_>) -> anyhow::Result<Pair> {
    let key = record.base64("key")?.with_context(|| record.missing("key"))?;
    let value = record.base64("value")?.unwrap_or_default();
    // `jq` may round an id, so any other text also counts as a lease.
    let lease = record.text("lease")?.map(|id| id.parse().map_or(u64::MAX, i64::cast_unsigned));
    Ok(Pair { key, value, lease: lease.filter(|id| *id != 0), line: record.line })
}

pub(super) fn write(pairs: &[Pair], revision: u64) -> anyhow::Result<Vec<u8>> {
    let mut text = format!(r#"{{"header":{{"revision":{revision}}},"kvs":["#).into_bytes();
    for (index, Pair { key, value, lease, .. }) in pairs.iter().enumerate() {
        text.extend_from_slice(if index == 0 { b"\n" } else { b",\n" });
        let entry = Entry { key: base64(key), value: base64(value), lease: lease.map(u64::cast_signed) };
        serde_json::to_writer(&mut text, &entry)?;
    }
    writeln!(text, "\n],\"count\":{}}}", pairs.len())?;
    Ok(text)
}

const FIELDS: &[&str] = &["key", "value", "lease", "create_revision", "mod_revision", "version"];
