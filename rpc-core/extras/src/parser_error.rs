//! Errors of serde's parsers without the input, which may be a secret.

use std::fmt::Display;

/// Returns the message of an error as one line. If it quotes a value, only the expectation and the position remain.
///
/// serde has made the text before a parser returns it, so there is no field to leave out.
pub fn without_value(error: impl Display) -> String {
    let message = error.to_string();
    let has_value =
        ["invalid type", "invalid value", "unknown variant"].iter().any(|it| message.starts_with(it));
    // The last match, because the value may contain these words too.
    match message.rsplit_once(", expected ") {
        Some((_, expected)) if has_value => format!("expected {expected}"),
        _ => message.replace('\n', ", "),
    }
}

#[cfg(test)]
mod tests {
    use serde::de::value::Error;
    use serde::de::{Error as _, Unexpected};

    use super::*;

    #[test]
    fn only_the_value_is_left_out() {
        for (error, expected) in [
            (Error::invalid_type(Unexpected::Str("a, expected secret"), &"a list"), "expected a list"),
            (Error::invalid_value(Unexpected::Unsigned(4711), &"a digit"), "expected a digit"),
            (Error::unknown_variant("secret", &["put", "get"]), "expected `put` or `get`"),
            (Error::unknown_field("kye", &["key"]), "unknown field `kye`, expected `key`"),
        ] {
            assert_eq!(without_value(error), expected);
        }
    }
}
