//! Durations as people write them. Flags, settings and HTTP queries all use this grammar, each with its own limits.

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

/// Description of the grammar for error messages. It continues "must be".
pub const FORM: &str = "a number with ms, s, m or h, or whole days, as in 500ms, 1h30m or 7d";

/// Parses a duration: `500ms`, `1.5s`, `7d`, or parts in descending units such as `1h30m`. A number alone is seconds.
pub fn duration(text: &str) -> Option<Duration> {
    // The parser takes a comma for a decimal point, which would make `1,500ms` a thousand times too short.
    if text.contains(',') {
        return None;
    }
    let text = text.trim();
    let unit = if text.parse::<f64>().is_ok() { "s" } else { "" };
    let span = SpanParser::new().parse_span(format!("{text}{unit}")).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// As [`duration`], rounded down to whole seconds.
pub fn parse(text: &str) -> Option<u64> {
    duration(text).map(|duration| duration.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_numbers_with_units() {
        for (text, ms) in [
            ("30", 30_000),
            ("0", 0),
            ("0.25", 250),
            ("500ms", 500),
            ("0.3s", 300),
            ("1.5h", 5_400_000),
            ("400d", 34_560_000_000),
            ("1h30m", 5_400_000),
            ("1d 1h 1m 1s 1ms", 90_061_001),
            (" +300 ms\r\n", 300),
        ] {
            assert_eq!(duration(text), Some(Duration::from_millis(ms)), "{text:?}");
        }
        assert_eq!(duration("0.5ms"), Some(Duration::from_micros(500)));
        assert_eq!(parse("1m1.9s"), Some(61));
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "", " ", "+", ".", "s", "..s", "1.2.3", "-1s", "1e9s", "1mo", "5M", "1,500ms", "1 5s", "５s",
            "5é",
        ] {
            assert_eq!(duration(text), None, "{text:?}");
        }
        // The last number could be minutes or seconds, and a repeated unit is a typing error.
        for text in ["1h30", "1m1m", "30m1h"] {
            assert_eq!(duration(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_duration_that_is_too_long_or_negative_is_refused() {
        for text in ["99999999999999999999", "9999999999999999999d1h", &"9".repeat(100), "5m ago", "inf"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }
}
