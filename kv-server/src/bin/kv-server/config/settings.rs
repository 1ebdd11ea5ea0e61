//! Text and source of the settings, and the errors that name them.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::path::PathBuf;

use anyhow::anyhow;

use super::file::{self, Place};
use super::values::path_of;

/// Character at the beginning of files from some editors. Values that were read from a file may have it.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Text and source of each setting.
#[derive(Debug, Default)]
pub(crate) struct Settings(BTreeMap<&'static str, (String, Origin)>);

/// Source of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Origin {
    Flag,
    Environment,
    File(PathBuf, Place),
}

impl Settings {
    /// Collects the settings from the file `config` and the environment, and from `flags`, which has all of them by
    /// their names.
    pub(super) fn collect(
        config: Option<String>,
        flags: Vec<(&'static str, Option<String>)>,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let mut settings = Self::default();
        // An empty variable counts as not set, because compose files pass variables on in this way.
        let variable = |name: &str| {
            let text = environment(&variable_name(name))?;
            let text = text.trim_matches(|it: char| it.is_whitespace() || it == BYTE_ORDER_MARK);
            (!text.is_empty()).then(|| text.to_owned())
        };
        if let Some(path) = config.or_else(|| variable("config")) {
            let known: Vec<_> = flags.iter().map(|(name, _)| *name).collect();
            settings.read_file(&path, &known, environment("HOME").as_deref())?;
        }
        for (name, flag) in flags {
            let given = flag.map(|text| (text.trim_start_matches(BYTE_ORDER_MARK).to_owned(), Origin::Flag));
            let given = given.or_else(|| variable(name).map(|text| (text, Origin::Environment)));
            if let Some((text, origin)) = given {
                let problem = problem_of_variable(&text).filter(|_| origin == Origin::Environment);
                settings.0.insert(name, (text, origin));
                // A wrong log filter does not prevent a start.
                if let Some(problem) = problem.filter(|_| name != "log") {
                    return Err(settings.contradiction(name, problem));
                }
            }
        }
        Ok(settings)
    }

    fn read_file(
        &mut self,
        path: &str,
        known: &[&'static str],
        home: Option<&str>,
    ) -> Result<(), ConfigError> {
        let of_file = |problem: anyhow::Error| ConfigError {
            setting: "config".to_owned(),
            value: Some(path.to_owned()),
            origin: None,
            problem: format!("{problem:#}"),
        };
        let file = path_of(path, home).map_err(of_file)?;
        for file::Setting { key, text, place } in file::read(&file).map_err(of_file)? {
            let Some(name) = known.iter().find(|name| **name == key) else {
                let known = known.join(", ");
                return Err(of_file(anyhow!("has the unknown key `{key}` at {place}; known are {known}")));
            };
            self.0.insert(name, (text, Origin::File(file.clone(), place)));
        }
        Ok(())
    }

    /// Returns whether the setting is an option on the command line.
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only the HTTP port needs it"))]
    pub(crate) fn is_typed(&self, name: &str) -> bool {
        matches!(self.0.get(name), Some((_, Origin::Flag)))
    }

    /// Returns the parsed setting, or `None` if it is not set.
    pub(crate) fn optional<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> Result<Option<T>, ConfigError> {
        let Some((text, _)) = self.0.get(name) else { return Ok(None) };
        parse(text).map(Some).map_err(|problem| self.contradiction(name, &format!("{problem:#}")))
    }

    pub(super) fn required<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> Result<T, ConfigError> {
        self.optional(name, parse)?.ok_or_else(|| {
            let (flag, variable) = (flag_name(name), variable_name(name));
            ConfigError::new(name, &format!("is not set: use {flag}, {variable} or the file of --config"))
        })
    }

    /// Returns the error that the text of a setting has this problem.
    pub(crate) fn contradiction(&self, name: &str, problem: &str) -> ConfigError {
        let mut error = ConfigError::new(name, problem);
        if let Some((text, origin)) = self.0.get(name) {
            error.value = Some(text.clone());
            error.origin = Some(match origin {
                Origin::Flag => flag_name(name),
                Origin::Environment => variable_name(name),
                Origin::File(path, place) => format!("{}, {place}", path.display()),
            });
        }
        error
    }
}

fn flag_name(name: &str) -> String {
    format!("--{}", name.replace('_', "-"))
}

pub(super) fn variable_name(name: &str) -> String {
    format!("KV_{}", name.to_uppercase())
}

/// Returns the reason why the value of a variable cannot be meant, if there is one.
fn problem_of_variable(text: &str) -> Option<&'static str> {
    let is_in = |quote: &char| text.len() > 1 && text.starts_with(*quote) && text.ends_with(*quote);
    if ['"', '\''].iter().any(is_in) {
        return Some("has quotes in its value: remove them (`docker --env-file` does not do it)");
    }
    text.contains(char::REPLACEMENT_CHARACTER).then_some("is not UTF-8 text")
}

/// Error for a setting that cannot be used: its name, its text, its source, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigError {
    setting: String,
    value: Option<String>,
    origin: Option<String>,
    problem: String,
}

impl ConfigError {
    pub(crate) fn new(setting: &str, problem: &str) -> Self {
        Self { setting: setting.to_owned(), value: None, origin: None, problem: problem.to_owned() }
    }
}

#[cfg(feature = "http")]
impl ConfigError {
    /// Adds the text of the setting, and its source.
    pub(crate) fn with_value(self, value: &str, origin: Option<&str>) -> Self {
        Self { value: Some(value.to_owned()), origin: origin.map(str::to_owned), ..self }
    }

    pub(crate) fn setting(&self) -> &str {
        &self.setting
    }

    pub(crate) fn problem(&self) -> &str {
        &self.problem
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "setting `{}`", self.setting)?;
        if let Some(value) = &self.value {
            write!(f, " = `{value}`")?;
        }
        if let Some(origin) = &self.origin {
            write!(f, " (from {origin})")?;
        }
        write!(f, " {}", self.problem)
    }
}

impl Error for ConfigError {}
