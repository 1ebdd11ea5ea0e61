//! Times at which flows start. This module knows neither the store nor a clock.

use std::collections::VecDeque;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::calendar::{DAY_MS, date};

/// Times at which a flow starts, by the wall clock in UTC.
///
/// A time is missed if no worker could start its flow within a minute, or before the next time. Missed times
/// are skipped, unless [`Schedule::catch_up`] is called.
///
/// ```
/// use std::time::Duration;
///
/// use kv_client::flows::Schedule;
///
/// # fn schedules() -> Result<(), kv_client::flows::BadSchedule> {
/// let on_workdays_at_half_past_six = Schedule::cron("30 6 * * 1-5")?;
/// let each_hour_without_a_gap = Schedule::interval(Duration::from_secs(3_600)).catch_up();
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    times: Times,
    catches_up: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Times {
    /// Milliseconds between two times.
    Interval(u64),
    Calendar(Calendar),
}

/// Times by the fields of a cron line. Each has one bit for each allowed number.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Calendar {
    line: String,
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// One of the day and the day of the week is enough, because both are restricted.
    is_either_day: bool,
}

/// Reason why a line is not a schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadSchedule(String);

impl Schedule {
    /// Creates a schedule with the same time between all starts, in whole seconds. They are counted from the
    /// beginning of 1970, so that an interval of an hour starts flows at full hours.
    pub fn interval(interval: Duration) -> Self {
        Self { times: Times::Interval(interval.as_secs().max(1).saturating_mul(1_000)), catches_up: false }
    }

    /// Creates a schedule from a cron line: minute, hour, day of the month, month, and day of the week, where
    /// 0 and 7 are Sunday. Each is `*`, or numbers and ranges such as `1,15` or `9-17`; `*/10` is every tenth.
    /// If both days are restricted, one of them is enough.
    ///
    /// # Errors
    /// Fails if the line has another form, or no time.
    pub fn cron(line: &str) -> Result<Self, BadSchedule> {
        let bad = |reason: String| BadSchedule(format!("`{line}` is not a schedule: {reason}"));
        let calendar = Calendar::parse(line).map_err(bad)?;
        if calendar.next_after(0).is_none() {
            return Err(bad("no day is like this".to_owned()));
        }
        Ok(Self { times: Times::Calendar(calendar), catches_up: false })
    }

    /// Starts a flow for every time that was missed, as soon as a worker is there: up to 1,000, the latest.
    #[must_use]
    pub fn catch_up(self) -> Self {
        Self { catches_up: true, ..self }
    }

    /// Returns the first time after `after_ms`.
    pub(super) fn next_after(&self, after_ms: u64) -> Option<u64> {
        match &self.times {
            Times::Interval(interval) => (after_ms / interval + 1).checked_mul(*interval),
            Times::Calendar(calendar) => calendar.next_after(after_ms),
        }
    }

    /// Returns the times after `last_ms` for which flows must start at `now_ms`.
    pub(super) fn due(&self, last_ms: u64, now_ms: u64) -> VecDeque<u64> {
        let (mut time, count_max) = match self.catches_up {
            true => (last_ms, CAUGHT_UP_MAX),
            false => (last_ms.max(now_ms.saturating_sub(LATE_MS_MAX)), 1),
        };
        let mut due = VecDeque::new();
        while let Some(next) = self.next_after(time).filter(|next| *next <= now_ms) {
            due.push_back(next);
            if due.len() > count_max {
                due.pop_front();
            }
            time = next;
        }
        due
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.times {
            Times::Interval(interval) => write!(f, "every {} s", interval / 1_000),
            Times::Calendar(calendar) => f.write_str(&calendar.line),
        }
    }
}

impl Calendar {
    fn parse(line: &str) -> Result<Self, String> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(format!("it has {} fields instead of 5", fields.len()));
        };
        let weekday_bits = numbers(weekdays, "day of the week", 0..=7)?;
        Ok(Self {
            line: fields.join(" "),
            minutes: numbers(minutes, "minute", 0..=59)?,
            hours: numbers(hours, "hour", 0..=23)?,
            days: numbers(days, "day of the month", 1..=31)?,
            months: numbers(months, "month", 1..=12)?,
            // Sunday is 0 and 7.
            weekdays: weekday_bits | weekday_bits >> 7,
            is_either_day: !days.starts_with('*') && !weekdays.starts_with('*'),
        })
    }

    fn next_after(&self, after_ms: u64) -> Option<u64> {
        let first = after_ms / MINUTE_MS + 1;
        let first_day = first / DAY_MINUTES;
        (first_day..first_day + DAYS_MAX).filter(|day| self.has_day(*day)).find_map(|day| {
            let from = if day == first_day { first % DAY_MINUTES } else { 0 };
            let has = |minute: &u64| has(self.hours, minute / 60) && has(self.minutes, minute % 60);
            let minute = (from..DAY_MINUTES).find(has)?;
            (day * DAY_MINUTES + minute).checked_mul(MINUTE_MS)
        })
    }

    fn has_day(&self, epoch_day: u64) -> bool {
        let (_, month, day) = date(epoch_day);
        let (has_day, has_weekday) = (has(self.days, day), has(self.weekdays, (epoch_day + THURSDAY) % 7));
        let has_either = if self.is_either_day { has_day || has_weekday } else { has_day && has_weekday };
        has(self.months, month) && has_either
    }
}

/// Parses a field of a cron line. Returns one bit for each number.
fn numbers(field: &str, name: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let (min, max) = range.clone().into_inner();
    let bad = || format!("the {name} `{field}` is none of {min} to {max}, `*`, a list, a range or a step");
    let number = |text: &str| text.parse().ok().filter(|number| range.contains(number)).ok_or_else(bad);
    let mut bits = 0;
    for part in field.split(',') {
        let (numbers, step) = part.split_once('/').map_or((part, None), |(part, step)| (part, Some(step)));
        let (first, last) = match numbers.split_once('-') {
            _ if numbers == "*" => (min, max),
            Some((first, last)) => (number(first)?, number(last)?),
            None => (number(numbers)?, if step.is_some() { max } else { number(numbers)? }),
        };
        let step = step.map_or(Ok(1), |step| step.parse().ok().filter(|step| *step > 0).ok_or_else(bad))?;
        if first > last {
            return Err(bad());
        }
        bits = (first..=last).step_by(step).fold(bits, |bits, number| bits | 1 << number);
    }
    Ok(bits)
}

fn has(bits: u64, number: u64) -> bool {
    bits >> number & 1 == 1
}

const MINUTE_MS: u64 = 60_000;
const DAY_MINUTES: u64 = DAY_MS / MINUTE_MS;
/// Day of the week on 1970-01-01.
const THURSDAY: u64 = 4;
/// Number of days in which each schedule has a time: there can be 8 years between two leap days.
const DAYS_MAX: u64 = 8 * 366;
/// Time after which a flow that was not started is missed.
const LATE_MS_MAX: u64 = MINUTE_MS;
/// Maximum number of missed times that are caught up.
const CAUGHT_UP_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar::rfc3339;

    /// 2026-12-22, a Tuesday, at 08:30:00.
    const NOW: u64 = 1_797_928_200_000;

    fn next(schedule: &Schedule) -> String {
        rfc3339(schedule.next_after(NOW).unwrap())
    }

    #[test]
    fn a_cron_line_has_the_times_of_the_calendar() {
        assert_eq!(rfc3339(NOW), "2026-12-22T08:30:00.000Z");
        for (line, expected) in [
            ("* * * * *", "2026-12-22T08:31"),
            ("30 8 * * *", "2026-12-23T08:30"),
            ("*/20 * * * *", "2026-12-22T08:40"),
            ("5/20 9-17 * * *", "2026-12-22T09:05"),
            ("0 0 * * 1-5", "2026-12-23T00:00"),
            ("0 0 * * 0", "2026-12-27T00:00"),
            ("0 0 * * 7", "2026-12-27T00:00"),
            ("0 0 1,15 * *", "2027-01-01T00:00"),
            ("0 0 31 * 6", "2026-12-26T00:00"),
            ("0 0 29 2 *", "2028-02-29T00:00"),
        ] {
            assert_eq!(next(&Schedule::cron(line).unwrap()), format!("{expected}:00.000Z"), "{line}");
        }
    }

    #[test]
    fn an_interval_has_full_hours() {
        assert_eq!(next(&Schedule::interval(Duration::from_secs(3_600))), "2026-12-22T09:00:00.000Z");
        assert_eq!(next(&Schedule::interval(Duration::ZERO)), "2026-12-22T08:30:01.000Z");
        assert_eq!(Schedule::interval(Duration::MAX).next_after(u64::MAX), None);
    }

    #[test]
    fn a_bad_line_is_refused_with_its_field() {
        for (line, expected) in [
            ("", "it has 0 fields instead of 5"),
            ("60 * * * *", "the minute `60` is none of 0 to 59, `*`, a list, a range or a step"),
            ("0 0 0 * *", "the day of the month `0` is none of 1 to 31, `*`, a list, a range or a step"),
            ("*/0 * * * *", "the minute `*/0` is none of 0 to 59, `*`, a list, a range or a step"),
            ("0 17-9 * * *", "the hour `17-9` is none of 0 to 23, `*`, a list, a range or a step"),
            ("0 0 30 2 *", "no day is like this"),
        ] {
            let error = Schedule::cron(line).unwrap_err().to_string();
            assert_eq!(error, format!("`{line}` is not a schedule: {expected}"));
        }
    }

    #[test]
    fn missed_times_are_skipped_or_caught_up() {
        let minutes = Schedule::interval(Duration::from_secs(60));
        let last = NOW - 10 * MINUTE_MS;
        assert_eq!(minutes.due(last, NOW), [NOW]);
        assert_eq!(minutes.due(NOW, NOW + 59_999), []);
        let hours = Schedule::cron("0 * * * *").unwrap();
        assert_eq!(hours.due(last, NOW), []);
        let day = NOW - DAY_MS;
        assert_eq!(hours.due(day, NOW), [], "the last one was half an hour ago");
        assert_eq!(hours.clone().catch_up().due(day, NOW).len(), 24);
        assert_eq!(minutes.catch_up().due(day, NOW).len(), CAUGHT_UP_MAX);
    }
}
