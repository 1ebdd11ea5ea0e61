//! Parameters of plain requests and probes. This module has no I/O.

use std::time::Duration;

use bytes::Bytes;
use kv_client::period;
use percent_encoding::percent_decode_str;

/// Parameters after the `?` of a request. One without `=` has no value.
#[derive(Debug)]
pub(crate) struct Parameters(Vec<(Bytes, Option<Bytes>)>);

/// Returns the bytes that a part of a path stands for.
pub(crate) fn decode(text: &str) -> Bytes {
    Bytes::from(percent_decode_str(text).collect::<Vec<_>>())
}

/// Returns the bytes that a part of a query stands for. Forms and the libraries of most languages write a
/// space as `+` there, but not in a path.
fn decode_parameter(text: &str) -> Bytes {
    decode(&text.replace('+', " "))
}

impl Parameters {
    pub(crate) fn new(query: Option<&str>) -> Self {
        let pairs = query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let pair = |pair: &str| match pair.split_once('=') {
            Some((name, value)) => (decode_parameter(name), Some(decode_parameter(value))),
            None => (decode_parameter(pair), None),
        };
        Self(pairs.map(pair).collect())
    }

    /// Removes a parameter and returns its value.
    pub(crate) fn take(&mut self, name: &str) -> Option<Bytes> {
        let index = self.0.iter().position(|(given, _)| *given == name)?;
        Some(self.0.remove(index).1.unwrap_or_default())
    }

    /// Removes a parameter if its value is `word`. Returns whether it did.
    pub(crate) fn take_word(&mut self, name: &str, word: &str) -> bool {
        let is_word = |value: &Bytes| *value == word;
        let index =
            self.0.iter().position(|(given, value)| *given == name && value.as_ref().is_some_and(is_word));
        index.map(|index| self.0.remove(index)).is_some()
    }

    /// As [`Parameters::take`], for a flag. Its name alone sets it.
    pub(crate) fn take_flag(&mut self, name: &str) -> Result<bool, String> {
        let Some(index) = self.0.iter().position(|(given, _)| *given == name) else { return Ok(false) };
        let Some(value) = self.0.remove(index).1 else { return Ok(true) };
        match value.to_ascii_lowercase().as_slice() {
            b"true" | b"1" | b"yes" | b"on" => Ok(true),
            b"false" | b"0" | b"no" | b"off" => Ok(false),
            // An empty value may mean either: a variable that is not set, or a library's spelling of the name alone.
            _ => Err(format!("`{name}`: give true or false")),
        }
    }

    /// As [`Parameters::take`], for text.
    pub(crate) fn take_text(&mut self, name: &str) -> Result<Option<String>, String> {
        let text = self.take(name).map(|value| String::from_utf8(value.into())).transpose();
        text.map_err(|_| format!("`{name}` is not text in UTF-8"))
    }

    /// As [`Parameters::take`], for a revision.
    pub(crate) fn take_revision(&mut self, name: &str) -> Result<Option<u64>, String> {
        let Some(value) = self.take(name) else { return Ok(None) };
        let text = String::from_utf8_lossy(&value);
        text.parse().map(Some).map_err(|_| format!("`{name}`: a revision is a whole number"))
    }

    /// As [`Parameters::take`], for a signed integer.
    pub(crate) fn take_integer(&mut self, name: &str) -> Result<Option<i64>, String> {
        let Some(value) = self.take(name) else { return Ok(None) };
        let text = String::from_utf8_lossy(&value);
        // In a query, the sign of `+1` arrives as a space.
        let number = text.trim_start().parse();
        number.map(Some).map_err(|_| format!("`{name}`: give a 64-bit integer, such as 1 or -5"))
    }

    /// As [`Parameters::take`], for a time such as `30s`.
    pub(crate) fn take_time(&mut self, name: &str) -> Result<Option<Duration>, String> {
        let Some(value) = self.take(name) else { return Ok(None) };
        let text = String::from_utf8_lossy(&value);
        match period::duration(&text) {
            Some(time) if time <= Duration::from_millis(u64::MAX) => Ok(Some(time)),
            Some(_) => Err(format!("`{name}`: this time is too long")),
            None => Err(format!("`{name}`: a time is {}", period::FORM)),
        }
    }

    /// Checks that every parameter was taken. A request with a typing error must not be served without it.
    pub(crate) fn finish(self) -> Result<(), String> {
        match self.0.first() {
            None => Ok(()),
            Some((name, _)) => Err(format!(
                "`{}` is not a parameter of this request, or is given twice",
                String::from_utf8_lossy(name)
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_and_all_used() {
        let mut parameters = Parameters::new(Some("prefix=a%2Fb+%2B%ff&rev=7&stale&ttl=90s"));
        assert_eq!(parameters.take("prefix").unwrap(), &b"a/b +\xff"[..]);
        assert_eq!(decode("a+b%20c"), "a+b c", "a path has no such rule");
        assert_eq!(parameters.take_revision("rev"), Ok(Some(7)));
        assert_eq!(parameters.take_revision("after"), Ok(None));
        assert_eq!(parameters.take_flag("stale"), Ok(true));
        assert!(Parameters::new(Some("ttl=1s")).finish().unwrap_err().contains("`ttl`"));
        assert_eq!(parameters.take_time("ttl"), Ok(Some(Duration::from_secs(90))));
        assert_eq!(parameters.finish(), Ok(()));
        for query in ["rev=", "rev=-1", "rev=a"] {
            assert!(Parameters::new(Some(query)).take_revision("rev").is_err(), "{query}");
        }
        for query in ["ttl=90", "ttl=1.5m", "ttl=1m30s", "ttl=90000ms"] {
            assert_eq!(Parameters::new(Some(query)).take_time("ttl"), Ok(Some(Duration::from_secs(90))));
        }
        for query in ["ttl", "ttl=", "ttl=s", "ttl=1y", "ttl=99999999999999999999d"] {
            assert!(Parameters::new(Some(query)).take_time("ttl").is_err(), "{query}");
        }
    }
}
