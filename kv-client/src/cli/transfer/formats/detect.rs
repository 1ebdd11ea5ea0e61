//! Names of the formats, and the detection of a file's format. A file that fits two formats is refused.

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;

use anyhow::{bail, ensure};
use clap::ValueEnum;

use super::json_parser::Parser;
use super::tree::{Kind, Member};
use super::{csv, dotenv, lines};
use crate::cli::io::marks;
use crate::cli::io::output::from_base64;

/// Format of keys and values in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FileFormat {
    /// A JSON object for each key, as `list --output json` prints it. Holds any key and value
    #[value(alias = "ndjson")]
    Jsonl,
    /// One JSON object; nested objects form paths
    Json,
    /// One YAML mapping; nested mappings form paths
    #[value(alias = "yml")]
    Yaml,
    /// A TOML document; tables form paths
    Toml,
    /// Properties of Java and Spring
    Properties,
    /// Lines of NAME=value
    #[value(alias = "dotenv")]
    Env,
    /// A table with the columns `key` and `value`
    Csv,
    /// A file for each key
    #[value(alias = "dir")]
    Folder,
    /// The output of `consul kv export`, or of its HTTP API
    Consul,
    /// The output of `etcdctl get -w json`
    Etcd,
}

impl FileFormat {
    /// Returns the format that the name of a file suggests.
    pub(crate) fn of_name(path: &Path) -> Option<Self> {
        let name = path.file_name().and_then(OsStr::to_str)?.to_ascii_lowercase();
        match name.rsplit_once('.')?.1 {
            "jsonl" | "ndjson" => Some(Self::Jsonl),
            "json" | "jsonc" => Some(Self::Json),
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            "properties" => Some(Self::Properties),
            "env" => Some(Self::Env),
            "csv" | "tsv" => Some(Self::Csv),
            _ => name.starts_with(".env.").then_some(Self::Env),
        }
    }

    /// Returns whether the format is JSON, which is invalid if its end is missing.
    pub(super) fn is_json(self) -> bool {
        matches!(self, Self::Jsonl | Self::Json | Self::Consul | Self::Etcd)
    }

    /// Returns whether an export in this format begins and ends with a comment.
    pub(super) fn is_marked_by_comments(self) -> bool {
        matches!(self, Self::Yaml | Self::Toml | Self::Properties | Self::Env)
    }

    /// Returns whether a file of this format tells which keys have a lease.
    pub(crate) fn has_leases(self) -> bool {
        matches!(self, Self::Jsonl | Self::Etcd)
    }
}

impl fmt::Display for FileFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// Returns the format of a file.
pub(super) fn of_file(path: &Path, text: &str) -> anyhow::Result<FileFormat> {
    let extension = path.extension().and_then(OsStr::to_str).unwrap_or_default();
    // These look like `.env` in part, and would be misread.
    if ["ini", "xml"].iter().any(|other| other.eq_ignore_ascii_case(extension)) {
        bail!("`import` does not read .{extension} files: convert it to JSON, YAML or TOML");
    }
    let Some(first) = text.lines().find(|line| !dotenv::is_blank_or_comment(line)) else {
        // It has no keys, and only this format reads any blank lines and comments.
        return Ok(FileFormat::Env);
    };
    let marked = marks::format_name(text).and_then(|name| FileFormat::from_str(name, false).ok());
    match FileFormat::of_name(path).or(marked) {
        Some(FileFormat::Json) => of_json(text, true),
        Some(format) => Ok(format),
        None if first.trim_start().starts_with(['{', '[']) => of_json(text, false),
        // Comments may come first.
        None if matches!(Parser::new(text).peek(), Some(b'{' | b'[')) => of_json(text, false),
        None => of_lines(text, first),
    }
}

/// Tells the formats apart that are not JSON. `first` is the first line that is not a comment.
fn of_lines(text: &str, first: &str) -> anyhow::Result<FileFormat> {
    if first.starts_with("---") || first.starts_with("%YAML") {
        return Ok(FileFormat::Yaml);
    }
    let other = if dotenv::name_of(first).is_some() {
        Some(FileFormat::Env)
    } else {
        (first.contains(": ") || first.trim_end().ends_with(':')).then_some(FileFormat::Yaml)
    };
    match (other, csv::has_header(text)) {
        (None, true) => Ok(FileFormat::Csv),
        (Some(_), true) if first.starts_with("sep=") => Ok(FileFormat::Csv),
        (Some(other), true) => {
            bail!("it begins like {other}, but has a CSV header below; pass --format {other} or --format csv")
        }
        (Some(other), false) => Ok(other),
        (None, false) => bail!(
            "its format is unknown: it is not JSON, does not begin with `NAME=` or `name:`, and has no CSV \
             header `key,value`. Pass --format, or for a table --columns or --no-header"
        ),
    }
}

/// Tells the formats apart that are JSON. `is_json_name` is true if the file's name ends in `.json`.
fn of_json(text: &str, is_json_name: bool) -> anyhow::Result<FileFormat> {
    let mut parser = Parser::new(text);
    if parser.peek() == Some(b'[') {
        return of_array(parser);
    }
    let first_line = parser.line();
    let mut shape = Shape::default();
    parser.members(|parser, name| shape.read(parser, &name))?;
    let is_one_line = parser.line() == first_line;
    ensure!(
        !(shape.is_error() && is_one_line),
        "it is the error message of a command that has failed; if these are your keys, pass --format json"
    );
    if shape.is_etcd() {
        return Ok(FileFormat::Etcd);
    }
    if parser.peek().is_some() {
        return Ok(if shape.has_key { FileFormat::Jsonl } else { FileFormat::Json });
    }
    if !shape.has_key || !shape.has_value {
        return Ok(FileFormat::Json);
    }
    if is_one_line && (!is_json_name || shape.has_found) {
        return Ok(FileFormat::Jsonl);
    }
    if shape.has_other_than_line && !is_one_line {
        return Ok(FileFormat::Json);
    }
    bail!(
        "the object can describe one key with its value (pass --format jsonl), or keys that are named `key` and \
         `value` (pass --format json)"
    )
}

/// Members of the first object of a file.
#[derive(Default)]
struct Shape {
    has_key: bool,
    has_value: bool,
    has_found: bool,
    has_other_than_line: bool,
    has_etcd_header: bool,
    has_etcd_keys: bool,
    has_other_than_etcd: bool,
    has_message: bool,
    has_error_code: bool,
    has_other_than_error: bool,
}

impl Shape {
    fn read(&mut self, parser: &mut Parser<'_>, name: &str) -> anyhow::Result<()> {
        self.has_key |= matches!(name, "key" | "key_b64");
        self.has_value |= matches!(name, "value" | "value_b64");
        self.has_found |= name == "found";
        self.has_other_than_line |= !lines::FIELDS.contains(&name);
        self.has_other_than_etcd |= !matches!(name, "header" | "kvs" | "more" | "count");
        self.has_message |= name == "message";
        self.has_error_code |= matches!(name, "error" | "code");
        self.has_other_than_error |= !matches!(name, "error" | "code" | "message" | "details");
        self.has_etcd_keys |= name == "kvs" && parser.peek() == Some(b'[');
        if name != "header" {
            return parser.skip();
        }
        // An answer without keys has only this. etcd's gateway writes the revision as a string, as `export` does with
        // all values, so its answer is recognized by the cluster's id.
        let is_of_etcd = |it: &Member<'_>| {
            it.name == "cluster_id" || (it.name == "revision" && matches!(it.node.kind, Kind::Literal(_)))
        };
        self.has_etcd_header = matches!(parser.node()?.kind, Kind::Map(all) if all.iter().any(is_of_etcd));
        Ok(())
    }

    /// Returns whether the object is a failure, as `--output json` and the HTTP APIs report it.
    fn is_error(&self) -> bool {
        self.has_message && self.has_error_code && !self.has_other_than_error
    }

    fn is_etcd(&self) -> bool {
        (self.has_etcd_header || self.has_etcd_keys) && !self.has_other_than_etcd
    }
}

/// Tells Consul's array, whose values are in base 64, from an array of our own objects.
fn of_array(mut parser: Parser<'_>) -> anyhow::Result<FileFormat> {
    let mut has_flags = false;
    let mut is_ours = false;
    let mut is_empty = true;
    parser.elements(|parser| {
        is_empty = false;
        parser.members(|parser, name| {
            let node = parser.node()?;
            match (name.as_ref(), node.kind) {
                ("flags" | "Flags", _) => has_flags = true,
                ("key", _) => {}
                ("value", Kind::Text(value)) if has_flags || from_base64(&value).is_ok() => {}
                _ => is_ours = true,
            }
            Ok(())
        })
    })?;
    if has_flags || is_empty {
        return Ok(FileFormat::Consul);
    }
    if is_ours {
        return Ok(FileFormat::Jsonl);
    }
    bail!(
        "the values can be text (pass --format jsonl), or base 64 as Consul writes it (pass --format consul)"
    )
}
