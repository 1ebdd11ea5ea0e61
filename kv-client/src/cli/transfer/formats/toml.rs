//! A TOML document. The names of tables form paths, and numbers and dates keep their spelling.

use std::fmt::Write as _;

use anyhow::anyhow;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::content::{Content, Pair};
use super::json_parser::is_literal;
use super::text::is_fragile;
use super::tree::{self, Kind, Member, Node};

pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    content.budget.charge(parser_memory(text))?;
    let source = Source { text, line_ends: text.match_indices('\n').map(|(offset, _)| offset).collect() };
    // The parser limits the depth.
    let table = DeTable::parse(text).map_err(|error| {
        let line = source.line_at(error.span().map_or(0, |span| span.start));
        anyhow!("line {line}: invalid TOML: {}", error.message().replace('\n', "; "))
    })?;
    source.members(table.into_inner()).try_for_each(|member| tree::flatten("", &member, content))
}

/// Returns an estimate of the parser's memory. It holds all tokens and tables of the file at once.
fn parser_memory(text: &str) -> usize {
    let cost = |byte| match byte {
        b'[' | b'{' | b'.' => TABLE_MEMORY,
        b'=' | b',' | b'\n' | b' ' => ITEM_MEMORY,
        _ => 1,
    };
    text.bytes().map(cost).sum()
}

/// Memory for a character that may begin a table, and for one that may separate two tokens.
const TABLE_MEMORY: usize = 1_536;
const ITEM_MEMORY: usize = 384;

struct Source<'a> {
    text: &'a str,
    line_ends: Vec<usize>,
}

impl<'a> Source<'a> {
    fn line_at(&self, offset: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < offset)
    }

    fn members(&self, table: DeTable<'a>) -> impl Iterator<Item = Member<'a>> {
        table.into_iter().map(|(name, value)| Member { name: name.into_inner(), node: self.node(value) })
    }

    fn node(&self, value: Spanned<DeValue<'a>>) -> Node<'a> {
        let span = value.span();
        let line = self.line_at(span.start);
        let kind = match value.into_inner() {
            DeValue::String(text) => Kind::Text(text),
            DeValue::Array(items) => Kind::List(items.into_iter().map(|item| self.node(item)).collect()),
            DeValue::Table(table) => Kind::Map(self.members(table).collect()),
            // In the JSON of a list, `0xff` and dates need quotes.
            _ => match &self.text[span] {
                word if is_literal(word) => Kind::Literal(word.into()),
                word => Kind::Text(word.into()),
            },
        };
        Node { line, kind }
    }
}

/// Returns one line for each key, without tables: TOML cannot have a table and a value with one name.
pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = String::new();
    for pair in pairs {
        writeln!(text, "\"{}\" = \"{}\"", escaped(pair.key_text()?), escaped(pair.value_text()?))?;
    }
    Ok(text.into_bytes())
}

fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        match character {
            '"' | '\\' => escaped.extend(['\\', character]),
            '\n' => escaped.push_str("\\n"),
            _ if is_fragile(character) => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => escaped.push(character),
        }
    }
    escaped
}
