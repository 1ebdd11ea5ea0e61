//! One JSON object. The names of nested objects form paths.

use std::borrow::Cow;

use super::content::{Content, Pair};
use super::json_parser::Parser;
use super::nesting::{Entry, Level};
use super::tree::{self, Member};

pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    let mut parser = Parser::new(text);
    parser.members(|parser, name| read_member(parser, "", name, content))?;
    parser.end()
}

/// Adds the keys of the next value. Objects are read member by member, so the file never is a tree in memory.
fn read_member<'a>(
    parser: &mut Parser<'a>,
    path: &str,
    name: Cow<'a, str>,
    content: &mut Content,
) -> anyhow::Result<()> {
    if parser.peek() != Some(b'{') {
        return tree::flatten(path, &Member { name, node: parser.node()? }, content);
    }

    let line = parser.line();
    let key = tree::key(path, &name, line)?;
    let inner_path = format!("{key}/");
    let count_before = content.pairs.len();
    parser.members(|parser, name| read_member(parser, &inner_path, name, content))?;
    if content.pairs.len() == count_before {
        content.add(Pair::new(line, key, "{}"))?;
    }
    Ok(())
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
