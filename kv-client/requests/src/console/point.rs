//! Points in the past as people type them: a revision or a time.

use std::env;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;

use super::{calendar, period};
use crate::api::Point;

/// Parses a revision (`1234`), a time with its zone (`2026-03-01T14:02:00Z`), a local time (`2026-03-01 14:02`,
/// or `14:02` for today), or a period before `now_ms` (`10m ago`).
///
/// # Errors
/// Returns a sentence that says what is wrong.
pub fn parse(text: &str, now_ms: u64) -> Result<Point, String> {
    // A machine without zone data, such as our image, is on UTC. But UTC must not stand in for another zone in `TZ`.
    let may_be_utc = env::var_os("TZ").is_none_or(|name| name == "UTC" || name == "Etc/UTC");
    let zone = TimeZone::try_system().ok().or_else(|| may_be_utc.then_some(TimeZone::UTC));
    parse_in(text.trim(), now_ms, zone.as_ref())
}

fn parse_in(text: &str, now_ms: u64, zone: Option<&TimeZone>) -> Result<Point, String> {
    if let Ok(revision) = text.parse() {
        return Ok(Point::Revision(revision));
    }
    if let Some(seconds) = text.strip_suffix("ago").and_then(period::parse) {
        return Ok(Point::TimeMs(now_ms.saturating_sub(seconds.saturating_mul(1_000))));
    }
    // `date` and `git log` print a space before the zone.
    let time = match text.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-").parse::<Timestamp>() {
        Ok(time) => time,
        Err(_) => {
            let zone =
                zone.ok_or("this machine has no data for the zone in TZ; add an offset, as in +01:00")?;
            let today = zone.to_datetime(calendar::timestamp(now_ms)).date();
            let local = without_zone(text, today).ok_or(EXPECTED)?;
            let time = zone.to_ambiguous_timestamp(local).unambiguous();
            time.map_err(|_| "the clocks changed at that time; add its offset, as in +01:00")?
        }
    };
    match u64::try_from(time.as_millisecond()) {
        Ok(time_ms) if time_ms <= now_ms => Ok(Point::TimeMs(time_ms)),
        Ok(time_ms) => Err(format!("{} is in the future", calendar::rfc3339(time_ms))),
        Err(_) => Err("that time is before 1970".to_owned()),
    }
}

/// Parses with fixed formats, because `FromStr` of these types would accept an offset and ignore it.
fn without_zone(text: &str, today: Date) -> Option<DateTime> {
    let (date, time) = match text.split_once(['T', ' ']) {
        Some((date, time)) => (Date::strptime("%F", date).ok()?, time),
        None => (today, text),
    };
    let time = ["%H:%M:%S%.f", "%H:%M"].iter().find_map(|format| Time::strptime(format, time).ok())?;
    Some(date.to_datetime(time))
}

const EXPECTED: &str =
    "expected a revision, or a time such as 14:02, '2026-03-01 14:02', 2026-03-01T13:02:00Z or '10m ago'";

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-01T15:00:00Z.
    const NOW_MS: u64 = 1_772_377_200_000;

    fn in_berlin(text: &str) -> Result<Point, String> {
        parse_in(text, NOW_MS, Some(&TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()))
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
            "2026-03-01 14:02:00 +0100",
            "118m ago",
        ] {
            assert_eq!(in_berlin(text), Ok(Point::TimeMs(NOW_MS - 118 * 60_000)), "{text}");
        }
        assert_eq!(in_berlin("1402"), Ok(Point::Revision(1_402)));
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "-1", "yesterday", "25:00", "14:02+05:00", "2026-03-01", "2026-02-30 10:00", "ago"] {
            assert_eq!(in_berlin(text), Err(EXPECTED.to_owned()), "{text}");
        }
        assert_eq!(in_berlin("16:01"), Err("2026-03-01T15:01:00.000Z is in the future".to_owned()));
    }

    #[test]
    fn a_local_time_is_not_guessed() {
        for text in ["2025-03-30 02:30", "2025-10-26 02:30"] {
            assert!(in_berlin(text).unwrap_err().starts_with("the clocks changed"), "{text}");
        }
        assert!(parse_in("14:02", NOW_MS, None).unwrap_err().contains("no data for the zone"));
        assert_eq!(parse_in("2026-03-01T15:00Z", NOW_MS, None), Ok(Point::TimeMs(NOW_MS)));
    }
}
