//! `.properties` files, by the rules of `java.util.Properties`. Unlike in `.env`, quotes and `#` are parts of a value.

use std::fmt::Write as _;

use anyhow::{Context as _, ensure};

use super::content::{Content, Pair};
use super::documents::{self, Document};
use crate::cli::io::pasted::is_fence;

const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// Reads the documents with these numbers.
pub(super) fn read(text: &str, chosen: &[usize], content: &mut Content) -> anyhow::Result<()> {
    documents::read(&documents_of(text), chosen, content, read_document)
}

/// Returns the parts between Spring's separators that have a property.
fn documents_of(text: &str) -> Vec<Document<&str>> {
    let mut documents = Vec::new();
    let mut first_line = 1;
    let mut start = 0;
    let mut end = 0;
    let mut is_continued = false;
    let mut previous = "";
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        end += line.len();
        let line = line.trim_end_matches('\n');
        let next = text[end..].lines().next().unwrap_or_default();
        if !is_continued && separates(line, [previous, next]) {
            documents.push(Document { first_line, body: &text[start..end] });
            first_line = number + 1;
            start = end;
        }
        // The rest of a value is no comment, whatever it begins with.
        previous = if is_continued { "" } else { line };
        is_continued = (is_continued || has_property(line)) && continues(line);
    }
    documents.push(Document { first_line, body: &text[start..] });
    documents.retain(|document| document.body.lines().any(has_property));
    documents
}

/// Returns whether a line separates documents. As in Spring, it is part of a banner instead if a comment with the
/// same first character is beside it.
fn separates(line: &str, neighbours: [&str; 2]) -> bool {
    let is_mark = |line: &str| matches!(line.trim_end_matches(BLANKS), "#---" | "!---");
    let is_comment =
        |other: &str| !is_mark(other) && other.trim_start_matches(BLANKS).starts_with(&line[..1]);
    is_mark(line) && !neighbours.into_iter().any(is_comment)
}

/// Returns whether a line is neither empty nor a comment.
fn has_property(line: &str) -> bool {
    let line = line.trim_start_matches(BLANKS);
    !line.is_empty() && !line.starts_with(['#', '!'])
}

fn read_document(document: &Document<&str>, content: &mut Content) -> anyhow::Result<()> {
    let trimmed = document.body.split('\n').map(|line| line.trim_start_matches(BLANKS));
    let mut lines = (document.first_line..).zip(trimmed);
    while let Some((number, first)) = lines.next() {
        if !has_property(first) {
            continue;
        }
        // Java would read it as a key without a value.
        ensure!(!is_fence(first), "line {number}: expected name=value");
        let mut line = first.to_owned();
        let mut last = first;
        while continues(last) {
            line.pop();
            last = lines.next().map_or("", |(_, next)| next);
            line.push_str(last);
        }
        if line.is_empty() {
            continue;
        }
        let (key, value) = split(&line);
        let decoded = |text| unescaped(text).with_context(|| format!("line {number}"));
        content.add(Pair::new(number, decoded(key)?, decoded(value)?))?;
    }
    content.keep_last_values();
    Ok(())
}

/// Returns whether a line ends with a backslash that is not escaped.
fn continues(line: &str) -> bool {
    (line.len() - line.trim_end_matches('\\').len()) % 2 == 1
}

/// Returns the key and the value. Between them are blanks, with at most one `=` or `:`.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let ends_key = |character: char| {
        let ends = !is_escaped && (matches!(character, '=' | ':') || BLANKS.contains(&character));
        is_escaped = !is_escaped && character == '\\';
        ends
    };
    let (key, rest) = line.split_at(line.find(ends_key).unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.trim_prefix(['=', ':']).trim_start_matches(BLANKS))
}

fn unescaped(text: &str) -> anyhow::Result<String> {
    // An escape is one unit of UTF-16, so a character may take two of them.
    let mut units: Vec<u16> = Vec::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        let meant = match (character == '\\').then(|| characters.next()).flatten() {
            Some('u') => {
                let digits: String = characters.by_ref().take(4).filter(char::is_ascii_hexdigit).collect();
                ensure!(digits.len() == 4, "`\\u` needs four hex digits; write a backslash as `\\\\`");
                units.push(u16::from_str_radix(&digits, 16)?);
                continue;
            }
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\u{c}',
            Some(other) => other,
            None => character,
        };
        units.extend(meant.encode_utf16(&mut [0; 2]).iter());
    }
    String::from_utf16(&units).ok().context("a `\\u` escape is only half of a character")
}

/// Returns ASCII, which every version of Java reads in the same way.
pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = String::new();
    for pair in pairs {
        write_escaped(pair.key_text()?, true, &mut text)?;
        text.push('=');
        write_escaped(pair.value_text()?, false, &mut text)?;
        text.push('\n');
    }
    Ok(text.into_bytes())
}

fn write_escaped(part: &str, is_key: bool, text: &mut String) -> std::fmt::Result {
    for (offset, character) in part.char_indices() {
        match character {
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            ' ' | '=' | ':' | '#' | '!' if is_key || offset == 0 => text.extend(['\\', character]),
            ' '..='~' => text.push(character),
            _ => character
                .encode_utf16(&mut [0; 2])
                .iter()
                .try_for_each(|unit| write!(text, "\\u{unit:04x}"))?,
        }
    }
    Ok(())
}
