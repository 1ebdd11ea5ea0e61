//! Limits of the cluster's history.

use anyhow::anyhow;
use kv_client::{period, size};
use kv_server::server::Server;
use raft_node::machine::HistoryLimits;

use super::settings::{ConfigError, Settings};

/// Limits of the history that a node sets as the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistoryConfig {
    size_max: Option<u64>,
    age_ms_max: Option<u64>,
}

impl HistoryConfig {
    pub(super) fn load(settings: &mut Settings) -> Result<Self, ConfigError> {
        let size_max = settings.optional("history_size", size_max)?;
        let age_ms_max = settings.optional("history_age", age_max)?;
        Ok(Self { size_max, age_ms_max })
    }

    /// Passes the limits to a node. A size that is set also applies to the last minutes of the history.
    pub(crate) fn apply(self, server: &Server) {
        if let Some(size_max) = self.size_max {
            let age_ms_max = self.age_ms_max.unwrap_or(HistoryLimits::DEFAULT.age_ms_max);
            server.limit_history(HistoryLimits { size_max, age_ms_max });
        } else if let Some(age_ms_max) = self.age_ms_max {
            server.node().limit_history_age(age_ms_max);
        }
    }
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
    match period::parse(text) {
        None => Err(anyhow!("must be {}", period::FORM)),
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
