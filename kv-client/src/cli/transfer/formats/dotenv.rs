//! `.env` files: lines of `NAME=value`. Variables in values are not expanded.

use anyhow::{Context as _, bail, ensure};

use super::content::{Content, Pair, quoted};
use super::text::is_fragile;

pub(super) fn read(text: &str, content: &mut Content) -> anyhow::Result<()> {
    let mut rest = text;
    let mut line = 1;
    let mut first_variable = None;
    while !rest.is_empty() {
        let (first, mut later) = split_line(rest);
        if !is_blank_or_comment(first) {
            let name = name_of(first).with_context(|| format!("line {line}: expected NAME=value"))?;
            // A value in quotes can continue in the next lines.
            let after_name = rest.split_once('=').map_or("", |(_, after)| after);
            let value = read_value(after_name).with_context(|| format!("line {line}"))?;
            if value.has_variable {
                first_variable.get_or_insert(line);
            }
            later = value.rest;
            content.add(Pair::new(line, name.to_owned(), value.text))?;
        }
        line += rest[..rest.len() - later.len()].matches('\n').count();
        rest = later;
    }
    if let Some(line) = first_variable {
        content.notes.push(format!("variables are not expanded: the `$` in line {line} stays as it is"));
    }
    Ok(())
}

/// Returns the name that a line assigns to.
pub(super) fn name_of(line: &str) -> Option<&str> {
    let name = line.split_once('=')?.0.trim();
    let name = name.strip_prefix("export").filter(|it| it.starts_with([' ', '\t'])).map_or(name, str::trim);
    let is_part = |character: char| character.is_alphanumeric() || "_-./".contains(character);
    (!name.is_empty() && name.chars().all(is_part)).then_some(name)
}

pub(super) fn is_blank_or_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

struct Value<'a> {
    text: String,
    /// A shell would expand something in the value.
    has_variable: bool,
    /// Lines after the value.
    rest: &'a str,
}

/// Reads the value at the beginning of `text`.
fn read_value(text: &str) -> anyhow::Result<Value<'_>> {
    let trimmed = text.trim_start_matches([' ', '\t']);
    let Some(quote @ ('"' | '\'' | '`')) = trimmed.chars().next() else {
        let (line, rest) = split_line(text);
        let comment = [" #", "\t#"].into_iter().filter_map(|mark| line.find(mark)).min();
        let text = line[..comment.unwrap_or(line.len())].trim_matches([' ', '\t']);
        return Ok(Value { text: text.to_owned(), has_variable: text.contains('$'), rest });
    };
    let mut value = String::new();
    let mut has_variable = false;
    let mut characters = trimmed[1..].chars();
    loop {
        match characters.next().context("a quote is not closed")? {
            character if character == quote => break,
            '\\' if quote == '"' => match characters.next().context("a quote is not closed")? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                escaped @ ('"' | '\\' | '$' | '`') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            character => {
                has_variable |= character == '$' && quote == '"';
                value.push(character);
            }
        }
    }
    let (after, rest) = split_line(characters.as_str());
    ensure!(is_blank_or_comment(after), "{} follows the closing quote; is a quote missing?", quoted(after));
    Ok(Value { text: value, has_variable, rest })
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns lines that a POSIX shell reads as assignments of exactly these values, without running anything.
pub(super) fn write(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    let mut text = Vec::new();
    for pair in pairs {
        let name = pair.key_text()?;
        let is_name = !name.starts_with(|first: char| first.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_name {
            bail!("the key {} is not the name of a variable (--env-names makes one of it)", quoted(name));
        }
        let value = pair.value_text()?;
        ensure!(!value.contains(is_fragile), "the value of {} has a control character", quoted(name));
        if EVALUATED.contains(&name) {
            let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
            ensure!(is_number, "bash would evaluate the value of {}, which is not a number", quoted(name));
        }
        assign(&mut text, name, value.as_bytes());
    }
    Ok(text)
}

/// Adds the line that assigns a value to a variable.
pub(super) fn assign(text: &mut Vec<u8>, name: &str, value: &[u8]) {
    text.extend_from_slice(name.as_bytes());
    text.push(b'=');
    if value.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_-./:@,+".contains(byte)) {
        text.extend_from_slice(value);
    } else if !value.contains(&b'\'') {
        text.push(b'\'');
        text.extend_from_slice(value);
        text.push(b'\'');
    } else {
        text.push(b'"');
        for byte in value {
            if matches!(byte, b'"' | b'\\' | b'$' | b'`') {
                text.push(b'\\');
            }
            text.push(*byte);
        }
        text.push(b'"');
    }
    text.push(b'\n');
}

/// Variables whose values bash evaluates as arithmetic, in spite of any quotes. That runs the command in `a[$(command)]`.
pub(super) const EVALUATED: &[&str] =
    &["BASHPID", "HISTCMD", "MAILCHECK", "OPTIND", "RANDOM", "SECONDS", "SRANDOM"];
