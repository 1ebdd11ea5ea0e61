//! Operations on keys that this port has served through etcd's API, under the names of etcd's metrics.

use kv_server_node::types::txn::{Branch, Done};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

#[derive(Default)]
pub(crate) struct KeyCounts {
    puts: Counter,
    deletes: Counter,
    ranges: Counter,
    txns: Counter,
}

impl KeyCounts {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("etcd_mvcc_put", "Puts that this port has served", self.puts.clone());
        registry.register("etcd_mvcc_delete", "Deletes that this port has served", self.deletes.clone());
        registry.register("etcd_mvcc_range", "Ranges that this port has served", self.ranges.clone());
        registry.register("etcd_mvcc_txn", "Transactions that this port has served", self.txns.clone());
    }

    /// Counts the operations of one request.
    pub(crate) fn add(&self, branch: &Branch) {
        for done in &branch.results {
            match done {
                Done::Txn(nested) => self.add(nested),
                Done::Put { .. } => drop(self.puts.inc()),
                Done::Delete { .. } => drop(self.deletes.inc()),
                Done::Range(_) => drop(self.ranges.inc()),
            }
        }
    }

    /// Counts a request that is a transaction.
    pub(crate) fn add_txn(&self) {
        self.txns.inc();
    }
}
