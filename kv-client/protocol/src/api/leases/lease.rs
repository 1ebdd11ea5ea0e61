//! Leases: keys that are removed when their owner stops renewing the lease.
//!
//! A lease is granted and revoked by a transaction ([`crate::api::Transaction::grant_ms`],
//! [`crate::api::Operation::Revoke`]). Its time is that of the cluster clock, which counts only while there is a
//! leader.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{At, Consistency, Denial, KvError};

/// Request to extend a lease to its full time to live from now on. It may be sent several times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewRequest {
    /// Cluster of the lease.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Id of the lease.
    #[serde(rename = "l")]
    pub lease: u64,
}

/// Result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewed {
    /// Time to live in milliseconds; `None` if the lease has ended or was never granted.
    #[serde(rename = "t")]
    pub ttl_ms: Option<u64>,
}

/// Request for leases, in the order of their ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasesRequest {
    /// First id.
    #[serde(rename = "f")]
    pub from: u64,
    /// Maximum number of leases. A page has at most [`crate::api::PAGE_KEYS_MAX`].
    #[serde(rename = "n")]
    pub limit: u32,
    /// Return the keys of each lease.
    #[serde(rename = "k")]
    pub keys: bool,
    /// Required freshness of the answer.
    #[serde(rename = "c")]
    pub consistency: Consistency,
}

/// Page of leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasesReply {
    /// Leases in the order of their ids.
    #[serde(rename = "l")]
    pub leases: Vec<Lease>,
    /// First id of the next page; `None` if this is the last one.
    #[serde(rename = "x")]
    pub next: Option<u64>,
    /// Revision of the state that was read.
    #[serde(rename = "r")]
    pub at: At,
}

/// State of one lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Id of the lease. The store never gives it again, not even in a cluster that was restored from a backup.
    #[serde(rename = "i")]
    pub lease: u64,
    /// Time to live in milliseconds.
    #[serde(rename = "t")]
    pub ttl_ms: u64,
    /// Time until the lease ends if it is not renewed, in milliseconds.
    #[serde(rename = "x")]
    pub left_ms: u64,
    /// Number of keys that belong to the lease.
    #[serde(rename = "n")]
    pub count: u64,
    /// Keys, if they were requested: the first [`crate::api::CHANGED_KEYS_MAX`]. [`crate::api::Kv`] has the others.
    #[serde(rename = "k")]
    pub keys: Vec<Bytes>,
}

/// Checks a time to live against its limits.
///
/// # Errors
/// [`KvError::Denied`] with a sentence that names the limit.
pub fn check_ttl(ttl_ms: u64) -> Result<(), KvError> {
    if (crate::api::TTL_MS_MIN..=crate::api::TTL_MS_MAX).contains(&ttl_ms) {
        return Ok(());
    }
    let (min, max) = (crate::api::TTL_MS_MIN / 1_000, crate::api::TTL_MS_MAX / (24 * 3_600_000));
    Err(KvError::Denied { reason: format!("a lease lives for {min} s to {max} days, not {ttl_ms} ms") })
}

/// Returns the reason with which a node refuses a transaction that names a lease which does not exist.
/// [`KvError::missing_lease`] finds the lease in it.
pub fn no_lease(lease: u64) -> String {
    format!("{}{lease:x}: it has ended, or was never granted", Denial::NO_LEASE)
}

impl KvError {
    /// Returns the lease that a refused transaction names and that does not exist, if that is the reason.
    pub fn missing_lease(&self) -> Option<u64> {
        let Denial::NoLease(lease) = Denial::of(self)? else { return None };
        Some(lease)
    }
}
