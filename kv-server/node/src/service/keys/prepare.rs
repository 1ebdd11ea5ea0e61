//! The one step before a client's write is proposed, for all APIs: it checks the cluster and the limits of space, and reserves
//! space ([`crate::replica::in_flight`]).
//!
//! Most writes are far from any limit, and are charged an upper bound without a look at their keys. The others catch up with
//! the leader, are judged by their exact effects, and wait if the verdict depends on writes that are still in flight.

use kv_client_protocol::api::KvError;
use raft_node::outcome::WriteOutcome;
use rpc_core::rpc::scope;
use rpc_core::runtime::Instant;

use super::growth::Effects;
pub(crate) use super::growth::Proposed;
use super::limits::{Demand, Limit, MEMORY_BUSY, Space};
use crate::plant;
use crate::replica::in_flight::Charge;
use crate::replica::{memory_budget, refusal};
use crate::service::admit::access;
use crate::service::admit::origin::WriteId;
use crate::types::Error;

/// Id that no session has.
const NO_SESSION: u64 = 0;

/// Space for one attempt of a write. If it is dropped without an outcome, the write counts as possibly committed.
#[derive(Default)]
pub(crate) struct Reservation {
    /// Apart from the others, so that the usual write allocates nothing.
    index: Option<Charge>,
    others: Vec<Charge>,
}

impl Reservation {
    /// Ends the attempt with the result of its proposal.
    pub(crate) fn complete<T>(mut self, result: &Result<T, Error>) {
        self.set_unknown(result.as_ref().is_err_and(|error| !error.is_definite()));
    }

    fn set_unknown(&mut self, is_unknown: bool) {
        for charge in self.index.iter_mut().chain(&mut self.others) {
            charge.is_unknown = is_unknown;
        }
    }
}

impl Space<'_> {
    /// Prepares an attempt of a write. After an error, nothing was proposed.
    pub(in crate::service) async fn prepare(
        self,
        id: WriteId,
        write: Proposed<'_>,
        deadline: Instant,
    ) -> Result<Reservation, Error> {
        let running = self.running;
        running.check_cluster(id.cluster)?;

        // The log answers a retry with the recorded outcome.
        if let Some(refusal) = self.lack_of_memory(write)
            && !running.node.has_outcome(id.session, id.sequence)
        {
            return Err(refusal.into());
        }

        let mut reservation = match self.reserve_roughly(write) {
            Some(reservation) => reservation,
            None => {
                let check = ExactCheck { space: self, id, write, deadline, estimate: None };
                // Boxed so that the frequent requests are small.
                Box::pin(check.reserve()).await?
            }
        };
        reservation.set_unknown(true);
        Ok(reservation)
    }

    /// Returns the refusal of a write whose lease or whose history has no memory. New keys are a [`Limit`].
    fn lack_of_memory(self, write: Proposed<'_>) -> Option<KvError> {
        let grants_lease = matches!(write, Proposed::Native(transaction) if transaction.grant_ms.is_some());
        if grants_lease && self.memory.refuses_leases() {
            return Some(self.no_memory(self.memory.usage(&self.running.node)));
        }
        (self.memory.is_history_full(&self.running.node) && write.size().is_some()).then_some(MEMORY_BUSY)
    }

    /// Reserves space as if all keys of a write were new. Returns `None` if it needs an exact check.
    fn reserve_roughly(self, write: Proposed<'_>) -> Option<Reservation> {
        if self.prefix_quotas.is_used() && !Limit::of_prefixes(&self.prefix_quotas.all(), write).is_empty() {
            return None;
        }

        let node = &self.running.node;
        let mut reservation = Reservation::default();
        if self.store_quota.size_max().is_some()
            && let Some(size) = write.size()
        {
            reservation.others.push(self.store_quota.charge(node, size as u64)?);
        }

        let mut size = 0;
        write.each_put(|key, _| size += memory_budget::charge_of_key(key));
        if size > 0 {
            reservation.index = Some(self.memory.in_flight.charge(size, self.memory.usage(node))?);
        }
        Some(reservation)
    }
}

/// Check of one attempt against an up-to-date state.
struct ExactCheck<'a> {
    space: Space<'a>,
    id: WriteId,
    write: Proposed<'a>,
    deadline: Instant,
    estimate: Option<Estimate>,
}

/// Effects that the branches of a write would have at a revision.
struct Estimate {
    revision: u64,
    branches: [Effects; 2],
}

impl ExactCheck<'_> {
    async fn reserve(mut self) -> Result<Reservation, Error> {
        let Self { space, write, deadline, .. } = self;
        // All writes take the limits in this order, so no two wait for each other's charges.
        let quotas = space.prefix_quotas.all();
        let mut limits = Limit::of_prefixes(&quotas, write);
        limits.extend([Limit::Store, Limit::Index]);
        self.catch_up(&limits).await?;

        let mut reservation = Reservation::default();
        for limit in limits {
            if matches!(limit, Limit::Store) && !space.store_quota.arm(space.running, deadline).await? {
                continue;
            }
            let charge = space.runtime.timeout_at(deadline, self.charge(limit)).await;
            reservation.others.extend(charge.map_err(|_| KvError::Deadline)??);
        }

        // A forwarded write stays on its way if its caller leaves, so only its outcome may end the charges.
        if !reservation.others.is_empty() {
            scope::run_to_end(space.runtime);
        }
        Ok(reservation)
    }

    /// Charges the write to one limit, or refuses it. Returns `None` if it passes without a charge.
    async fn charge(&mut self, limit: Limit<'_>) -> Result<Option<Charge>, Error> {
        let Self { space, deadline, .. } = *self;
        // Overwrites do not queue behind the writes that wait for space.
        if let Demand { needed: None, charge: 0 } = self.demand(limit)? {
            return Ok(None);
        }

        let in_flight = limit.in_flight(space);
        let _first = in_flight.turnstile.lock().await;
        loop {
            let usage = limit.usage(space).await?;
            let demand = self.demand(limit)?;
            if demand.exceeds(usage) {
                if self.is_exempt(limit)? {
                    return Ok(None);
                }
                return Err(limit.refuse(space, usage, deadline).await);
            }
            if demand.charge == 0 || plant::IN_FLIGHT_UNCOUNTED.is_planted() {
                return Ok(None);
            }
            let charge = in_flight
                .charge(demand.charge, usage)
                .or_else(|| in_flight.charge_alone(demand.charge, usage));
            if charge.is_some() {
                return Ok(charge);
            }

            // The writes in flight may still fail, so they are no reason for a refusal.
            in_flight.wait_for_end(usage.included).await;
            self.catch_up(&[limit]).await?;
        }
    }

    /// Returns whether the write passes although it does not fit.
    fn is_exempt(&mut self, limit: Limit<'_>) -> Result<bool, KvError> {
        let Self { space, id, .. } = *self;
        // The log answers a retry with the recorded outcome. If an earlier attempt is still in flight at another node, the
        // refusal holds only for this one, and the sender's `Doubt` keeps the outcome open.
        if space.running.node.has_outcome(id.session, id.sequence) {
            return Ok(true);
        }
        Ok(matches!(limit, Limit::Index)
            && space.lock_reserve.admit(space.running, self.effects()?, space.runtime.now()))
    }

    /// Waits until the node has applied all committed writes, and releases the charges of the attempts that had ended.
    async fn catch_up(&self, limits: &[Limit<'_>]) -> Result<(), KvError> {
        let node = &self.space.running.node;
        let in_flight = limits.iter().map(|limit| limit.in_flight(self.space));
        let watermarks: Vec<_> = in_flight.map(|in_flight| (in_flight, in_flight.watermark())).collect();

        // A write of unknown outcome may be in the leader's log beyond the commit index. Any later entry decides it.
        if watermarks.iter().any(|(in_flight, watermark)| in_flight.has_undecided(*watermark)) {
            match node.resolve(NO_SESSION, 1, self.deadline).await {
                WriteOutcome::Refused(refused) => return Err(refusal::of(refused, node)),
                // Only that entry is in doubt. The client's write was not proposed.
                WriteOutcome::Unknown => return Err(KvError::Deadline),
                _ => {}
            }
        }
        if !plant::QUOTA_BY_OLD_STATE.is_planted() {
            access::catch_up(node, self.deadline).await?;
        }

        for (in_flight, watermark) in watermarks {
            in_flight.release(watermark);
        }
        Ok(())
    }

    fn demand(&mut self, limit: Limit<'_>) -> Result<Demand, KvError> {
        let write = self.write;
        Ok(limit.demand(write, self.effects()?))
    }

    /// Returns the effects on the present state. They are kept, because a large transaction may concern many limits.
    fn effects(&mut self) -> Result<&[Effects; 2], KvError> {
        let kept = self.estimate.take();
        let estimate = self.space.running.node.look(|rows, applied| match kept {
            Some(kept) if kept.revision == applied.revision => Ok(kept),
            _ => self.write.effects(rows).map(|branches| Estimate { revision: applied.revision, branches }),
        });
        let estimate = estimate.map_err(|error| KvError::Disk { reason: error.to_string() })?;
        Ok(&self.estimate.insert(estimate).branches)
    }
}
