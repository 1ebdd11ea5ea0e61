//! Measures of the last minute, in a few windows that are reused in turn. They need no timer.

use std::time::Duration;

use rpc_core::runtime::Instant;

const WINDOW_NANOS: u64 = 10_000_000_000;
const WINDOWS: u64 = 6;

/// One `T` for each ten seconds. The newest one is not full, so together they cover 50 to 60 seconds.
#[derive(Debug, Default)]
pub struct Minute<T>([Window<T>; WINDOWS as usize]);

#[derive(Debug, Default)]
struct Window<T> {
    /// Number of windows since the origin of the clock.
    number: u64,
    content: T,
}

impl<T: Default> Minute<T> {
    /// Returns the window for an event at `now`.
    pub fn at(&mut self, now: Instant) -> &mut T {
        let number = now.as_nanos() / WINDOW_NANOS;
        let window = &mut self.0[(number % WINDOWS) as usize];
        if window.number < number {
            *window = Window { number, content: T::default() };
        }
        &mut window.content
    }

    /// Returns the windows of the minute before `now`, the oldest first.
    pub fn windows(&self, now: Instant) -> impl Iterator<Item = &T> {
        let newest = now.as_nanos() / WINDOW_NANOS;
        (newest.saturating_sub(WINDOWS - 1)..=newest).filter_map(move |number| {
            let window = &self.0[(number % WINDOWS) as usize];
            (window.number == number).then_some(&window.content)
        })
    }
}

/// Durations of one kind in the last minute.
#[derive(Debug, Default)]
pub struct Durations {
    sums: Minute<Sum>,
    /// Latest durations, the newest last.
    latest: [Duration; 3],
}

#[derive(Debug, Default)]
struct Sum {
    count: u32,
    total: Duration,
    max: Duration,
}

/// Summary of [`Durations`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of durations.
    pub count: u64,
    /// Mean of the windows' means. A slow period has few events, and would vanish in the mean of all events.
    pub mean: Duration,
    /// Longest duration.
    pub max: Duration,
    /// Shortest of the last three durations, or zero. It shows a new fault before the mean does, and no single outlier.
    pub latest: Duration,
}

impl Durations {
    /// Adds the duration of something that has ended at `now`.
    pub fn record(&mut self, now: Instant, time: Duration) {
        let sum = self.sums.at(now);
        sum.count += 1;
        sum.total += time;
        sum.max = sum.max.max(time);
        self.latest = [self.latest[1], self.latest[2], time];
    }

    /// Returns the summary of the minute before `now`.
    pub fn summary(&self, now: Instant) -> Summary {
        let mut summary = Summary::default();
        let mut windows = 0_u32;
        for sum in self.sums.windows(now).filter(|sum| sum.count > 0) {
            windows += 1;
            summary.count += u64::from(sum.count);
            summary.mean += sum.total / sum.count;
            summary.max = summary.max.max(sum.max);
        }
        summary.mean /= windows.max(1);
        if summary.count >= self.latest.len() as u64 {
            summary.latest = self.latest.into_iter().min().unwrap_or_default();
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_period_weighs_as_much_as_a_busy_one_and_is_forgotten_after_a_minute() {
        let at = |seconds: u64| Instant::from_nanos(seconds * 1_000_000_000);
        let ms = Duration::from_millis;
        let mut times = Durations::default();
        for _ in 0..99 {
            times.record(at(5), ms(2));
        }
        times.record(at(15), ms(100));
        assert_eq!(times.summary(at(59)), Summary { count: 100, mean: ms(51), max: ms(100), latest: ms(2) });

        times.record(at(65), ms(4));
        assert_eq!(times.summary(at(70)), Summary { count: 1, mean: ms(4), max: ms(4), latest: ms(0) });
    }
}
