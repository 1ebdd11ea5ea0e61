//! Points in time as text, and days of the calendar. All are in UTC.

use jiff::Timestamp;
use jiff::tz::Offset;

/// Returns a time as RFC 3339 in UTC, from milliseconds since the Unix epoch.
pub fn rfc3339(epoch_ms: u64) -> String {
    format!("{:.3}", timestamp(epoch_ms))
}

/// Parses a time with an offset. Returns milliseconds since the Unix epoch.
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    text.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok()
}

/// Returns year, month and day in the Gregorian calendar, from days since 1970-01-01.
pub fn date(epoch_days: u64) -> (u64, u64, u64) {
    let date = Offset::UTC.to_datetime(timestamp(epoch_days.saturating_mul(DAY_MS)));
    (date.year() as u64, date.month() as u64, date.day() as u64)
}

/// Converts milliseconds since the Unix epoch. The calendar ends in the year 9999, and later times become its end.
pub(super) fn timestamp(epoch_ms: u64) -> Timestamp {
    let time = i64::try_from(epoch_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
}

/// Length of a day in milliseconds.
pub const DAY_MS: u64 = 24 * 3_600_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        // date -u -d @SECONDS +%FT%TZ
        let table = [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_767_225_600_007, "2026-01-01T00:00:00.007Z"),
            (1_835_395_200_000, "2028-02-29T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ];
        for (epoch_ms, text) in table {
            assert_eq!(rfc3339(epoch_ms), text);
            assert_eq!(parse_rfc3339(text), Some(epoch_ms));
        }
        assert_eq!(date(951_782_400_000 / DAY_MS), (2000, 2, 29));
        assert!(rfc3339(u64::MAX).ends_with('Z'));
    }
}
