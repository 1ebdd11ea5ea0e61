//! Input: lists of endpoints, durations, keys as exact bytes, values and text from the command line, stdin or
//! a file.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use clap::builder::{PossibleValue, TypedValueParser};
use kv_client::api::{TTL_MS_MAX, TTL_MS_MIN, VALUE_SIZE_MAX};
pub(crate) use kv_client::settings_file::trim;
use kv_client::{Endpoint, KeySource, period, settings_file};
use rpc_core::driver::text_file;

use super::marks;
use crate::cli::Exit;

/// Parser that calls `P` with the [trimmed](trim) text.
#[derive(Clone)]
pub(crate) struct Trimmed<P>(pub(crate) P);

impl<P: TypedValueParser> TypedValueParser for Trimmed<P> {
    type Value = P::Value;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<P::Value, clap::Error> {
        let trimmed = value.to_str().map_or(value, |text| OsStr::new(trim(text)));
        self.0.parse_ref(command, arg, trimmed)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

/// Returns a parser of whole numbers in `range`.
pub(crate) fn number<T>(
    range: RangeInclusive<T>,
) -> impl Fn(&str) -> anyhow::Result<T> + Clone + Send + Sync + 'static
where
    T: FromStr + PartialOrd + Display + Clone + Send + Sync + 'static,
{
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.with_context(|| format!("must be a whole number from {} to {}", range.start(), range.end()))
    }
}

/// List of endpoints: separated by commas, with any spaces between them. A comma at the end is ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoints(pub(crate) Vec<Endpoint>);

impl FromStr for Endpoints {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        Ok(Self(settings_file::endpoints(text)?))
    }
}

/// Reads a duration of any length: `500ms`, `1h30m`, `7d`; a bare number is seconds.
pub(crate) fn any_duration(text: &str) -> anyhow::Result<Duration> {
    period::duration(text).with_context(|| format!("must be {}", period::FORM))
}

/// Reads a time to wait or to run.
pub(crate) fn duration(text: &str) -> anyhow::Result<Duration> {
    Ok(settings_file::timeout(text)?)
}

const TTL_FORM: &str = "must be a number with s, m or h, or whole days, as in 30s, 1h30m or 7d";

/// Reads the time to live of a lease.
pub(crate) fn ttl(text: &str) -> anyhow::Result<Duration> {
    let ttl_ms = milliseconds(period::duration(text).context(TTL_FORM)?);
    if !(TTL_MS_MIN..=TTL_MS_MAX).contains(&ttl_ms) {
        bail!("must be 1s to 400d");
    }
    Ok(Duration::from_millis(ttl_ms))
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns an argument as exact bytes.
pub(crate) fn bytes(argument: OsString) -> Bytes {
    argument.into_vec().into()
}

/// Returns the key or prefix that selects what a command deletes or grants. `name` is its option.
pub(crate) fn bound(argument: OsString, name: &str) -> Result<Bytes, Exit> {
    // An unset variable must not select every key.
    if argument.is_empty() {
        return Err(
            Exit::Usage.because(format_args!("nothing was sent: {name} is empty; --all selects every key"))
        );
    }
    Ok(bytes(argument))
}

/// Reads a value to store, as [`any_value`] does. Only the argument itself may be empty, because a command that fails
/// before a pipe usually prints nothing, and `echo` prints one newline for an unset variable.
pub(crate) fn value(argument: OsString) -> Result<Bytes, Exit> {
    let source = match argument.as_encoded_bytes() {
        b"-" => "stdin",
        [b'@', ..] => "the file after `@`",
        _ => return any_value(argument),
    };
    let value = any_value(argument)?;
    if matches!(&value[..], b"" | b"\n" | b"\r\n") {
        return Err(Exit::Usage.because(format_args!(
            "nothing was sent: {source} is empty; for an empty value, pass \"\" as the argument"
        )));
    }
    if marks::is_incomplete_export(&value) {
        return Err(Exit::Usage.because(format_args!("nothing was sent: {source} is an incomplete export")));
    }
    Ok(value)
}

/// Reads a value: the argument itself, `-` for stdin, `@FILE` for a file. Reads little more than the size
/// limit of values.
pub(crate) fn any_value(argument: OsString) -> Result<Bytes, Exit> {
    let argument = argument.into_vec();
    match argument.as_slice() {
        b"-" => read(io::stdin().lock(), "stdin"),
        [b'@', path @ ..] => {
            let path = Path::new(OsStr::from_bytes(path));
            // The error has no name in it: the argument may be a password that begins with `@`.
            let file = File::open(path).map_err(|error| {
                Exit::Usage.because(format_args!(
                    "cannot open the file after `@`: {error}. Pass a value that begins with `@` on stdin"
                ))
            })?;
            read(file, &path.display().to_string())
        }
        _ => Ok(argument.into()),
    }
}

/// Reads a key file. The error is a sentence that names the file.
pub(crate) fn key(path: &Path) -> anyhow::Result<KeySource> {
    // The text of this error includes its cause already.
    KeySource::open(path).map_err(|error| anyhow!("{error}"))
}

/// Reads the text in `path`, `-` for stdin, of at most `limit` bytes.
pub(crate) fn text(path: &Path, limit: u64) -> Result<String, Exit> {
    let name = if path.as_os_str() == "-" { "stdin".to_owned() } else { path.display().to_string() };
    let mut bytes = Vec::new();
    let read = if path.as_os_str() == "-" {
        io::stdin().lock().take(limit + 1).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes))
    };
    match read {
        Err(_) if name.trim_start().starts_with(['{', '[']) => Err(Exit::Usage.because(
            "the argument must be the name of a file, not JSON. To pass JSON itself, leave the argument out \
             and pipe the text into the command: echo 'JSON' | kv-client ...",
        )),
        Err(error) => Err(Exit::Usage.because(format_args!("cannot read `{name}`: {error}"))),
        Ok(size) if size as u64 > limit => {
            Err(Exit::Limit.because(format_args!("`{name}` is larger than the limit of {limit} bytes")))
        }
        Ok(_) => decode(&bytes, &format!("`{name}`")),
    }
}

/// Reports a mistake in the text of `path`.
pub(crate) fn refused(path: &Path, mistake: &anyhow::Error) -> Exit {
    let place = if path.as_os_str() == "-" { String::new() } else { format!(" (in `{}`)", path.display()) };
    Exit::Usage.because(format_args!("nothing was sent: {mistake:#}{place}"))
}

/// Returns the text that a user has saved or typed. `name` stands for it in the error.
pub(crate) fn decode(bytes: &[u8], name: &str) -> Result<String, Exit> {
    match text_file::decode(bytes, None) {
        Ok(text) => Ok(text.into_owned()),
        Err(error) => Err(Exit::Usage.because(format_args!("cannot read {name}: {error}"))),
    }
}

fn read(source: impl Read, name: &str) -> Result<Bytes, Exit> {
    let mut value = Vec::new();
    let limit = VALUE_SIZE_MAX as u64 + 1;
    source
        .take(limit)
        .read_to_end(&mut value)
        .map_err(|error| Exit::Usage.because(format_args!("cannot read the value from `{name}`: {error}")))?;
    if value.len() > VALUE_SIZE_MAX {
        return Err(Exit::Limit.because(format_args!(
            "the value in `{name}` is larger than the limit of {VALUE_SIZE_MAX} bytes"
        )));
    }
    Ok(value.into())
}

#[cfg(test)]
mod tests {
    use rpc_core::driver::key_file;
    use rpc_core::security::{KeySet, RingKeys, SharedKey};

    use super::*;

    #[test]
    fn durations_have_units() {
        let table = [("500ms", 500), ("5s", 5_000), ("5", 5_000), ("1.5s", 1_500), ("1d", 86_400_000)];
        for (text, ms) in table {
            assert_eq!(duration(text).unwrap(), Duration::from_millis(ms), "{text}");
        }
        for text in ["", "s", "5x", "-1s", "0s", "25h", "1e9s", "..s"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_to_live_is_one_second_to_400_days() {
        let table = [("30s", 30), ("30", 30), ("5000ms", 5), ("1.5h", 5_400), ("400d", 34_560_000)];
        for (text, seconds) in table {
            assert_eq!(ttl(text).unwrap(), Duration::from_secs(seconds), "{text}");
        }
        for text in ["0", "500ms", "401d", "99999999999s"] {
            assert_eq!(ttl(text).unwrap_err().to_string(), "must be 1s to 400d", "{text}");
        }
        for text in ["", "s", "-1s", "5y", "99999999999999999999s", "9999999999999999999d"] {
            assert_eq!(ttl(text).unwrap_err().to_string(), TTL_FORM, "{text}");
        }
    }

    #[test]
    fn a_list_of_endpoints_may_have_spaces_and_a_last_comma() {
        let read = |text: &str| text.parse::<Endpoints>().map(|list| list.0.len());
        assert_eq!(read("a:1").unwrap(), 1);
        assert_eq!(read(" a:1 , b:2,\r\n").unwrap(), 2);
        let wrong = [
            ("https://kv1:2379", "is for etcdctl and curl"),
            ("", "at least one HOST:PORT"),
            (",", "at least one HOST:PORT"),
            ("a:1,b", "bad address: no port"),
            ("a:1 b:2", "commas between"),
            ("a:1;b:2", "commas between"),
            ("::1:7301", "in brackets"),
        ];
        for (text, problem) in wrong {
            let message = read(text).unwrap_err().to_string();
            assert!(message.contains(problem), "{text:?}: {message}");
        }
    }

    #[test]
    fn a_number_outside_its_range_or_with_letters_is_told_the_range() {
        let read = number(1..=20_u8);
        assert_eq!((read("1").unwrap(), read("20").unwrap()), (1, 20));
        for wrong in ["0", "21", "256", "-1", "1.5", "x", ""] {
            assert_eq!(
                read(wrong).unwrap_err().to_string(),
                "must be a whole number from 1 to 20",
                "{wrong:?}"
            );
        }
    }

    #[test]
    fn a_key_file_without_a_key_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let expected = SharedKey::new([7; 32]);
        key_file::write(&path, &expected).unwrap();
        assert_eq!(key(&path).unwrap().ring().keys(), RingKeys::Shared(KeySet::one(expected)));
        let name = path.display();
        // The file keeps its mode.
        std::fs::write(&path, "").unwrap();
        assert!(key(&path).unwrap_err().to_string().starts_with(&format!("key file {name} holds no key: ")));
    }

    #[test]
    fn a_value_is_read_up_to_its_limit() {
        let exact = vec![7; VALUE_SIZE_MAX];
        assert_eq!(read(exact.as_slice(), "test").map(|value| value.len()), Ok(VALUE_SIZE_MAX));
        assert_eq!(read(io::repeat(7), "test"), Err(Exit::Limit));
    }
}
