//! Alarms for clients of etcd. Those for a full disk or memory describe the present, and end with their reason. Those of
//! an operator and of the quota are [stored](kv_server_machine::alarms).

use std::time::Duration;

use kv_server_machine::alarms;
use kv_server_machine::alarms::{Change, Raised};
use rpc_core::runtime::{Instant, Runtime};

use crate::replica::memory_budget::MemoryBudget;
use crate::service::Running;
use crate::service::admit::access;
use crate::service::keys::store_quota::submit;
use crate::types::Error;

impl Running {
    /// Returns the members for whose lack of space the writes at this node are refused: the leader if its disk is full,
    /// and this node if it has no memory for more keys.
    pub(crate) async fn members_without_space(&self, runtime: &Runtime, memory: &MemoryBudget) -> Vec<u64> {
        let mut members = Vec::from_iter(self.node.full_leader(runtime.now() + ANSWER_TIME_MAX).await);
        if memory.exceeded(&self.node).is_some() {
            members.extend(self.node.id_and_led_term().map(|(id, _)| id));
        }
        members.dedup();
        members
    }

    /// Returns the stored alarms, as far as this node knows.
    pub(crate) fn raised_alarms(&self) -> Vec<Raised> {
        // Damage of the row stops the node when it is read for a change.
        let stored = self.node.look(|rows, _| alarms::read(rows));
        let raised = stored.unwrap_or_default().raised.into_iter();
        raised.map(|(member, kind)| Raised { member, alarm: kind.into() }).collect()
    }
}

/// Commits the change of an alarm. Returns whether it had an effect.
pub(in crate::service) async fn change(
    running: &Running,
    raised: Raised,
    is_raised: bool,
    deadline: Instant,
) -> Result<bool, Error> {
    let change = if is_raised { Change::Raise } else { Change::Disarm };
    let has_changed = submit(running, change(raised.member, raised.alarm.into()), deadline).await?;
    // The next list at this node should show it. The outcome stands even if this fails.
    let _ = access::catch_up(&running.node, deadline).await;
    Ok(has_changed)
}

/// Maximum time to wait for the leader. Health checks ask for alarms, and have little time themselves.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);
