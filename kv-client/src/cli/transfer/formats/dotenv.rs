//! Reader of `.env` files: lines of `NAME=value`. The module `variables` writes them.
//!
//! The format has no specification. The rules here follow shells, Compose and python-dotenv.

pub(super) mod variables;

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use kv_client::api::VALUE_SIZE_MAX;

use super::budget::Budget;
use super::content::{Content, Pair};

/// Latest value of each name so far.
type Variables<'a> = BTreeMap<&'a str, Bytes>;

pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    let mut variables = Variables::new();
    let mut rest = text;
    let mut line = 1;
    while !rest.is_empty() {
        let (first, mut later) = split_line(rest);
        if !is_blank_or_comment(first) {
            let name = name_of(first).with_context(|| format!("line {line}: expected NAME=value"))?;
            // A value in quotes can continue in the next lines.
            let after_name = rest.split_once('=').map_or("", |(_, after)| after);
            let place = || format!("line {line}");
            let word = Word::read(after_name).with_context(place)?;
            let value = word.value(&variables, &mut content.budget).with_context(place)?;
            later = word.rest;

            content.budget.charge(VARIABLE_MEMORY)?;
            variables.insert(name, value.clone());
            content.add(Pair::new(line, name.to_owned(), value))?;
        }
        line += rest[..rest.len() - later.len()].matches('\n').count();
        rest = later;
    }
    content.keep_last_values();
    Ok(())
}

/// Returns the name that a line assigns to.
pub(super) fn name_of(line: &str) -> Option<&str> {
    let name = line.split_once('=')?.0.trim();
    let name = name.strip_prefix("export").filter(|it| it.starts_with([' ', '\t'])).map_or(name, str::trim);
    is_name(name).then_some(name)
}

fn is_name(text: &str) -> bool {
    let is_part = |character: char| character.is_alphanumeric() || "_-./".contains(character);
    !text.is_empty() && text.chars().all(is_part)
}

pub(super) fn is_blank_or_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// Value as it is spelled in the file.
struct Word<'a> {
    spelling: Spelling<'a>,
    /// Lines after the value.
    rest: &'a str,
}

enum Spelling<'a> {
    Bare(&'a str),
    /// Quoted parts as a shell joins them, with their quotes: `'it'\''s'` or `'it'"'"'s'`.
    Joined(&'a str),
    /// Text between single quotes in which a backslash escapes a quote, as python-dotenv writes it: `'it\'s'`.
    Escaped(&'a str),
}

/// Rules for the text of one part of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    /// No quotes, or backticks.
    Bare,
    Single,
    Double,
}

impl<'a> Word<'a> {
    /// Finds the value at the beginning of `text`.
    fn read(text: &'a str) -> anyhow::Result<Self> {
        let trimmed = text.trim_start_matches(BLANKS);
        if !trimmed.starts_with(['"', '\'', '`']) && !trimmed.starts_with("\\'") {
            return Self::bare(text);
        }
        match (Self::joined(trimmed), Self::escaped(trimmed)) {
            (Ok((_, end)), Some((_, other_end))) if end != other_end => {
                bail!("`\\'` may or may not end the value; put the value in double quotes")
            }
            (Ok((word, _)), _) | (Err(_), Some((word, _))) => Ok(word),
            (Err(error), None) => Err(error),
        }
    }

    fn bare(text: &'a str) -> anyhow::Result<Self> {
        let (line, rest) = split_line(text);
        let comment = [" #", "\t#"].into_iter().filter_map(|mark| line.find(mark)).min();
        let text = line[..comment.unwrap_or(line.len())].trim_matches(BLANKS);
        // Bash's `printf %q` writes these. Dotenv's readers would keep the escapes as part of the value.
        ensure!(
            !text.starts_with("$'") && !text.contains("\\'") && !text.contains("\\ "),
            "the value has escapes that only a shell reads; put it in quotes instead"
        );
        Ok(Self { spelling: Spelling::Bare(text), rest })
    }

    /// Reads quotes as a shell does. Also returns the offset at which they end.
    fn joined(text: &'a str) -> anyhow::Result<(Self, usize)> {
        let mut after = text;
        while let Some((_, _, next)) = split_part(after) {
            // No program writes `'it''s'` for a shell, which would drop the quotes in the middle.
            let is_doubled = !after.starts_with('\\') && next.bytes().next() == after.bytes().next();
            after = next;
            if is_doubled {
                break;
            }
        }
        let end = text.len() - after.len();
        ensure!(end > 0, "a quote is not closed");
        let (tail, rest) = split_line(after);
        ensure!(is_blank_or_comment(tail), "text follows the closing quote; is a quote missing?");
        Ok((Self { spelling: Spelling::Joined(&text[..end]), rest }, end))
    }

    /// Reads single quotes as python-dotenv does. Also returns the offset at which they end.
    fn escaped(text: &'a str) -> Option<(Self, usize)> {
        let (inner, after) = split_at_unescaped(text.strip_prefix('\'')?, '\'')?;
        let (tail, rest) = split_line(after);
        let word = Self { spelling: Spelling::Escaped(inner), rest };
        is_blank_or_comment(tail).then_some((word, text.len() - after.len()))
    }

    fn value(&self, variables: &Variables<'_>, budget: &mut Budget) -> anyhow::Result<Bytes> {
        let mut value = Value { bytes: Vec::new(), variables, budget };
        match self.spelling {
            Spelling::Bare(text) => value.push(text, Quoting::Bare)?,
            Spelling::Joined(mut parts) => {
                while let Some((text, quoting, later)) = split_part(parts) {
                    value.push(text, quoting)?;
                    parts = later;
                }
            }
            // Each quote in the text has a backslash of its own, so the order of the two steps is right.
            Spelling::Escaped(text) => {
                value.push(&text.replace("\\'", "'").replace("\\\\", "\\"), Quoting::Single)?;
            }
        }
        Ok(Bytes::copy_from_slice(&value.bytes))
    }
}

/// Value whose escapes and references are being resolved.
struct Value<'a> {
    bytes: Vec<u8>,
    variables: &'a Variables<'a>,
    budget: &'a mut Budget,
}

impl Value<'_> {
    /// Adds one part of the value.
    fn push(&mut self, mut text: &str, quoting: Quoting) -> anyhow::Result<()> {
        while quoting != Quoting::Single
            && let Some(offset) = text.find(['\\', '$'])
        {
            self.bytes.extend_from_slice(&text.as_bytes()[..offset]);
            let after = &text[offset + 1..];
            text = if text[offset..].starts_with('$') {
                self.push_reference(after)?
            } else {
                self.push_escape(after, quoting)
            };
        }
        self.bytes.extend_from_slice(text.as_bytes());
        Ok(())
    }

    /// Resolves the text after a backslash, and returns the rest. An unknown escape keeps its backslash: `C:\data`.
    fn push_escape<'t>(&mut self, text: &'t str, quoting: Quoting) -> &'t str {
        let (byte, size) = match (text.bytes().next(), quoting) {
            (Some(b'$'), _) => (b'$', 1),
            (Some(b'n'), Quoting::Double) => (b'\n', 1),
            (Some(b'r'), Quoting::Double) => (b'\r', 1),
            (Some(b't'), Quoting::Double) => (b'\t', 1),
            (Some(byte @ (b'"' | b'\\' | b'`')), Quoting::Double) => (byte, 1),
            _ => (b'\\', 0),
        };
        self.bytes.push(byte);
        &text[size..]
    }

    /// Resolves the text after a `$`, and returns the rest. Errors do not repeat it, since it may be part of a password.
    fn push_reference<'t>(&mut self, text: &'t str) -> anyhow::Result<&'t str> {
        let Some(braced) = text.strip_prefix('{') else {
            // Shells and Compose expand `$NAME`, and python-dotenv does not. Only Compose takes `$$` for an escape.
            let after_name = text.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '_');
            let is_known = self.variables.contains_key(&text[..text.len() - after_name.len()]);
            ensure!(!is_known, "`$NAME` is ambiguous; write `${{NAME}}` for the earlier value, or {LITERAL}");
            ensure!(!text.starts_with("${"), "`$${{` is ambiguous; write {LITERAL}");
            self.bytes.push(b'$');
            return Ok(text);
        };

        let Some((name, rest)) = braced.split_once('}').filter(|(name, _)| is_name(name)) else {
            bail!("only the form `${{NAME}}` is expanded; write the value out, or {LITERAL}");
        };
        let Some(earlier) = self.variables.get(name) else {
            bail!("`${{..}}` has a name that no earlier line sets; set it, or write {LITERAL}");
        };
        // Each line can double the one before it.
        ensure!(
            self.bytes.len() + earlier.len() <= VALUE_SIZE_MAX,
            "the value expands to more than the limit of {VALUE_SIZE_MAX} bytes"
        );
        self.budget.charge(earlier.len())?;
        self.bytes.extend_from_slice(earlier);
        Ok(rest)
    }
}

/// Returns the text of the quoted part at the beginning of `text`, its quoting, and the text after it.
fn split_part(text: &str) -> Option<(&str, Quoting, &str)> {
    let (quoting, (inner, after)) = match text.as_bytes() {
        [b'\'', ..] => (Quoting::Single, text[1..].split_once('\'')?),
        [b'"', ..] => (Quoting::Double, split_at_unescaped(&text[1..], '"')?),
        [b'`', ..] => (Quoting::Bare, text[1..].split_once('`')?),
        [b'\\', b'\'' | b'!', ..] => (Quoting::Single, text[1..].split_at(1)),
        _ => return None,
    };
    Some((inner, quoting, after))
}

/// Returns the text before and after the first `quote` that no backslash escapes.
fn split_at_unescaped(text: &str, quote: char) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|character| {
        let is_end = !is_escaped && character == quote;
        is_escaped = !is_escaped && character == '\\';
        is_end
    })
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

const BLANKS: [char; 2] = [' ', '\t'];
const LITERAL: &str = "`\\$` for a dollar sign";
/// Memory of an entry of [`Variables`], in a tree whose nodes may be half empty.
const VARIABLE_MEMORY: usize = 128;
