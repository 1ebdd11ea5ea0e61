//! Text, value and source of the settings, and the errors that name them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use kv_client::settings_file::trim;

use super::file::{self, TextPosition};
use super::values::path_of;

/// Text and source of each setting.
#[derive(Debug, Default)]
pub(crate) struct Settings(BTreeMap<&'static str, (String, Origin)>);

/// Source of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Origin {
    Flag,
    Environment,
    File(PathBuf, TextPosition),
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
            let text = trim(&text);
            (!text.is_empty()).then(|| text.to_owned())
        };
        if let Some(path) = config.or_else(|| variable("config")) {
            let known: Vec<_> = flags.iter().map(|(name, _)| *name).collect();
            settings.read_file(&path, &known, environment("HOME").as_deref())?;
        }
        for (name, flag) in flags {
            let given = flag.map(|text| (text, Origin::Flag));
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
        let label = Label::new("config").with_text(path, None);
        let of_file = |problem: anyhow::Error| label.error(&format!("{problem:#}"));
        let file = path_of(path, home).map_err(of_file)?;
        for file::Setting { key, text, position } in file::read(&file).map_err(of_file)? {
            let Some(name) = known.iter().find(|name| **name == key) else {
                let known = known.join(", ");
                return Err(of_file(anyhow!("has the unknown key `{key}` at {position}; known are {known}")));
            };
            self.0.insert(name, (text, Origin::File(file.clone(), position)));
        }
        Ok(())
    }

    /// Parses the text of a setting, if it has one.
    pub(super) fn parse<T>(&self, name: &str, parse: impl FnOnce(&str) -> anyhow::Result<T>) -> Setting<T> {
        let given = self.0.get(name);
        Setting {
            value: given.map(|(text, _)| parse(text).map_err(|problem| format!("{problem:#}"))),
            label: self.label(name),
            is_flag: matches!(given, Some((_, Origin::Flag))),
        }
    }

    /// Returns the parsed setting, or `None` if it is not set.
    pub(super) fn optional<T: Clone>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> Result<Option<T>, ConfigError> {
        self.parse(name, parse).get()
    }

    pub(super) fn required<T: Clone>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> Result<T, ConfigError> {
        self.parse(name, parse).required()
    }

    /// Returns the error that the text of a setting has this problem.
    pub(super) fn contradiction(&self, name: &str, problem: &str) -> ConfigError {
        self.label(name).error(problem)
    }

    fn label(&self, name: &str) -> Label {
        let Some((text, origin)) = self.0.get(name) else { return Label::new(name) };
        let origin = match origin {
            Origin::Flag => flag_name(name),
            Origin::Environment => variable_name(name),
            Origin::File(path, position) => format!("{}, {position}", path.display()),
        };
        Label::new(name).with_text(text, Some(&origin))
    }
}

/// Typed value of a setting, with the user's words for error messages.
pub(crate) struct Setting<T> {
    /// `None` if it is not set. A text that could not be parsed fails only when the value is needed, because
    /// variables and files may serve several nodes and commands.
    value: Option<Result<T, String>>,
    label: Label,
    /// The setting is an option of `kv-server run`.
    is_flag: bool,
}

impl<T> Default for Setting<T> {
    fn default() -> Self {
        Self::new(None, Label::default())
    }
}

impl<T> Setting<T> {
    pub(crate) fn new(value: Option<T>, label: Label) -> Self {
        Self { value: value.map(Ok), label, is_flag: false }
    }

    pub(crate) fn is_set(&self) -> bool {
        self.value.is_some()
    }

    /// Returns the label if the setting is an option on the command line.
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only the HTTP port needs it"))]
    pub(crate) fn as_flag(&self) -> Option<&Label> {
        self.is_flag.then_some(&self.label)
    }

    /// Returns the error that the setting has this problem.
    pub(crate) fn error(&self, problem: &str) -> ConfigError {
        self.label.error(problem)
    }
}

impl<T: Clone> Setting<T> {
    /// Returns the value, or `None` if it is not set.
    pub(crate) fn get(&self) -> Result<Option<T>, ConfigError> {
        self.value.clone().transpose().map_err(|problem| self.error(&problem))
    }

    pub(super) fn required(&self) -> Result<T, ConfigError> {
        self.get()?.ok_or_else(|| self.label.missing())
    }

    /// Passes the value through `check`, whose error continues a sentence that begins with the setting.
    pub(crate) fn checked<U>(
        &self,
        check: impl FnOnce(T) -> anyhow::Result<U>,
    ) -> Result<Option<U>, ConfigError> {
        self.get()?.map(check).transpose().map_err(|problem| self.error(&format!("{problem:#}")))
    }
}

impl Setting<bool> {
    /// Returns whether the setting is set and true.
    pub(crate) fn is_on(&self) -> Result<bool, ConfigError> {
        Ok(self.get()?.unwrap_or(false))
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

/// Name, text and source of a setting, as the user wrote them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Label {
    name: String,
    text: Option<String>,
    origin: Option<String>,
}

impl Label {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), text: None, origin: None }
    }

    /// Adds the text of the setting, and its source. Without a source, the text must be the name of a file.
    pub(crate) fn with_text(self, text: &str, origin: Option<&str>) -> Self {
        Self { text: Some(text.to_owned()), origin: origin.map(str::to_owned), ..self }
    }

    /// Returns the error that the setting has this problem.
    pub(crate) fn error(&self, problem: &str) -> ConfigError {
        // The text may be a secret: a URL with a password, or a token in place of its file. So it is shown
        // only if it names a file.
        let file = self.text.clone().filter(|text| self.origin.is_none() || Path::new(text).exists());
        ConfigError {
            name: self.name.clone(),
            file,
            origin: self.origin.clone(),
            problem: problem.to_owned(),
        }
    }

    fn missing(&self) -> ConfigError {
        let flag = flag_name(&self.name);
        let variable = variable_name(&self.name);
        self.error(&format!("is not set: use {flag}, {variable} or the file of --config"))
    }
}

/// Error for a setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) struct ConfigError {
    name: String,
    /// File or directory that the setting names.
    file: Option<String>,
    origin: Option<String>,
    problem: String,
}

impl ConfigError {
    pub(crate) fn new(setting: &str, problem: &str) -> Self {
        Label::new(setting).error(problem)
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "setting `{}`", self.name)?;
        if let Some(file) = &self.file {
            write!(f, " = `{file}`")?;
        }
        if let Some(origin) = &self.origin {
            write!(f, " (from {origin})")?;
        }
        write!(f, " {}", self.problem)
    }
}
