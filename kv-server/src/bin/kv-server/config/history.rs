//! Limits of the cluster's history.

use anyhow::anyhow;
use kv_client::{period, size};
use raft_node::machine::HistoryLimits;

use super::settings::{ConfigError, Settings};

/// Returns the limits that the settings name, if there are any.
pub(super) fn load(settings: &mut Settings) -> Result<Option<HistoryLimits>, ConfigError> {
    let (size, age) =
        (settings.optional("history_size", size_max)?, settings.optional("history_age", age_max)?);
    let HistoryLimits { size_max, age_ms_max } = HistoryLimits::DEFAULT;
    let limits = HistoryLimits { size_max: size.unwrap_or(size_max), age_ms_max: age.unwrap_or(age_ms_max) };
    Ok((size.is_some() || age.is_some()).then_some(limits))
}

fn size_max(text: &str) -> anyhow::Result<u64> {
    match size::parse(text) {
        None => Err(anyhow!("must be a size, as in 500MB or 2GiB")),
        Some(size) if !(SIZE_MIN..=SIZE_MAX).contains(&size) => Err(anyhow!("must be 1MiB to 64GiB")),
        Some(size) => Ok(size),
    }
}

/// Parses the maximum age. Returns it in milliseconds.
fn age_max(text: &str) -> anyhow::Result<u64> {
    match period::parse(text.trim()) {
        None => Err(anyhow!("must be a number and s, m, h or d, as in 24h")),
        Some(seconds) if !(AGE_MIN_S..=AGE_MAX_S).contains(&seconds) => Err(anyhow!("must be 1m to 400d")),
        Some(seconds) => Ok(seconds * 1_000),
    }
}

const SIZE_MIN: u64 = 1 << 20;
/// Every node has an index of all versions in memory, so more would hardly be of use.
const SIZE_MAX: u64 = 64 << 30;
const AGE_MIN_S: u64 = 60;
const AGE_MAX_S: u64 = 400 * 24 * 3_600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_have_units_and_bounds() {
        assert_eq!((size_max("2GiB").unwrap(), age_max("7d").unwrap()), (2 << 30, 604_800_000));
        for text in ["", "much", "1", "99999999999999999999GB"] {
            assert!(size_max(text).is_err() && age_max(text).is_err(), "{text}");
        }
        assert_eq!(age_max("401d").unwrap_err().to_string(), "must be 1m to 400d");
    }
}
