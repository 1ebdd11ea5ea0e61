//! The flags that were given: on the command line and in `ETCD_*` variables, or in a YAML file.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::bail;

use super::table::{self, Flag, Treatment};
use super::yaml;
use crate::config::settings::{ConfigError, Label, Setting};

/// Environment of the process.
pub(super) type Variables = BTreeMap<String, String>;

/// Meaning of a command line.
pub(super) enum Request {
    Help,
    Version,
    Run(Given),
}

/// Flags with their values.
#[derive(Default)]
pub(super) struct Given {
    values: BTreeMap<&'static str, Value>,
    /// Variables, keys and flags that were passed over while reading, as the user wrote them.
    skipped: Vec<String>,
}

struct Value {
    flag: Flag,
    text: String,
    /// Flag, variable or key, as the user wrote it.
    spelling: String,
    /// File and line, if the value is from a file.
    place: Option<String>,
}

/// Reads the flags by etcd's rules: a file replaces all other sources, and a flag must not also be a variable.
pub(super) fn read(words: &[String], variables: &Variables) -> Result<Request, ConfigError> {
    let mut given = Given::default();
    let mut words = words.iter();
    let mut previous = "etcd".to_owned();
    while let Some(word) = words.next() {
        if word == "--" && words.len() == 0 {
            break;
        }
        let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
            if word == "gateway" || word == "grpc-proxy" {
                return Err(ConfigError::new(word, "is a command of etcd that does not exist here"));
            }
            // The word is not repeated, because it may be a part of a password.
            let problem = "is followed by a word that is not a flag: a switch takes its value after `=`, as in \
                           --client-cert-auth=true";
            return Err(ConfigError::new(&previous, problem));
        };
        let (name, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        if name == "h" || name == "help" {
            return Ok(Request::Help);
        }
        let spelling = format!("--{name}");
        let Some(flag) = table::find(name) else {
            return Err(ConfigError::new(&spelling, "is not a flag of etcd 3.4 to 3.6: see --help"));
        };
        let text = match value {
            Some(value) => value,
            None if flag.is_switch => "true",
            None => words.next().ok_or_else(|| ConfigError::new(&spelling, "needs a value"))?,
        };
        previous.clone_from(&spelling);
        given.values.insert(flag.name, Value { flag, text: text.to_owned(), spelling, place: None });
    }
    if given.is_on("version")? {
        return Ok(Request::Version);
    }
    // The start script of Bitnami's image enables authentication for this variable.
    if variables.get(ROOT_PASSWORD).is_some_and(|password| !password.is_empty()) {
        let problem =
            "would leave the store open: unset it, and use `etcdctl user add root` and `etcdctl auth enable`";
        return Err(ConfigError::new(ROOT_PASSWORD, problem));
    }
    let file = given.text("config-file").or_else(|| variables.get(CONFIG_FILE).map(String::as_str));
    match file.filter(|file| !file.is_empty()).map(str::to_owned) {
        Some(file) => given.replace_by_file(&file, variables)?,
        None => given.add_variables(variables)?,
    }
    given.check()?;
    Ok(Request::Run(given))
}

const PREFIX: &str = "ETCD_";
const CONFIG_FILE: &str = "ETCD_CONFIG_FILE";
const ROOT_PASSWORD: &str = "ETCD_ROOT_PASSWORD";

/// Returns the variables of etcd. An empty one counts as not set.
fn of_etcd(variables: &Variables) -> impl Iterator<Item = (&String, &String)> {
    variables.iter().filter(|(name, text)| name.starts_with(PREFIX) && !text.is_empty())
}

impl Given {
    fn add_variables(&mut self, variables: &Variables) -> Result<(), ConfigError> {
        for (variable, text) in of_etcd(variables) {
            let name = variable[PREFIX.len()..].to_ascii_lowercase().replace('_', "-");
            // Images have the version of their etcd in ETCD_VERSION.
            let Some(flag) = table::find(&name).filter(|flag| flag.name != "version") else {
                self.skipped.push(variable.clone());
                continue;
            };
            let value = Value { flag, text: text.clone(), spelling: variable.clone(), place: None };
            if let Some(other) = self.values.insert(flag.name, value) {
                let problem = format!("is set twice, by {} and by {variable}: remove one", other.spelling);
                return Err(ConfigError::new(flag.name, &problem));
            }
        }
        Ok(())
    }

    fn replace_by_file(&mut self, file: &str, variables: &Variables) -> Result<(), ConfigError> {
        let entries = yaml::read(Path::new(file)).map_err(|problem| {
            Label::new("config-file").with_text(file, None).error(&format!("{problem:#}"))
        })?;
        self.values.remove("config-file");
        self.skipped.extend(std::mem::take(&mut self.values).into_values().map(|value| value.spelling));
        self.skipped
            .extend(of_etcd(variables).map(|(name, _)| name.clone()).filter(|name| name != CONFIG_FILE));
        for yaml::Entry { key, flag, text, line } in entries {
            let Some(flag) = table::find(&flag) else {
                self.skipped.push(key);
                continue;
            };
            // Two keys may stand for one flag, and an empty one must not hide the other.
            if text.is_empty() {
                continue;
            }
            // etcd reads YAML 1.1, which has more words for true and false.
            let text = match text.to_ascii_lowercase().as_str() {
                "yes" | "y" | "on" if flag.is_switch => "true".to_owned(),
                "no" | "n" | "off" if flag.is_switch => "false".to_owned(),
                _ => text,
            };
            let place = Some(format!("{file}, line {line}"));
            self.values.insert(flag.name, Value { flag, text, spelling: key, place });
        }
        Ok(())
    }

    /// Fails if a flag must be refused.
    fn check(&self) -> Result<(), ConfigError> {
        for (name, value) in &self.values {
            let row = value.flag.row;
            if row.treatment != Treatment::Ignored && value.text.contains(char::REPLACEMENT_CHARACTER) {
                return Err(self.error(name, "is not UTF-8 text"));
            }
            if let Treatment::Refused(default) = row.treatment
                && self.is_active(value.flag)?
                && value.text != default
            {
                return Err(self.error(name, &format!("is not supported: {}", row.note)));
            }
        }
        Ok(())
    }

    /// Returns the value of a flag, unless it is missing or empty.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        debug_assert!(table::find(name).is_some_and(|flag| flag.name == name), "{name} is not in the table");
        self.values.get(name).map(|value| value.text.as_str()).filter(|text| !text.is_empty())
    }

    /// Returns the items of a flag whose value is a list with commas.
    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        self.text(name)
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .collect()
    }

    /// Returns the parsed value of a flag. The error of `parse` continues a sentence that begins with the flag.
    pub(super) fn parsed<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> Result<Option<T>, ConfigError> {
        self.text(name).map(parse).transpose().map_err(|problem| self.error(name, &format!("{problem:#}")))
    }

    /// Returns whether a switch is on.
    pub(super) fn is_on(&self, name: &str) -> Result<bool, ConfigError> {
        Ok(self.parsed(name, boolean)?.unwrap_or(false))
    }

    /// Returns whether a flag asks for anything: it has a value, or it is a switch and on.
    pub(super) fn is_active(&self, flag: Flag) -> Result<bool, ConfigError> {
        if flag.is_switch { self.is_on(flag.name) } else { Ok(self.text(flag.name).is_some()) }
    }

    /// Returns the error that a flag has this problem.
    pub(super) fn error(&self, name: &str, problem: &str) -> ConfigError {
        self.label(name).error(problem)
    }

    /// Returns a setting of the node whose errors name this flag.
    pub(super) fn setting<T>(&self, name: &str, value: Option<T>) -> Setting<T> {
        Setting::new(value, self.label(name))
    }

    /// Returns the flag `name` if it was given, or else `other`.
    pub(super) fn either<'a>(&self, name: &'a str, other: &'a str) -> &'a str {
        if self.text(name).is_some() { name } else { other }
    }

    fn label(&self, name: &str) -> Label {
        let Some(value) = self.values.get(name) else { return Label::new(name) };
        Label::new(name).with_text(&value.text, Some(value.place.as_deref().unwrap_or(&value.spelling)))
    }

    /// Returns everything that was given and has no effect, as the user wrote it. `idle` are flags that have none
    /// in this combination. Values are left out, because some are passwords.
    pub(super) fn unused(&self, idle: &[&str]) -> Vec<String> {
        let is_unused = |value: &&Value| {
            let Flag { name, row, .. } = value.flag;
            !value.text.is_empty() && (row.treatment == Treatment::Ignored || idle.contains(&name))
        };
        let flags = self.values.values().filter(is_unused).map(|value| &value.spelling);
        flags.chain(&self.skipped).cloned().collect()
    }
}

/// Parses a boolean as Go does.
fn boolean(text: &str) -> anyhow::Result<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => bail!("must be true or false"),
    }
}
