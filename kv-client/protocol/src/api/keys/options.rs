//! Options of a transaction that [`Transaction`] does not have: conditions on ranges, and the id of its lease.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{CommitRequest, KeyRange};

/// Options of a [`Transaction`](crate::api::Transaction). With them, even empty ones, a key may be removed more than
/// once: later operations do not find it any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Terms")] // The name in the schema.
pub struct TxnOptions {
    /// Ranges of keys, by names that have the form of keys. A condition on such a name must hold for each key
    /// in the range. If there is none, it must hold for a key that does not exist.
    #[serde(rename = "r")]
    pub ranges: Vec<(Bytes, KeyRange)>,
    /// Id of the lease that the transaction grants, from 1 to 2^63 - 1. The transaction is refused if the
    /// lease exists. After the end of the lease, the id can be chosen again.
    #[serde(rename = "l")]
    pub lease: Option<u64>,
}

/// Request to commit a transaction with options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitWithRequest {
    /// Request without the options.
    #[serde(rename = "r")]
    pub request: CommitRequest,
    /// Options.
    #[serde(rename = "t")]
    pub options: TxnOptions,
}
