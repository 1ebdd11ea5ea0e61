//! Parser for JSON written by users. Errors name the line, column and key, and never a value.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Error in JSON text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mistake {
    line: usize,
    column: usize,
    /// Location, such as `if[0].key`; empty for the whole text.
    key: String,
    what: String,
}

impl Mistake {
    /// Returns the error with the line number of a text that is itself one line of a file.
    pub(crate) fn on_line(self, line: usize) -> Self {
        Self { line, ..self }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}: ", self.line, self.column)?;
        if !self.key.is_empty() {
            write!(f, "`{}`: ", self.key)?;
        }
        f.write_str(&self.what)
    }
}

/// Reads one JSON value.
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Mistake> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let parsed = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| {
        let path = error.path().to_string();
        // The error concerns the whole text, or has no location.
        let key = if path == "." || path == "?" { String::new() } else { path };
        mistake(key, error.inner())
    })?;
    deserializer.end().map_err(|error| mistake(String::new(), &error))?;
    Ok(parsed)
}

fn mistake(key: String, error: &serde_json::Error) -> Mistake {
    let (line, column) = (error.line(), error.column());
    let message = error.to_string();
    let message = message.trim_end_matches(&format!(" at line {line} column {column}"));

    // These messages of serde quote the value, and it offers them only as text.
    let quotes_value =
        ["invalid type", "invalid value", "unknown variant"].iter().any(|it| message.starts_with(it));
    let what = if quotes_value {
        let expected = message.rsplit_once(", expected ").map_or("another value", |(_, expected)| expected);
        format!("expected {expected}")
    } else {
        message.to_owned()
    };

    // serde_json reports column 0 for a mistake in the first character.
    Mistake { line, column: column.max(1), key, what }
}

/// A `T` that must be written as an object: arrays of its fields are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Object<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ObjectVisitor<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object {..}")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(Object)
            }
        }
        deserializer.deserialize_map(ObjectVisitor(PhantomData))
    }
}

/// Keys and values of an object, without duplicate keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pairs<V = String>(pub(crate) BTreeMap<String, V>);

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Pairs<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PairsVisitor<V>(PhantomData<V>);
        impl<'de, V: Deserialize<'de>> Visitor<'de> for PairsVisitor<V> {
            type Value = Pairs<V>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of keys and values")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs<V>, A::Error> {
                let mut pairs = BTreeMap::new();
                while let Some(key) = map.next_key::<String>()? {
                    if pairs.contains_key(&key) {
                        return Err(A::Error::custom(format_args!("the key `{key}` is given twice")));
                    }
                    pairs.insert(key, map.next_value()?);
                }
                Ok(Pairs(pairs))
            }
        }
        deserializer.deserialize_map(PairsVisitor(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Sample {
        #[serde(default)]
        put: Pairs,
        #[serde(default)]
        all: Vec<Object<Inner>>,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Inner {
        key: String,
    }

    #[test]
    fn a_mistake_names_line_column_and_key() {
        let table = [
            ("{\r\n \"put\":{\"a\":5}}", "line 2, column 13: `put.a`: expected a string"),
            (
                "{\"all\":[{\"key\":\"x\"},\n{\"key\":null}]}",
                "line 2, column 11: `all[1].key`: expected a string",
            ),
            ("{\"put\":{\"a\":\"1\",\n\"a\":\"2\"}}", "line 2, column 3: `put`: the key `a` is given twice"),
            ("{\"all\":[[\"x\"]]}", "`all[0]`: expected an object {..}"),
            ("[]", "line 1, column 1: expected an object {..}"),
            ("{\"put\":{}", "column 9: EOF while parsing"),
            (r#"{"put":"a, expected secret"}"#, "`put`: expected an object of keys and values"),
            ("{} {}", "line 1, column 4: trailing characters"),
        ];
        for (text, expected) in table {
            let said = parse::<Object<Sample>>(text).unwrap_err().to_string();
            assert!(said.contains(expected), "{text}: {said}");
        }
    }
}
