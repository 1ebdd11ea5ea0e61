//! Settings of `Client::from_env`, with the same precedence as in the command.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use rpc_core::driver::text_file;

use crate::console::settings_file::{
    self, BadValue, ENDPOINTS_DEFAULT, NONE, SIZE_MAX, Settings, VARIABLE, trim,
};

/// Mistake in an environment variable or in the settings file. Its text names the source.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(String);

/// Takes each setting from its variable, or else from the file. `default_file` applies if no variable names one.
pub(super) fn settings(
    environment: impl Fn(&str) -> Option<OsString>,
    default_file: Option<PathBuf>,
) -> Result<Settings, SettingsError> {
    let variable = |name: &str| match environment(name)?.into_string() {
        Ok(text) if trim(&text).is_empty() => None,
        Ok(text) => Some(OsString::from(trim(&text))),
        Err(bytes) => Some(bytes),
    };
    let endpoints = parse("KV_ENDPOINTS", variable, settings_file::endpoints)?;
    let timeout = parse("KV_TIMEOUT", variable, settings_file::timeout)?;

    let file = match (variable(VARIABLE), default_file) {
        (Some(named), _) if named == NONE => Settings::default(),
        (Some(named), _) => read(Path::new(&named), VARIABLE)?,
        (None, Some(found)) => {
            // Its key must not be used with nodes that it does not list.
            let file = read(&found, "settings file")?;
            if file.first_unlisted(endpoints.iter().flatten()).is_some() { Settings::default() } else { file }
        }
        (None, None) => Settings::default(),
    };
    Ok(Settings {
        endpoints: endpoints.or(file.endpoints).or_else(|| settings_file::endpoints(ENDPOINTS_DEFAULT).ok()),
        key_file: variable("KV_KEY_FILE").map(PathBuf::from).or(file.key_file),
        timeout: timeout.or(file.timeout),
        prints_json: false,
    })
}

fn parse<T>(
    name: &str,
    variable: impl Fn(&str) -> Option<OsString>,
    parser: fn(&str) -> Result<T, BadValue>,
) -> Result<Option<T>, SettingsError> {
    let parsed = variable(name).map(|value| parser(&value.to_string_lossy()));
    parsed.transpose().map_err(|problem| SettingsError(format!("{name}: {problem}")))
}

fn read(path: &Path, source: &str) -> Result<Settings, SettingsError> {
    let wrong = |problem: String| SettingsError(format!("{source}: `{}` {problem}", path.display()));
    let mut bytes = Vec::new();
    let size = File::open(path)
        .and_then(|file| file.take(SIZE_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| wrong(format!("cannot be read: {error}")))?;
    if size as u64 > SIZE_MAX {
        return Err(wrong(format!("is larger than the limit of {SIZE_MAX} bytes")));
    }
    let text = text_file::decode(&bytes, None).map_err(|error| wrong(format!("cannot be read: {error}")))?;
    Settings::parse(&text, path).map_err(|problem| wrong(problem.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_override_the_file_whose_key_goes_elsewhere_only_if_it_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("client.toml");
        std::fs::write(&file, "endpoints = [\"127.0.0.1:1\"]\nkey_file = \"user.key\"\n").unwrap();
        let with = |variables: &[(&str, &str)]| {
            let environment = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.into());
            let found = settings(environment, Some(file.clone()));
            found.map(|it| (it.endpoints.unwrap()[0].to_string(), it.key_file))
        };
        let key = Some(folder.path().join("user.key"));
        let named = (VARIABLE, file.to_str().unwrap());
        let other = ("KV_ENDPOINTS", "127.0.0.1:2");
        assert_eq!(with(&[("KV_ENDPOINTS", " ")]).unwrap(), ("127.0.0.1:1".into(), key.clone()));
        assert_eq!(with(&[named, other]).unwrap(), (other.1.into(), key));
        assert_eq!(with(&[other]).unwrap(), (other.1.into(), None));
        assert_eq!(with(&[(VARIABLE, NONE)]).unwrap(), ("127.0.0.1:7301".into(), None));
        for name in [VARIABLE, "KV_ENDPOINTS", "KV_TIMEOUT"] {
            assert!(with(&[(name, "wrong")]).unwrap_err().to_string().starts_with(name));
        }
    }

    #[test]
    fn the_file_may_be_utf16() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "\u{feff}timeout = \"7s\"\r\n";
        std::fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        assert_eq!(read(file.path(), "file").unwrap().timeout.unwrap().as_secs(), 7);
    }
}
