//! File formats of `import` and `export`. Each format has a module that reads and writes it; none of them knows the
//! cluster.

mod consul;
mod content;
mod csv;
mod detect;
mod dotenv;
mod etcd;
pub(crate) mod folder;
mod json_object;
mod json_parser;
mod lines;
mod nesting;
mod record;
#[cfg(test)]
mod tests;
mod text;
mod tree;
mod yaml;

use std::path::Path;

use anyhow::bail;

pub(crate) use self::content::{Content, Pair, SIZE_MAX, quoted};
pub(crate) use self::csv::Columns;
pub(crate) use self::detect::FileFormat;

/// Reads the bytes of a file. Without a `format`, the file's name and content decide. Errors name the line.
pub(crate) fn read(
    path: &Path,
    bytes: Vec<u8>,
    format: Option<FileFormat>,
    columns: &Columns,
) -> anyhow::Result<(FileFormat, Content)> {
    let text = text::decode(bytes)?;
    let is_named = format.is_some();
    let format = match format {
        Some(format) => format,
        None if *columns != Columns::Usual => FileFormat::Csv,
        None => detect::of_file(path, &text)?,
    };
    if format != FileFormat::Csv && *columns != Columns::Usual {
        bail!("--columns and --no-header are for CSV only");
    }
    let mut content = Content::default();
    if text.trim().is_empty() {
        return Ok((format, content));
    }
    match format {
        FileFormat::Jsonl => lines::read(&text, &mut content)?,
        FileFormat::Json => json_object::read(&text, &mut content)?,
        FileFormat::Yaml => yaml::read(&text, &mut content)?,
        FileFormat::Env => dotenv::read(&text, &mut content)?,
        FileFormat::Csv => csv::read(&text, columns, &mut content)?,
        FileFormat::Consul => consul::read(&text, &mut content)?,
        FileFormat::Etcd => etcd::read(&text, is_named, &mut content)?,
        FileFormat::Folder => bail!("it is not a folder"),
    }
    Ok((format, content))
}

/// Returns the bytes of a file with the keys at `revision`, which must be in ascending order.
///
/// # Errors
/// Names the first key or value that [`read`] would not get back exactly.
pub(crate) fn write(format: FileFormat, pairs: &[Pair], revision: u64) -> anyhow::Result<Vec<u8>> {
    match format {
        FileFormat::Jsonl => lines::write(pairs),
        FileFormat::Json => json_object::write(pairs),
        FileFormat::Yaml => yaml::write(pairs),
        FileFormat::Env => dotenv::write(pairs),
        FileFormat::Csv => csv::write(pairs),
        FileFormat::Consul => consul::write(pairs),
        FileFormat::Etcd => etcd::write(pairs, revision),
        FileFormat::Folder => bail!("a folder is not a single file"),
    }
}
