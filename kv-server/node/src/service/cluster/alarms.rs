//! Alarms for clients of etcd. Those for a full disk or memory describe the present, and end with their reason. Those of
//! an operator and of the quota are [stored](crate::machine::alarms).

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_client::api::KvError;
use kv_port::Error;
use kv_port::alarm::{Alarm, Raised};
use rpc_core::runtime::Instant;

use crate::machine::alarms::{self, Change, Kind};
use crate::machine::levels::LEVEL_ALARMS;
use crate::machine::transaction::{Rejection, TransactionAnswer, TransactionCommand};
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
}

impl Quota {
    pub(crate) fn set(&self, size_max: u64) {
        let _ = self.size_max.set(size_max);
    }

    pub(crate) fn size_max(&self) -> Option<u64> {
        self.size_max.get().copied()
    }
}

impl Service {
    /// Returns the members for whose lack of space the writes at this node are refused: the leader if its disk is full,
    /// and this node if it has no memory for more keys.
    pub(crate) async fn members_without_space(&self) -> Vec<u64> {
        let Some(running) = self.running() else { return Vec::new() };
        let mut members =
            Vec::from_iter(running.node.full_leader(self.runtime.now() + ANSWER_TIME_MAX).await);
        if self.index_limit.exceeded(&running.node).is_some() {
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
            self.require_level(running, LEVEL_ALARMS, deadline).await?;
            let change = if is_raised { Change::Raise } else { Change::Disarm };
            let has_changed = submit(running, change(raised.member, raised.alarm.into()), deadline).await?;
            // The next list at this node should show it. The outcome stands even if this fails.
            let _ = access::catch_up(&running.node, deadline).await;
            Ok::<_, Error>(has_changed)
        };
        admitted.serve(work).await
    }

    /// Checks that etcd's quota has room for a write of `size` bytes, unless it only removes keys.
    pub(crate) async fn check_room(
        &self,
        running: &Running,
        size: Option<usize>,
        deadline: Instant,
    ) -> Result<(), KvError> {
        let (Some(&size_max), Some(size)) = (self.quota.size_max.get(), size) else { return Ok(()) };
        let fits = running.node.content_size() + size as u64 <= size_max;
        if fits && self.quota.has_fitted.load(Ordering::Relaxed) || running.node.level() < LEVEL_ALARMS {
            return Ok(());
        }
        // Boxed so that the frequent requests are small.
        Box::pin(self.enforce_quota(running, size as u64, size_max, deadline)).await
    }

    async fn enforce_quota(
        &self,
        running: &Running,
        size: u64,
        size_max: u64,
        deadline: Instant,
    ) -> Result<(), KvError> {
        let node = &running.node;
        let stored = node
            .look(|rows, _| alarms::read(rows))
            .map_err(|error| KvError::Disk { reason: error.to_string() })?;
        let content_size = node.content_size();
        if !stored.has_fitted && content_size > size_max {
            if !self.quota.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    content_size,
                    size_max,
                    "the store is above its quota, which counts only once it has been below"
                );
            }
            return Ok(());
        }
        // A failure of these entries is not reported to the client. The next write submits them again.
        if stored.has_fitted || submit(running, Change::Fit, deadline).await.is_ok() {
            self.quota.has_fitted.store(true, Ordering::Relaxed);
        }
        if content_size + size <= size_max {
            return Ok(());
        }
        // This node may not have applied the deletes that have made room.
        access::catch_up(node, deadline).await?;
        if node.content_size() + size <= size_max {
            return Ok(());
        }
        if !node.look(|rows, _| alarms::is_raised(rows, Kind::NoSpace)) {
            let member = node.member_id(node.status().id);
            if submit(running, Change::Raise(member, Kind::NoSpace), deadline).await == Ok(true) {
                tracing::warn!(content_size, size_max, "{}", Alarm::NoSpace.sentence());
                let _ = access::catch_up(node, deadline).await;
            }
        }
        Err(Alarm::NoSpace.error())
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
