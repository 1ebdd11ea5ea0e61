//! Tasks beside the requests: the keeper of the memory budget, the counts of quotas, and the report of removed keys.

mod removals;

use std::sync::Arc;
use std::time::Duration;

use kv_server_machine::KvMachine;
use raft_node::Node;
use rpc_core::peer::Peer;

use super::{Service, ServiceConfig};
use crate::replica::memory_budget::keeper::Keeper;
use crate::replica::quotas::{PrefixQuota, QuotaUse};

/// Time between two checks for prefixes that are not counted.
const COUNT_PAUSE: Duration = Duration::from_secs(1);

impl Service {
    /// Starts the tasks that `config` needs. They run on the workers, so that they cannot delay consensus.
    pub fn spawn_tasks(self: &Arc<Self>, config: ServiceConfig, node: &Node<KvMachine>, peer: &Peer) {
        if let Some(shares) = config.memory {
            let runtime = &self.workers;
            let keeper = Keeper {
                runtime: runtime.clone(),
                node: node.clone(),
                peer: peer.clone(),
                budget: Arc::clone(&self.memory),
                shares,
                usage: config.usage,
            };
            runtime.spawn("memory budget", keeper.run());
        }
        self.set_prefix_quotas(node, config.prefix_quotas);
        if let Some(log) = config.audit {
            self.report_removals(node, log);
        }
    }

    /// Replaces the quotas for the writes that this node admits.
    pub fn set_prefix_quotas(self: &Arc<Self>, node: &Node<KvMachine>, quotas: Vec<PrefixQuota>) {
        let is_first = self.keys.prefix_quotas.replace(quotas);
        if !is_first {
            return;
        }

        // The metrics need the totals even if no write asks for them.
        let service = Arc::clone(self);
        let node = node.clone();
        self.workers.spawn("quotas", async move {
            while !service.draining.initialized() {
                service.keys.prefix_quotas.count_all(&node).await;
                let _ = service.runtime.timeout(COUNT_PAUSE, service.draining.wait()).await;
            }
        });
    }

    /// Returns the quotas with their use, except for those that are still being counted.
    pub fn quota_uses(&self, node: &Node<KvMachine>) -> Vec<QuotaUse> {
        let quotas = self.keys.prefix_quotas.all();
        quotas.iter().filter_map(|active| QuotaUse::of(node, &active.quota)).collect()
    }
}
