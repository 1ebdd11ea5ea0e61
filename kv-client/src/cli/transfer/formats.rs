//! File formats of `import` and `export`. Each format has a module that reads and writes it; none of them knows the
//! cluster.

mod budget;
mod consul;
mod content;
mod csv;
mod detect;
mod documents;
mod dotenv;
mod etcd;
pub(crate) mod folder;
mod json_object;
mod json_parser;
mod lines;
mod nesting;
mod properties;
mod record;
#[cfg(test)]
mod tests;
mod text;
mod toml;
mod tree;
mod yaml;

use std::path::Path;

use anyhow::{anyhow, bail, ensure};

pub(crate) use self::budget::{Budget, TooLarge};
pub(crate) use self::content::{Content, Pair, SIZE_MAX, quoted};
pub(crate) use self::csv::Columns;
pub(crate) use self::detect::FileFormat;
use self::dotenv::variables;
pub(crate) use self::lines::LineWriter;
pub(crate) use self::text::Encoding;
use crate::cli::io::marks::{self, FAILURE_MARK};
use crate::cli::io::pasted::{self, Artifact};

/// Options with which a file is read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    /// Without it, the file's name and content decide.
    pub(crate) format: Option<FileFormat>,
    pub(crate) encoding: Option<Encoding>,
    pub(crate) columns: Columns,
    /// Numbers of the documents to read, from 1. If there are none, the file must have only one.
    pub(crate) documents: Vec<usize>,
    /// True if each item of a list becomes a key.
    pub(crate) splits_lists: bool,
    /// True if the bytes come from a pipe, which also ends when its writer dies.
    pub(crate) is_piped: bool,
    /// Memory that is left, after the bytes of the file were charged.
    pub(crate) budget: Budget,
}

/// Reads the bytes of a file. Errors name the line.
pub(crate) fn read(path: &Path, bytes: Vec<u8>, options: &Options) -> anyhow::Result<(FileFormat, Content)> {
    ensure!(!bytes.ends_with(FAILURE_MARK.as_bytes()), "it comes from an export that has failed");
    let mut budget = options.budget;
    let text = text::decode(&bytes, options.encoding, &mut budget)?;
    let (format, mut content) = match parse(path, &text, options, budget) {
        Ok(parsed) => parsed,
        Err(error) if error.is::<TooLarge>() => return Err(error),
        Err(error) => return Err(anyhow!("{error:#}{}", pasted::explanation(&text))),
    };

    // Editors save files without the last newline, but programs end their lines.
    let ends_inside_a_line = !text.is_empty() && !text.ends_with(['\n', '\r']);
    ensure!(
        !(options.is_piped && ends_inside_a_line && !format.is_json()),
        "the pipe ends in the middle of a line, so it may be cut off; end the line with a newline, or name the file"
    );

    let is_export = matches!(format, FileFormat::Jsonl | FileFormat::Consul | FileFormat::Etcd);
    if !is_export {
        content.notes.extend(content.pairs.iter().filter_map(artifact_note).take(ARTIFACT_NOTES_MAX));
    }
    Ok((format, content))
}

const ARTIFACT_NOTES_MAX: usize = 3;

/// Returns a note if a key or value is valid, but probably not what its author sees.
fn artifact_note(pair: &Pair) -> Option<String> {
    let key = str::from_utf8(&pair.key).ok()?;
    let blank = key.chars().filter_map(Artifact::of).find(|artifact| artifact.is_blank());
    let (part, artifact) = match blank.or_else(|| key.split('/').find_map(Artifact::around)) {
        Some(artifact) => ("the key", artifact),
        None => ("the value of", Artifact::around(str::from_utf8(&pair.value).ok()?)?),
    };
    Some(format!("{}{part} {} has {artifact}, which is imported as part of it", pair.place(), quoted(key)))
}

fn parse(
    path: &Path,
    text: &str,
    options: &Options,
    budget: Budget,
) -> anyhow::Result<(FileFormat, Content)> {
    let Options { format, columns, documents, .. } = options;
    let format = match *format {
        Some(format) => format,
        None if *columns != Columns::Usual => FileFormat::Csv,
        None => detect::of_file(path, text)?,
    };
    if format != FileFormat::Csv && *columns != Columns::Usual {
        bail!("--columns and --no-header are for CSV only");
    }
    let has_documents = matches!(format, FileFormat::Yaml | FileFormat::Properties);
    ensure!(has_documents || documents.is_empty(), "--document is for YAML and .properties only");
    let has_lists = matches!(format, FileFormat::Json | FileFormat::Yaml | FileFormat::Toml);
    ensure!(has_lists || !options.splits_lists, "--split-lists is for JSON objects, YAML and TOML only");
    if format.is_marked_by_comments() {
        marks::check_comments(text)?;
    }

    let mut content = Content::for_file(text.len(), budget);
    content.splits_lists = options.splits_lists;
    if text.trim().is_empty() {
        return Ok((format, content));
    }
    match format {
        FileFormat::Jsonl => lines::read(text, &mut content)?,
        FileFormat::Json => json_object::read(text, &mut content)?,
        FileFormat::Yaml => yaml::read(text, documents, &mut content)?,
        FileFormat::Toml => toml::read(text, &mut content)?,
        FileFormat::Properties => properties::read(text, documents, &mut content)?,
        FileFormat::Env => dotenv::read(text, &mut content)?,
        FileFormat::Csv => csv::read(text, columns, &mut content)?,
        FileFormat::Consul => consul::read(text, &mut content)?,
        FileFormat::Etcd => etcd::read(text, &mut content)?,
        FileFormat::Folder => bail!("it is not a directory"),
    }
    Ok((format, content))
}

/// Returns the bytes of a file with the keys at `revision`, which must be in ascending order.
///
/// # Errors
/// Names the first key or value that [`read`] would not get back exactly.
pub(crate) fn write(format: FileFormat, pairs: &[Pair], revision: u64) -> anyhow::Result<Vec<u8>> {
    let body = match format {
        FileFormat::Jsonl => lines::write(pairs),
        FileFormat::Json => json_object::write(pairs),
        FileFormat::Yaml => yaml::write(pairs),
        FileFormat::Toml => toml::write(pairs),
        FileFormat::Properties => properties::write(pairs),
        FileFormat::Env => variables::write_keys(pairs),
        FileFormat::Csv => csv::write(pairs),
        FileFormat::Consul => consul::write(pairs),
        FileFormat::Etcd => etcd::write(pairs, revision),
        FileFormat::Folder => bail!("a directory is not a single file"),
    }?;
    if format.is_marked_by_comments() {
        marks::between_comments(&format.to_string(), &body)
    } else {
        Ok(body)
    }
}

/// Returns the bytes of a `.env` file in which each key has the name of a variable.
pub(crate) fn write_variables(pairs: &[Pair]) -> anyhow::Result<Vec<u8>> {
    marks::between_comments(&FileFormat::Env.to_string(), &variables::write(pairs)?)
}
