//! Input: lists of endpoints, durations, keys as exact bytes, values and text from the command line, stdin or
//! a file.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStringExt as _;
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

/// Reads the time to live of a lease.
pub(crate) fn ttl(text: &str) -> anyhow::Result<Duration> {
    let ttl_ms = milliseconds(any_duration(text)?);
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

/// Reads a value: the argument itself, `-` for stdin, `@FILE` for a file. Reads little more than the size
/// limit of values.
pub(crate) fn value(argument: OsString) -> Result<Bytes, Exit> {
    let argument = argument.into_vec();
    match argument.as_slice() {
        b"-" => read(io::stdin().lock(), "stdin"),
        [b'@', path @ ..] => {
            let path = OsString::from_vec(path.to_vec());
            let name = Path::new(&path).display().to_string();
            match File::open(&path) {
                Ok(file) => read(file, &name),
                Err(error) => {
                    Err(Exit::Usage.because(format_args!("cannot read the value from `{name}`: {error}")))
                }
            }
        }
        _ => Ok(argument.into()),
    }
}

/// Reads a key file. The error is a sentence that names the file.
pub(crate) fn key(path: &Path) -> anyhow::Result<KeySource> {
    // The text of this error includes its cause already.
    KeySource::open(path).map_err(|error| anyhow!("{error}"))
}

/// Reads the text in `path`, `-` for stdin, of at most `limit` bytes. A byte-order mark is left out.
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
        Ok(_) => utf8(bytes).map_err(|why| Exit::Usage.because(format_args!("`{name}` {why}"))),
    }
}

/// Reports a mistake in the text of `path`.
pub(crate) fn refused(path: &Path, mistake: &anyhow::Error) -> Exit {
    let place = if path.as_os_str() == "-" { String::new() } else { format!(" (in `{}`)", path.display()) };
    Exit::Usage.because(format_args!("nothing was sent: {mistake:#}{place}"))
}

/// Returns text without a byte-order mark, or the reason why it is invalid.
fn utf8(bytes: Vec<u8>) -> anyhow::Result<String> {
    if text_file::is_utf16(&bytes) {
        bail!("is UTF-16 text: save it as UTF-8");
    }
    let text = String::from_utf8(bytes).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let line = 1 + error.as_bytes()[..valid].iter().filter(|byte| **byte == b'\n').count();
        anyhow!("is not text in UTF-8: line {line} has another encoding")
    })?;
    Ok(text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text))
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
        for text in ["0", "500ms", "401d", "99999999999999999999s", "9999999999999999999d"] {
            assert_eq!(ttl(text).unwrap_err().to_string(), "must be 1s to 400d", "{text}");
        }
        for text in ["", "s", "-1s", "5w"] {
            assert_eq!(ttl(text).unwrap_err().to_string(), format!("must be {}", period::FORM), "{text}");
        }
    }

    #[test]
    fn a_list_of_endpoints_may_have_spaces_and_a_last_comma() {
        let read = |text: &str| text.parse::<Endpoints>().map(|list| list.0.len());
        assert_eq!(read("a:1").unwrap(), 1);
        assert_eq!(read("\u{feff} a:1 , b:2,\r\n").unwrap(), 2);
        let wrong = [
            ("https://kv1:2379", "is for etcdctl and curl"),
            ("", "at least one HOST:PORT"),
            (",", "at least one HOST:PORT"),
            ("a:1,b", "`b`: no port"),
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
    fn text_may_have_a_byte_order_mark_and_must_be_utf8() {
        let read = |bytes: &[u8]| utf8(bytes.to_vec());
        assert_eq!(read(b"\xef\xbb\xbf{}\r\n").unwrap(), "{}\r\n");
        assert_eq!(read(b"").unwrap(), "");
        assert_eq!(read(b"{\0}\0").unwrap_err().to_string(), "is UTF-16 text: save it as UTF-8");
        assert_eq!(
            read(b"a\nb\xe9").unwrap_err().to_string(),
            "is not text in UTF-8: line 2 has another encoding"
        );
    }

    #[test]
    fn a_key_file_in_another_encoding_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let expected = SharedKey::new([7; 32]);
        key_file::write(&path, &expected).unwrap();
        assert_eq!(key(&path).unwrap().ring().keys(), RingKeys::Shared(KeySet::one(expected.clone())));
        let name = path.display();
        // The file keeps its mode.
        let utf16: Vec<u8> = expected.to_text().encode_utf16().flat_map(u16::to_be_bytes).collect();
        std::fs::write(&path, utf16).unwrap();
        assert_eq!(
            key(&path).unwrap_err().to_string(),
            format!("key file {name} is UTF-16 text: save it as UTF-8")
        );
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
