//! Alarms for clients of etcd. Those for a full disk or memory describe the present, and end with their reason. Those of
//! an operator and of the quota are [stored](crate::machine::alarms).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_client_protocol::api::KvError;
use kv_port::Error;
use kv_port::alarm::{Alarm, Raised};
use raft_node::Node;
use rpc_core::runtime::Instant;

use crate::machine::KvMachine;
use crate::machine::alarms::{self, Change, Kind};
use crate::machine::levels::LEVEL_ALARMS;
use crate::machine::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use crate::replica::in_flight::{Charge, InFlight, Usage};
use crate::replica::proposal;
use crate::service::admit::access;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;
use crate::service::{Running, Service};

/// Limit of the size of all keys and values.
#[derive(Default)]
pub(crate) struct Quota {
    size_max: OnceLock<u64>,
    /// Copy of [`alarms::Alarms::has_fitted`], once that is true.
    has_fitted: AtomicBool,
    has_warned: AtomicBool,
    pub(crate) in_flight: Arc<InFlight>,
}

impl Quota {
    pub(crate) fn set(&self, size_max: u64) {
        let _ = self.size_max.set(size_max);
    }

    pub(crate) fn size_max(&self) -> Option<u64> {
        self.size_max.get().copied()
    }

    /// Returns whether there is a quota, and the cluster's format has its alarm.
    pub(crate) fn applies(&self, node: &Node<KvMachine>) -> bool {
        self.size_max().is_some() && node.level() >= LEVEL_ALARMS
    }

    pub(crate) fn usage(&self, node: &Node<KvMachine>) -> Usage {
        let included = self.in_flight.included();
        Usage { included, used: node.content_size(), max: self.size_max().unwrap_or(u64::MAX) }
    }

    /// Charges a write of `size` bytes, if the quota is [armed](Self::arm) and surely has room.
    pub(crate) fn charge(&self, node: &Node<KvMachine>, size: u64) -> Option<Charge> {
        if !self.has_fitted.load(Ordering::Relaxed) {
            return None;
        }
        self.in_flight.charge(size, self.usage(node))
    }

    /// Returns whether the quota counts. It does once the store has been below it, which this records in the log.
    pub(crate) async fn arm(&self, running: &Running, deadline: Instant) -> Result<bool, KvError> {
        let node = &running.node;
        if !self.applies(node) {
            return Ok(false);
        }
        if self.has_fitted.load(Ordering::Relaxed) {
            return Ok(true);
        }

        let stored = node
            .look(|rows, _| alarms::read(rows))
            .map_err(|error| KvError::Disk { reason: error.to_string() })?;
        let Usage { used: content_size, max: size_max, .. } = self.usage(node);
        if !stored.has_fitted && content_size > size_max {
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    content_size,
                    size_max,
                    "the store is above its quota, which counts only once it has been below"
                );
            }
            return Ok(false);
        }
        // A failure of this entry is not reported to the client. The next write submits it again.
        if stored.has_fitted || submit(running, Change::Fit, deadline).await.is_ok() {
            self.has_fitted.store(true, Ordering::Relaxed);
        }
        Ok(true)
    }

    /// Raises the alarm NOSPACE, and returns its error. If that fails, the next refused write tries again.
    pub(crate) async fn raise_alarm(&self, running: &Running, deadline: Instant) -> KvError {
        let node = &running.node;
        if !node.look(|rows, _| alarms::is_raised(rows, Kind::NoSpace)) {
            let member = node.member_id(node.status().id);
            if submit(running, Change::Raise(member, Kind::NoSpace), deadline).await == Ok(true) {
                let Usage { used: content_size, max: size_max, .. } = self.usage(node);
                tracing::warn!(content_size, size_max, "{}", Alarm::NoSpace.sentence());
                let _ = access::catch_up(node, deadline).await;
            }
        }
        Alarm::NoSpace.error()
    }
}

impl Service {
    /// Returns the members for whose lack of space the writes at this node are refused: the leader if its disk is full,
    /// and this node if it has no memory for more keys.
    pub(crate) async fn members_without_space(&self) -> Vec<u64> {
        let Some(running) = self.running() else { return Vec::new() };
        let mut members =
            Vec::from_iter(running.node.full_leader(self.runtime.now() + ANSWER_TIME_MAX).await);
        if self.memory.exceeded(&running.node).is_some() {
            members.extend(running.node.id_and_led_term().map(|(id, _)| id));
        }
        members.dedup();
        members
    }

    /// Returns the stored alarms, as far as this node knows.
    pub(crate) fn raised_alarms(&self) -> Vec<Raised> {
        // Damage of the row stops the node when it is read for a change.
        let stored = self.running().and_then(|running| running.node.look(|rows, _| alarms::read(rows)).ok());
        let raised = stored.unwrap_or_default().raised.into_iter();
        raised.map(|(member, kind)| Raised { member, alarm: kind.into() }).collect()
    }

    /// Raises or disarms a stored alarm, in one attempt. Returns whether that was a change.
    pub(crate) async fn change_alarm(
        &self,
        origin: Origin<'_>,
        raised: Raised,
        is_raised: bool,
    ) -> Result<bool, Error> {
        let admitted = self.admit(origin, Operation::Alarm).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let work = async {
            if !is_raised && running.node.level() < LEVEL_ALARMS {
                return Ok(false);
            }
            running.require_level(&self.runtime, LEVEL_ALARMS, deadline).await?;
            let change = if is_raised { Change::Raise } else { Change::Disarm };
            let has_changed = submit(running, change(raised.member, raised.alarm.into()), deadline).await?;
            // The next list at this node should show it. The outcome stands even if this fails.
            let _ = access::catch_up(&running.node, deadline).await;
            Ok::<_, Error>(has_changed)
        };
        admitted.serve(work).await
    }
}

async fn submit(running: &Running, change: Change, deadline: Instant) -> Result<bool, KvError> {
    let command = TransactionCommand::Alarms(change)
        .encode()
        .map_err(|error| KvError::Disk { reason: error.to_string() })?;
    let record = proposal::settled(running.node.submit(command, deadline).await, &running.node)?;
    match TransactionAnswer::decode(&record.detail) {
        Some(TransactionAnswer::AlarmsChanged(has_changed)) => Ok(has_changed),
        Some(TransactionAnswer::Refused(Rejection::Standby(standby))) => Err(proposal::too_late(standby)),
        _ => Err(KvError::Unknown),
    }
}

/// Maximum time to wait for the leader. Health checks ask for alarms, and have little time themselves.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);
