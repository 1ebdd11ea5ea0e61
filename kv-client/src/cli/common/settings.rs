//! The settings file, which supplies the global options that are neither typed nor in the environment.
//!
//! A file that was found, not named, describes one cluster. It is ignored for other endpoints, so that its key is never
//! used with nodes that it does not list.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;
use kv_client::Endpoint;
use kv_client::settings_file::{self, BadSettings, Settings};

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
    let text = input::text(&file, settings_file::SIZE_MAX)?;
    let settings = Settings::parse(&text, &file).map_err(|problem| {
        let hint = if matches!(problem, BadSettings::Syntax(..)) {
            pasted::explanation(&text)
        } else {
            String::new()
        };
        Exit::Usage.because(format_args!("`{}` {problem}{hint}", file.display()))
    })?;

    let unlisted = settings.first_unlisted(global.endpoints.iter().flat_map(|list| &list.0));
    let is_given = |option| matches.value_source(option) != Some(ValueSource::DefaultValue);
    if let Some(listed) = settings.endpoints {
        if !is_given("endpoints") {
            global.endpoints = vec![Endpoints(listed)];
            global.file_role = FileRole::Used(file.clone());
        } else if !is_named && let Some(other) = unlisted {
            global.file_role = FileRole::Ignored(file, other);
            return Ok(());
        }
    }
    if global.key_file.is_none() && settings.key_file.is_some() {
        global.key_file = settings.key_file;
        global.file_role = FileRole::Used(file);
    }
    global.timeout = global.timeout.or(settings.timeout);
    if settings.prints_json && !is_given("output") {
        global.output = Format::Json;
    }
    Ok(())
}
