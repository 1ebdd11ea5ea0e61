//! Points in the past as people type them: a revision or a time.

use chrono::{DateTime, Local, LocalResult, NaiveDate, NaiveDateTime, NaiveTime, TimeZone};

use super::period;
use crate::api::Point;

/// Parses a revision (`1234`), a time with its zone (`2026-03-01T14:02:00Z`), a local time (`2026-03-01 14:02`,
/// or `14:02` for today), or a period before `now_ms` (`10m ago`).
///
/// # Errors
/// Returns a sentence that says what is wrong.
pub fn parse(text: &str, now_ms: u64) -> Result<Point, String> {
    parse_in(text.trim(), now_ms, &Local)
}

fn parse_in<Zone: TimeZone>(text: &str, now_ms: u64, zone: &Zone) -> Result<Point, String> {
    if let Ok(revision) = text.parse() {
        return Ok(Point::Revision(revision));
    }
    if let Some(seconds) = text.strip_suffix("ago").and_then(|period| period::parse(period.trim())) {
        return Ok(Point::TimeMs(now_ms.saturating_sub(seconds.saturating_mul(1_000))));
    }
    let time_ms = match with_zone(text) {
        Some(time_ms) => time_ms,
        None => {
            let now = zone.timestamp_millis_opt(now_ms as i64).single().ok_or(EXPECTED)?;
            match zone.from_local_datetime(&without_zone(text, now.date_naive()).ok_or(EXPECTED)?) {
                LocalResult::Single(time) => time.timestamp_millis(),
                LocalResult::Ambiguous(..) | LocalResult::None => {
                    return Err("the clocks changed at that time; add its offset, as in +01:00".to_owned());
                }
            }
        }
    };
    match u64::try_from(time_ms) {
        Ok(time_ms) if time_ms <= now_ms => Ok(Point::TimeMs(time_ms)),
        Ok(time_ms) => Err(format!("{} is in the future", super::calendar::rfc3339(time_ms))),
        Err(_) => Err("that time is before 1970".to_owned()),
    }
}

fn with_zone(text: &str) -> Option<i64> {
    let text = text.replacen(' ', "T", 1).replace(" UTC", "Z");
    let formats = ["%Y-%m-%dT%H:%M:%S%.f%#z", "%Y-%m-%dT%H:%M%#z"];
    let time = formats.iter().find_map(|format| DateTime::parse_from_str(&text, format).ok())?;
    Some(time.timestamp_millis())
}

fn without_zone(text: &str, today: NaiveDate) -> Option<NaiveDateTime> {
    let (date, time) = match text.split_once(['T', ' ']) {
        Some((date, time)) => (date.parse().ok()?, time),
        None => (today, text),
    };
    let time =
        ["%H:%M:%S%.f", "%H:%M"].iter().find_map(|format| NaiveTime::parse_from_str(time, format).ok())?;
    Some(date.and_time(time))
}

const EXPECTED: &str =
    "expected a revision, or a time such as 14:02, '2026-03-01 14:02', 2026-03-01T13:02:00Z or '10m ago'";

#[cfg(test)]
mod tests {
    use chrono::FixedOffset;

    use super::*;

    /// 2026-03-01T15:00:00Z.
    const NOW_MS: u64 = 1_772_377_200_000;

    fn in_berlin(text: &str) -> Result<Point, String> {
        parse_in(text, NOW_MS, &FixedOffset::east_opt(3_600).unwrap())
    }

    #[test]
    fn all_spellings_of_a_time_agree() {
        for text in [
            "14:02",
            "14:02:00",
            "2026-03-01 14:02",
            "2026-03-01T14:02:00.000",
            "2026-03-01T13:02:00Z",
            "2026-03-01T13:02Z",
            "2026-03-01 13:02:00 UTC",
            "2026-03-01T08:02:00-05:00",
            "118m ago",
        ] {
            assert_eq!(in_berlin(text), Ok(Point::TimeMs(NOW_MS - 118 * 60_000)), "{text}");
        }
        assert_eq!(in_berlin("1402"), Ok(Point::Revision(1_402)));
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "-1", "yesterday", "25:00", "2026-03-01", "2026-02-30 10:00", "ago"] {
            assert_eq!(in_berlin(text), Err(EXPECTED.to_owned()), "{text}");
        }
        assert_eq!(in_berlin("16:01"), Err("2026-03-01T15:01:00.000Z is in the future".to_owned()));
    }
}
