//! The settings file, which supplies the global options that are neither typed nor in the environment.
//!
//! A file that was found, not named, describes one cluster. It is ignored for other endpoints, so that its key is never
//! used with nodes that it does not list.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::parser::ValueSource;
use clap::{ArgMatches, ValueEnum as _};
use kv_client::{Endpoint, settings_file};
use toml::{Table, Value};

use crate::cli::io::input::{self, Endpoints};
use crate::cli::io::pasted;
use crate::cli::{Exit, Format, Global};

/// Part that a settings file has in a command.
#[derive(Clone, Debug, Default)]
pub(crate) enum FileRole {
    /// No file has a say in the endpoints or the key.
    #[default]
    None,
    /// The endpoints, the key, or both come from this file.
    Used(PathBuf),
    /// This file was ignored, because it does not list this endpoint.
    Ignored(PathBuf, Endpoint),
}

impl FileRole {
    /// Returns what to add to the message that no node answers.
    pub(crate) fn explanation(&self) -> String {
        match self {
            Self::None => String::new(),
            Self::Used(file) => {
                format!(" (settings from {}; --config {} ignores them)", file.display(), settings_file::NONE)
            }
            Self::Ignored(file, endpoint) => {
                format!(" ({} is not used, because it does not list {endpoint})", file.display())
            }
        }
    }
}

/// Fills the options of `global` that `matches` does not have from the settings file. Reports a wrong file.
pub(crate) fn apply(global: &mut Global, matches: &ArgMatches) -> Result<(), Exit> {
    let is_named = global.config.is_some();
    let Some(file) = global.config.clone().or_else(settings_file::find_default) else { return Ok(()) };
    if file == Path::new(settings_file::NONE) {
        return Ok(());
    }
    if file == Path::new("-") {
        return Err(Exit::Usage.because("--config must be a file: stdin belongs to the command"));
    }
    let settings = Settings::parse(&input::text(&file, SIZE_MAX)?, &file)
        .map_err(|problem| Exit::Usage.because(format_args!("`{}` {problem:#}", file.display())))?;

    let is_given = |option| matches.value_source(option) != Some(ValueSource::DefaultValue);
    if let Some(listed) = settings.endpoints {
        if !is_given("endpoints") {
            global.endpoints = vec![listed];
            global.file_role = FileRole::Used(file.clone());
        } else if !is_named && let Some(other) = first_unlisted(&global.endpoints, &listed) {
            global.file_role = FileRole::Ignored(file, other);
            return Ok(());
        }
    }
    if global.key_file.is_none() && settings.key_file.is_some() {
        global.key_file = settings.key_file;
        global.file_role = FileRole::Used(file);
    }
    global.timeout = global.timeout.or(settings.timeout);
    if let Some(output) = settings.output.filter(|_| !is_given("output")) {
        global.output = output;
    }
    Ok(())
}

fn first_unlisted(given: &[Endpoints], listed: &Endpoints) -> Option<Endpoint> {
    let is_listed =
        |endpoint: &Endpoint| listed.0.iter().any(|own| own.as_str().eq_ignore_ascii_case(endpoint.as_str()));
    given.iter().flat_map(|list| &list.0).find(|endpoint| !is_listed(endpoint)).cloned()
}

/// Content of a file.
#[derive(Debug, Default)]
struct Settings {
    endpoints: Option<Endpoints>,
    key_file: Option<PathBuf>,
    timeout: Option<Duration>,
    output: Option<Format>,
}

impl Settings {
    /// Parses the text of `file`. The error continues a sentence that begins with its name. It repeats no line of the
    /// file, which may be a key file that was named by mistake.
    fn parse(text: &str, file: &Path) -> anyhow::Result<Self> {
        let table: Table = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            anyhow!(
                "is not TOML: line {line}: {}{}",
                error.message().replace('\n', ", "),
                pasted::explanation(text)
            )
        })?;
        let mut settings = Self::default();
        for (key, value) in &table {
            let wrong = || format!("has a wrong `{key}`");
            match key.as_str() {
                "endpoints" => settings.endpoints = Some(endpoints(value).with_context(wrong)?),
                "key_file" => settings.key_file = Some(path(value, file).with_context(wrong)?),
                "timeout" => {
                    settings.timeout = Some(string(value).and_then(input::duration).with_context(wrong)?)
                }
                "output" => settings.output = Some(format(value).with_context(wrong)?),
                _ => bail!("has the unknown key `{key}`; known are endpoints, key_file, timeout, output"),
            }
        }
        Ok(settings)
    }
}

fn endpoints(value: &Value) -> anyhow::Result<Endpoints> {
    let Value::Array(items) = value else { return string(value)?.parse() };
    let items: anyhow::Result<Vec<&str>> = items.iter().map(string).collect();
    items?.join(",").parse()
}

/// Parses a path, which may be relative to the folder of `file`, or begin with `~/`.
fn path(value: &Value, file: &Path) -> anyhow::Result<PathBuf> {
    let text = string(value)?;
    if text.is_empty() {
        bail!("must not be empty");
    }
    let Some(below_home) = text.strip_prefix("~/") else { return Ok(file.with_file_name(text)) };
    let home = env::var_os("HOME").filter(|home| !home.is_empty());
    Ok(PathBuf::from(home.context("begins with ~, but HOME is not set")?).join(below_home))
}

fn format(value: &Value) -> anyhow::Result<Format> {
    Format::from_str(string(value)?, false).map_err(|_| anyhow!("must be \"simple\" or \"json\""))
}

fn string(value: &Value) -> anyhow::Result<&str> {
    value.as_str().map(input::trim).context("must be a text in quotes")
}

/// Maximum size of a file in bytes.
const SIZE_MAX: u64 = 1 << 20;
