//! Output of `consul kv export`: an array of objects, with keys as text and values in base 64. Its HTTP API answers
//! with the same array, but with capital letters in the names.

use anyhow::{Context as _, bail, ensure};
use serde::Serialize;

use super::content::{Content, Pair, quoted};
use super::json_parser::Parser;
use super::record::Record;
use crate::cli::io::output::base64;

#[derive(Serialize)]
struct Entry<'a> {
    key: &'a str,
    flags: u64,
    value: String,
}

pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    let mut parser = Parser::new(text);
    parser.elements(|parser| {
        let record = Record::read(parser, FIELDS)?;
        let [key, flags, value] =
            if record.field("Key").is_some() { ["Key", "Flags", "Value"] } else { ["key", "flags", "value"] };
        let key = record.text(key)?.with_context(|| record.missing(key))?;
        // The HTTP API has null for an empty value.
        ensure!(record.has(value), "line {}: `{value}` is missing", record.line);
        let mut pair = Pair::new(record.line, key.to_owned(), record.base64(value)?.unwrap_or_default());
        if record.text("Session")?.is_some_and(|session| !session.is_empty()) {
            pair.lease = Some(u64::MAX);
        }
        let flags = record.text(flags)?.map_or(Ok(0), str::parse::<u64>).ok();
        match flags.with_context(|| format!("line {}: `flags` must be a whole number", record.line))? {
            0 => {}
            // The file does not name the session that holds the lock.
            flags @ (FLAGS_LOCK | FLAGS_SEMAPHORE) => pair.lease = Some(flags),
            _ => bail!(
                "line {}: the flags of {} would be lost; if you do not need them, set them to 0",
                record.line,
                quoted(key)
            ),
        }
        content.add(pair)
    })?;
    parser.end()
}

pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = b"[".to_vec();
    for (index, pair) in pairs.iter().enumerate() {
        text.extend_from_slice(if index == 0 { b"\n" } else { b",\n" });
        let entry = Entry { key: pair.key_text()?, flags: 0, value: base64(&pair.value) };
        serde_json::to_writer(&mut text, &entry)?;
    }
    text.extend_from_slice(b"\n]\n");
    Ok(text)
}

#[rustfmt::skip]
const FIELDS: &[&str] = &[
    "key", "flags", "value", "namespace", "partition",
    "Key", "Flags", "Value", "Namespace", "Partition", "Session", "LockIndex", "CreateIndex", "ModifyIndex",
];
/// Flags with which Consul's clients mark the key of a lock (`LockFlagValue`).
const FLAGS_LOCK: u64 = 0x2ddc_cbc0_58a5_0c18;
/// Flags with which they mark the keys of a semaphore (`SemaphoreFlagValue`).
const FLAGS_SEMAPHORE: u64 = 0xe0f6_9a2b_aa41_4de0;
