//! etcd's quota for the whole store, and the alarm that it raises.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_client_protocol::api::KvError;
use kv_server_machine::alarms::{Alarm, Change, Kind};
use kv_server_machine::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use kv_server_machine::{KvMachine, alarms};
use raft_node::Node;
use rpc_core::runtime::Instant;

use crate::replica::in_flight::{Charge, InFlight, Usage};
use crate::replica::proposal;
use crate::service::Running;
use crate::service::admit::access;
use crate::types::Error;

/// Limit of the size of all keys and values.
#[derive(Default)]
pub(crate) struct Quota {
    size_max: Option<u64>,
    /// Copy of [`alarms::Alarms::has_fitted`], once that is true.
    has_fitted: AtomicBool,
    has_warned: AtomicBool,
    pub(crate) in_flight: Arc<InFlight>,
}

impl Quota {
    pub(crate) fn new(size_max: Option<u64>) -> Self {
        Self { size_max, ..Self::default() }
    }

    pub(crate) fn size_max(&self) -> Option<u64> {
        self.size_max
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
        if self.size_max().is_none() {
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
    pub(crate) async fn raise_alarm(&self, running: &Running, deadline: Instant) -> Error {
        let node = &running.node;
        if !node.look(|rows, _| alarms::is_raised(rows, Kind::NoSpace)) {
            let member = node.member_id(node.status().id);
            if submit(running, Change::Raise(member, Kind::NoSpace), deadline).await == Ok(true) {
                let Usage { used: content_size, max: size_max, .. } = self.usage(node);
                tracing::warn!(content_size, size_max, "{}", Alarm::NoSpace.sentence());
                let _ = access::catch_up(node, deadline).await;
            }
        }
        Error::Alarm(Alarm::NoSpace)
    }
}

/// Changes the stored alarms through the log. Returns whether that was a change.
pub(in crate::service) async fn submit(
    running: &Running,
    change: Change,
    deadline: Instant,
) -> Result<bool, Error> {
    let command = TransactionCommand::Alarms(change)
        .encode()
        .map_err(|error| KvError::Disk { reason: error.to_string() })?;
    let record = proposal::settled(running.node.submit(command, deadline).await, &running.node)?;
    match TransactionAnswer::decode(&record.detail) {
        Some(TransactionAnswer::AlarmsChanged(has_changed)) => Ok(has_changed),
        Some(TransactionAnswer::Refused(Rejection::Standby(standby))) => Err(proposal::too_late(standby)),
        _ => Err(KvError::Unknown.into()),
    }
}
