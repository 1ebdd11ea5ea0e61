//! Durations as people write them. Flags, settings and HTTP queries all use this grammar, each with its own limits.

use std::time::Duration;

/// Description of the grammar for error messages. It continues "must be".
pub const FORM: &str = "a number with ms, s, m, h or d, as in 500ms, 1h30m or 7d";

/// Parses a duration: `500ms`, `1.5s`, `7d`, or parts in descending units such as `1h30m`. A number alone is seconds.
/// A duration that is too long for the result is [`Duration::MAX`], so that callers report their own limit.
pub fn duration(text: &str) -> Option<Duration> {
    let text = text.trim();
    let mut rest = text.trim_prefix('+');
    if rest.chars().all(is_numeric) {
        return multiple(rest, Duration::from_secs(1));
    }
    let mut sum = Duration::ZERO;
    // Each part consumes the units up to its own, so `1m1m` and `1s1h` are refused.
    let mut units = UNITS.iter();
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|character| !is_numeric(character))?);
        let (name, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let (_, unit) = units.find(|(known, _)| *known == name.trim())?;
        sum = sum.saturating_add(multiple(number, *unit)?);
        rest = tail;
    }
    Some(sum)
}

/// As [`duration`], rounded down to whole seconds.
pub fn parse(text: &str) -> Option<u64> {
    duration(text).map(|duration| duration.as_secs())
}

fn is_numeric(character: char) -> bool {
    character.is_ascii_digit() || character == '.'
}

/// Returns `unit` times a number that consists of digits and points. Floating point would make `0.3s` less than 300 ms.
fn multiple(number: &str, unit: Duration) -> Option<Duration> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') || whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let unit_ns = unit.as_nanos();
    let value = |digit: u8| u128::from(digit - b'0');
    let count =
        whole.bytes().fold(0_u128, |count, digit| count.saturating_mul(10).saturating_add(value(digit)));
    let fraction_ns = fraction.bytes().rev().fold(0, |later, digit| (later + value(digit) * unit_ns) / 10);
    let total_ns = count.saturating_mul(unit_ns).saturating_add(fraction_ns);
    match u64::try_from(total_ns / SECOND_NS) {
        Ok(seconds) => Some(Duration::new(seconds, (total_ns % SECOND_NS) as u32)),
        Err(_) => Some(Duration::MAX),
    }
}

const SECOND_NS: u128 = 1_000_000_000;
/// Units, from the longest to the shortest.
const UNITS: [(&str, Duration); 5] = [
    ("d", Duration::from_secs(24 * 3_600)),
    ("h", Duration::from_secs(3_600)),
    ("m", Duration::from_secs(60)),
    ("s", Duration::from_secs(1)),
    ("ms", Duration::from_millis(1)),
];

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
            (".5m", 30_000),
            ("2.h", 7_200_000),
            ("1.5d", 129_600_000),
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
        for text in
            ["", " ", "+", ".", "s", "..s", "1.2.3", "-1s", "1e9s", "5w", "5M", "1,5s", "1 5s", "５s", "5é"]
        {
            assert_eq!(duration(text), None, "{text:?}");
        }
        // The last number could be minutes or seconds, and a repeated unit is a typing error.
        for text in ["1h30", "1m1m", "30m1h"] {
            assert_eq!(duration(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_duration_that_is_too_long_is_the_longest() {
        for text in ["99999999999999999999", "9999999999999999999d1h", &"9".repeat(100)] {
            assert_eq!(duration(text), Some(Duration::MAX), "{text}");
        }
    }
}
