//! Settings file of the command `kv-client` and of `Client::from_env`. `kv-server dev` looks for it too, because the
//! commands that it prints must not go to the cluster of that file.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fmt};

use rpc_core::driver::text_file;
use toml::{Table, Value};

use super::{parser_error, period, platform};
use crate::endpoint::{BadEndpoint, Endpoint};

/// Endpoints if no setting names any: those of `kv-server dev`.
pub const ENDPOINTS_DEFAULT: &str = "127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303";
/// Maximum size of a file in bytes.
pub const SIZE_MAX: u64 = 1 << 20;
/// Variable that names the file.
pub const VARIABLE: &str = "KV_CLIENT_CONFIG";
/// Name that stands for no file.
pub const NONE: &str = "/dev/null";

/// Returns the file that a command without `--config` reads.
pub fn find() -> Option<PathBuf> {
    let named = env::var_os(VARIABLE).filter(|name| !name.to_string_lossy().trim().is_empty());
    match named {
        Some(name) => (name != NONE).then(|| name.into()),
        None => find_default(),
    }
}

/// Returns the user's file if there is one, or else the machine's.
pub fn find_default() -> Option<PathBuf> {
    // A relative path would make the cluster depend on the working folder.
    let folder = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let own = folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")));
    let folders = own.as_deref().into_iter().chain(platform::MACHINE_SETTINGS.map(Path::new));
    // A broken link counts, so that it is reported. A folder that this user may not enter has no file for it.
    folders.map(|folder| folder.join("kv/client.toml")).find(|file| file.symlink_metadata().is_ok())
}

/// Content of a file.
#[derive(Debug, Default)]
pub struct Settings {
    /// Nodes of the cluster.
    pub endpoints: Option<Vec<Endpoint>>,
    /// Key of the cluster or of a user.
    pub key_file: Option<PathBuf>,
    /// Timeout of a request.
    pub timeout: Option<Duration>,
    /// True if the command prints JSON.
    pub prints_json: bool,
}

impl Settings {
    /// Parses the text of `file`.
    ///
    /// # Errors
    /// Returns the first mistake. It repeats no line of the file, which may be a key file that was named by accident.
    pub fn parse(text: &str, file: &Path) -> Result<Self, BadSettings> {
        let table: Table = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            BadSettings::Syntax(line, parser_error::without_value(error.message()))
        })?;
        let mut settings = Self::default();
        for (key, value) in &table {
            let wrong = |problem| BadSettings::Value(key.clone(), problem);
            match key.as_str() {
                "endpoints" => settings.endpoints = Some(endpoint_list(value).map_err(wrong)?),
                "key_file" => settings.key_file = Some(path(value, file).map_err(wrong)?),
                "timeout" => settings.timeout = Some(string(value).and_then(timeout).map_err(wrong)?),
                "output" => settings.prints_json = is_json(value).map_err(wrong)?,
                _ => return Err(BadSettings::UnknownKey(key.clone())),
            }
        }
        Ok(settings)
    }

    /// Returns the first of `given` that is missing from the file's endpoints, if the file has any.
    pub fn first_unlisted<'a>(&self, given: impl IntoIterator<Item = &'a Endpoint>) -> Option<Endpoint> {
        let listed = self.endpoints.as_ref()?;
        let is_listed = |endpoint: &Endpoint| {
            listed.iter().any(|own| own.as_str().eq_ignore_ascii_case(endpoint.as_str()))
        };
        given.into_iter().find(|endpoint| !is_listed(endpoint)).cloned()
    }
}

/// Mistake in a file. Its text continues a sentence that begins with the file's name.
#[derive(Debug)]
pub enum BadSettings {
    /// This line is not TOML, for this reason.
    Syntax(usize, String),
    /// There is no such setting.
    UnknownKey(String),
    /// This setting has a wrong value.
    Value(String, BadValue),
}

impl fmt::Display for BadSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax(line, reason) => write!(f, "is not TOML: line {line}: {reason}"),
            Self::UnknownKey(key) => {
                write!(f, "has the unknown key `{key}`; known are endpoints, key_file, timeout, output")
            }
            Self::Value(key, problem) => write!(f, "has a wrong `{key}`: {problem}"),
        }
    }
}

/// Mistake in the value of a setting.
#[derive(Debug, thiserror::Error)]
pub enum BadValue {
    /// It breaks this rule.
    #[error("{0}")]
    Rule(&'static str),
    /// It is not a duration.
    #[error("must be {}", period::FORM)]
    Duration,
    /// It contains a wrong endpoint.
    #[error("{0}")]
    Endpoint(BadEndpoint),
}

/// Parses endpoints that are separated by commas, with any spaces between them. A comma at the end is ignored.
///
/// # Errors
/// Fails if there is no endpoint, or a wrong one.
pub fn endpoints(text: &str) -> Result<Vec<Endpoint>, BadValue> {
    let items: Vec<&str> = text.split(',').map(trim).filter(|item| !item.is_empty()).collect();
    if items.is_empty() {
        return Err(BadValue::Rule("must have at least one HOST:PORT"));
    }
    if items.iter().any(|item| item.contains(|it: char| it == ';' || it.is_whitespace())) {
        return Err(BadValue::Rule("must have commas between the addresses"));
    }
    if items.iter().any(|item| item.matches(':').count() > 1 && !item.contains(['[', '/'])) {
        return Err(BadValue::Rule("must have IPv6 addresses in brackets, as in [::1]:7301"));
    }
    if items.iter().any(|item| item.starts_with("http://") || item.starts_with("https://")) {
        return Err(BadValue::Rule(
            "must be HOST:PORT of the nodes' UDP ports, as in kv1:7301, or those of their peer URLs under etcd's flags. \
             A URL with http:// or https:// is for etcdctl and curl",
        ));
    }
    items.into_iter().map(|item| item.parse().map_err(BadValue::Endpoint)).collect()
}

/// Parses a time to wait or to run.
///
/// # Errors
/// Fails if it is not a duration, is zero, or exceeds a day.
pub fn timeout(text: &str) -> Result<Duration, BadValue> {
    let duration = period::duration(text).ok_or(BadValue::Duration)?;
    if duration.is_zero() || duration > TIMEOUT_MAX {
        return Err(BadValue::Rule("must be more than 0 and at most 24h"));
    }
    Ok(duration)
}

/// Removes the surrounding white space from a value. It is decoded like a file, because it may be one: `$(cat FILE)`.
pub fn trim(text: &str) -> &str {
    match text_file::decode(text.as_bytes(), None) {
        Ok(Cow::Borrowed(decoded)) => decoded.trim(),
        // Decoding UTF-8 neither fails nor copies.
        _ => text.trim(),
    }
}

fn endpoint_list(value: &Value) -> Result<Vec<Endpoint>, BadValue> {
    let Value::Array(items) = value else { return endpoints(string(value)?) };
    let items: Result<Vec<&str>, BadValue> = items.iter().map(string).collect();
    endpoints(&items?.join(","))
}

/// Parses a path, which may be relative to the folder of `file`, or begin with `~/`.
fn path(value: &Value, file: &Path) -> Result<PathBuf, BadValue> {
    let text = string(value)?;
    if text.is_empty() {
        return Err(BadValue::Rule("must not be empty"));
    }
    let Some(below_home) = text.strip_prefix("~/") else { return Ok(file.with_file_name(text)) };
    let home = env::var_os("HOME").filter(|home| !home.is_empty());
    Ok(PathBuf::from(home.ok_or(BadValue::Rule("begins with ~, but HOME is not set"))?).join(below_home))
}

fn is_json(value: &Value) -> Result<bool, BadValue> {
    match string(value)? {
        "simple" => Ok(false),
        "json" => Ok(true),
        _ => Err(BadValue::Rule("must be \"simple\" or \"json\"")),
    }
}

fn string(value: &Value) -> Result<&str, BadValue> {
    value.as_str().map(trim).ok_or(BadValue::Rule("must be a text in quotes"))
}

const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
