//! Id of a lease on the command line and in JSON: hexadecimal text, as in the keys of locks.

use std::fmt;
use std::str::FromStr;

use anyhow::Context as _;
use kv_client::api::Attach;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Id of a lease. 0 stands for no lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseId(pub(crate) u64);

impl From<LeaseId> for Attach {
    fn from(LeaseId(id): LeaseId) -> Self {
        if id == 0 { Self::None } else { Self::To(id) }
    }
}

impl FromStr for LeaseId {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let is_hex = text.len() <= 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = is_hex.then(|| u64::from_str_radix(text, 16).ok()).flatten();
        id.map(Self).context("a lease id is 1 to 16 hexadecimal digits")
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LeaseId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_reads_back() {
        for (id, text) in [(0, "0"), (0x1f, "1f"), (u64::MAX, "ffffffffffffffff")] {
            assert_eq!((LeaseId(id).to_string().as_str(), text.parse().unwrap()), (text, LeaseId(id)));
        }
        assert_eq!((Attach::from(LeaseId(0)), LeaseId(1).into()), (Attach::None, Attach::To(1)));
        assert_eq!("001F".parse::<LeaseId>().unwrap(), LeaseId(0x1f), "as etcdctl prints it");
        for wrong in ["", "0x1f", "+1", "1g", "-1", "10000000000000000"] {
            assert!(wrong.parse::<LeaseId>().is_err(), "{wrong}");
        }
        assert_eq!(serde_json::to_string(&LeaseId(0x1f)).unwrap(), "\"1f\"");
        assert!(serde_json::from_str::<LeaseId>("31").is_err(), "a number could mean either");
    }
}
