//! Limits of the cluster's history.

use std::time::Duration;

use anyhow::ensure;

use super::settings::ConfigError;
use super::typed::NodeSettings;

/// Limits of the history that a node sets as the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistoryConfig {
    pub(crate) size_max: Option<u64>,
    pub(crate) age_ms_max: Option<u64>,
}

impl HistoryConfig {
    pub(super) fn new(settings: &NodeSettings) -> Result<Self, ConfigError> {
        let size_max = settings.history_size.checked(size_max)?;
        let age_ms_max = settings.history_age.checked(age_max)?;
        Ok(Self { size_max, age_ms_max })
    }
}

fn size_max(size: u64) -> anyhow::Result<u64> {
    ensure!((SIZE_MIN..=SIZE_MAX).contains(&size), "must be 1MiB to 64GiB");
    Ok(size)
}

/// Checks the maximum age. Returns it in milliseconds.
fn age_max(age: Duration) -> anyhow::Result<u64> {
    ensure!((AGE_MIN_S..=AGE_MAX_S).contains(&age.as_secs()), "must be 1m to 400d");
    Ok(age.as_secs() * 1_000)
}

const SIZE_MIN: u64 = 1 << 20;
/// Every node has an index of all versions in memory, so more would hardly be of use.
const SIZE_MAX: u64 = 64 << 30;
const AGE_MIN_S: u64 = 60;
const AGE_MAX_S: u64 = 400 * 24 * 3_600;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::values;

    #[test]
    fn limits_have_units_and_bounds() {
        let size_max = |text| size_max(values::size(text)?);
        let age_max = |text| age_max(values::age(text)?);
        assert_eq!((size_max("2GiB").unwrap(), age_max("7d").unwrap()), (2 << 30, 604_800_000));
        for text in ["", "much", "1", "99999999999999999999GB"] {
            assert!(size_max(text).is_err() && age_max(text).is_err(), "{text}");
        }
        assert_eq!(age_max("401d").unwrap_err().to_string(), "must be 1m to 400d");
    }
}
