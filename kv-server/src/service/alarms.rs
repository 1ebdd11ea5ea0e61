//! Alarms for clients of etcd. They are not stored: each describes the present, and ends with its reason.

use std::time::Duration;

use super::Service;

impl Service {
    /// Returns the members for whose lack of space the writes at this node are refused: the leader if its disk is full,
    /// and this node if it has no memory for more keys.
    pub(crate) async fn members_without_space(&self) -> Vec<u64> {
        let Some(running) = self.running() else { return Vec::new() };
        let mut members =
            Vec::from_iter(running.node.full_leader(self.runtime.now() + ANSWER_TIME_MAX).await);
        if self.check_index(running, false).is_err() {
            members.extend(running.node.id_and_led_term().map(|(id, _)| id));
        }
        members.dedup();
        members
    }
}

/// Maximum time to wait for the leader. Health checks ask for alarms, and have little time themselves.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);
