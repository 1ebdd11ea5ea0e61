//! The TOML file of `--config`: its settings as text, each with its place for error messages.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{self, Path};

use anyhow::{Context as _, anyhow, bail};
use kv_client::parser_error;
use serde::Deserialize;
use toml::{Spanned, Value};

use crate::credentials::text_file::{self, Content};

/// Setting in the file: the text that a flag would have, and its position.
pub(super) struct Setting {
    pub(super) key: String,
    pub(super) text: String,
    pub(super) position: TextPosition,
}

/// Position in a text file. Both numbers start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TextPosition {
    line: usize,
    column: usize,
}

impl fmt::Display for TextPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// Reads all settings of the file. The error continues a sentence that begins with the file's name.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Setting>> {
    let text = &text_file::read(path, Content::Public)?;
    let mut table: BTreeMap<Spanned<String>, Spanned<Value>> =
        toml::from_str(text).map_err(|error| anyhow!(syntax_error(text, &error)))?;
    refuse_settings_among_members(text)?;
    let is_relative_to_file = match table.remove(RELATIVE_TO_FILE) {
        Some(value) => value.get_ref().as_bool().with_context(|| {
            format!(
                "is wrong at {}: `{RELATIVE_TO_FILE}` must be true or false",
                position(text, value.span())
            )
        })?,
        None => false,
    };
    if is_relative_to_file && !table.contains_key(EVIDENCE_DIR) {
        // Such a file has a directory of its own. This is a default, and no line of `init`, so that it protects existing
        // clusters too.
        table.insert(Spanned::new(0..0, EVIDENCE_DIR.to_owned()), Spanned::new(0..0, "evidence".into()));
    }
    let entries = table.into_iter().map(|(key, value)| {
        let (key, position) = (key.into_inner(), position(text, value.span()));
        match text_of(value.get_ref()) {
            Some(text) if is_relative_to_file && is_relative_path(&key, &text) => {
                Ok(Setting { key, text: beside(path, &text), position })
            }
            Some(text) => Ok(Setting { key, text, position }),
            None => {
                Err(anyhow!("is wrong at {position}: `{key}` must be a text, a number, a list or a table"))
            }
        }
    });
    entries.collect()
}

/// Refuses a setting that was appended to a file which ends with the table `[members]`. TOML makes it a member.
fn refuse_settings_among_members(text: &str) -> anyhow::Result<()> {
    #[derive(Deserialize)]
    struct WithTable {
        members: BTreeMap<Spanned<String>, Value>,
    }

    // The members may also be a text or a list, or be missing.
    let Ok(WithTable { members }) = toml::from_str(text) else { return Ok(()) };
    let names = members.keys().filter(|key| key.get_ref().starts_with(char::is_alphabetic));
    let Some(name) = names.min_by_key(|key| key.span().start) else { return Ok(()) };
    bail!(
        "has `{}` inside [members] at line {}, where each key must be the number of a member: move settings above \
         the line [members]",
        name.get_ref(),
        position(text, name.span()).line
    )
}

/// Returns whether the setting `key` is a path, and `text` one that would start at the working folder.
fn is_relative_path(key: &str, text: &str) -> bool {
    let is_path = match key {
        "data" | EVIDENCE_DIR | "http_tls_cert" | "http_tls_key" | "http_client_ca" => true,
        "backup_to" => !text.contains("://"),
        _ => key.ends_with("_file"),
    };
    is_path && !text.is_empty() && !text.starts_with(['/', '~', '$'])
}

/// Returns the path `relative`, starting at the folder of `file`.
fn beside(file: &Path, relative: &str) -> String {
    // It is absolute, so that commands which are shown with it work in any folder.
    let path = file.with_file_name(relative);
    path::absolute(&path).unwrap_or(path).display().to_string()
}

/// Key with which a file makes its relative paths start at its own folder. It is not a setting of the node.
const RELATIVE_TO_FILE: &str = "relative_to_file";
const EVIDENCE_DIR: &str = "evidence_dir";

/// Describes an error by its position. It quotes nothing of the line, which may be a secret in the wrong file.
pub(super) fn syntax_error(text: &str, error: &toml::de::Error) -> String {
    let message = parser_error::without_value(error.message());
    match error.span() {
        Some(span) => format!("is not TOML: {}: {message}", position(text, span)),
        None => format!("is not TOML: {message}"),
    }
}

fn position(text: &str, span: Range<usize>) -> TextPosition {
    let before = &text[..span.start];
    let line_begin = before.rfind('\n').map_or(0, |end| end + 1);
    TextPosition { line: before.matches('\n').count() + 1, column: before[line_begin..].chars().count() + 1 }
}

/// Converts a value to the text that a flag would have: lists and tables become `a,b` and `key=value,...`.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::Array(items) => {
            let items: Option<Vec<Cow<'_, str>>> = items.iter().map(scalar).collect();
            Some(items?.join(","))
        }
        Value::Table(table) => {
            let pair = |(key, value): (&String, &Value)| Some(format!("{key}={}", scalar(value)?));
            let pairs: Option<Vec<String>> = table.iter().map(pair).collect();
            Some(pairs?.join(","))
        }
        single => scalar(single).map(Cow::into_owned),
    }
}

fn scalar(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Array(_) | Value::Table(_) => None,
        other => Some(other.to_string().into()),
    }
}
