//! One JSON object. The names of nested objects form paths.

use super::content::{Content, Pair};
use super::json_parser::Parser;
use super::nesting::{Entry, Level};
use super::tree::{self, Member};

pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    let mut parser = Parser::new(text);
    parser.members(|parser, name| tree::flatten("", &Member { name, node: parser.node()? }, content))?;
    parser.end()
}

pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = Vec::new();
    write_object(Level::top(pairs), &mut text)?;
    text.push(b'\n');
    Ok(text)
}

fn write_object(level: Level<'_>, text: &mut Vec<u8>) -> anyhow::Result<()> {
    let indent = "  ".repeat(level.depth + 1);
    text.push(b'{');
    for (index, entry) in level.entries()?.into_iter().enumerate() {
        text.extend_from_slice(if index == 0 { b"\n" } else { b",\n" });
        text.extend_from_slice(indent.as_bytes());
        let (Entry::Value { name, .. } | Entry::Map { name, .. }) = entry;
        serde_json::to_writer(&mut *text, name)?;
        text.extend_from_slice(b": ");
        match entry {
            Entry::Value { pair, .. } => serde_json::to_writer(&mut *text, pair.value_text()?)?,
            Entry::Map { level, .. } => write_object(level, text)?,
        }
    }
    text.push(b'\n');
    text.extend_from_slice("  ".repeat(level.depth).as_bytes());
    text.push(b'}');
    Ok(())
}
