//! Limits of space, and what a write asks of each: quotas by prefix, etcd's quota, and the memory for the index.

use std::sync::Arc;

use bytes::Bytes;
use kv_client_protocol::api::KvError;
use kv_client_requests::terminal;
use rpc_core::runtime::{Instant, Runtime};

use super::growth::{Effects, Proposed};
use super::lock_reserve::LockReserve;
use super::store_quota::Quota;
use crate::replica::in_flight::{InFlight, Usage};
use crate::replica::memory_budget::{self, MemoryBudget};
use crate::replica::quotas::{ActiveQuota, PrefixQuota, PrefixQuotas, QuotaUse};
use crate::service::{Running, aside};
use crate::types::Error;

/// The parts of a node that decide whether a write has space.
#[derive(Clone, Copy)]
pub(in crate::service) struct Space<'a> {
    pub(in crate::service) running: &'a Running,
    pub(in crate::service) runtime: &'a Runtime,
    pub(in crate::service) workers: &'a Runtime,
    pub(in crate::service) memory: &'a MemoryBudget,
    pub(in crate::service) store_quota: &'a Quota,
    pub(in crate::service) prefix_quotas: &'a Arc<PrefixQuotas>,
    pub(in crate::service) lock_reserve: &'a LockReserve,
}

/// One limit of this node.
#[derive(Clone, Copy)]
pub(super) enum Limit<'a> {
    Prefix {
        active: &'a ActiveQuota,
        unit: Unit,
        max: u64,
    },
    /// etcd's quota of all keys and values.
    Store,
    Index,
}

#[derive(Clone, Copy)]
pub(super) enum Unit {
    Keys,
    Bytes,
}

/// Claim of a write on one limit.
#[derive(Clone, Copy, Default)]
pub(super) struct Demand {
    /// Room that must be free. `None` if the write passes even above the limit.
    pub(super) needed: Option<u64>,
    /// Amount that the write may add. Its deletes are not set off, because another write may get to those keys first.
    pub(super) charge: u64,
}

impl<'a> Limit<'a> {
    /// Returns the limits of the prefixes below which a write puts keys.
    pub(super) fn of_prefixes(quotas: &'a [ActiveQuota], write: Proposed<'_>) -> Vec<Self> {
        let mut limits = Vec::new();
        for active in quotas {
            let quota = &active.quota;
            let mut is_concerned = false;
            write.each_put(|key, _| is_concerned |= key.starts_with(&quota.prefix));
            if is_concerned {
                limits.extend(quota.keys_max.map(|max| Self::Prefix { active, unit: Unit::Keys, max }));
                limits.extend(quota.bytes_max.map(|max| Self::Prefix { active, unit: Unit::Bytes, max }));
            }
        }
        limits
    }

    pub(super) fn in_flight(self, space: Space<'a>) -> &'a Arc<InFlight> {
        match self {
            Self::Prefix { active, unit: Unit::Keys, .. } => &active.keys_in_flight,
            Self::Prefix { active, unit: Unit::Bytes, .. } => &active.bytes_in_flight,
            Self::Store => &space.store_quota.in_flight,
            Self::Index => &space.memory.in_flight,
        }
    }

    pub(super) async fn usage(self, space: Space<'a>) -> Result<Usage, KvError> {
        match self {
            Self::Prefix { active, unit, max } => {
                let included = self.in_flight(space).included();
                let counted = space.quota_use(&active.quota).await?;
                let used = match unit {
                    Unit::Keys => counted.keys,
                    Unit::Bytes => counted.bytes,
                };
                Ok(Usage { included, used, max })
            }
            Self::Store => Ok(space.store_quota.usage(&space.running.node)),
            Self::Index => Ok(space.memory.usage(&space.running.node)),
        }
    }

    /// Returns the demand of a write whose branches have these effects. The log chooses the branch, so the larger one counts.
    pub(super) fn demand(self, write: Proposed<'_>, branches: &[Effects; 2]) -> Demand {
        let [then, otherwise] = branches.each_ref().map(|effects| match self {
            Self::Prefix { active, unit, .. } => Demand::on_prefix(&active.quota.prefix, unit, effects),
            Self::Store => Demand::on_store(write),
            Self::Index => Demand::on_index(effects),
        });
        Demand { needed: then.needed.max(otherwise.needed), charge: then.charge.max(otherwise.charge) }
    }

    /// Returns the error for a write that does not fit, and tells the operator.
    pub(super) async fn refuse(self, space: Space<'_>, usage: Usage, deadline: Instant) -> Error {
        let reason = match self {
            Self::Prefix { active, unit, max } => {
                let prefix = terminal::line(&active.quota.prefix);
                let unit = unit.name();
                if active.take_warning(space.runtime.now()) {
                    tracing::warn!(%prefix, used = usage.used, max, unit, "a quota refuses writes");
                }
                // The present use is left out, because the client may not be allowed to read the prefix.
                format!(
                    "the prefix \"{prefix}\" would exceed its quota of {max} {unit}: delete keys, or raise the quota"
                )
            }
            Self::Store => return space.store_quota.raise_alarm(space.running, deadline).await,
            Self::Index => return space.no_memory(usage).into(),
        };
        KvError::Denied { reason }.into()
    }
}

impl Unit {
    fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Bytes => "bytes",
        }
    }

    /// Returns the amount of a key that has this size with its value, or does not exist.
    fn amount(self, size: Option<u64>) -> u64 {
        match self {
            Self::Keys => u64::from(size.is_some()),
            Self::Bytes => size.unwrap_or(0),
        }
    }
}

impl Demand {
    fn on_prefix(prefix: &Bytes, unit: Unit, effects: &Effects) -> Self {
        let mut added = 0;
        let mut freed = 0;
        for (_, effect) in effects.range::<Bytes, _>(prefix..).take_while(|(key, _)| key.starts_with(prefix))
        {
            let before = unit.amount(effect.before);
            let after = unit.amount(effect.after);
            added += after.saturating_sub(before);
            freed += before.saturating_sub(after);
        }
        Self { needed: (added > freed).then(|| added - freed), charge: added }
    }

    /// As in etcd, an overwrite needs room for its whole size.
    fn on_store(write: Proposed<'_>) -> Self {
        let size = write.size().map(|size| size as u64);
        Self { needed: size, charge: size.unwrap_or(0) }
    }

    /// The charge is only an estimate, so new keys pass until the index is really above its limit. The status then says so.
    fn on_index(effects: &Effects) -> Self {
        let mut charge = 0;
        for (key, effect) in effects {
            if effect.before.is_none() && effect.after.is_some() {
                charge += memory_budget::charge_of_key(key);
            }
        }
        Self { needed: (charge > 0).then_some(0), charge }
    }

    pub(super) fn exceeds(self, usage: Usage) -> bool {
        self.needed.is_some_and(|needed| usage.used + needed > usage.max)
    }
}

/// Refusal for memory that becomes free by itself.
pub(super) const MEMORY_BUSY: KvError = KvError::Busy { retry_after_ms: 250 };

impl Space<'_> {
    /// Returns the error for a key or a lease that does not fit into the memory.
    pub(super) fn no_memory(&self, usage: Usage) -> KvError {
        let Some(max) = self.memory.keys_max().filter(|max| usage.used > *max) else { return MEMORY_BUSY };
        let reason = format!(
            "the keys take more than the {} MiB of memory that this node has for them: remove some \
             (see `kv-client du`), or start the nodes with more --memory",
            max >> 20
        );
        KvError::Denied { reason }
    }

    /// Returns the use of a quota. A worker counts a new prefix, because this may be the thread of consensus.
    pub(super) async fn quota_use(self, quota: &PrefixQuota) -> Result<QuotaUse, KvError> {
        if let Some(used) = QuotaUse::of(&self.running.node, quota) {
            return Ok(used);
        }

        let quotas = Arc::clone(self.prefix_quotas);
        let node = self.running.node.clone();
        let quota = quota.clone();
        aside(self.workers, async move { Ok(quotas.count(&node, &quota).await) }).await
    }
}
