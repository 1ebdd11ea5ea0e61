//! Time for which a write is settled: as long as its gRPC call may take. This module has no I/O.
//!
//! A caller that is still waiting wants the outcome, and not an error that leaves it open. JSON and plain
//! requests name no deadline, so their writes have the default timeout of the store's client. A caller that requires a
//! leader would rather turn to another member, so it is answered as soon as etcd would.

use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::HeaderName;
use rpc_core::runtime::Instant;

/// Time at which a gRPC call is answered, even if the outcome of its write is still unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline(Instant);

impl Deadline {
    /// Returns the deadline of a call with this [`patience`] that has arrived at `now`.
    pub(crate) fn of(patience: Option<Duration>, needs_leader: bool, now: Instant) -> Self {
        let time_max = if needs_leader { LED_SETTLE_TIME_MAX } else { SETTLE_TIME_MAX };
        Self(now + patience.unwrap_or(time_max).min(time_max))
    }

    /// Returns the time for a write that begins at `now`, or `None` if it is too short to be used as a timeout.
    pub(crate) fn time_left(self, now: Instant) -> Option<Duration> {
        Some(self.0 - now).filter(|left| *left >= SETTLE_TIME_MIN)
    }
}

/// Returns the time in which a call must be answered if it has a deadline. An answer may have the token of a write, and
/// must arrive before the caller gives up.
pub(crate) fn patience(headers: &HeaderMap) -> Option<Duration> {
    let timeout = parse(headers.get(GRPC_TIMEOUT)?.to_str().ok()?)?;
    Some(timeout - (timeout / 10).min(WAY_BACK_MAX))
}

/// Parses the header `grpc-timeout`: a number, and a letter for its unit.
fn parse(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// Maximum time for which a write is settled. It holds one of the places for writes meanwhile.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(30);
/// The same for a call that requires a leader. It is etcd's default timeout of a request.
const LED_SETTLE_TIME_MAX: Duration = Duration::from_secs(7);
/// Minimum timeout of a write. One that is given up keeps its session from being reused, and a hasty caller would
/// cause many of them. Its write is settled in the default time instead, and the call ends by its own deadline.
const SETTLE_TIME_MIN: Duration = Duration::from_millis(400);
/// Maximum time that is left for the answer to reach the caller.
const WAY_BACK_MAX: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_ends_shortly_before_the_deadline_of_its_caller() {
        for (timeout, expected_ms) in [
            ("20S", Some(19_500)),
            ("2000m", Some(1_800)),
            ("1000000u", Some(900)),
            ("1M", Some(30_000)),
            ("99999999H", Some(30_000)),
            ("99999999n", None),
            ("0S", None),
            // A header that cannot be read counts as missing.
            ("", Some(30_000)),
            ("S", Some(30_000)),
            ("-1S", Some(30_000)),
            ("5s", Some(30_000)),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", timeout.parse().unwrap());
            let now = Instant::from_nanos(7);
            let left = Deadline::of(patience(&headers), false, now).time_left(now);
            assert_eq!(left, expected_ms.map(Duration::from_millis), "{timeout}");
        }
    }
}
