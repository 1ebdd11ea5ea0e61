//! Effect of the entries that etcd's database lacks.

use std::collections::BTreeMap;

use crate::{KeyValue, Lease};

/// Differences from the database. `None` is a removal.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) keys: BTreeMap<Vec<u8>, Option<KeyValue>>,
    pub(crate) leases: BTreeMap<i64, Option<Lease>>,
    /// Revision after them.
    pub(crate) revision: u64,
    /// Sentences about entries whose effect depends on the release of etcd.
    pub(crate) assumptions: Vec<String>,
}
