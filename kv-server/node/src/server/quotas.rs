//! Quotas by prefix of a running node, and the use of its index.

use std::time::Duration;

use super::Server;
use crate::replica::quotas::{PrefixQuota, QuotaUse};

/// Time between two checks for prefixes that are not counted.
const COUNT_PAUSE: Duration = Duration::from_secs(1);

impl Server {
    /// Replaces the quotas for the writes that this node admits.
    #[doc(hidden)]
    pub fn set_prefix_quotas(&self, quotas: Vec<PrefixQuota>) {
        let is_first = self.service.keys.prefix_quotas.replace(quotas);
        if !is_first {
            return;
        }
        // The metrics need the totals even if no write asks for them.
        let Self { runtime, node, service, .. } = self.clone();
        self.service.workers.runtime().spawn("quotas", async move {
            while !service.draining.initialized() {
                service.keys.prefix_quotas.count_all(&node).await;
                let _ = runtime.timeout(COUNT_PAUSE, service.draining.wait()).await;
            }
        });
    }

    /// Returns the used share of the memory for the index, if that is limited.
    #[doc(hidden)]
    pub fn index_use(&self) -> Option<f64> {
        self.service.memory.used_ratio(&self.node)
    }

    /// Returns the quotas with their use, except for those that are still being counted.
    #[doc(hidden)]
    pub fn quota_uses(&self) -> Vec<QuotaUse> {
        let quotas = self.service.keys.prefix_quotas.all();
        quotas.iter().filter_map(|active| QuotaUse::of(&self.node, &active.quota)).collect()
    }
}
