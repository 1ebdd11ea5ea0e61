//! Refuses writes that would grow a full index or a prefix beyond its quota.
//!
//! The node that admits a write decides by its applied state, so writes in flight can exceed a limit.

use std::sync::Arc;

use bytes::Bytes;
use kv_client::api::KvError;
use kv_client::terminal;
use rpc_core::runtime::Instant;

use super::growth::{Effects, Proposed};
use crate::replica::quotas::{PrefixQuota, QuotaUse};
use crate::service::admit::access;
use crate::service::admit::origin::WriteId;
use crate::service::{Running, Service};

impl Service {
    /// Checks a write against the limit of the index and the quotas of prefixes.
    pub(super) async fn check_growth(
        &self,
        running: &Running,
        id: WriteId,
        write: Proposed<'_>,
        deadline: Instant,
    ) -> Result<(), KvError> {
        if !self.prefix_quotas.is_used() && self.index_limit.exceeded(&running.node).is_none() {
            return Ok(());
        }
        // Boxed so that the frequent requests are small.
        Box::pin(self.enforce_limits(running, id, write, deadline)).await
    }

    async fn enforce_limits(
        &self,
        running: &Running,
        id: WriteId,
        write: Proposed<'_>,
        deadline: Instant,
    ) -> Result<(), KvError> {
        if self.check_limits(running, write).await.is_ok() {
            return Ok(());
        }
        // This node may not have applied the deletes that have made room, or an earlier attempt of this write.
        access::catch_up(&running.node, deadline).await?;
        let checked = self.check_limits(running, write).await;

        // The log answers a retry with the recorded outcome. If an earlier attempt is still in flight, the refusal holds
        // only for this one, and the sender's `Doubt` keeps the outcome open.
        if checked.is_err() && running.node.has_outcome(id.session, id.sequence) {
            return Ok(());
        }
        checked
    }

    async fn check_limits(&self, running: &Running, write: Proposed<'_>) -> Result<(), KvError> {
        let node = &running.node;
        let branches = node
            .look(|rows, _| write.effects(rows))
            .map_err(|error| KvError::Disk { reason: error.to_string() })?;

        let quotas = self.prefix_quotas.all();
        for quota in quotas.iter() {
            for effects in &branches {
                let growth = Growth::below(&quota.prefix, effects);
                if growth.keys > 0 || growth.bytes > 0 {
                    growth.check(&self.quota_use(running, quota).await?)?;
                }
            }
        }

        if let Some(max) = self.index_limit.exceeded(node)
            && !self.lock_reserve.admit(running, &branches, self.runtime.now())
        {
            let reason = format!(
                "the keys take more than the {} MiB of memory that this node has for them: remove some \
                 (see `kv-client du`), or start the nodes with more --memory",
                max >> 20
            );
            return Err(KvError::Denied { reason });
        }
        Ok(())
    }

    /// Returns the use of a quota. A worker counts a new prefix, because this may be the thread of consensus.
    async fn quota_use(&self, running: &Running, quota: &PrefixQuota) -> Result<QuotaUse, KvError> {
        if let Some(used) = QuotaUse::of(&running.node, quota) {
            return Ok(used);
        }

        let quotas = Arc::clone(&self.prefix_quotas);
        let node = running.node.clone();
        let quota = quota.clone();
        self.aside(async move { Ok(quotas.count(&node, &quota).await) }).await
    }
}

/// Net growth of a prefix; 0 for a measure that shrinks.
struct Growth {
    keys: u64,
    bytes: u64,
}

impl Growth {
    fn below(prefix: &Bytes, effects: &Effects) -> Self {
        let mut keys = 0_i64;
        let mut bytes = 0_i64;
        for (_, effect) in effects.range::<Bytes, _>(prefix..).take_while(|(key, _)| key.starts_with(prefix))
        {
            keys += i64::from(effect.after.is_some()) - i64::from(effect.before.is_some());
            bytes += effect.after.unwrap_or(0) as i64 - effect.before.unwrap_or(0) as i64;
        }
        Self { keys: keys.max(0) as u64, bytes: bytes.max(0) as u64 }
    }

    /// Checks that the growth fits. The error omits the present use, because the client may not be allowed to read the prefix.
    fn check(&self, QuotaUse { quota, keys, bytes }: &QuotaUse) -> Result<(), KvError> {
        for (unit, added, used, max) in
            [("keys", self.keys, *keys, quota.keys_max), ("bytes", self.bytes, *bytes, quota.bytes_max)]
        {
            if let Some(max) = max
                && added > 0
                && used + added > max
            {
                let prefix = terminal::line(&quota.prefix);
                let reason = format!(
                    "the prefix \"{prefix}\" would exceed its quota of {max} {unit}: delete keys, or raise the quota"
                );
                return Err(KvError::Denied { reason });
            }
        }
        Ok(())
    }
}
