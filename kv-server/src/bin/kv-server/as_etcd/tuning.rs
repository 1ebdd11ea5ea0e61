//! Flags of etcd for times and limits.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use kv_server::server::TokenTtl;

use super::given::Given;
use crate::config::settings::{ConfigError, Setting};
use crate::config::values;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Longest election timeout that etcd takes, in milliseconds.
const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;

pub(super) fn election_timeout(given: &Given) -> Result<Option<Duration>, ConfigError> {
    given.parsed("election-timeout", |text| {
        let ms = text.parse().ok().filter(|ms| *ms <= ELECTION_TIMEOUT_MS_MAX);
        ms.map(Duration::from_millis).context("must be a number of milliseconds, up to 50000")
    })
}

/// Returns the quota in bytes. For etcd, 0 is its default, and a negative number is none.
pub(super) fn quota(given: &Given) -> Result<Option<u64>, ConfigError> {
    let size = given.parsed("quota-backend-bytes", |text| {
        text.parse::<i64>().ok().context("must be a number of bytes")
    })?;
    Ok(size.and_then(|size| u64::try_from(size).ok()).filter(|size| *size > 0))
}

/// Returns the life of tokens, if a flag sets it.
pub(super) fn token_ttl(given: &Given) -> Result<Option<TokenTtl>, ConfigError> {
    let unused = given.parsed("auth-token-ttl", values::number)?.filter(|seconds| *seconds > 0);
    let fixed = given.parsed("auth-token", jwt_ttl)?.flatten();
    Ok(fixed
        .map(TokenTtl::fixed)
        .or_else(|| unused.map(|seconds| TokenTtl::after_last_use(Duration::from_secs(seconds)))))
}

/// Parses `simple`, or `jwt` with its options. Returns the life of the latter.
fn jwt_ttl(text: &str) -> anyhow::Result<Option<Duration>> {
    let mut parts = text.split(',');
    match parts.next() {
        Some("simple") => return Ok(None),
        Some("jwt") => {}
        _ => bail!("must be simple, or jwt with its options"),
    }
    let mut ttl = 5 * MINUTE;
    for option in parts {
        let (name, value) = option.split_once('=').context("has an option that must be NAME=VALUE")?;
        if name == "ttl" {
            ttl = duration(value).map_err(|problem| anyhow::anyhow!("has a ttl that {problem}"))?;
            ensure!(!ttl.is_zero(), "has a ttl of 0");
        }
    }
    Ok(Some(ttl))
}

/// Returns a limit of requests, which is not set if it is 0.
pub(super) fn limit(given: &Given, flag: &str) -> Result<Setting<u64>, ConfigError> {
    let limit = given.parsed(flag, values::number)?;
    Ok(given.setting(flag, limit.filter(|limit| *limit > 0)))
}

pub(super) fn history_age(
    given: &Given,
    idle: &mut Vec<&'static str>,
) -> Result<Setting<Duration>, ConfigError> {
    const MODE: &str = "auto-compaction-mode";
    const RETENTION: &str = "auto-compaction-retention";
    match given.text(MODE) {
        None | Some("periodic") => {}
        // The history is limited by its size and age, and not by a number of revisions.
        Some("revision") => {
            idle.extend([MODE, RETENTION]);
            return Ok(Setting::default());
        }
        Some(_) => return Err(given.error(MODE, "must be periodic or revision")),
    }
    let age = given.parsed(RETENTION, |text| {
        text.parse::<u32>().map(|hours| HOUR * hours).or_else(|_| duration(text))
    })?;
    Ok(given.setting(RETENTION, age.filter(|age| !age.is_zero()).map(|age| age.clamp(MINUTE, DAY * 400))))
}

pub(super) fn progress_interval(given: &Given) -> Result<Setting<Duration>, ConfigError> {
    const FLAG: &str = "watch-progress-notify-interval";
    let interval = given.parsed(FLAG, duration)?.filter(|time| !time.is_zero());
    Ok(given.setting(FLAG, interval.map(|time| time.clamp(Duration::from_millis(100), DAY))))
}

/// Parses a duration of Go, such as `1h30m` or `0.5s`. A YAML file has a number of nanoseconds instead.
///
/// [`kv_client::period`] refuses forms that Go accepts, such as `.5s` and `1.5h30m`.
fn duration(text: &str) -> anyhow::Result<Duration> {
    const PROBLEM: &str = "must be a duration, as in 30s or 1h30m";
    if let Ok(nanoseconds) = text.parse() {
        return Ok(Duration::from_nanos(nanoseconds));
    }
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut seconds = 0.0;
    let mut rest = text;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|it| !is_numeric(it)).context(PROBLEM)?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit_in_seconds = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3_600.0,
            _ => bail!(PROBLEM),
        };
        seconds += number.parse::<f64>().ok().context(PROBLEM)? * unit_in_seconds;
        rest = tail;
    }
    Duration::try_from_secs_f64(seconds).ok().context(PROBLEM)
}
